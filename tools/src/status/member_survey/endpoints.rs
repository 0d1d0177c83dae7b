//! Finds a member's own nodes and gateway, and asks them.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, anyhow, bail};
use axolotl_client::{
    http::{client_with_token, describe_error, rpc_client},
    options::{RpcTokenArgs, connect_address},
};
use axolotl_common::registry_api::{NodeSelfStatus, Problem};
use axolotl_service::{http_client::read_body, rpc_access::read_plain_token, url_secrets};
use axolotl_settings::{Role, SettingSources};
use futures::future::join_all;
use reqwest::{Client, StatusCode};
use serde_json::json;

use super::{MemberSurvey, NodeAnswer};
use crate::{
    local::{SERVICE_DIRECTORY, home::ChainHome},
    locate::{
        ChainArgs, LocatedChain, gateway_read_token, is_flag, is_on_playbook_machine,
        read_token_file, rpc_trust,
    },
    status::gateway::GatewayStatus,
};

const DEFAULT_HTTP_PORT: u16 = 8080;
/// The size limit of a response. A longer response cannot be a node's status.
const MAX_STATUS_BYTES: usize = 4 << 20;

/// The URLs of a member's own nodes and gateway.
#[derive(Debug)]
pub(crate) struct OwnEndpoints {
    /// The URL of each node's `HTTP_PORT`.
    pub(crate) node_urls: Vec<String>,
    pub(crate) gateway_url: Option<String>,
}

impl OwnEndpoints {
    /// Returns the endpoints if the settings name no registry, and clearly belong to a follower or
    /// to a member's site directory.
    pub(crate) fn in_settings(chain: &ChainArgs, sources: &SettingSources) -> Option<Self> {
        if names_chain(chain, sources) || setting(sources, Role::Client, "REGISTRY_URL").is_some() {
            return None;
        }
        if setting(sources, Role::Node, "FOLLOW").is_some() {
            return Some(Self::of_local_node(sources));
        }

        let gateway = chain
            .lone_gateway(sources)
            .filter(|_| sources.config_file.is_some())?;
        Some(Self {
            node_urls: Vec::from_iter(
                is_on_playbook_machine(sources).then(|| local_node_url(sources)),
            ),
            gateway_url: Some(gateway),
        })
    }

    /// Returns this machine's node, for a command that has got no answer from a registry.
    ///
    /// Returns `None` if the command is about a particular registry, or this machine has one. A
    /// check of that registry must not pass because some node is healthy.
    pub(crate) fn fallback_for(
        target: &LocatedChain,
        chain: &ChainArgs,
        sources: &SettingSources,
    ) -> Option<Self> {
        let has_own_registry = matches!(target, LocatedChain::Local(_))
            || Path::new(SERVICE_DIRECTORY).exists()
            || ChainHome::new(chain.registry.local_chain.local_chain_dir.as_deref())
                .is_ok_and(|home| home.is_marked());

        (!has_own_registry && !names_chain(chain, sources)).then(|| Self::of_local_node(sources))
    }

    fn of_local_node(sources: &SettingSources) -> Self {
        Self {
            node_urls: vec![local_node_url(sources)],
            gateway_url: None,
        }
    }

    /// Asks all endpoints concurrently. The failure of an endpoint is recorded in the survey.
    ///
    /// # Errors
    /// When a token file cannot be read, or a URL is invalid.
    pub(crate) async fn ask(
        &self,
        chain: &ChainArgs,
        sources: &SettingSources,
        timeout: Duration,
    ) -> anyhow::Result<MemberSurvey> {
        let of_gateway = async {
            match &self.gateway_url {
                Some(url) => ask_gateway(url, chain, sources, timeout).await.map(Some),
                None => Ok(None),
            }
        };
        let (mut nodes, of_gateway) =
            tokio::try_join!(self.ask_nodes(chain, sources, timeout), of_gateway)?;

        // Add the answer of the node behind the gateway, unless that node has also answered
        // directly. Add a failure to reach the node only if the gateway is ready: an unready
        // gateway has a condition of its own, which the failure would only repeat.
        let (gateway, proxied_answer) = of_gateway.unzip();
        let key_of = |node: &NodeAnswer| node.status.as_ref().map(|status| status.public_key);
        let adds_information = |proxied: &NodeAnswer| match key_of(proxied) {
            Some(key) => nodes.iter().all(|node| key_of(node) != Some(key)),
            None => gateway.as_ref().is_some_and(GatewayStatus::is_ready),
        };
        let proxied_answer = proxied_answer.filter(adds_information);
        nodes.extend(proxied_answer);

        Ok(MemberSurvey { nodes, gateway })
    }

