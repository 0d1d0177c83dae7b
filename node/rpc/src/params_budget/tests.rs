use std::assert_matches;

use futures::FutureExt;
use serde_json::value::RawValue;

use super::*;

#[test]
fn large_parameters_wait_for_memory_and_usual_ones_do_not() {
    let budget = ParamsBudget::new();
    let reserve = |objects: usize| {
        let raw = RawValue::from_string(format!("[[{}0]]", "{},".repeat(objects))).unwrap();
        budget
            .reserve(Default::default(), &Params::parse(Some(&raw)).unwrap())
            .now_or_never()
    };
    let held = [19_000, 19_000].map(|objects| reserve(objects).unwrap().unwrap());
    assert!(reserve(19_000).is_none(), "the third one waits");
    assert_matches!(reserve(10), Some(Ok(None)));
    drop(held);
    assert_matches!(reserve(19_000), Some(Ok(Some(_))));
}
