//! Finds out which real chain a site holds, before a command deletes it or lowers its protection.
//!
//! A chain that cannot be identified counts as real.

use std::{fmt, path::Path, time::Duration};

use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{Height, genesis::is_development_chain};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::types::text::rfc3339;

use crate::{
    keys::KeyPasswordArgs,
    local::{
        self,
        home::{ChainHome, STAGING, SUPERSEDED, WORK},
        members::{self, ProcessRole},
    },
    operate,
    snapshot::disk,
};

/// Timeout for asking a running registry about its chain.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// What could be read about a chain.
#[derive(Debug, Default)]
pub(super) struct ExistingChain {
    is_development: bool,
    chain_id: Option<u64>,
    height: Option<Height>,
    /// When the last backup was started, or "none".
    last_backup: Option<String>,
}

impl ExistingChain {
    /// Asks a running registry. Returns `None` if it does not answer, or has no chain.
    pub(super) async fn of_registry(registry: RegistryClient) -> Option<Self> {
        let status = registry.with_timeout(STATUS_TIMEOUT).status().await.ok()?;
        let chain_id = status.chain_id?;

        let archived = status
            .backup_archive
            .and_then(|archive| archive.newest_restorable_height)
            .map(|height| format!("continuous, up to block {height}"));
        let single = status
            .newest_verified_backup
            .map(|backup| backup.started_at);
        Some(Self {
            is_development: is_development_chain(Some(chain_id), status.is_marked_for_development),
            chain_id: Some(chain_id),
            height: Some(status.height),
            last_backup: Some(archived.or(single).unwrap_or_else(|| "none".to_owned())),
        })
    }

    /// Reads the store in a registry's data directory. Returns `None` if it holds no chain.
    pub(super) fn of_store(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let directory = store::directory(data_dir);
        if !directory.exists() {
            return Ok(None);
        }

        let contents = Store::inspect(&directory, Store::load)?;
        let Some(stored) = contents.genesis else {
            return Ok(None);
        };
        let genesis = stored.read()?;
        let backups = contents.newest_backups.unwrap_or_default();
        let newest_ms = [backups.full, backups.state_only]
            .into_iter()
            .flatten()
            .map(|backup| backup.started_ms)
            .max();
        Ok(Some(Self {
            is_development: genesis.is_development(),
            chain_id: Some(genesis.chain().id.0),
            height: None,
            last_backup: Some(newest_ms.map_or_else(|| "none".to_owned(), rfc3339)),
        }))
    }

    /// Returns the real chain of a home, if it has one.
    pub(super) async fn real_in(home: &ChainHome) -> Option<Self> {
        // List the nodes first: one that has blocks also has the genesis, even during a start.
        let nodes = home.nodes_with_chain();
        let genesis = home.genesis();
        if genesis.as_ref().is_some_and(|found| found.is_development()) {
            return None;
        }

        let registry = members::find(home, ProcessRole::Registry);
        if let Some(client) = registry.and_then(|registry| local::client(&registry).ok())
            && let Some(chain) = Self::of_registry(client).await
        {
            return chain.if_real();
        }

        let has_blocks = !nodes.is_empty()
            || [STAGING, SUPERSEDED, WORK]
                .iter()
                .any(|name| home.join(name).exists());
        let mut chain = match Self::of_store(&home.join("registry")) {
            Ok(Some(chain)) => chain,
            Ok(None) if !has_blocks => return None,
            Ok(None) | Err(_) => Self::default(),
        };
        chain.chain_id = chain
            .chain_id
            .or_else(|| genesis.map(|found| found.chain().id.0));
        chain.if_real()
    }

    /// Adds the height from the first readable disk of a home, unless the height is known.
    pub(super) async fn read_height(&mut self, home: &ChainHome) {
        let password = KeyPasswordArgs::default();
        for node in home.nodes_with_chain() {
            if self.height.is_some() {
                return;
            }
            let data = home.join(&format!("nodes/{node}/data"));
            let state = Box::pin(disk::inspect(&data, &password)).await.ok();
            self.height = state.map(|state| state.held_blocks.chain_end.height);
        }
    }

    pub(super) fn if_real(self) -> Option<Self> {
        (!self.is_development).then_some(self)
    }

    /// Shows the chain at `place`, and asks whether to delete it.
    pub(super) fn confirm_wipe(&self, place: &str) -> anyhow::Result<()> {
        output::note(&format!(
            "This deletes the chain in {place} for good, with its blocks and its authority key:\n{self}"
        ));
        operate::ask("Delete it?", "--yes")
    }
}

impl fmt::Display for ExistingChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chain_id = self.chain_id.map(|id| id.to_string());
        let height = self.height.map(|height| height.to_string());
        write!(
            f,
            "  Chain ID     {}\n  Height       {}\n  Last backup  {}",
            chain_id.as_deref().unwrap_or("unknown"),
            height.as_deref().unwrap_or("unknown"),
            self.last_backup.as_deref().unwrap_or("unknown")
        )
    }
}
