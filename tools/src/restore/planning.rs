//! Turns a survey and the operator's flags into a plan: which timeline, which procedure, and for a
//! restart which block and which epoch.
//!
//! A *copy* of the chain is a disk, a single backup or an archived timeline, represented by the
//! [`ChainEndSummary`] of its last readable block. The *best* copy is the one with the highest
//! [`ChainEndSummary::rank`]. The *base* of a restart is the block from which the new validators
//! continue. A timeline is *disowned* if the operator has given it up with `axolotl backup disown`.

use std::cmp::Reverse;

use anyhow::{Context, bail, ensure};
use axolotl_archive::{ArchivedTimeline, TimelineId};
use axolotl_chain::ChainEndSummary;
use axolotl_client::output::{self, UsageError};
use axolotl_common::{
    Epoch, EpochRecord, Frontier, FrontierGap, Height, membership::MAX_EPOCH_STEP,
};

use super::{
    RestoreArgs,
    backup::{Backup, VerifiedBackupSpan},
    plan::{self, RestoreProcedure, SurvivingDisk},
    repeat::{AlreadyRestarted, EarlierChainRestart, RequestedRestartBlock, newest_restart_record},
    survey::{RestoreSurvey, knows_timeline},
    timeline::{self, TimelineSelector, timeline_of},
};
use crate::{
    backup::stored::explain_unrestorable_block,
    snapshot::restart::limits::{RestartRefusal, SUCCESSOR_ADVICE, restart_epoch},
};

/// What a restore will do.
pub(super) struct RestorePlan {
    pub(super) procedure: RestoreProcedure,
    /// The last block that is sure to be kept.
    pub(super) last_kept_block: ChainEndSummary,
    /// For a restart: where the state of that block comes from.
    pub(super) state_source: Option<RestartStateSource>,
    /// For a restart: the new epoch.
    pub(super) new_epoch: Option<Epoch>,
    /// For `--unpack`: why the chain cannot restart from the files, which are then only an export.
    pub(super) restart_refusal: Option<RestartRefusal>,
    /// The restart that an earlier run of this command has made, and that this run only finishes.
    pub(super) restart_to_finish: Option<EarlierChainRestart>,
}

impl RestorePlan {
    fn new(procedure: RestoreProcedure, end: ChainEndSummary) -> Self {
        Self {
            procedure,
            last_kept_block: end,
            state_source: None,
            new_epoch: None,
            restart_refusal: None,
            restart_to_finish: None,
        }
    }

    /// Gives a restart the epoch that the operator has chosen. `highest` is the highest epoch that
    /// survives.
    fn choose_epoch(&mut self, epoch: Epoch, highest: Epoch) -> Result<(), UsageError> {
        let refuse = |cause: String| Err(UsageError(format!("--epoch {epoch}: {cause}")));

        // A repeated command must finish its restart, and cannot give it another epoch.
        if let Some(restart) = self.restart_to_finish {
            if epoch == restart.created_timeline {
                return Ok(());
            }
            return refuse(format!(
                "the chain has already restarted from this block. {}",
                restart.how_to_abandon()
            ));
        }
        if self.procedure != RestoreProcedure::Restart {
            return refuse(
                "this restore needs no restart; omit the flag, and see the plan with --dry-run"
                    .to_owned(),
            );
        }

        // A number that is used again would name two validator sets, and nodes refuse a record that
        // skips too many numbers.
        let base_epoch = self.last_kept_block.next_block_epoch;
        let allowed = highest.max(base_epoch).0 + 1..=base_epoch.0 + MAX_EPOCH_STEP;
        if !allowed.contains(&epoch.0) {
            return refuse(format!(
                "expected a number from {} to {}",
                allowed.start(),
                allowed.end()
            ));
        }

        self.new_epoch = Some(epoch);
        Ok(())
    }

