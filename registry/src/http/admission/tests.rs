use super::*;

#[test]
fn a_response_above_the_memory_budget_is_served_and_blocks_other_large_ones_until_it_ends() {
    let admission = RequestAdmission::new();
    let status = |response: &Response| response.status().as_u16();
    let count = |bytes: usize| {
        let response = Response::new(Body::from(vec![0u8; bytes]));
        admission.count_answer(response, None)
    };
    let back_up = count(MAX_ANSWERS_BYTES + 1);
    assert_eq!(status(&back_up), 200);
    assert_eq!(status(&count(FREE_ANSWER_BYTES + 1)), 503);
    drop(back_up);
    assert_eq!(status(&count(FREE_ANSWER_BYTES + 1)), 200);
}
