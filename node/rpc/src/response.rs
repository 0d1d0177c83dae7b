//! Writes JSON-RPC responses.

use crate::{answers::AnswerBuffer, error::RpcError};

/// Appends the answer to one call.
///
/// # Errors
/// When the memory budget for answers is exhausted.
pub(crate) fn write(
    reply: &mut AnswerBuffer,
    id: &str,
    result: Result<AnswerBuffer, RpcError>,
) -> Result<(), RpcError> {
    reply.push(b"{\"jsonrpc\":\"2.0\",\"id\":")?;
    reply.push(id.as_bytes())?;

    match result {
        Ok(result) => {
            reply.push(b",\"result\":")?;
            reply.append(result)?;
        }
        Err(error) => {
            reply.push(b",\"error\":")?;
            reply.push_json(&error.to_json())?;
        }
    }
    reply.push(b"}")
}

/// Returns the answer to a request of which no call was executed.
pub(crate) fn failure(error: &RpcError) -> String {
    format!(
        "{{\"jsonrpc\":\"2.0\",\"id\":null,\"error\":{}}}",
        error.to_json()
    )
}

#[cfg(test)]
mod tests {
    use axolotl_service::http_server::{ConnectionLimits, ConnectionTable};

    use super::*;
    use crate::{answers::AnswerBudget, envelope::unknown_method};

    #[test]
    fn answers_are_json() {
        let connections = ConnectionTable::new(ConnectionLimits::total(1));
        let budget = AnswerBudget::new(1 << 20, connections);
        let write = |id: &str, result| {
            let mut reply = AnswerBuffer::reply(&budget);
            super::write(&mut reply, id, result).unwrap();
            reply.text()
        };
        let mut result = AnswerBuffer::reply(&budget);
        result.push_json("0x1").unwrap();
        let fine = write("7", Ok(result));
        assert_eq!(fine, r#"{"jsonrpc":"2.0","id":7,"result":"0x1"}"#);
        let error = write("\"a\"", Err(unknown_method(&"é".repeat(100))));
        let value: serde_json::Value = serde_json::from_str(&error).unwrap();
        assert_eq!(value["id"], "a");
        assert_eq!(value["error"]["code"], -32601);
        assert!(error.len() < 250, "{error}");
        let refused = failure(&RpcError::limit("limit exceeded".into()));
        let value: serde_json::Value = serde_json::from_str(&refused).unwrap();
        assert_eq!(
            (&value["id"], &value["error"]["code"]),
            (&serde_json::Value::Null, &(-32005).into())
        );
    }
}
