//! Looks for survivors of a chain before it is restarted from a snapshot.

use std::time::Duration;

use anyhow::ensure;
use axolotl_client::{
    http::client_with_token,
    json_rpc::{JsonRpcClient, RpcError},
    options::check_url,
    output,
};
use axolotl_common::Hash;
use axolotl_service::http_client::{TlsTrust, is_loopback};
use axolotl_storage::DataDir;
use futures::future::try_join_all;
use serde_json::json;

use super::{
    home::ChainHome,
    members::{self, ChainProcess, ProcessRole},
};

/// A node that stays silent for this long counts as gone.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that no node of the chain survives, since continuing without it would fork the chain.
///
/// Fails if a node runs on this machine, or may be answering at one of `urls` (which the operator
/// named) or `former_urls` (which the chain's nodes once had). The processes of `home` do not
/// count, because the caller will stop or start them.
pub(crate) async fn ensure_no_survivors(
    genesis: Hash,
    urls: &[String],
    former_urls: &[String],
    home: Option<&ChainHome>,
) -> anyhow::Result<()> {
    let local_nodes = members::all().into_iter().filter(|member| {
        member.role == ProcessRole::Node
            && home.is_none_or(|home| !member.data_dir_or_home.starts_with(home.path()))
            && DataDir::genesis_hash_in(&member.data_dir_or_home)
                .is_ok_and(|hash| hash == Some(genesis))
    });
    let (followers, peers): (Vec<_>, Vec<_>) = local_nodes.partition(ChainProcess::is_follower);
    let mut alive: Vec<String> = peers.iter().map(ChainProcess::to_string).collect();

    // Any server at a URL may be a node of the chain, except at a former loopback address: another
    // program of this machine may have taken that port since.
    let named = urls.iter().map(|url| (url, true));
    let former = former_urls.iter().map(|url| (url, !is_loopback(url)));
    let probes = named
        .chain(former)
        .map(|(url, suspects_all)| sign_of_life(genesis, url, suspects_all));
    let signs_of_life = try_join_all(probes).await?;
    alive.extend(signs_of_life.into_iter().flatten());
    ensure!(
        alive.is_empty(),
        "the old chain may still be running, and going on without it would fork it:\n  {}\nRecover it from its surviving validators \
         (docs/disasters.md); a lost registry needs `axolotl restore --registry-only`. If that is impossible, stop these nodes, and give `axolotl restore` their data with --disk.\n\
         For a rehearsal, leave them running, and use a machine that cannot reach them",
        alive.join("\n  ")
    );

    let followers: Vec<String> = followers.iter().map(ChainProcess::to_string).collect();
    ensure!(
        followers.is_empty(),
        "followers of the chain still run on this machine, and may hold later blocks than the backup:\n  {}\nStop them. To keep \
         their blocks, give `axolotl restore` their data directories with --disk",
        followers.join("\n  ")
    );
    Ok(())
}

/// Warns if no old node was named. Only a registry's store has the old nodes' addresses.
pub(crate) fn warn_if_unnamed(urls: &[String]) {
    if urls.is_empty() {
        output::note(
            "warning: only this machine's processes were checked for old validators; name others with --old-node",
        );
    }
}

/// Asks the server at `url` for its chain, and describes the answer if it may be a node of the
/// chain with this `genesis`. With `suspects_all`, so may any server that does not name another
/// chain.
pub(crate) async fn sign_of_life(
    genesis: Hash,
    url: &str,
    suspects_all: bool,
) -> anyhow::Result<Option<String>> {
    check_url("--old-node", url)?;

    // Accept any certificate. No secret is sent, and a node with an untrusted certificate must not
    // be mistaken for one that is gone.
    let node = JsonRpcClient::with_http_client(
        client_with_token(TlsTrust::Everybody, None, CALL_TIMEOUT)?,
        url,
    )?;
    Ok(match node.call("axolotl_status", json!([])).await {
        Ok(status) => match status["genesis_hash"].as_str().map(str::parse::<Hash>) {
            Some(Ok(other)) if other != genesis => None,
            _ => Some(format!("{url} answers at height {}", status["height"])),
        },
        Err(RpcError::Unreachable {
            is_silent: true, ..
        }) => None,
        Err(_) if !suspects_all => None,
        Err(error) => Some(format!("{url} is up and does not name its chain: {error}")),
    })
}
