//! The steps of every restore, up to the start of the chain.
//!
//! 1. *Survey*: find the disks, backups and registry stores that survive.
//! 2. *Plan*: choose the procedure and the last block.
//! 3. *Check* all that can be checked without a change.
//! 4. *Consent*: have the operator confirm what the plan risks.
//! 5. *Stage*: build the new data in a directory of its own.
//! 6. *Publish*: move the staged data into the target, and keep the data that it replaces.
//!
//! Nothing changes before the consent. If staging or publishing is interrupted, repeating the
//! command resumes it.

use std::{collections::BTreeSet, path::Path};

use anyhow::ensure;
use axolotl_client::output::{self, UsageError};
use axolotl_settings::{
    Role,
    saved::{SavedSettings, SettingsOrigin},
};

use super::{
    RestoreArgs,
    backup::Backup,
    claims,
    history::{self, DeferredHistoryDelivery},
    old_history, own_keys,
    plan::RestoreProcedure,
    planning::{self, RestorePlan},
    report::RestoreReport,
    restart,
    revive::{self, RecoveryDecision},
    settings,
    site::{self, LockedSite},
    sources::HistorySources,
    survey::RestoreSurvey,
    target::RestoreTarget,
};
use crate::{
    local::{Environment, old_site},
    operate::ask,
    settings::{ProcessSettings, report},
    up::{StartupOptions, check, keys::probe_authority_command, staging::StagingDir},
};

pub(super) const OLD_SITE_QUESTION: &str = "A registry or validators that are only cut off could fork the chain. Are the lost ones off for good?";
pub(super) const SETTINGS_UNKNOWN: &str = "the chain's settings are not all known, so it could come back without its tokens and TLS; name them with \
    --config FILE, or pass --config /dev/null if it had none";

/// A restore whose plan is made, with all that the remaining steps need.
pub(super) struct PlannedRestore<'a> {
    pub(super) args: &'a RestoreArgs,
    pub(super) target: &'a RestoreTarget,
    pub(super) startup: StartupOptions,
    pub(super) site: &'a LockedSite,
    /// The directory for temporary files.
    pub(super) work_dir: &'a Path,
    pub(super) survey: RestoreSurvey,
    pub(super) plan: RestorePlan,
    pub(super) history_sources: HistorySources,
}

/// What is left to do once the data is in place.
pub(super) struct PreparedRestore {
    pub(super) report: RestoreReport,
    /// What the registry must be asked for once it runs.
    pub(super) recovery_to_request: Option<RecoveryDecision>,
    /// The older blocks to deliver once the chain runs.
    pub(super) old_blocks_to_deliver: Option<DeferredHistoryDelivery>,
    /// The registry's `TLS_PORT` in the backup.
    pub(super) former_tls_port: Option<String>,
}

impl From<RestoreReport> for PreparedRestore {
    fn from(report: RestoreReport) -> Self {
        Self {
            report,
            recovery_to_request: None,
            old_blocks_to_deliver: None,
            former_tls_port: None,
        }
    }
}

/// A confirmation that a plan needs from the operator, by a flag or as the answer to a question.
struct RequiredConsent {
    cli_flag: &'static str,
    question: &'static str,
    is_given: bool,
}

