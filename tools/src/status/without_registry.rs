//! What `axolotl status` can still say when no registry answers.

use anyhow::anyhow;
use axolotl_client::options::{EndpointArgs, RpcTokenArgs};
use axolotl_common::registry_api::NodeSelfStatus;
use axolotl_settings::{Role, Sources};
use serde_json::json;
use tokio::time::timeout;

use super::StatusArgs;
use crate::locate::{self, Target};

/// Adds to the registry's error whether a node behind the gateway gets blocks.
pub(super) async fn explain(
    error: anyhow::Error,
    target: &Target,
    args: &StatusArgs,
    sources: &Sources,
) -> anyhow::Error {
    let Ok(Some(node)) = timeout(args.timeout, ask_gateway(target, args, sources)).await else {
        return error;
    };
    match node.halted {
        Some(halt) => {
            anyhow!("No new blocks: {halt}. If machines are off, switch them on.\n{error:#}")
        }
        None => anyhow!(
            "{error:#}\nThe gateway responds, and its node is at block {}.",
            node.height
        ),
    }
}

async fn ask_gateway(
    target: &Target,
    args: &StatusArgs,
    sources: &Sources,
) -> Option<NodeSelfStatus> {
    let setting = |name| sources.get(Role::Client, name).map(|value| value.text);
    let endpoint = EndpointArgs {
        rpc: String::new(),
        token: RpcTokenArgs {
            rpc_token_file: setting("RPC_TOKEN_FILE").map(Into::into),
        },
    };
    let gateway = match (args.gateway.clone(), target) {
        (None, Target::Local(_)) => target,
        (url, _) => &Target::Url {
            url: url.or_else(|| setting("AXOLOTL_RPC"))?,
        },
    };
    let rpc = locate::rpc_at(gateway, &endpoint, sources).ok()?;
    rpc.get("axolotl_status", json!([])).await.ok()
}
