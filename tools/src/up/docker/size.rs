//! The number of validators of a restored chain. `GENESIS_NODES` in `.env` says how many of the
//! Compose file's node services the chain uses.

use anyhow::Context;
use axolotl_chain::HeldBlocks;
use axolotl_common::{NodeId, membership::RecordKind};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::stored::{StoreContents, StoreWrite, StoredValidatorTarget};
use axolotl_settings::{Role, SettingSources, SettingsFile};

use super::project::{ComposeRunner, NODE_SERVICES};
use crate::{
    local::SiteArgs,
    snapshot::restart::read_chain,
    up::{StartupOptions, keys::node_password, staging::StagingDir},
};

const GENESIS_NODES: &str = "GENESIS_NODES";

/// Records how many node services a staged chain uses, and how many validators the registry is to
/// grow it back to. Safe to repeat.
pub(super) fn record(
    staging: &StagingDir,
    args: &StartupOptions,
    compose: &ComposeRunner,
) -> anyhow::Result<()> {
    let is_given = |name: &str| args.role_settings.text(Role::Registry, name).is_some();
    if is_given(GENESIS_NODES) && !staging.record_path().exists() {
        return Ok(());
    }

    let mut store = Store::open(&store::directory(&staging.registry_dir()))?;
    let stored = store.load()?;
    let nodes = initial_validator_count(&stored)?.min(NODE_SERVICES);
    if nodes != NODE_SERVICES || is_given(GENESIS_NODES) {
        compose.save_variable(GENESIS_NODES, &nodes.to_string())?;
    }
    if nodes == 1 {
        compose.save_variable("MIN_NODES", "1")?;
    }

    // The lost chain may have had more validators than the Compose file has node services.
    let has_target = args.validator_count.is_some()
        || stored.validator_target.is_some()
        || is_given("TARGET_NODES");
    let first_node_dir = staging.node_dir(&NodeId::numbered(1));
    if nodes == NODE_SERVICES && !has_target && first_node_dir.exists() {
        // No block carries the restart's record yet, so the chain still ends with the validators
        // that were lost.
        let holdings = HeldBlocks::of(&read_chain(&first_node_dir, &node_password(args))?)?;
        let target = holdings.chain_end.next_block_validators.len();
        if target > nodes {
            store.write(&StoreWrite::ValidatorTarget(StoredValidatorTarget {
                requested_validators: target,
                configured_validators_at_request: StoredValidatorTarget::NEXT_SETTING,
            }))?;
        }
    }
    Ok(())
}

/// Returns the number of validators at the latest restart, or else in the genesis.
fn initial_validator_count(stored: &StoreContents) -> anyhow::Result<usize> {
    let restart = stored
        .epoch_records
        .values()
        .map(|signed| &signed.record)
        .rfind(|record| record.kind == RecordKind::Restart);
    let genesis = stored
        .genesis
        .as_ref()
        .context("the restored registry has no chain")?;
    Ok(restart
        .unwrap_or(&genesis.genesis_epoch_record.record)
        .members
        .len())
}

/// Adds the settings that [`record`] wrote to `sources`, which were read before it ran.
pub(super) fn recall(site: &SiteArgs, sources: &mut SettingSources) -> anyhow::Result<()> {
    let file = site.env_file()?;
    if !file.exists() {
        return Ok(());
    }

    let last_entry = SettingsFile::read(&file)?
        .entries
        .into_iter()
        .rfind(|entry| entry.variable_name == GENESIS_NODES && !entry.value.is_empty());
    if let Some(entry) = last_entry {
        if entry.value == "1" {
            sources.set("MIN_NODES", "1".to_owned());
        }
        sources.set(GENESIS_NODES, entry.value);
    }
    Ok(())
}