    async fn ask_nodes(
        &self,
        chain: &ChainArgs,
        sources: &SettingSources,
        timeout: Duration,
    ) -> anyhow::Result<Vec<NodeAnswer>> {
        let Some(first) = self.node_urls.first() else {
            return Ok(Vec::new());
        };

        let token = read_token_file(chain, sources).map(|file| {
            read_plain_token(&file).with_context(|| format!("--read-token-file {}", file.display()))
        });

        let trust = rpc_trust(&LocatedChain::Url { url: first.clone() }, sources);
        let http = client_with_token(trust, token.transpose()?.as_ref(), timeout)?;
        let answers = self.node_urls.iter().map(async |url| {
            let status = ask_node(&http, url).await;
            answer(url, status)
        });
        Ok(join_all(answers).await)
    }
}

/// Returns the value of a setting, or `None` if it is unset or empty.
fn setting(sources: &SettingSources, role: Role, name: &str) -> Option<String> {
    let text = sources.get(role, name)?.text;
    (!text.is_empty()).then_some(text)
}

/// Returns whether the user has named a registry or a local chain. A node's `REGISTRY_URL`
/// setting does not count.
fn names_chain(chain: &ChainArgs, sources: &SettingSources) -> bool {
    chain.registry.local_chain.should_use_docker_chain
        || chain.data_dir.is_some()
        || is_flag(sources, "AXOLOTL_HOME")
        || is_flag(sources, "REGISTRY_URL")
        || setting(sources, Role::Client, "AXOLOTL_REGISTRY").is_some()
}

fn local_node_url(sources: &SettingSources) -> String {
    let address = setting(sources, Role::Node, "BIND_ADDR").and_then(|text| text.parse().ok());
    let host = address.map_or(IpAddr::from(Ipv4Addr::LOCALHOST), connect_address);
    let port = setting(sources, Role::Node, "HTTP_PORT").and_then(|text| text.trim().parse().ok());

    let address = SocketAddr::new(host, port.unwrap_or(DEFAULT_HTTP_PORT));
    format!("http://{address}")
}

fn answer(url: &str, status: anyhow::Result<NodeSelfStatus>) -> NodeAnswer {
    NodeAnswer {
        url: url_secrets::shown(url),
        error: status.as_ref().err().map(|error| format!("{error:#}")),
        status: status.ok(),
    }
}

async fn ask_node(http: &Client, url: &str) -> anyhow::Result<NodeSelfStatus> {
    let request = http.get(format!("{}/status", url.trim_end_matches('/')));
    let unreachable = |error: reqwest::Error| anyhow!(describe_error(&error.without_url()));
    let response = request.send().await.map_err(unreachable)?;
    let code = response.status();
    let body = read_body(response, MAX_STATUS_BYTES).await;
    let body = body.map_err(unreachable)?.unwrap_or_default();

    if code == StatusCode::UNAUTHORIZED {
        bail!("it needs its read token; name the file with --read-token-file");
    }
    if let Ok(problem) = serde_json::from_slice::<Problem>(&body) {
        bail!("{}", problem.detail);
    }
    serde_json::from_slice(&body).map_err(|_| {
        anyhow!("this is not the HTTP_PORT of a node ({DEFAULT_HTTP_PORT} by default)")
    })
}

/// Probes a gateway, and asks it for the status of one of its nodes.
async fn ask_gateway(
    url: &str,
    chain: &ChainArgs,
    sources: &SettingSources,
    timeout: Duration,
) -> anyhow::Result<(GatewayStatus, NodeAnswer)> {
    let target = LocatedChain::Url {
        url: url.to_owned(),
    };
    let trust = rpc_trust(&target, sources);
    let token = RpcTokenArgs {
        rpc_token_file: setting(sources, Role::Client, "RPC_TOKEN_FILE").map(Into::into),
    };
    let rpc = rpc_client(url, trust.clone(), token.read()?.as_ref(), timeout)?;

    let read_token = gateway_read_token(chain, &target, sources);

    let (gateway, status) = tokio::join!(
        GatewayStatus::at(url, trust, read_token.as_ref(), timeout),
        rpc.get("axolotl_status", json!([true]))
    );
    Ok((gateway?, answer(url, status.map_err(Into::into))))
}
