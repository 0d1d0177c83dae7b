//! Finds the services of release 0.7 that answer other machines without a credential.
//!
//! Later releases refuse such callers on a real chain, so an upgrade would cut them off.

use std::{net::IpAddr, time::Duration};

use anyhow::ensure;
use axolotl_client::http::client_with_token;
use axolotl_common::{
    genesis::is_development_chain,
    registry_api::{NodeStatus, RuntimeInfo, StatusResponse},
};
use axolotl_service::http_client::{TlsTrust, is_loopback};
use axolotl_settings::{
    Role, SettingSources,
    without::{WITHOUT, Waiver, Without},
};
use futures::future::join_all;
use reqwest::{Client, RequestBuilder};
use serde_json::json;

use crate::{
    local::members::{ChainProcess, ProcessRole},
    locate::LocatedChain,
};

/// How the versions of the last release that was open by default begin.
const OPEN_RELEASE: &str = "0.7.";
/// A service that does not answer in this time is not counted as open.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if a real chain of 0.7 has an open service, and is not declared public.
pub(super) async fn ensure_chosen(
    status: &StatusResponse,
    chain: &LocatedChain,
    sources: &SettingSources,
) -> anyhow::Result<()> {
    // Once a node runs a later release, the command may be a rollback, which nothing may hold up.
    let mut versions = status.nodes.values().map(|node| &node.software_version);
    let is_first_step =
        versions.all(|version| version.is_empty() || version.starts_with(OPEN_RELEASE));
    let is_real = status.chain_id.is_some()
        && !is_development_chain(status.chain_id, status.is_marked_for_development);
    let is_declared_here = sources
        .get(Role::Registry, WITHOUT)
        .is_some_and(|value| declares_public(&value.text));
    if !is_first_step || !is_real || is_declared_here {
        return Ok(());
    }

    // The probes carry no secret, so any certificate will do.
    let http = client_with_token(TlsTrust::Everybody, None, PROBE_TIMEOUT)?;
    let mut open = Vec::new();
    match chain {
        LocatedChain::Local(chain) => {
            for service in chain.service_processes() {
                if setting(service, WITHOUT).is_some_and(|text| declares_public(&text)) {
                    return Ok(());
                }
                open.extend(open_service(service.role, |name| setting(service, name)));
            }
        }
        LocatedChain::Url { url } => {
            let url = url.split(',').next().unwrap_or_default().trim();
            let status_url = format!("{}/status", url.trim_end_matches('/'));
            if !is_loopback(url) && succeeds(http.get(status_url)).await {
                open.push("the registry (READ_TOKEN_FILE)".to_owned());
            }
        }
    }
    let nodes = status.nodes.values().map(|node| open_node(&http, node));
    open.extend(join_all(nodes).await.into_iter().flatten());

    ensure!(
        open.is_empty(),
        "these services answer other machines without a token, which this release refuses on a real chain: {}; nothing was \
         changed. Restart them with the setting in parentheses, and give clients the token. To keep the chain public, set the \
         variable WITHOUT=tokens for every service and for this command (docs/access.md)",
        open.join(", ")
    );
    Ok(())
}

fn declares_public(without: &str) -> bool {
    Without::from_text(without).has(Waiver::Tokens)
}

fn setting(service: &ChainProcess, name: &str) -> Option<String> {
    let flag = format!("--{}", name.to_lowercase().replace('_', "-"));
    let value = service.process_spec.option(&flag, name)?;
    value.into_string().ok().filter(|text| !text.is_empty())
}

/// Names a registry or gateway with these settings, and the setting that it lacks, if it is open.
fn open_service(role: ProcessRole, setting: impl Fn(&str) -> Option<String>) -> Option<String> {
    let is_remote = |text: String| text.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback());
    let has_remote_port = setting("BIND_ADDR").is_some_and(is_remote);

    let (is_reachable, credentials): (bool, &[&str]) = match role {
        ProcessRole::Registry => {
            let has_remote_tls_port =
                setting("TLS_PORT").is_some() && setting("TLS_BIND_ADDR").is_none_or(is_remote);
            (has_remote_port || has_remote_tls_port, &["READ_TOKEN_FILE"])
        }
        ProcessRole::Gateway => (
            has_remote_port,
            &[
                "GATEWAY_TOKEN_FILE",
                "GATEWAY_JWT_SECRET_FILE",
                "GATEWAY_JWT_PUBLIC_KEY_FILE",
            ],
        ),
        ProcessRole::Node | ProcessRole::Supervisor => return None,
    };

    let has_credential = credentials.iter().any(|name| setting(name).is_some());
    (is_reachable && !has_credential).then(|| format!("the {role} ({})", credentials[0]))
}

/// Names a managed node whose JSON-RPC is open outside its launcher's private network.
async fn open_node(http: &Client, node: &NodeStatus) -> Option<String> {
    let url = match node.runtime.as_ref()? {
        RuntimeInfo::Process { .. } => &node.rpc_url,
        RuntimeInfo::Docker { .. } => node.public_rpc_url.as_ref()?,
        RuntimeInfo::Kubernetes { .. } => return None,
    };
    if is_loopback(url) {
        return None;
    }

    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_chainId", "params": [] });
    let is_open = succeeds(http.post(url.as_str()).json(&call)).await;
    is_open.then(|| format!("{} (RPC_TOKEN_FILE)", node.id))
}

async fn succeeds(request: RequestBuilder) -> bool {
    let response = request.send().await;
    response.is_ok_and(|response| response.status().is_success())
}

#[cfg(test)]
mod tests;