    /// Returns the disk that has the state of a restart, unless that comes from the backup.
    pub(super) fn state_disk(&self) -> Option<&SurvivingDisk> {
        match &self.state_source {
            Some(RestartStateSource::Disk(disk)) => Some(disk),
            _ => None,
        }
    }
}

/// Where the state of a restart comes from.
pub(super) enum RestartStateSource {
    Disk(Box<SurvivingDisk>),
    Backup(Box<VerifiedBackupSpan>),
}

/// The flags that choose a block or force a restart.
#[derive(Clone, Copy, Default)]
struct ChainRestartFlags {
    timeline: Option<TimelineSelector>,
    height: Option<Height>,
    /// `--no-start`: the validators are for other machines, so they must be new.
    needs_new_validators: bool,
    /// `--unpack`: the command only writes files.
    only_writes_files: bool,
}

impl ChainRestartFlags {
    fn chooses_block(&self) -> bool {
        self.timeline.is_some() || self.height.is_some()
    }

    fn forces_restart(&self) -> bool {
        self.chooses_block() || self.needs_new_validators || self.only_writes_files
    }
}

/// Makes the plan, and verifies the part of the backup that the plan needs.
pub(super) fn make(survey: &mut RestoreSurvey, args: &RestoreArgs) -> anyhow::Result<RestorePlan> {
    let mut plan = plan_with_default_epoch(survey, args)?;
    if let Some(epoch) = args.new_epoch {
        plan.choose_epoch(Epoch(epoch), survey.highest_epoch())?;
    }
    Ok(plan)
}

fn plan_with_default_epoch(
    survey: &mut RestoreSurvey,
    args: &RestoreArgs,
) -> anyhow::Result<RestorePlan> {
    let flags = ChainRestartFlags {
        timeline: args.restart_from_timeline,
        height: args.restart_from_height.map(Height),
        needs_new_validators: args.no_start,
        only_writes_files: args.unpack_into_dir.is_some(),
    };

    // A timeline that was given up with `backup disown` is a candidate only if --timeline names it.
    // So collect the candidates both without and with that flag.
    let default_candidates = CandidateTimelines::of(survey, None);
    let candidates_with_named = flags
        .timeline
        .map(|name| CandidateTimelines::of(survey, Some(name)));
    let candidates = candidates_with_named
        .as_ref()
        .unwrap_or(&default_candidates);

    // If the operator reruns a command that has already restarted the chain, a second restart would
    // discard the blocks made since. So plan the rerun as if it had no flags, which continues the
    // timeline that the first run created.
    if let Some(restart) = repeated_restart(survey, flags, candidates, default_candidates.latest())?
    {
        let mut plan = if flags.needs_new_validators {
            let newest = newest_in_site(survey).context("the site has no disk")?;
            RestorePlan::new(RestoreProcedure::Start, newest.clone())
        } else {
            plan_new_restore(survey, ChainRestartFlags::default(), &default_candidates)?
        };
        plan.restart_to_finish = Some(restart);
        return Ok(plan);
    }

    plan_new_restore(survey, flags, candidates)
}

/// Returns the newest position among the site's own disks.
fn newest_in_site(survey: &RestoreSurvey) -> Option<&ChainEndSummary> {
    let in_site = survey
        .disks
        .iter()
        .filter(|disk| disk.belongs_to_restored_site);
    in_site
        .map(SurvivingDisk::position)
        .max_by_key(|copy| copy.rank())
}

