//! Finds out whether the copy or old node that `HISTORY_URL` names has survived.

use std::{path::Path, time::Duration};

use alloy_primitives::{B256, U64};
use axolotl_client::{json_rpc::JsonRpcClient, options::read_ca_file};
use axolotl_common::Height;
use axolotl_ledger::ChainSpec;
use axolotl_old_chain::ChainCopy;
use axolotl_service::{
    http_client::{TlsTrust, trusting},
    http_url,
    outbound::{ProxySettings, ProxyUrl},
};
use axolotl_settings::{Role, SettingsPlan};
use serde_json::json;

/// Time for an old node to answer. The chain is down meanwhile.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The block that a moved chain continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastOldBlock {
    pub(super) height: Height,
    pub(super) hash: B256,
}

impl LastOldBlock {
    /// Returns `None` for a chain that begins at block 0.
    pub(super) fn of(spec: &ChainSpec) -> Option<Self> {
        Some(Self {
            height: Height(spec.origin().height().0.checked_sub(1)?),
            hash: spec.genesis_block.header.parent_hash,
        })
    }
}

/// Returns whether `source`, a value of `HISTORY_URL`, has the old chain.
pub(super) async fn serves(source: &str, last: LastOldBlock, settings: &SettingsPlan) -> bool {
    match http_url::parse_directory(source) {
        Some(directory) => is_copy(&directory, last),
        None => hash_at_node(source, last.height, settings).await == Some(last.hash),
    }
}

/// Returns whether a directory has a copy of the old chain with all its files. No blocks are read,
/// since that would take longer the older the chain is.
pub(super) fn is_copy(directory: &Path, last: LastOldBlock) -> bool {
    let hash = ChainCopy::open(directory).and_then(|copy| {
        copy.check_files()?;
        copy.hash_at(last.height.0)
    });
    hash.is_ok_and(|hash| hash == last.hash)
}

/// Asks an old node for a block's hash, with the gateway's proxy and CAs.
async fn hash_at_node(url: &str, height: Height, settings: &SettingsPlan) -> Option<B256> {
    let setting = |name: &str| settings.text(Role::Gateway, name);
    let own_cas = setting("CA_FILE").and_then(|file| read_ca_file(Path::new(file)).ok());
    let trust = own_cas.map_or(TlsTrust::System, TlsTrust::with_system);
    let proxy = setting("OUTBOUND_PROXY").and_then(|proxy| proxy.parse::<ProxyUrl>().ok());

    let http = ProxySettings::new(proxy, setting("NO_PROXY"))
        .apply(trusting(trust).timeout(CALL_TIMEOUT))
        .and_then(reqwest::ClientBuilder::build)
        .ok()?;
    let node = JsonRpcClient::with_http_client(http, url.trim()).ok()?;

    let params = json!([U64::from(height.0), false]);
    let block = node.call("eth_getBlockByNumber", params).await.ok()?;
    block["hash"].as_str()?.parse().ok()
}
