//! The live table of `axolotl up`: the nodes, what they finalise, and what the registry does.

use std::{
    io::IsTerminal,
    net::SocketAddr,
    time::{Duration, Instant, SystemTime},
};

use axolotl_client::{http::client_of, json_rpc::JsonRpc, output, registry::RegistryClient};
use axolotl_common::registry_api::Event;
use axolotl_service::{http_client::Trust, rpc_access::read_client_token};
use serde_json::json;

use super::start::Started;
use crate::{
    local,
    status::{self, gateway::GatewayStatus},
};

/// Interval at which the table is drawn.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one question.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Most blocks whose transactions are counted for one line: 100 blocks a second are more than a chain makes.
const MAX_BLOCKS: u64 = 100;
/// Decisions of the registry below the table.
const DECISIONS: usize = 5;

/// What was drawn last.
pub(super) struct Table {
    registry: RegistryClient,
    gateway: SocketAddr,
    rpc: Option<JsonRpc>,
    colours: bool,
    /// Whether the terminal can draw over what is there; else only news are printed.
    is_live: bool,
    lines: usize,
    height: Option<(Instant, u64)>,
    newest: u64,
}

impl Table {
    pub(super) fn new(started: &Started, colours: bool) -> anyhow::Result<Self> {
        let gateway = &started.services.gateway;
        let file = gateway.launch.option("--token-file", "GATEWAY_TOKEN_FILE");
        let token =
            file.and_then(|file| read_client_token(&gateway.launch.directory.join(file)).ok());
        let http = client_of(Trust::Everybody, token.as_ref(), CALL_TIMEOUT).ok();
        Ok(Self {
            registry: local::client(&started.services.registry)?.with_timeout(CALL_TIMEOUT),
            gateway: gateway.address,
            rpc: http.and_then(|http| JsonRpc::over(http, &started.chain.url).ok()),
            colours,
            is_live: std::io::stdout().is_terminal(),
            lines: 0,
            height: None,
            newest: 0,
        })
    }

    /// Draws the table again.
    ///
    /// # Errors
    /// When standard output cannot be written to.
    pub(super) async fn show(&mut self) -> anyhow::Result<()> {
        let status = match self.registry.status().await {
            Ok(status) => status,
            // It is started again.
            Err(_) => return Ok(()),
        };
        let rate = self.rate().await;
        let newest = self.newest;
        self.newest = status
            .recent_decisions
            .first()
            .map_or(newest, |event| event.id);
        if !self.is_live {
            let news = status
                .recent_decisions
                .iter()
                .rev()
                .filter(|event| event.id > newest);
            let news: String = news.map(line).collect();
            return match news.is_empty() {
                true => Ok(()),
                false => output::print(&news),
            };
        }
        let gateway = GatewayStatus::local(self.gateway, CALL_TIMEOUT).await?;
        let mut text = status::render(&status, Some(&gateway), SystemTime::now(), self.colours);
        text.push_str(&format!(
            "\n{rate:.0} transactions/s; Ctrl-C stops the chain\n"
        ));
        text.extend(status.recent_decisions.iter().take(DECISIONS).map(line));
        let up = match self.lines {
            0 => "\n".to_owned(),
            lines => format!("\x1b[{lines}A\x1b[J"),
        };
        self.lines = text.lines().count();
        output::print(&format!("{up}{text}"))
    }

    /// Returns the transactions per second since the last call.
    async fn rate(&mut self) -> f64 {
        let Some(rpc) = &self.rpc else { return 0.0 };
        let Ok(height) = rpc.block_number().await else {
            return 0.0;
        };
        let now = Instant::now();
        let Some((then, last)) = self.height.replace((now, height)) else {
            return 0.0;
        };
        let new = last.max(height.saturating_sub(MAX_BLOCKS))..height;
        let params: Vec<_> = new
            .map(|block| json!([format!("{:#x}", block + 1)]))
            .collect();
        if params.is_empty() {
            return 0.0;
        }
        let counts = rpc
            .batch("eth_getBlockTransactionCountByNumber", &params)
            .await;
        let counts = counts.into_iter().flatten().flatten();
        let count: u64 = counts
            .filter_map(|count| axolotl_client::json_rpc::quantity(&count))
            .sum();
        count as f64 / now.duration_since(then).as_secs_f64().max(0.001)
    }
}

fn line(event: &Event) -> String {
    let time = event.time.get(11..19).unwrap_or_default();
    format!("{time} {}\n", event.message)
}
