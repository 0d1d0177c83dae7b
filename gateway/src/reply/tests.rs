use super::*;

#[test]
fn the_beginning_of_an_answer_shows_a_result_whatever_the_id() {
    for id in ["7", "-1.5e3", "null", r#""a""#, r#""\",\"result\":""#] {
        let beginning = format!(r#"{{"jsonrpc":"2.0","id":{id},"result":"#);
        assert!(begins_with_result(beginning.as_bytes()), "{id}");
        let error = Reply::error(Some(id), ErrorKind::Server, "no");
        assert_eq!(error.refusal().unwrap().code, -32000, "{id}");
    }
}

#[test]
fn an_error_in_another_layout_is_found() {
    let text = r#"{ "error": { "code": 3, "message": "no" }, "id": 1 }"#;
    let reply = Reply::whole(StatusCode::OK, text.into());
    assert_eq!(reply.refusal().unwrap().code, 3);
}
