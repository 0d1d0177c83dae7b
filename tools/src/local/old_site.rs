//! Looks for survivors of a chain before it is restarted from a snapshot.

use std::time::Duration;

use anyhow::ensure;
use axolotl_client::{
    http::client_of,
    json_rpc::{JsonRpc, RpcError},
    options::check_url,
    output,
};
use axolotl_common::Hash;
use axolotl_service::http_client::{Trust, is_loopback};
use axolotl_storage::DataDir;
use futures::future::try_join_all;
use serde_json::json;

use super::{
    home::Home,
    members::{self, Member, Role},
};

/// A node that stays silent for this long counts as gone.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if a node of the chain runs on this machine, or may be answering at one of `urls`, or at one of the `known` addresses that
/// its nodes once had. The processes of `home` do not count: the caller will stop or start them.
pub(crate) async fn ensure_only(
    genesis: Hash,
    urls: &[String],
    known: &[String],
    home: Option<&Home>,
) -> anyhow::Result<()> {
    let local = members::all().into_iter().filter(|member| {
        member.role == Role::Node
            && home.is_none_or(|home| !member.directory.starts_with(home.path()))
            && DataDir::genesis_hash_in(&member.directory).is_ok_and(|hash| hash == Some(genesis))
    });
    let (followers, peers): (Vec<_>, Vec<_>) = local.partition(Member::is_follower);
    let mut alive: Vec<String> = peers.iter().map(Member::to_string).collect();
    let named = urls.iter().map(|url| (url, true));
    // A port of this machine may have gone to any program since.
    let all = named.chain(known.iter().map(|url| (url, !is_loopback(url))));
    let remote =
        try_join_all(all.map(|(url, suspects_all)| sign_of_life(genesis, url, suspects_all)))
            .await?;
    alive.extend(remote.into_iter().flatten());
    ensure!(
        alive.is_empty(),
        "the old chain may still be running, and going on without it would fork it:\n  {}\nRecover it from its surviving validators \
         (docs/disasters.md). If that is impossible, stop these nodes, and give `axolotl restore` their data with --disk.\n\
         For a rehearsal, leave them running, and use a machine that cannot reach them",
        alive.join("\n  ")
    );
    let followers: Vec<String> = followers.iter().map(Member::to_string).collect();
    ensure!(
        followers.is_empty(),
        "followers of the chain still run on this machine, and may hold later blocks than the backup:\n  {}\nStop them. To keep \
         their blocks, give `axolotl restore` their data directories with --disk",
        followers.join("\n  ")
    );
    Ok(())
}

/// Warns if no old node was named. Only a registry's store has their addresses.
pub(crate) fn warn_if_unnamed(urls: &[String]) {
    if urls.is_empty() {
        output::note(
            "warning: only this machine's processes were checked for old validators; name others with --old-node",
        );
    }
}

/// Asks an address for its chain. With `suspects_all`, any server that does not name another chain counts.
pub(crate) async fn sign_of_life(
    genesis: Hash,
    url: &str,
    suspects_all: bool,
) -> anyhow::Result<Option<String>> {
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
        Err(_) if !suspects_all => None,
        Err(error) => Some(format!("{url} is up and does not name its chain: {error}")),
    })
}