/// Returns the block from which the flags ask to restart. `site_copy` is the site's newest disk.
fn requested_base(
    survey: &RestoreSurvey,
    flags: ChainRestartFlags,
    candidates: &CandidateTimelines,
    site_copy: Option<&ChainEndSummary>,
) -> anyhow::Result<RequestedRestartBlock> {
    let error = match candidates.choose(flags.timeline, survey) {
        Ok(chosen) => {
            return Ok(RequestedRestartBlock {
                timeline_ancestry: chosen.best_readable_head.timelines,
                height: flags.height,
                last_surviving_height: chosen.last_final_height,
            });
        }
        Err(error) => error,
    };

    // No readable copy of the requested timeline was found. The operator may be rerunning a
    // finished restore after deleting all those copies. The local disk's list of timelines still
    // identifies the block to restart from, if the flags give its height or name the timeline from
    // which the earlier restart branched off.
    let Some(site_copy) = site_copy else {
        return Err(error);
    };
    let restart = EarlierChainRestart::of_copy(site_copy, &survey.registry_stores);
    let parent = restart.map(|restart| restart.parent_timeline(&site_copy.timelines));
    let is_parent = |name: TimelineSelector| parent.is_some_and(|parent| name.matches(parent));
    if flags.height.is_none() && !flags.timeline.is_some_and(is_parent) {
        return Err(error);
    }

    Ok(RequestedRestartBlock {
        timeline_ancestry: site_copy.timelines.clone(),
        height: flags.height,
        last_surviving_height: Height(0),
    })
}

/// Returns the restart that a command with these flags has already made, if the site's validators
/// continue it. `latest` is the best copy of the latest timeline that is not disowned.
///
/// Fails if that restart has continued elsewhere: the command can neither finish it, nor discard
/// its blocks without the operator's consent.
fn repeated_restart(
    survey: &RestoreSurvey,
    flags: ChainRestartFlags,
    candidates: &CandidateTimelines,
    latest: Option<&ChainEndSummary>,
) -> anyhow::Result<Option<EarlierChainRestart>> {
    if !flags.forces_restart() || flags.only_writes_files {
        return Ok(None);
    }

    let site_copy = newest_in_site(survey);
    let base = requested_base(survey, flags, candidates, site_copy)?;
    let restart_from_base = |copy: &ChainEndSummary| {
        EarlierChainRestart::of_copy(copy, &survey.registry_stores)
            .filter(|restart| base.is_base_of(*restart, copy))
            .filter(|restart| !restart.is_abandoned_by(flags.timeline))
    };

    let Some(latest) = latest else {
        return Ok(None);
    };
    let site_is_on_latest = site_copy.is_some_and(|copy| copy.timelines == latest.timelines);
    if site_is_on_latest {
        return Ok(restart_from_base(latest));
    }

    // The local nodes are not on the latest timeline, so this command would restart the chain.
    // Refuse if an earlier restart from the same block has produced blocks, which would be lost.
    for copy in [latest].into_iter().chain(site_copy) {
        if let Some(restart) = restart_from_base(copy)
            && copy.height > restart.restarted_from_height
        {
            bail!(
                "the chain was already restarted from block {}, as timeline {}, and has reached block {}; nothing was changed. To \
                 continue the latest timeline, leave out --height and --timeline. {}",
                restart.restarted_from_height,
                restart.created_timeline,
                copy.height,
                restart.how_to_abandon()
            );
        }
    }
    Ok(None)
}

/// The timelines that a plan can continue.
struct CandidateTimelines {
    /// The timelines of the archive, and then that of each single backup.
    timelines_in_backup: Vec<ArchivedTimeline>,
    /// The last readable block of each of those timelines, and of each disk.
    last_readable_blocks: Vec<ChainEndSummary>,
}

/// The timeline that a plan continues.
struct ChosenTimeline {
    /// The timeline's best readable copy.
    best_readable_head: ChainEndSummary,
    /// The timeline's highest block that is known to have been final. It is above `best_readable_head` if
    /// the end of the backup is damaged.
    last_final_height: Height,
}

