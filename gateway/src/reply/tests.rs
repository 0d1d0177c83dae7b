use super::*;

#[test]
fn a_successful_reply_is_recognised_from_its_first_bytes_for_any_request_id() {
    for id in ["7", "-1.5e3", "null", r#""a""#, r#""\",\"result\":""#] {
        let beginning = format!(r#"{{"jsonrpc":"2.0","id":{id},"result":"#);
        assert!(begins_with_result(beginning.as_bytes()), "{id}");
        let error = Reply::error(Some(id), ErrorKind::Server, "no");
        assert_eq!(error.refusal().unwrap().code, -32000, "{id}");
    }
}

#[test]
fn an_rpc_error_is_recognised_despite_whitespace_and_reordered_fields() {
    let text = r#"{ "error": { "code": 3, "message": "no" }, "id": 1 }"#;
    let reply = Reply::whole(StatusCode::OK, text.into());
    assert_eq!(reply.refusal().unwrap().code, 3);
}

#[test]
fn a_batch_reply_with_a_null_or_an_error_does_not_count_as_fully_answered() {
    let pending = r#"{"id":1,"result":{"blockHash":null}}"#;
    let null = r#"{ "result": null, "id": 2 }"#;
    let error = r#"{"id":2,"error":{"code":-32000,"message":"not here"}}"#;

    for (text, expected) in [
        (format!("[{pending},{pending}]"), true),
        (format!("[{pending},{null}]"), false),
        (format!("[{pending},{error}]"), false),
        (error.to_owned(), false),
    ] {
        let reply = Reply::whole(StatusCode::OK, text.clone());
        assert_eq!(reply.has_only_results(), expected, "{text}");
    }
}
