//! Continues a chain on its surviving validators. The registry judges each step, as it does for `recover` and `take-over`.

use std::{convert::Infallible, time::Duration};

use anyhow::{Context, bail, ensure};
use axolotl_client::registry::RegistryRefusal;
use axolotl_common::{
    Approval, Height,
    registry_api::{RecoverRequest, RecoveryPhase, StatusResponse},
};
use axolotl_files::{copy_text, create_private_dir, write_atomic};
use axolotl_large_genesis::staged::{GENESIS_FILE, SUMMARY_FILE};
use axolotl_registry::backup::Contents;
use axolotl_settings::Sources;
use axolotl_storage::genesis_file::is_large;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    pipeline::Restore,
    plan::{Procedure, survivors},
    site,
};
use crate::{
    local::old_site,
    operate::decide,
    registry::backup::install,
    snapshot::{
        genesis_of,
        restart::{check_authority, read_json},
    },
    up::{
        Startup,
        keys::{key_password, key_path, probe_authority_command},
        ready::needs_take_over,
        staging::Staging,
    },
};

const POLL: Duration = Duration::from_millis(500);
/// Refusals are usual for this long, while the validators start.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// Refusals that waiting does not end.
const FINAL: [&str; 2] = ["not_approved", "not_appointed"];

/// Checks, before anything is stopped, that a lost registry can be restored and runs nowhere.
pub(super) async fn check_registry(restore: &Restore<'_>) -> anyhow::Result<()> {
    let backup = restore.survey.backup.as_ref();
    let (backup, saved) = backup.zip(restore.survey.registry_backup()).context("the registry is lost; name a backup as SOURCE. With only the authority key, see `axolotl registry adopt`")?;
    if let Some(key) = saved
        .contents
        .store
        .authority
        .filter(|_| backup.spec.authorities.offline_keys.is_some())
    {
        let generation = saved
            .contents
            .appointment
            .iter()
            .map(|known| known.generation)
            .fold(restore.plan.end.generation, u64::max)
            + 1;
        ensure!(
            restore.args.appointment.is_some(),
            "a takeover needs an appointment by the offline keys. Their holders each run:\n  axolotl authority appoint {key} \
             --generation {generation} --genesis genesis.json --key KEY --file appointment.json\nThen add --appointment appointment.json"
        );
    }
    if let (Some(file), Some(key)) = (&restore.args.appointment, saved.contents.store.authority) {
        check_authority(
            &backup.spec,
            restore.plan.end.ownership.as_ref(),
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
    probe_authority_command(&restore.startup).await?;
    for url in &restore.args.old_node {
        if let Some(sign) = old_site::sign_of_life(restore.plan.end.genesis, url, true).await? {
            bail!("the old site is not off: {sign}");
        }
    }
    // The site's own restored registry may be archiving.
    match restore.survey.registry {
        Some(_) => Ok(()),
        None => restore.ensure_archive_is_still().await,
    }
}

/// Stages the registry of the backup.
pub(super) fn stage_registry(restore: &Restore<'_>, staging: &Staging) -> anyhow::Result<()> {
    let backup = restore
        .survey
        .backup
        .as_ref()
        .context("there is no backup")?;
    let registry = backup
        .registry
        .as_ref()
        .context("a snapshot has no registry")?;
    let (directory, saved) = (staging.registry(), &registry.contents);
    staging.remove()?;
    create_private_dir(&directory)?;
    let named = restore
        .args
        .appointment
        .as_deref()
        .map(read_json)
        .transpose()?;
    let contents = Contents {
        made_ms: saved.made_ms,
        appointment: named.or_else(|| saved.appointment.clone()),
        store: saved.store.clone(),
        settings: None,
    };
    if is_large(&backup.genesis) {
        copy_text(&backup.genesis, &directory.join(GENESIS_FILE))?;
        if let Some(summary) = genesis_of(&backup.genesis)?.0.summary() {
            write_atomic(
                &directory.join(SUMMARY_FILE),
                &serde_json::to_vec(&summary)?,
            )?;
        }
    }
    let (file, password) = (
        key_path(&restore.startup, staging)?,
        key_password(&restore.startup)?,
    );
    install(
        &directory,
        &file,
        registry.key.as_ref(),
        password.as_deref().map(String::as_str),
        &contents,
    )
}

/// The decision that the operator has consented to, and that the registry will wait for.
pub(super) struct Decision {
    accepts_loss: bool,
    approvals: Vec<Approval>,
    /// Peer ids of the validators that must take part, with the heights of their disks.
    survivors: Vec<(String, Height)>,
}

impl Decision {
    pub(super) fn of(restore: &Restore<'_>) -> anyhow::Result<Option<Self>> {
        let procedure = restore.plan.procedure;
        let survivors = survivors(&restore.survey.disks, &restore.plan.end).into_iter();
        let decision = Self {
            accepts_loss: procedure == Procedure::ForcedRecovery,
            approvals: restore
                .args
                .approvals
                .as_deref()
                .map(read_json)
                .transpose()?
                .unwrap_or_default(),
            survivors: survivors
                .map(|disk| {
                    (
                        disk.state.identity.public_key.peer_id(),
                        disk.position().height,
                    )
                })
                .collect(),
        };
        Ok(
            matches!(procedure, Procedure::TakeOver | Procedure::ForcedRecovery)
                .then_some(decision),
        )
    }

    /// Returns the request, once it is due.
    fn request(&self, status: &StatusResponse) -> Option<RecoverRequest> {
        let recovery = status.recovery.as_ref();
        let is_waiting = recovery.is_some_and(|recovery| recovery.phase == RecoveryPhase::Waiting);
        // A recovery without the highest survivor would lose more than the plan says.
        let has_reported = |(peer, height): &(String, Height)| {
            status
                .nodes
                .values()
                .any(|node| node.peer_id == *peer && node.height >= *height)
        };
        let are_present =
            recovery.is_some_and(|recovery| recovery.survivors >= self.survivors.len());
        let is_due = match self.accepts_loss {
            true => is_waiting && are_present && self.survivors.iter().all(has_reported),
            false => needs_take_over(status),
        };
        is_due.then(|| RecoverRequest {
            epoch: recovery.map_or(status.epoch, |recovery| recovery.epoch),
            accept_data_loss: self.accepts_loss,
            take_over: !self.accepts_loss,
            approvals: self.approvals.clone(),
        })
    }

    /// Passes the decision to the starting registry, once. It ends only with a refusal that is final.
    pub(super) async fn pass_on(
        &self,
        up: &Startup,
        sources: &Sources,
    ) -> anyhow::Result<Infallible> {
        let (mut shown, started) = (None, Instant::now());
        loop {
            sleep(POLL).await;
            // Not cached: a registry that is starting has neither its socket nor its token yet.
            let Some(registry) = &site::operator(up, sources) else {
                continue;
            };
            let Some(request) = registry
                .status()
                .await
                .ok()
                .and_then(|status| self.request(&status))
            else {
                continue;
            };
            match decide(registry, "/recover", Some(json!(request))).await {
                Ok(decision) => {
                    up.note(&decision.message);
                    return std::future::pending().await;
                }
                Err(error) => {
                    let reason = error
                        .downcast_ref::<RegistryRefusal>()
                        .and_then(|refusal| refusal.reason.clone());
                    if reason
                        .as_deref()
                        .is_some_and(|reason| FINAL.contains(&reason))
                    {
                        return Err(error);
                    } else if reason != shown && started.elapsed() >= QUIET_PERIOD {
                        up.note(&format!("  waiting: {error}"));
                        shown = reason;
                    }
                }
            }
        }
    }
}