impl CandidateTimelines {
    /// Collects the timelines of a survey. A disowned timeline counts only if it is `named`.
    fn of(survey: &RestoreSurvey, named: Option<TimelineSelector>) -> Self {
        let is_named = |id: TimelineId| named.is_some_and(|name| name.matches(id));
        let all_branches = survey.backup.iter().flat_map(Backup::branches);
        let (branches, disowned): (Vec<_>, Vec<_>) =
            all_branches.partition(|branch| !branch.is_disowned || is_named(branch.id));

        let is_disowned =
            |copy: &ChainEndSummary| disowned.iter().any(|branch| branch.id == timeline_of(copy));
        let superseded = survey
            .disks_from_earlier_restores
            .iter()
            .map(SurvivingDisk::position);
        let copies = branches
            .iter()
            .filter_map(|branch| branch.newest_readable_block.as_ref())
            .chain(survey.disks.iter().map(SurvivingDisk::position))
            .chain(superseded.filter(|copy| !is_disowned(copy)))
            .cloned()
            .collect();
        Self {
            timelines_in_backup: branches,
            last_readable_blocks: copies,
        }
    }

    fn copies_on(&self, id: TimelineId) -> impl Iterator<Item = &ChainEndSummary> {
        self.last_readable_blocks
            .iter()
            .filter(move |copy| timeline_of(copy) == id)
    }

    /// Returns the best copy of the latest timeline.
    fn latest(&self) -> Option<&ChainEndSummary> {
        timeline::best(self.last_readable_blocks.iter())
    }

    /// Chooses the named timeline, or else the latest.
    fn choose(
        &self,
        named: Option<TimelineSelector>,
        survey: &RestoreSurvey,
    ) -> anyhow::Result<ChosenTimeline> {
        let Some(latest) = self.latest() else {
            survey.ensure_all_disks_readable()?;
            ensure!(
                survey.backup.is_none(),
                "the backup has no intact base snapshot; `axolotl backup verify` says more"
            );
            bail!(
                "nothing survives here; name a backup as SOURCE, the chain with --home or --docker, or a node's data with --disk"
            );
        };

        let unreadable_message = |timeline: &dyn std::fmt::Display| {
            format!(
                "no block of timeline {timeline} can be read; choose one from `axolotl backup list` with --timeline"
            )
        };

        let id = match named {
            Some(name) => {
                let named_copies = self
                    .last_readable_blocks
                    .iter()
                    .filter(|copy| name.matches(timeline_of(copy)));
                timeline::latest(named_copies)
                    .or_else(|| self.parent_of_lost_restart(name, survey))
                    .with_context(|| unreadable_message(&name))?
            }
            None => {
                // The backup may have a later timeline of which no block can be read. Falling back
                // to an earlier one would undo a restore without the operator's consent.
                let highest_archived = self
                    .timelines_in_backup
                    .iter()
                    .map(|branch| branch.id.first_epoch)
                    .max();
                if let Some(number) = highest_archived
                    && number > latest.timelines.current().first_epoch
                {
                    bail!(unreadable_message(&number));
                }
                timeline_of(latest)
            }
        };

        let best = self
            .copies_on(id)
            .max_by_key(|copy| copy.rank())
            .expect("the timeline is that of a copy");
        let archived = self
            .timelines_in_backup
            .iter()
            .filter(|branch| branch.id == id);
        Ok(ChosenTimeline {
            last_final_height: archived.fold(best.height, |last, branch| {
                last.max(branch.highest_listed_height)
            }),
            best_readable_head: best.clone(),
        })
    }

    /// Returns the timeline from which the restart to timeline `name` branched off. This serves
    /// when nothing is left of that restart but its record in the registry's store.
    fn parent_of_lost_restart(
        &self,
        name: TimelineSelector,
        survey: &RestoreSurvey,
    ) -> Option<TimelineId> {
        let stored = survey.own_store()?;
        let is_base = |copy: &&ChainEndSummary| {
            EarlierChainRestart::of_store(stored, copy)
                .is_some_and(|restart| restart.created_timeline == name.number())
        };
        self.last_readable_blocks
            .iter()
            .find(is_base)
            .map(timeline_of)
    }

    /// Fails if two copies of one timeline contradict each other.
    fn ensure_no_fork(&self, id: TimelineId) -> anyhow::Result<()> {
        for copy in self.copies_on(id) {
            let is_contradicted = self
                .copies_on(id)
                .any(|other| other.frontier().compare(&copy.frontier()) == FrontierGap::Fork);
            ensure!(
                !is_contradicted,
                "two copies have different blocks at height {}, so the chain was started from old copies of its disks; move those \
                 that do not count away, also from superseded/",
                copy.height
            );
        }
        Ok(())
    }

