//! Looks for survivors of a chain before it is restarted from a snapshot.
//!
//! A snapshot holds no addresses, so only this machine and the addresses that the operator names can be checked.

use std::time::Duration;

use anyhow::ensure;
use axolotl_client::{
    http::client_of,
    json_rpc::{JsonRpc, RpcError},
    options::check_url,
};
use axolotl_common::Hash;
use axolotl_service::http_client::Trust;
use axolotl_storage::DataDir;
use futures::future::try_join_all;
use serde_json::json;

use super::members::{self, Role};

/// A node that stays silent for this long counts as gone.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if a node of the chain runs on this machine, or may be answering at one of `urls`.
pub(super) async fn ensure_gone(genesis: Hash, urls: &[String]) -> anyhow::Result<()> {
    let local = members::all().into_iter().filter(|member| {
        member.role == Role::Node
            && DataDir::genesis_hash_in(&member.directory).is_ok_and(|hash| hash == Some(genesis))
    });
    let mut alive: Vec<String> = local.map(|member| member.to_string()).collect();
    let remote = try_join_all(urls.iter().map(|url| sign_of_life(genesis, url))).await?;
    alive.extend(remote.into_iter().flatten());
    ensure!(
        alive.is_empty(),
        "the old chain may still be running, and a restart would fork it:\n  {}\nRecover it from its surviving validators \
         (docs/disasters.md). If that is impossible, stop them and export a newer snapshot from one",
        alive.join("\n  ")
    );
    Ok(())
}

async fn sign_of_life(genesis: Hash, url: &str) -> anyhow::Result<Option<String>> {
    check_url("--old-node", url)?;
    // No secret is sent, and an untrusted certificate must not pass for silence.
    let node = JsonRpc::over(client_of(Trust::Everybody, None, CALL_TIMEOUT)?, url)?;
    Ok(match node.call("axolotl_status", json!([])).await {
        Ok(status) => match status["genesis_hash"].as_str().map(str::parse::<Hash>) {
            Some(Ok(other)) if other != genesis => None,
            _ => Some(format!("{url} answers at height {}", status["height"])),
        },
        Err(RpcError::Unreachable {
            is_silent: true, ..
        }) => None,
        Err(error) => Some(format!("{url} is up and does not name its chain: {error}")),
    })
}