impl PlannedRestore<'_> {
    fn is_restart(&self) -> bool {
        self.plan.procedure == RestoreProcedure::Restart
    }

    /// Returns whether the new validators of a restart make their keys on their own machines.
    pub(super) fn validators_make_own_keys(&self) -> bool {
        let has_owners = self.plan.last_kept_block.chain_ownership.is_some();
        matches!(self.target, RestoreTarget::StoppedSite) && (has_owners || self.args.own_keys)
    }

    fn required_consents(&self) -> Vec<RequiredConsent> {
        let may_lose_blocks = self.plan.procedure.may_lose_blocks();

        // Unpacking only writes files, so it can neither fork the chain nor lose blocks.
        let mut consents = Vec::new();
        if matches!(self.target, RestoreTarget::UnpackDirectory(_)) {
            return consents;
        }

        if may_lose_blocks || !self.survey.has_own_registry() {
            consents.push(RequiredConsent {
                cli_flag: "--old-site-is-off",
                question: OLD_SITE_QUESTION,
                is_given: self.args.old_site_is_off,
            });
        }
        if may_lose_blocks {
            consents.push(RequiredConsent {
                cli_flag: "--accept-data-loss",
                question: "Permanently give up every later block?",
                is_given: self.args.accept_data_loss,
            });
        }
        consents
    }

    /// Returns the flags, or the Helm values, with which the operator consents to the plan.
    fn consent_flags(&self) -> Vec<&'static str> {
        match self.target {
            // With --json the caller is a script, not the Helm chart. The script tells the operator
            // how to confirm, so the Helm values are not listed.
            RestoreTarget::Claims(_) if self.args.output.json => Vec::new(),
            RestoreTarget::Claims(_) => claims::HELM_CONSENTS.to_vec(),
            _ => self
                .required_consents()
                .iter()
                .map(|consent| consent.cli_flag)
                .collect(),
        }
    }

    /// Fails unless the operator gives every required consent, by a flag or when asked.
    fn obtain_consents(&self) -> anyhow::Result<()> {
        if matches!(self.target, RestoreTarget::Claims(_)) {
            return claims::check_consents(self.args);
        }

        let mut missing = self.required_consents();
        missing.retain(|consent| !consent.is_given);
        let missing_flags: Vec<&str> = missing.iter().map(|consent| consent.cli_flag).collect();
        for consent in &missing {
            ask(consent.question, &missing_flags.join(" "))?;
        }
        Ok(())
    }

    /// Returns whether the registry is restored from the backup. A restored registry that still
    /// waits for its takeover is restored again if the operator brings a new appointment.
    fn restores_registry(&self) -> bool {
        !self.is_restart()
            && !self.survey.has_own_registry()
            && (self.survey.registry_dir.is_none()
                || self.args.authority_appointment_file.is_some())
    }

    /// Returns the JSON-RPC addresses of nodes outside this site, from the registry's stores.
    pub(super) fn outside_rpc_addresses(&self) -> Vec<String> {
        let is_key_of_site = |key| {
            self.survey
                .disks
                .iter()
                .chain(&self.survey.forked_disks)
                .any(|disk| disk.belongs_to_restored_site && disk.state.identity.public_key == key)
        };
        let nodes = self
            .survey
            .registry_stores
            .iter()
            .flat_map(|stored| stored.nodes.values());
        let (site_nodes, outside_nodes): (Vec<_>, Vec<_>) =
            nodes.partition(|node| is_key_of_site(node.public_key));

        // Leave out addresses that a local node has too. The local node may have inherited a lost
        // node's address, so an answer from there would not show that the lost node still runs.
        let addresses: BTreeSet<String> = outside_nodes
            .iter()
            .map(|node| node.rpc_url.clone())
            .filter(|url| !url.is_empty() && site_nodes.iter().all(|node| node.rpc_url != *url))
            .collect();
        addresses.into_iter().collect()
    }

    /// Fails if there is a sign that the chain still runs outside this site: a node answers, or an
    /// archive grows.
    pub(super) async fn ensure_chain_runs_nowhere_else(&self) -> anyhow::Result<()> {
        self.ensure_no_node_answers().await?;
        self.ensure_archives_are_idle().await
    }

    /// Fails if a node of the chain runs outside this site.
    async fn ensure_no_node_answers(&self) -> anyhow::Result<()> {
        old_site::ensure_no_survivors(
            self.plan.last_kept_block.genesis_hash,
            &self.args.old_node_rpc_urls,
            &self.outside_rpc_addresses(),
            self.site.home(),
        )
        .await
    }

    /// Fails if an archive of the chain is still being written.
    pub(super) async fn ensure_archives_are_idle(&self) -> anyhow::Result<()> {
        for backup in self.survey.backups() {
            backup.ensure_not_growing().await?;
        }
        Ok(())
    }

    /// Checks all that can be checked without changing the site.
    async fn check(&self, settings: &ProcessSettings) -> anyhow::Result<()> {
        if matches!(self.target, RestoreTarget::Claims(_)) {
            return self.check_claims(settings).await;
        }

        if self.target.starts_chain() {
            self.check_start(settings)?;
        }
        if self.restores_registry() {
            revive::check_registry(self).await?;
        }
        match self.plan.procedure {
            RestoreProcedure::Restart => restart::check(self).await,
            RestoreProcedure::ForcedRecovery => self.ensure_chain_runs_nowhere_else().await,
            _ => Ok(()),
        }
    }

    /// Checks the settings as `up` will, so that a fault shows before any data is replaced.
    fn check_start(&self, settings: &ProcessSettings) -> anyhow::Result<()> {
        let max_validators = self.site.max_validators();
        let default_nodes = self
            .plan
            .last_kept_block
            .next_block_validators
            .len()
            .min(max_validators);
        let nodes = self.args.validator_count.or(default_nodes.try_into().ok());
        ensure!(
            nodes.is_none_or(|nodes| usize::from(nodes) <= max_validators),
            UsageError(format!(
                "--nodes: at most {max_validators} here; `axolotl scale` adds more"
            ))
        );

        let settings_plan = &self.startup.role_settings;
        let fatal_findings = settings_plan
            .findings
            .iter()
            .filter(|finding| finding.is_fatal);
        report(
            &Vec::from_iter(fatal_findings.cloned()),
            check::faults(settings, &self.args.site, settings_plan, nodes)?,
        )
    }

    /// Checks a restore into volume claims, which is always a restart.
    async fn check_claims(&self, settings: &ProcessSettings) -> anyhow::Result<()> {
        report(&settings.sources.unknown_keys(), Vec::new())?;
        if let Some(backup) = &self.survey.backup {
            let saved = backup.settings().cloned().unwrap_or_default();
            claims::check_settings(&saved, &settings.sources)?;
        }

        if !self.args.dry_run {
            return restart::check(self).await;
        }

        // A dry run skips most checks, which would fail under Ansible: the playbooks do the dry run
        // while the surviving nodes are still up, and if there is no backup they supply the
        // authority key file and its appointment only afterwards.
        restart::check_has_no_owners(&self.plan.last_kept_block)?;
        if self.args.authority_key_file.is_none()
            && probe_authority_command(&self.startup).await?.is_some()
            && self.survey.backup.is_some()
        {
            restart::find_signer(self).await?;
        }
        Ok(())
    }

    /// Stops the site, and stages a restored registry or a restarted chain. Returns the older
    /// blocks that the validators start without, and their sources.
    async fn stage(&self, staging: &StagingDir) -> anyhow::Result<history::DeferredHistory> {
        match (self.target, &self.args.loss_approvals_file) {
            (RestoreTarget::Claims(_), Some(file)) => claims::take_approvals(file, staging)?,
            (RestoreTarget::Claims(_), None) => {}
            _ => self.site.stop().await?,
        }
        if self.target.starts_chain() {
            self.site.check_ports(&self.startup)?;
        }

        if !self.is_restart() {
            revive::stage_registry(self, staging)?;
            return Ok(history::DeferredHistory::of_survivors(self));
        }

        if self.validators_make_own_keys() {
            Box::pin(own_keys::stage(self, staging)).await?;
            return Ok(history::DeferredHistory::of_survivors(self));
        }

        let staged = restart::stage(self, staging).await;
        if let Err(error) = &staged
            && matches!(self.target, RestoreTarget::Claims(_))
            && !self.args.output.json
        {
            claims::explain_failed_restart(error, staging)?;
        }
        staged
    }

    /// Moves what is staged into the target.
    fn publish(
        &self,
        staging: &StagingDir,
        deferred: &mut history::DeferredHistory,
        settings: &ProcessSettings,
    ) -> anyhow::Result<()> {
        if let RestoreTarget::Claims(claims) = self.target {
            deferred.leave_to_registry(&staging.registry_dir())?;
            return claims.fill(staging);
        }

        // Once the staged data is marked as ready, rerunning an interrupted command finishes moving
        // that data into place instead of building it again.
        staging.mark_ready()?;

        // A restart moves the old nodes' directories to `superseded/`. Update the paths from which
        // their old blocks will be read.
        if let Some(home) = self.site.home().filter(|_| self.is_restart()) {
            deferred.follow_move(&home.join("nodes"), || {
                Ok(staging.create_superseded_dir()?.join("nodes"))
            })?;
            deferred.leave_to_registry(&staging.registry_dir())?;
        }
        self.site.publish(staging, &self.startup, &settings.sources)
    }
}