    /// Warns if another timeline has the number of the chosen one.
    fn warn_of_duplicate_number(&self, id: TimelineId) {
        let mut timelines = self.last_readable_blocks.iter().map(timeline_of);
        if let Some(duplicate) =
            timelines.find(|other| other.first_epoch == id.first_epoch && *other != id)
        {
            output::note(&format!(
                "warning: the chain was restarted twice as timeline {}. This plan continues {id}; for the other, use --timeline {duplicate}",
                id.first_epoch
            ));
        }
    }
}

/// Plans a command that does not repeat an earlier one.
fn plan_new_restore(
    survey: &mut RestoreSurvey,
    flags: ChainRestartFlags,
    candidates: &CandidateTimelines,
) -> anyhow::Result<RestorePlan> {
    // Choose the timeline provisionally, to find the disks that have forked from its archive.
    let id = timeline_of(
        &candidates
            .choose(flags.timeline, survey)?
            .best_readable_head,
    );
    let archived = candidates
        .timelines_in_backup
        .iter()
        .find(|branch| branch.id == id);
    let archived_end = archived.and_then(|branch| branch.newest_readable_block.as_ref());
    survey.set_forked_disks_aside(archived_end, flags.height.is_some())?;

    // Forked disks must not decide where the timeline ends, so it is chosen again without them.
    let candidates = CandidateTimelines::of(survey, flags.timeline);
    let chosen = candidates.choose(flags.timeline, survey)?;
    candidates.ensure_no_fork(timeline_of(&chosen.best_readable_head))?;
    candidates.warn_of_duplicate_number(timeline_of(&chosen.best_readable_head));

    // An unreadable disk may hold later blocks, which matters only if the plan would give them up.
    let procedure = choose_procedure(survey, &chosen, flags)?;
    if procedure.may_lose_blocks() {
        survey.ensure_all_disks_readable()?;
    } else {
        for disk in &survey.unreadable_disks {
            output::note(&format!("warning: left out {disk}"));
        }
    }
    if procedure != RestoreProcedure::Restart {
        return Ok(RestorePlan::new(procedure, chosen.best_readable_head));
    }

    // A restart also needs the block from which the new validators continue, and a new epoch.
    let base_height = flags.height.unwrap_or(chosen.last_final_height);
    ensure!(
        base_height <= chosen.last_final_height,
        "--height {base_height}: the last block is {}",
        chosen.last_final_height
    );
    let mut plan = restart_from(survey, &chosen.best_readable_head, base_height)?;
    check_not_restarted(
        survey,
        &plan.last_kept_block,
        &chosen.best_readable_head,
        flags,
    )?;

    // A restart must not undo a change of the authority key or of the chain's owners, so the block
    // that it starts from is compared with the newest known block. That block may be in the archive
    // to which the restored chain will write, rather than in the backup being restored.
    let destination_branches = survey.destination_archive.iter().flat_map(Backup::branches);
    let destination_copies: Vec<ChainEndSummary> = destination_branches
        .filter(|branch| !branch.is_disowned)
        .filter_map(|branch| branch.newest_readable_block)
        .collect();
    let copies = candidates.latest().into_iter().chain(&destination_copies);
    let latest = copies
        .max_by_key(|copy| copy.rank())
        .unwrap_or(&chosen.best_readable_head);

    match restart_epoch(&plan.last_kept_block, latest, survey.highest_epoch()) {
        Ok(epoch) => plan.new_epoch = Some(epoch),
        Err(refusal) if flags.only_writes_files => plan.restart_refusal = Some(refusal),
        Err(refusal) => bail!(
            "{refusal}; choose a later --height from `axolotl backup list`. {SUCCESSOR_ADVICE}"
        ),
    }
    Ok(plan)
}

