//! What `axolotl up` prints about a chain that is ready.

use std::time::Duration;

use axolotl_client::output;
use axolotl_common::{
    genesis::{DEV_ACCOUNTS, is_development_chain},
    registry_api::StatusResponse,
};
use axolotl_settings::Role;
use serde_json::{Value, json};

use super::{Startup, ready::progress};
use crate::status::spares_ready;

/// A chain that takes transactions.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) registry_url: String,
    /// URL of the gateway.
    pub(super) url: String,
    pub(super) status: StatusResponse,
    /// Whether anything was started.
    pub(super) is_news: bool,
    pub(super) took: Duration,
}

impl Chain {
    /// Prints it as the arguments ask; `place` is the row that says where it runs.
    pub(super) fn print(&self, args: &Startup, place: &str) -> anyhow::Result<()> {
        let has_history = args.plan.text(Role::Gateway, "HISTORY_URL").is_some();
        // A restore takes settings from its backup too.
        if self.is_news
            && !args.is_restore()
            && !has_history
            && !self.status.genesis_height.is_zero()
        {
            output::note(&format!(
                "Note: without HISTORY_URL, blocks and receipts before block {} are not served. Put it in a file for --config, \
                 which later starts remember, and restart the chain (docs/migration.md).",
                self.status.genesis_height.height().0
            ));
        }
        match args.output.json {
            true => output::print_json(&self.document()),
            false if args.silent => Ok(()),
            false => output::print(&self.summary(place, args.template().is_some())),
        }
    }

    fn is_development(&self) -> bool {
        is_development_chain(self.status.chain_id, self.status.is_marked_for_development)
    }

    /// Returns what scripts need to know.
    fn document(&self) -> Value {
        let accounts: &[&str] = if self.is_development() {
            &DEV_ACCOUNTS
        } else {
            &[]
        };
        let nodes = self.status.nodes.values();
        let nodes = nodes.map(|node| json!({ "id": node.id, "rpc_url": node.public_rpc_url.as_ref().unwrap_or(&node.rpc_url) }));
        json!({
            "chain_id": self.status.chain_id,
            "rpc_url": &self.url,
            "registry_url": self.registry_url,
            "explorer_url": self.registry_url,
            "nodes": nodes.collect::<Vec<_>>(),
            "accounts": accounts,
            "started": self.is_news,
            "took_ms": u64::try_from(self.took.as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// Returns what a person may want to do next.
    fn summary(&self, place: &str, has_template: bool) -> String {
        let progress = progress(&self.status);
        let first = match self.is_news {
            true => format!("Ready after {:.1} s: {progress}.", self.took.as_secs_f64()),
            false => format!("Already running, nothing was changed: {progress}."),
        };
        let accounts = match self.is_development() && !has_template {
            true => {
                "ten prefunded accounts of the mnemonic \"test test test test test test test\n              test test test test \
                 junk\". Everybody knows their keys: never use this\n              chain for anything of value."
            }
            false => "those of your genesis",
        };
        let (rpc, registry) = (&self.url, &self.registry_url);
        let chain = self
            .status
            .chain_id
            .map_or("-".to_owned(), |id| id.to_string());
        let mut text = format!(
            "{first}\n\n  JSON-RPC    {rpc}   (this address stays when nodes are replaced)\n  Dashboard   {registry}/   (the API: \
             {registry}/openapi.json)\n  Explorer    {registry}/#/explorer   (block explorer URL for wallets: {registry})\n  \
             Chain id    {chain}\n  Accounts    {accounts}\n  {place}\n"
        );
        if let Some(spares) = spares_ready(&self.status) {
            text.push_str(&format!(
                "\n{spares}. Spares sync in the background; `axolotl status` shows them.\n"
            ));
        }
        match self.status.target_nodes {
            1 => text.push_str("\nNote: the chain halts while its only validator is down. Four validators tolerate one failure.\n"),
            validators if validators <= self.status.quorum => text.push_str(&format!(
                "\nNote: with {validators} validators, a failure halts the chain until the node restarts or the registry\n\
                 recovers the quorum. Four validators tolerate one failure without a halt.\n"
            )),
            _ => {}
        }
        text
    }
}
