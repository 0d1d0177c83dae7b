//! Continues a chain on its surviving validators.
//!
//! A lost registry is restored from the backup. A takeover or forced recovery is then requested
//! from the registry, which checks the request as it does for `recover` and `take-over`.

use std::{convert::Infallible, time::Duration};

use anyhow::{Context, bail, ensure};
use axolotl_client::registry::RegistryRefusal;
use axolotl_common::{
    Approval, Height,
    registry_api::{RecoverRequest, RecoveryPhase, StatusResponse},
};
use axolotl_files::create_private_dir;
use axolotl_registry::backup::Contents;
use axolotl_settings::SettingSources;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    pipeline::PlannedRestore,
    plan::{RestoreProcedure, survivors},
    site,
};
use crate::{
    local::old_site,
    operate::post_command,
    registry::backup::{install, install_large_genesis},
    snapshot::restart::{check_authority, read_json},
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
    let (backup, registry_backup) = backup.zip(restore.survey.registry_backup()).context("the registry is lost; name a backup as SOURCE. With only the authority key, see `axolotl registry adopt`")?;
    let saved = &registry_backup.contents;

    let has_offline_keys = backup.spec.authorities.offline_keys.is_some();
    if has_offline_keys && let Some(key) = saved.store.authority {
        // The offline keys must appoint the registry's key again, with a higher generation than that
        // of any appointment in the chain or the backup.
        let saved_generation = saved
            .authority_appointment
            .as_ref()
            .map_or(0, |known| known.authority_generation);
        let generation = restore
            .plan
            .last_kept_block
            .authority_generation
            .max(saved_generation)
            + 1;
        ensure!(
            restore.args.authority_appointment_file.is_some(),
            "a takeover needs an appointment by the offline keys. Their holders each run:\n  axolotl authority appoint {key} \
             --generation {generation} --genesis genesis.json --key KEY --file appointment.json\nThen add --appointment appointment.json"
        );
    }
    if let (Some(file), Some(key)) = (
        &restore.args.authority_appointment_file,
        saved.store.authority,
    ) {
        check_authority(
            &backup.spec,
            restore.plan.last_kept_block.chain_ownership.as_ref(),
            key,
            Some(&read_json(file)?),
        )
        .with_context(|| {
            format!(
                "--appointment {} lacks approvals, or names another key",
                file.display()
            )
        })?;
    }

    // Fail now if `AUTHORITY_COMMAND` is set and does not work.
    probe_authority_command(&restore.startup).await?;

    for url in &restore.args.old_node_rpc_urls {
        if let Some(sign) =
            old_site::sign_of_life(restore.plan.last_kept_block.genesis_hash, url, true).await?
        {
            bail!("the old site is not off: {sign}");
        }
    }

    // If the site has a registry from an earlier restore, that registry may be writing to the
    // archive. A growing archive then does not show that the old site runs.
    match restore.survey.registry_dir {
        Some(_) => Ok(()),
        None => restore.ensure_archives_are_idle().await,
    }
}

/// Stages a registry's data directory from the registry's backup.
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
    let saved = &registry.contents;

    let directory = staging.registry_dir();
    staging.remove()?;
    create_private_dir(&directory)?;

    let named_appointment = restore
        .args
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

    install_large_genesis(&directory, &backup.genesis_file)?;

    let key_file = key_path(&restore.startup, staging)?;
    let password = key_password(&restore.startup)?;
    install(
        &directory,
        &key_file,
        registry.authority_key.as_ref(),
        password.as_deref().map(String::as_str),
        &contents,
    )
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