/// Chooses the procedure that loses the fewest blocks, unless only a restart is safe or possible.
fn choose_procedure(
    survey: &mut RestoreSurvey,
    chosen: &ChosenTimeline,
    flags: ChainRestartFlags,
) -> anyhow::Result<RestoreProcedure> {
    let best = &chosen.best_readable_head;
    let certificate = survey.highest_certificate(best).cloned();
    plan::detect_flaws(&mut survey.disks, best, certificate.as_ref());

    // The surviving validators must have every block that is known to be final. The exception is
    // the block of the registry's highest commit certificate: intact validators may have locked on
    // that block without committing it yet. That exception does not apply if the certificate is
    // from a later epoch than any disk or backup has reached.
    let required_by_certificate = match certificate.as_ref().map(Frontier::from) {
        Some(proven) if proven.compare(&best.frontier()) == FrontierGap::Epoch => proven.height,
        Some(proven) => Height(proven.height.0.saturating_sub(1)),
        None => Height(0),
    };
    let final_height = required_by_certificate.max(chosen.last_final_height);

    // A registry whose database dates from before an earlier restore does not know the current
    // validators, and would never start a recovery.
    let has_outdated_registry = survey
        .own_store()
        .is_some_and(|stored| !knows_timeline(stored, best.timelines.current().first_epoch));
    let has_forked_validator = survey
        .forked_disks
        .iter()
        .any(|disk| disk.is_site_validator_at(disk.position()));

    // Only a restart gives the chain new validators. In these cases the old ones must not continue.
    let procedure = if has_outdated_registry || has_forked_validator || flags.forces_restart() {
        RestoreProcedure::Restart
    } else {
        match plan::choose(&survey.disks, best, final_height, survey.has_own_registry()) {
            // With `RECOVERY_TRUST=byzantine`, the registry may need more surviving validators than
            // `plan::choose` assumes. Planning a forced recovery is harmless: the registry uses
            // force only if too few validators survive.
            RestoreProcedure::Recovery if survey.assumes_byzantine_survivors => {
                RestoreProcedure::ForcedRecovery
            }
            procedure => procedure,
        }
    };

    // Refuse to give up blocks that the nodes could still recover by repairing each other, unless
    // the operator chose the last block with --height or --timeline.
    let may_lose_blocks_unasked =
        procedure.may_lose_blocks() && !flags.chooses_block() && !flags.only_writes_files;
    if may_lose_blocks_unasked && let Some(disk) = plan::find_repairable_disk(&survey.disks, best) {
        bail!(
            "{} holds later blocks behind a damaged one that another node has. Start this chain again, so that the nodes repair each other; or give those blocks up with --height {}",
            disk.label_or_path,
            best.height
        );
    }
    Ok(procedure)
}

/// Refuses to repeat the newest restart of the site's registry. `base` is the block from which the
/// command would restart, and `head` the last block of its timeline.
fn check_not_restarted(
    survey: &RestoreSurvey,
    base: &ChainEndSummary,
    head: &ChainEndSummary,
    flags: ChainRestartFlags,
) -> anyhow::Result<()> {
    let stored = survey.own_store().filter(|_| !flags.only_writes_files);
    let Some((stored, record)) = stored.zip(stored.and_then(newest_restart_record)) else {
        return Ok(());
    };
    let site_copy = newest_in_site(survey).filter(|copy| knows_restart(survey, copy, record));

    let from_same_block = EarlierChainRestart::of_store(stored, base)
        .filter(|restart| !restart.is_abandoned_by(flags.timeline));

    // The validators of `--no-start` run elsewhere, and their blocks reach the backup, so a repeated
    // command finds a later base. Validators that have made blocks in the home have not left it.
    let has_run_here = site_copy.is_some_and(|copy| copy.height > record.starts_after_height);
    let has_continued_elsewhere =
        flags.needs_new_validators && !has_run_here && knows_restart(survey, head, record);

    let state_and_advice = if let Some(restart) = from_same_block {
        format!(
            "no later block was found; nothing was changed. If its validators are on other machines, start them there, or pass \
             their data with --disk. {}",
            restart.how_to_abandon()
        )
    } else if has_continued_elsewhere && flags.timeline.is_none() {
        format!(
            "has reached block {}; nothing was changed. Only if its validators are lost too, restart it again: add --timeline {}",
            head.height,
            head.timelines.current().first_epoch
        )
    } else {
        return Ok(());
    };

    bail!(AlreadyRestarted {
        record: record.clone(),
        state_and_advice,
        has_validators_in_home: site_copy.is_some(),
        former_tls_port: survey.former_tls_port(),
    })
}

