//! Drawn calls that a real chain must refuse under its default settings, whatever has happened to it.

use alloy_primitives::keccak256;
use anyhow::{Context, ensure};
use axolotl_client::{
    http::client_with_token,
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_service::http_client::TlsTrust;
use axolotl_tests::{binaries, cluster::CALL, dice::Dice};
use reqwest::StatusCode;
use serde_json::{Value, json};

use super::{
    shell::Kind,
    site::{Site, eventually},
};

/// Headers with which a reverse proxy passes on the request of another machine.
const PROXY_HEADERS: [(&str, &str); 3] = [
    ("forwarded", "for=192.0.2.1"),
    ("x-forwarded-proto", "https"),
    ("x-real-ip", "192.0.2.1"),
];
const LOOKUPS_BY_HASH: [&str; 3] = [
    "eth_getBlockTransactionCountByHash",
    "eth_getTransactionByHash",
    "eth_getTransactionReceipt",
];

pub(super) async fn check(site: &Site, dice: &mut Dice) -> anyhow::Result<()> {
    // Release 0.7 has no such defaults. Failing each of its seeds here would hide its other faults.
    if binaries::other().is_some() {
        return Ok(());
    }

    let status = site.until("a status", |_| true).await?;
    let nodes = Vec::from_iter(status.nodes.values().map(|node| node.rpc_url.as_str()));
    let node = dice.pick(&nodes);
    let gateway = site.units[site.all(Kind::Gateway)[0]].url.as_str();

    let url = dice.pick(&[node, gateway]);
    stranger_is_refused(site, url, dice.pick(&PROXY_HEADERS)).await?;

    // Only the gateway has `WITHOUT=old-history`, so only it may say that the hash does not exist.
    let method = dice.pick(&LOOKUPS_BY_HASH);
    let params = json!([keccak256(dice.below(u64::MAX).to_be_bytes())]);
    site.shell.note(&format!("call {method} with {params}"));
    if site.deployment.origin > 0 {
        let answer = ask(site, node, method, &params).await?;
        ensure!(
            answer.is_err(),
            "{node} lacks the old history, but answers {answer:?}"
        );
    }

    // The gateway refuses until it has reached a node with every block.
    let client = JsonRpcClient::with_http_client(site.http.clone(), gateway)?;
    let answer = eventually("the gateway to find a complete node", async || {
        Ok(client.call(method, params.clone()).await?)
    })
    .await?;
    ensure!(answer.is_null(), "the gateway answers {answer}");
    Ok(())
}

async fn stranger_is_refused(site: &Site, url: &str, header: (&str, &str)) -> anyhow::Result<()> {
    let (name, value) = header;
    site.shell
        .note(&format!("call {url} without a token, with {name}: {value}"));
    let stranger = client_with_token(TlsTrust::Everybody, None, CALL)?;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber", "params": [] });

    let status = eventually("the service to know its chain", async || {
        let request = stranger.post(url).header(name, value).json(&call);
        let status = request.send().await?.status();
        ensure!(status != StatusCode::SERVICE_UNAVAILABLE, "{status}");
        Ok(status)
    })
    .await?;
    ensure!(
        status == StatusCode::UNAUTHORIZED,
        "{url} answers a stranger with {status}"
    );
    Ok(())
}

/// Returns the service's result or its JSON-RPC error, once it can be reached.
async fn ask(
    site: &Site,
    url: &str,
    method: &'static str,
    params: &Value,
) -> anyhow::Result<Result<Value, RpcError>> {
    let client = JsonRpcClient::with_http_client(site.http.clone(), url)?;
    eventually("an answer", async || {
        match client.call(method, params.clone()).await {
            Err(error @ RpcError::Unreachable { .. }) => Err(error).context(method),
            answer => Ok(answer),
        }
    })
    .await
}
