//! Large log queries with default settings: alone, in a batch, and over WebSocket.

use super::*;

const TOO_LARGE: &str =
    "Response size is larger than the 32 MiB limit; block range too large (RPC_MAX_ANSWER_MIB)";

/// Mines a block for each of `blocks` creations with this code. Returns the query for those blocks.
async fn emit(chain: &Chain, blocks: usize, code: &str) -> anyhow::Result<Value> {
    let mut heights = Vec::new();
    for _ in 0..blocks {
        let request = json!([{ "from": PAYER, "data": code, "gas": "0x500000" }]);
        let hash = chain.gateway.get("eth_sendTransaction", request).await?;
        heights.push(format!("{:#x}", receipt(&chain.gateway, hash).await?));
    }
    Ok(json!({ "fromBlock": heights.first(), "toBlock": heights.last() }))
}

/// Returns the responses to one call over each transport.
async fn ask_each_way(url: &str, method: &str, param: &Value) -> anyhow::Result<[Value; 3]> {
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [param] });
    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(START)
        .build()?;
    let alone = http.post(url).json(&call).send().await?.json().await?;
    let batch = json!([{ "jsonrpc": "2.0", "id": 0, "method": "eth_chainId" }, call]);
    let [_, member]: [Value; 2] = http.post(url).json(&batch).send().await?.json().await?;
    let (mut socket, _) = connect_async(url.replacen("http", "ws", 1)).await?;
    socket.send(Message::text(call.to_string())).await?;
    let message = tokio::time::timeout(START, socket.next())
        .await?
        .context("closed")??;
    Ok([alone, member, serde_json::from_str(message.to_text()?)?])
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_size_of_the_response_bounds_a_log_query() -> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    let nodes: Value = serde_json::from_str(&chain.machine.type_in("nodes --json").await?)?;
    let node = JsonRpcClient::new(
        nodes["nodes"][0]["rpc_url"]
            .as_str()
            .context("no rpc_url")?,
        START,
    )?;
    let mut servers = Vec::new();
    for server in [&node, &chain.gateway] {
        servers.push((server, server.call("eth_newFilter", json!([{}])).await?));
    }
    // 4,000 empty logs, and one of 500 KB.
    let (empty_logs, large_log) = ("0x610fa05b5f5fa06001900380600357", "0x6207a1205fa0");
    let many = emit(&chain, 3, empty_logs).await?;
    let large = emit(&chain, 18, large_log).await?;
    emit(&chain, 12, large_log).await?;
    let all = json!({ "fromBlock": "0x0" });

    for (server, follower) in servers {
        for (query, count) in [(&many, Some(12_000)), (&large, Some(18)), (&all, None)] {
            // FireFly starts with a filter of past blocks.
            let filter = server.call("eth_newFilter", json!([query])).await?;
            for (method, param) in [("eth_getLogs", query), ("eth_getFilterLogs", &filter)] {
                for response in ask_each_way(server.url(), method, param).await? {
                    let error = count
                        .is_none()
                        .then(|| json!({ "code": -32005, "message": TOO_LARGE }));
                    assert_eq!(response["error"], json!(error), "{method} {query}");
                    assert_eq!(response["result"].as_array().map(Vec::len), count);
                }
            }
        }
        let mut places = Vec::new();
        while places.len() < 12_030 {
            let page: Vec<alloy_rpc_types_eth::Log> = server
                .get("eth_getFilterChanges", json!([follower]))
                .await?;
            ensure!(!page.is_empty(), "only {} logs", places.len());
            places.extend(page.iter().map(|log| (log.block_number, log.log_index)));
        }
        ensure!(places.is_sorted_by(|one, next| one < next));
    }
    chain.finish().await
}
