//! The number of validators of a restored chain. `GENESIS_NODES` in `.env` says which services of the Compose file it has.

use anyhow::Context;
use axolotl_chain::HeldBlocks;
use axolotl_common::{NodeId, membership::RecordKind};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::stored::{StoreContents, StoreWrite, StoredValidatorTarget};
use axolotl_settings::{Role, SettingsFile, Sources};

use super::project::{Compose, SERVICES};
use crate::{
    local::SiteArgs,
    snapshot::restart::read_chain,
    up::{Startup, keys::node_password, staging::Staging},
};

const SETTING: &str = "GENESIS_NODES";

/// Records the services of a staged chain, and the size that it grows back to. It can be repeated.
pub(super) fn record(staging: &Staging, args: &Startup, compose: &Compose) -> anyhow::Result<()> {
    let is_given = |name: &str| args.plan.text(Role::Registry, name).is_some();
    if is_given(SETTING) && !staging.record().exists() {
        return Ok(());
    }
    let mut store = Store::open(&store::directory(&staging.registry()))?;
    let stored = store.load()?;
    let nodes = first_validators(&stored)?.min(SERVICES);
    if nodes != SERVICES || is_given(SETTING) {
        compose.keep(SETTING, &nodes.to_string())?;
    }
    if nodes == 1 {
        compose.keep("MIN_NODES", "1")?;
    }
    let has_target =
        args.nodes.is_some() || stored.validator_target.is_some() || is_given("TARGET_NODES");
    let first = staging.node(&NodeId::numbered(1));
    if nodes == SERVICES && !has_target && first.exists() {
        // No block has the restart's record yet, so these are the lost validators.
        let holdings = HeldBlocks::of(&read_chain(&first, &node_password(args))?)?;
        let target = holdings.chain_end.validators.len();
        if target > nodes {
            let setting = StoredValidatorTarget::NEXT_SETTING;
            store.write(&StoreWrite::ValidatorTarget(StoredValidatorTarget {
                requested_validators: target,
                configured_validators_at_request: setting,
            }))?;
        }
    }
    Ok(())
}

/// Returns the number of validators at the latest restart, or else in the genesis.
fn first_validators(stored: &StoreContents) -> anyhow::Result<usize> {
    let mut records = stored.epoch_records.values().map(|signed| &signed.record);
    let restart = records.rfind(|record| record.kind == RecordKind::Restart);
    let genesis = stored
        .genesis
        .as_ref()
        .context("the restored registry has no chain")?;
    Ok(restart
        .unwrap_or(&genesis.genesis_epoch_record.record)
        .members
        .len())
}

/// Adds what [`record`] wrote to sources that were read before.
pub(super) fn recall(site: &SiteArgs, sources: &mut Sources) -> anyhow::Result<()> {
    let file = site.env_file()?;
    if !file.exists() {
        return Ok(());
    }
    let mut entries = SettingsFile::read(&file)?.entries.into_iter();
    if let Some(entry) = entries.rfind(|entry| entry.name == SETTING && !entry.value.is_empty()) {
        if entry.value == "1" {
            sources.set("MIN_NODES", "1".to_owned());
        }
        sources.set(SETTING, entry.value);
    }
    Ok(())
}