/// Returns the saved settings in the order in which they are applied: the backup's, and then those
/// of the site's registry. The registry's are newer, but the files that they name may be lost. If
/// none is lost, the backup's settings are left out.
pub(super) fn saved_settings(
    registry_settings: Option<SavedSettings>,
    backup: Option<&Backup>,
) -> Vec<SavedSettings> {
    let backup = backup.filter(|_| {
        !registry_settings
            .as_ref()
            .is_some_and(SavedSettings::has_all_files)
    });
    let mut backup_settings = backup.and_then(Backup::settings).cloned();

    // A chain that is restored from a backup that no archiver wrote must write neither to that
    // backup nor to its former continuous archive. A restore picks the latest timeline by default,
    // so the new one would hide the archive's later blocks or, after a drill, the production chain.
    if backup.is_some_and(|backup| !backup.is_continuous)
        && let Some(url) = backup_settings
            .as_mut()
            .and_then(|saved| saved.remove(Role::Registry, "BACKUP_URL"))
    {
        output::note(&format!(
            "warning: the chain was also archived to {}, which may have later blocks and epochs. From this backup, it comes back without BACKUP_URL",
            url.value
        ));
    }

    backup_settings
        .into_iter()
        .chain(registry_settings)
        .collect()
}

/// Returns the URL that replaces the saved `BACKUP_URL`, if the chain's backup continues in `backup`.
pub(super) fn archive_url(backup: Option<&Backup>) -> Option<String> {
    backup
        .filter(|backup| backup.is_continuous)
        .map(|backup| backup.url.to_string())
}

