//! Continues a chain on its surviving validators.
//!
//! A lost registry is restored from the backup. A takeover or forced recovery is then requested
//! from the registry, which checks the request as it does for `recover` and `take-over`.

use std::{convert::Infallible, path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use axolotl_client::registry::RegistryRefusal;
use axolotl_common::{
    Appointment, Approval, Hash, Height, PublicKey,
    genesis::GenesisDocument,
    owners::Ownership,
    registry_api::{Notice, RecoverRequest, RecoveryPhase, StatusResponse},
};
use axolotl_files::create_private_dir;
use axolotl_registry::backup::Contents;
use axolotl_registry_core::types::reason::RegistryFenceReason;
use axolotl_settings::SettingSources;
use serde_json::json;
use strum::VariantNames;
use tokio::time::{Instant, sleep};

use super::{
    RestoreArgs,
    backup::RegistryBackup,
    pipeline::PlannedRestore,
    plan::{RestoreProcedure, survivors},
    site,
};
use crate::{
    local::old_site,
    operate::post_command,
    registry::backup::{install, install_large_genesis},
    snapshot::restart::{check_authority_in, read_json},
    up::{
        StartupOptions,
        keys::{key_password, key_path, probe_authority_command},
        ready::needs_take_over,
        staging::StagingDir,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For this long the registry's refusals are not shown: they are normal while the validators start.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// Codes of the registry's refusals that no retry can overcome.
const PERMANENT_REFUSALS: [&str; 2] = ["not_approved", "not_appointed"];

/// Checks, before anything is stopped, that a lost registry can be restored and runs nowhere.
pub(super) async fn check_registry(restore: &PlannedRestore<'_>) -> anyhow::Result<()> {
    let backup = restore.survey.backup.as_ref();
    let (backup, registry_backup) = backup.zip(restore.survey.registry_backup()).context("the registry is lost; name a backup as SOURCE. With only the authority key, use --registry-only --authority-key FILE")?;
    let saved = &registry_backup.contents;

    let end = &restore.plan.last_kept_block;
    if let Some(key) = saved.store.authority {
        let saved_generation = Appointment::generation_of(saved.authority_appointment.as_deref());
        check_appointment(
            restore.args,
            &backup.spec.genesis,
            end.chain_ownership.as_ref(),
            key,
            end.authority_generation.max(saved_generation),
        )?;
    }

    // Fail now if `AUTHORITY_COMMAND` is set and does not work.
    probe_authority_command(&restore.startup).await?;

    ensure_named_nodes_are_off(restore.args, end.genesis_hash).await?;

    // If the site has a registry from an earlier restore, that registry may be writing to the
    // archive. A growing archive then does not show that the old site runs.
    match restore.survey.registry_dir {
        Some(_) => Ok(()),
        None => restore.ensure_archives_are_idle().await,
    }
}

/// Checks that `--appointment` lets the registry with `key` take over. Offline keys must appoint the
/// key again, with a generation above `highest_generation`.
pub(super) fn check_appointment(
    args: &RestoreArgs,
    genesis: &GenesisDocument,
    owners: Option<&Ownership>,
    key: PublicKey,
    highest_generation: u64,
) -> anyhow::Result<()> {
    let Some(file) = &args.authority_appointment_file else {
        let generation = highest_generation + 1;
        let by_owners = if owners.is_some_and(|owners| owners.charter.is_some()) {
            "The owners run the same as `axolotl owner appoint`. "
        } else {
            ""
        };
        ensure!(
            genesis.axolotl().authorities().offline_keys.is_none(),
            "a takeover needs an appointment by the offline keys. Their holders each run:\n  axolotl authority appoint {key} \
             --generation {generation} --genesis genesis.json --key KEY --file appointment.json\n{by_owners}Then add --appointment appointment.json"
        );
        return Ok(());
    };

    check_authority_in(genesis, owners, key, Some(&read_json(file)?)).with_context(|| {
        format!(
            "--appointment {} lacks approvals, or names another key",
            file.display()
        )
    })
}

/// Fails if a node answers at an `--old-node` address.
pub(super) async fn ensure_named_nodes_are_off(
    args: &RestoreArgs,
    genesis: Hash,
) -> anyhow::Result<()> {
    for url in &args.old_node_rpc_urls {
        if let Some(sign) = old_site::sign_of_life(genesis, url, true).await? {
            bail!("the old site is not off: {sign}");
        }
    }
    Ok(())
}

/// Stages the registry of the backup that is being restored.
pub(super) fn stage_registry(
    restore: &PlannedRestore<'_>,
    staging: &StagingDir,
) -> anyhow::Result<()> {
    let backup = restore
        .survey
        .backup
        .as_ref()
        .context("there is no backup")?;
    let registry = backup
        .registry_backup
        .as_ref()
        .context("a snapshot has no registry")?;
    let genesis_file = Some(backup.genesis_file.as_path());
    stage_saved_registry(
        restore.args,
        &restore.startup,
        staging,
        registry,
        genesis_file,
    )
}

/// Stages a registry's data directory from the registry's backup.
pub(super) fn stage_saved_registry(
    args: &RestoreArgs,
    startup: &StartupOptions,
    staging: &StagingDir,
    registry: &RegistryBackup,
    genesis_file: Option<&Path>,
) -> anyhow::Result<()> {
    let saved = &registry.contents;
    let directory = staging.registry_dir();
    staging.remove()?;
    create_private_dir(&directory)?;

    let named_appointment = args
        .authority_appointment_file
        .as_deref()
        .map(read_json)
        .transpose()?;
    let contents = Contents {
        taken_at_unix_ms: saved.taken_at_unix_ms,
        authority_appointment: named_appointment.or_else(|| saved.authority_appointment.clone()),
        store: saved.store.clone(),
        settings: None,
    };

    if let Some(genesis_file) = genesis_file {
        install_large_genesis(&directory, genesis_file)?;
    }

    let key_file = key_path(startup, staging)?;
    let password = key_password(startup)?;
    install(
        &directory,
        &key_file,
        registry.authority_key.as_ref(),
        password.as_deref().map(String::as_str),
        &contents,
    )
}

/// Returns whether a warning is a fence: a reason why the registry must not act on the nodes.
pub(super) fn is_fence(warning: &Notice) -> bool {
    RegistryFenceReason::VARIANTS.contains(&warning.code.as_str())
}

/// Returns whether a quorum of validators follows the registry.
///
/// The absence of fences does not show that: `take_over_needed` clears once the takeover is granted,
/// and only a validator that runs can refuse a registry.
pub(super) fn is_obeyed(status: &StatusResponse) -> bool {
    let is_fenced = status.warnings.iter().any(is_fence);
    !is_fenced && status.recovery.is_none() && status.is_consensus_possible
}

/// A takeover or forced recovery that the operator has consented to. The registry waits
/// for this decision before it continues the chain.
pub(super) struct RecoveryDecision {
    /// `true` for a forced recovery, and `false` for a takeover.
    accepts_block_loss: bool,
    /// The offline keys' approvals of a forced recovery.
    offline_key_approvals: Vec<Approval>,
    /// Peer ids of the validators that must take part, with the heights of their disks.
    survivors: Vec<(String, Height)>,
}

impl RecoveryDecision {
    /// Returns the takeover of validators that run on other machines.
    pub(super) fn take_over() -> Self {
        Self {
            accepts_block_loss: false,
            offline_key_approvals: Vec::new(),
            survivors: Vec::new(),
        }
    }

    /// Returns the decision that the plan needs, if it needs one.
    pub(super) fn of(restore: &PlannedRestore<'_>) -> anyhow::Result<Option<Self>> {
        let approvals = match restore.args.loss_approvals_file.as_deref() {
            Some(file) => read_json(file)?,
            None => Vec::new(),
        };
        let survivors = survivors(&restore.survey.disks, &restore.plan.last_kept_block)
            .into_iter()
            .map(|disk| {
                let peer_id = disk.state.identity.public_key.peer_id();
                (peer_id, disk.position().height)
            })
            .collect();

        let procedure = restore.plan.procedure;
        let needs_decision = matches!(
            procedure,
            RestoreProcedure::TakeOver | RestoreProcedure::ForcedRecovery
        );
        Ok(needs_decision.then_some(Self {
            accepts_block_loss: procedure == RestoreProcedure::ForcedRecovery,
            offline_key_approvals: approvals,
            survivors,
        }))
    }

    /// Returns the request for the registry, if its status shows that it is ready for the decision.
    fn request_if_ready(&self, status: &StatusResponse) -> Option<RecoverRequest> {
        let recovery = status.recovery.as_ref();
        let has_reported = |(peer_id, height): &(String, Height)| {
            status
                .nodes
                .values()
                .any(|node| node.peer_id == *peer_id && node.height >= *height)
        };

        let is_ready = if self.accepts_block_loss {
            // Wait until every surviving validator has reported to the registry. A recovery without
            // the one that has the highest block would lose more blocks than the plan says.
            recovery.is_some_and(|recovery| {
                recovery.phase == RecoveryPhase::Waiting
                    && recovery.survivor_count >= self.survivors.len()
                    && self.survivors.iter().all(has_reported)
            })
        } else {
            needs_take_over(status)
        };
        is_ready.then(|| RecoverRequest {
            epoch_in_force: recovery.map_or(status.epoch, |recovery| recovery.epoch_without_quorum),
            accept_data_loss: self.accepts_block_loss,
            take_over_from_other_registry: !self.accepts_block_loss,
            data_loss_approvals: self.offline_key_approvals.clone(),
        })
    }

    /// Submits the decision to the starting registry, and retries until the registry accepts it.
    ///
    /// Returns only if the registry refuses permanently. After success the future stays pending,
    /// because the caller races it against the start of the chain.
    pub(super) async fn submit(
        &self,
        startup: &StartupOptions,
        sources: &SettingSources,
    ) -> anyhow::Result<Infallible> {
        let started = Instant::now();
        let mut last_shown_reason = None;
        loop {
            sleep(POLL_INTERVAL).await;

            // Create the client each time: a starting registry has no socket or token at first.
            let Some(registry) = &site::registry_client(startup, sources) else {
                continue;
            };
            let Ok(status) = registry.status().await else {
                continue;
            };
            let Some(request) = self.request_if_ready(&status) else {
                continue;
            };

            let error = match post_command(registry, "/recover", Some(json!(request))).await {
                Ok(decision) => {
                    startup.note(&decision.message);
                    return std::future::pending().await;
                }
                Err(error) => error,
            };

            let reason = error
                .downcast_ref::<RegistryRefusal>()
                .and_then(|refusal| refusal.reason.clone());
            let is_permanent = reason
                .as_deref()
                .is_some_and(|reason| PERMANENT_REFUSALS.contains(&reason));
            if is_permanent {
                return Err(error);
            }
            if reason != last_shown_reason && started.elapsed() >= QUIET_PERIOD {
                startup.note(&format!("  waiting: {error}"));
                last_shown_reason = reason;
            }
        }
    }
}