/// Returns whether `record` is that of the newest restart that `copy` has gone through.
fn knows_restart(survey: &RestoreSurvey, copy: &ChainEndSummary, record: &EpochRecord) -> bool {
    EarlierChainRestart::of_copy(copy, &survey.registry_stores)
        .is_some_and(|restart| restart.created_timeline == record.number)
}

/// Plans a restart from block `target` of the chain that ends at `best`. The caller sets the epoch.
fn restart_from(
    survey: &mut RestoreSurvey,
    best: &ChainEndSummary,
    target: Height,
) -> anyhow::Result<RestorePlan> {
    let timelines = &best.timelines;
    let origin = survey.origin();
    ensure!(
        target >= origin.height(),
        "--height {target}: this chain begins at block {origin}, and its backups hold nothing of the chain that it continues; \
         choose a height from `axolotl backup list`"
    );

    let restart_plan = |end: ChainEndSummary, state: RestartStateSource| RestorePlan {
        state_source: Some(state),
        ..RestorePlan::new(RestoreProcedure::Restart, end)
    };

    // Prefer a disk that ends at the target: it has the state already, whereas an archive's blocks
    // must be executed first.
    let disks = survey
        .disks
        .iter()
        .chain(&survey.disks_from_earlier_restores);
    let ends_on_chain = |disk: &&SurvivingDisk| {
        let last_shared = timelines.last_shared_height(&disk.position().timelines);
        last_shared.is_none_or(|last_shared| disk.position().height <= last_shared)
    };
    let disks_on_chain: Vec<&SurvivingDisk> = disks.filter(ends_on_chain).collect();
    let disk_at_target = disks_on_chain
        .iter()
        .filter(|disk| disk.position().height == target)
        .min_by_key(|disk| {
            // A disk from an earlier restart at this same block has the same state but different
            // epoch records, so it is the last choice. Among the others, prefer the latest epoch,
            // and then the longest history.
            let is_of_other_restart =
                !timelines.includes_state_of(&disk.position().timelines, target);
            (
                is_of_other_restart,
                Reverse(disk.position().next_block_epoch),
                disk.state.held_blocks.oldest_block_height,
            )
        });
    if let Some(&disk) = disk_at_target {
        let state = RestartStateSource::Disk(disk.clone().into());
        return Ok(restart_plan(disk.position().clone(), state));
    }

    // No disk ends at the target block, so the backup must supply that block. If it cannot, the
    // error names the nearest lower block from which a restart is possible.
    let disk_heights = disks_on_chain.iter().map(|disk| disk.position().height);
    let nearest_disk = disk_heights.filter(|height| *height < target).max();
    let backup = survey
        .backup
        .as_mut()
        .context("--height needs a backup as SOURCE, unless a disk ends at that block")?;
    match backup.verify_span(timelines, target)? {
        Some(span) if span.chain_end.height == target => Ok(restart_plan(
            span.chain_end.clone(),
            RestartStateSource::Backup(span.into()),
        )),
        nearest => {
            let nearest_in_backup = nearest.map(|span| span.chain_end.height);
            bail!(explain_unrestorable_block(
                nearest_disk.max(nearest_in_backup),
                target
            ))
        }
    }
}

#[cfg(test)]
mod tests;
