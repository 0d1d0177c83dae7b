use axolotl_old_chain::{ChainCopyWriter, ProvenBlock};
use axolotl_service::http_server::{ConnectionLimits, ConnectionTable};
use serde_json::json;

use super::*;

const RECORDED: &str = "../tests/formats/old-chains";

/// Returns the calls to a real GoQuorum, each with its parameters and its result.
fn recorded(engine: &str) -> Vec<(String, Value, Value)> {
    let text = fs::read_to_string(format!("{RECORDED}/goquorum-{engine}.jsonl")).unwrap();
    let read = |line| {
        let (call, result): (Vec<Value>, Value) = serde_json::from_str(line).unwrap();
        (
            call[0].as_str().unwrap().to_owned(),
            json!(call[1..]),
            result,
        )
    };
    text.lines().map(read).collect()
}

fn write_copy(directory: &Path, calls: &[(String, Value, Value)]) {
    let results = |method: &'static str| {
        calls
            .iter()
            .filter(move |call| call.0 == method)
            .map(|call| &call.2)
    };
    let mut writer = ChainCopyWriter::open(directory, 4242).unwrap();
    for block in results("eth_getBlockByNumber") {
        let receipts = results("eth_getTransactionReceipt")
            .filter(|receipt| receipt["blockHash"] == block["hash"]);
        let block = ProvenBlock::new(
            block.as_object().unwrap().clone(),
            receipts.cloned().collect(),
        );
        writer.append(block.unwrap()).unwrap();
    }
    writer.commit().unwrap();
}

#[tokio::test]
async fn a_copy_of_a_qbft_or_ibft_chain_answers_rpc_calls_as_its_original_node_did() {
    let limits = HistoryAnswerLimits::new(
        1 << 20,
        usize::MAX,
        ConnectionTable::new(ConnectionLimits::total(1)),
    );
    for engine in ["qbft", "ibft"] {
        let directory = tempfile::tempdir().unwrap();
        let calls = recorded(engine);
        write_copy(directory.path(), &calls);

        let copy = OldChainCopy::new(directory.path().to_owned());
        let ask = async |method: &str, params: &Value| {
            let result = copy.call(method, params, &limits).await.unwrap().unwrap();
            result.decode::<Value>().unwrap()
        };
        for (method, params, expected) in &calls {
            assert_eq!(ask(method, params).await, *expected, "{method} {params}");

            if method == "eth_getTransactionByHash" {
                let raw = ask("eth_getRawTransactionByHash", params).await;
                let raw: alloy_primitives::Bytes = serde_json::from_value(raw).unwrap();
                assert_eq!(json!(alloy_primitives::keccak256(raw)), params[0]);

                let place = json!([expected["blockHash"], expected["transactionIndex"]]);
                assert_eq!(
                    ask("eth_getTransactionByBlockHashAndIndex", &place).await,
                    *expected
                );
            }
        }
    }
}