/// Plans a restore and, unless it is a dry run, puts the data in place. Holds the site's lock
/// until it returns.
pub(super) async fn run(
    args: &RestoreArgs,
    target: &RestoreTarget,
    settings: &mut ProcessSettings,
    environment: &Environment,
) -> anyhow::Result<PreparedRestore> {
    let startup = args.startup(&mut settings.clone(), environment.clone())?;
    let staging = StagingDir::of(&args.site)?;
    let site = target.open(args, &startup, &staging, &settings.sources)?;

    // If an earlier run was interrupted while moving its staged data into place, finish that move
    // first. Otherwise the inspection of the disks below would see a mix of old and new data. The
    // plan then recognises that the restart is done, so that only the old blocks are left to restore.
    let is_read_only = target.leaves_site_unchanged(args);
    site.finish_publishing(&staging, &startup, &settings.sources, is_read_only)?;

    // Find the site's registry and the backup, and the settings that each of them has saved.
    let work_dir = target.create_work_dir(args)?;
    let registry_dir = site.registry(work_dir.path())?;
    let registry_settings = registry_dir
        .as_deref()
        .and_then(SettingsOrigin::of_stopped_registry)
        .map(|origin| origin.read())
        .transpose()?;
    let backup = Backup::find(
        args,
        &startup,
        registry_settings.as_ref(),
        &settings.sources,
        work_dir.path(),
    )?;
    let settings_to_restore = if target.takes_saved_settings() {
        saved_settings(registry_settings, backup.as_ref())
    } else {
        Vec::new()
    };

    let archive_url = archive_url(backup.as_ref());
    let is_registry_running = site::registry_client(&startup, &settings.sources).is_some();
    let are_settings_known = !matches!(target, RestoreTarget::Site)
        || settings.sources.config_file.is_some()
        || settings_to_restore.iter().any(SavedSettings::is_complete)
        || args.site.was_open(&settings.sources);

    // Merges the saved settings with the caller's, and writes their files to `directory`.
    let restore_settings_into = |directory: &Path| {
        let mut merged = settings.clone();
        for saved in &settings_to_restore {
            settings::apply(
                saved,
                &args.site,
                directory,
                archive_url.as_deref(),
                &mut merged.sources,
            )?;
        }
        let startup = args.startup(&mut merged.clone(), environment.clone())?;
        anyhow::Ok((startup, merged))
    };

    // Find out which disks, backups and registry databases survive. Reading the disks may need a
    // password from the saved settings. Nothing may change before the operator has confirmed the
    // plan, so for now those settings are written to the temporary directory.
    let (startup, provisional_settings) = restore_settings_into(work_dir.path())?;
    let mut survey = RestoreSurvey::take(
        &site,
        registry_dir,
        backup,
        (args, &startup),
        &provisional_settings.sources,
        work_dir.path(),
    )
    .await?;

    // Choose the procedure and the last block to keep, and find the sources of the older blocks.
    let plan = planning::make(&mut survey, args)?;
    let history_sources = HistorySources::of(&survey, &plan);
    let mut restore = PlannedRestore {
        args,
        target,
        startup,
        site: &site,
        work_dir: work_dir.path(),
        survey,
        plan,
        history_sources,
    };

    let needs_staging = restore.is_restart() || restore.restores_registry();
    let needs_settings = needs_staging || !is_registry_running;

    let mut report = RestoreReport::new(
        &restore.survey,
        &restore.plan,
        &restore.history_sources,
        restore.consent_flags(),
    );
    let (old_history_plan, old_history) =
        Box::pin(old_history::plan(&restore, !needs_settings)).await?;
    report.old_history = old_history_plan;
    report.show(args.output.json)?;

    // Unpacking leaves the site unchanged, so it needs none of the remaining steps.
    if let RestoreTarget::UnpackDirectory(directory) = target {
        if !args.dry_run {
            restart::unpack(&restore, directory)?;
        }
        return Ok(report.into());
    }

    // Run every check that changes nothing. The chain's settings must be known, unless the registry
    // is running and is not being replaced: such a registry keeps the settings that it has.
    let lacks_settings = needs_settings && !are_settings_known;
    if lacks_settings && restore.plan.procedure.may_lose_blocks() {
        // Nodes that still run make the whole plan wrong, so report them before the settings.
        restore.ensure_no_node_answers().await?;
    }
    ensure!(!lacks_settings, UsageError(SETTINGS_UNKNOWN.to_owned()));
    restore.check(&provisional_settings).await?;
    let decision = RecoveryDecision::of(&restore)?;
    if args.dry_run {
        return Ok(report.into());
    }

    restore.obtain_consents()?;

    // Install the settings before the data. Otherwise, after an interruption, `up` could start the
    // restored chain without its tokens.
    let replaces_history_url = old_history
        .as_ref()
        .is_some_and(|delivery| delivery.changes_settings);
    if (needs_settings || replaces_history_url) && target.takes_saved_settings() {
        (restore.startup, *settings) = restore_settings_into(&args.site.directory()?)?;
        if let Some(delivery) = &old_history {
            delivery.prepare(&args.site, &mut settings.sources)?;
        }
        args.site.remember(&settings.sources)?;
    }

    // Build the new data in the staging directory, and then move it into place.
    let mut deferred = history::DeferredHistory::of_survivors(&restore);
    if needs_staging {
        deferred = restore
            .stage(&staging)
            .await
            .map_err(|error| report.report_missing_approvals(error, args.output.json))?;
        restore.publish(&staging, &mut deferred, settings)?;
    }

    // The nodes can be sent the older blocks only while they run, so open the sources of those
    // blocks only if this command goes on to start the chain.
    let history = target
        .starts_chain()
        .then(|| deferred.open(&restore, old_history));
    Ok(PreparedRestore {
        report,
        recovery_to_request: decision,
        former_tls_port: restore.survey.former_tls_port(),
        old_blocks_to_deliver: history.map(|history| history.with_work_directory(work_dir)),
    })
}
