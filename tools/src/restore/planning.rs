//! Turns a survey and the operator's flags into a plan: which timeline, which procedure, and for a
//! restart which block and which epoch.

use std::cmp::Reverse;

use anyhow::{Context, bail, ensure};
use axolotl_archive::{Branch, TimelineId};
use axolotl_chain::Position;
use axolotl_client::output;
use axolotl_common::{Epoch, Frontier, FrontierGap, Height};

use super::{
    RestoreArgs,
    backup::{Backup, Span},
    plan::{self, Disk, Procedure, rank},
    repeat::{EarlierRestart, RequestedBase},
    survey::{Survey, knows_timeline},
    timeline::{self, TimelineName, timeline_of},
};
use crate::{
    backup::stored::shortfall,
    snapshot::restart::limits::{RestartRefusal, SUCCESSOR_ADVICE, restart_epoch},
};

/// What a restore will do.
pub(super) struct Plan {
    pub(super) procedure: Procedure,
    /// The last block that is sure to be kept.
    pub(super) end: Position,
    /// Of a restart: where the state of that block comes from.
    pub(super) state: Option<StateSource>,
    /// Of a restart: the new epoch.
    pub(super) epoch: Option<Epoch>,
    /// Of `--unpack`: why the chain cannot restart from the files, which then only serve an export.
    pub(super) refusal: Option<RestartRefusal>,
    /// The restart that an earlier run of this command has made, and that this run only finishes.
    pub(super) finishes: Option<EarlierRestart>,
}

impl Plan {
    fn new(procedure: Procedure, end: Position) -> Self {
        Self {
            procedure,
            end,
            state: None,
            epoch: None,
            refusal: None,
            finishes: None,
        }
    }

    /// Returns the disk that has the state of a restart, unless that comes from the backup.
    pub(super) fn state_disk(&self) -> Option<&Disk> {
        match &self.state {
            Some(StateSource::Disk(disk)) => Some(disk),
            _ => None,
        }
    }
}

/// Where the state of a restart comes from.
pub(super) enum StateSource {
    Disk(Box<Disk>),
    Backup(Box<Span>),
}

/// The flags that choose a block or force a restart.
#[derive(Clone, Copy, Default)]
struct Request {
    timeline: Option<TimelineName>,
    height: Option<Height>,
    /// `--no-start`: the validators are for other machines, so they must be new.
    needs_new_validators: bool,
    /// `--unpack`: the command only writes files.
    only_unpacks: bool,
}

impl Request {
    fn chooses_block(&self) -> bool {
        self.timeline.is_some() || self.height.is_some()
    }

    fn forces_restart(&self) -> bool {
        self.chooses_block() || self.needs_new_validators || self.only_unpacks
    }
}

/// Chooses the procedure, and verifies the part of the backup that it needs.
pub(super) fn make(survey: &mut Survey, args: &RestoreArgs) -> anyhow::Result<Plan> {
    let request = Request {
        timeline: args.timeline,
        height: args.height.map(Height),
        needs_new_validators: args.no_start,
        only_unpacks: args.unpack.is_some(),
    };

    // Only --timeline changes the candidates: it may name a disowned timeline.
    let by_default = Candidates::of(survey, None);
    let with_named = request
        .timeline
        .map(|name| Candidates::of(survey, Some(name)));
    let requested = with_named.as_ref().unwrap_or(&by_default);

    if let Some(restart) = repeated_restart(survey, request, requested, by_default.latest())? {
        // Without its flags, the command continues the timeline that it has started.
        let mut plan = if request.needs_new_validators {
            let newest = newest_in_site(survey).context("the site has no disk")?;
            Plan::new(Procedure::Start, newest.clone())
        } else {
            choose(survey, Request::default(), &by_default)?
        };
        plan.finishes = Some(restart);
        return Ok(plan);
    }

    let mut plan = choose(survey, request, requested)?;
    if let Some(epoch) = args.epoch.filter(|_| plan.epoch.is_some()) {
        plan.epoch = Some(Epoch(epoch));
    }
    Ok(plan)
}

/// Returns the newest position among the site's own disks.
fn newest_in_site(survey: &Survey) -> Option<&Position> {
    let in_site = survey.disks.iter().filter(|disk| disk.is_in_site);
    in_site.map(Disk::position).max_by_key(|copy| rank(copy))
}

/// Returns the block from which a request asks to restart.
fn requested_base(
    survey: &Survey,
    request: Request,
    candidates: &Candidates,
    in_site: Option<&Position>,
) -> anyhow::Result<RequestedBase> {
    let chosen = candidates.choose(request.timeline, survey);
    let (line, last_block) = match (chosen, in_site) {
        (Ok(chosen), _) => (chosen.best.timelines, chosen.last_block),
        // Every copy of the named timeline may have been deleted since the first command.
        (Err(error), Some(site)) => {
            let restart = EarlierRestart::of_copy(site, &survey.stores);
            let parent = restart.map(|restart| restart.parent_on(&site.timelines));
            let is_parent = |name: TimelineName| parent.is_some_and(|parent| name.matches(parent));
            if request.height.is_none() && !request.timeline.is_some_and(is_parent) {
                return Err(error);
            }
            (site.timelines.clone(), Height(0))
        }
        (Err(error), None) => return Err(error),
    };

    Ok(RequestedBase {
        line,
        height: request.height,
        last_block,
    })
}

/// Returns the restart that this request has already made, if the site's validators continue it.
/// `latest` is the best copy of the latest timeline that is not disowned.
///
/// Fails if that restart has continued elsewhere: the command can neither finish it, nor discard
/// its blocks without the operator's consent.
fn repeated_restart(
    survey: &Survey,
    request: Request,
    candidates: &Candidates,
    latest: Option<&Position>,
) -> anyhow::Result<Option<EarlierRestart>> {
    if !request.forces_restart() || request.only_unpacks {
        return Ok(None);
    }
    let in_site = newest_in_site(survey);
    let base = requested_base(survey, request, candidates, in_site)?;
    let restart_from_base = |copy: &Position| {
        EarlierRestart::of_copy(copy, &survey.stores)
            .filter(|restart| base.is_base_of(*restart, copy))
            .filter(|restart| !restart.is_abandoned_by(request.timeline))
    };

    let Some(latest) = latest else {
        return Ok(None);
    };
    let site_is_on_latest = in_site.is_some_and(|copy| copy.timelines == latest.timelines);
    if site_is_on_latest {
        return Ok(restart_from_base(latest));
    }

    for copy in [latest].into_iter().chain(in_site) {
        if let Some(restart) = restart_from_base(copy).filter(|one| copy.height > one.base) {
            bail!(
                "the chain was already restarted from block {}, as timeline {}, and has reached block {}; nothing was changed. To \
                 continue the latest timeline, leave out --height and --timeline. {}",
                restart.base,
                restart.timeline,
                copy.height,
                restart.how_to_abandon()
            );
        }
    }
    Ok(None)
}

/// The timelines that a plan can continue.
struct Candidates {
    /// Those of the backup.
    branches: Vec<Branch>,
    /// The last readable block of each of them, and of each disk.
    copies: Vec<Position>,
}

/// The timeline that a plan continues.
struct ChosenTimeline {
    /// Its best readable copy.
    best: Position,
    /// Its highest block that is known to have been final. The backup may be damaged there.
    last_block: Height,
}

impl Candidates {
    /// Collects the timelines of a survey. One that is disowned counts only if it is named.
    fn of(survey: &Survey, named: Option<TimelineName>) -> Self {
        let is_named = |id: TimelineId| named.is_some_and(|name| name.matches(id));
        let all = survey.backup.iter().flat_map(Backup::branches);
        let (branches, disowned): (Vec<_>, Vec<_>) =
            all.partition(|branch| !branch.is_disowned || is_named(branch.id));

        let is_disowned = |copy: &Position| disowned.iter().any(|one| one.id == timeline_of(copy));
        let superseded = survey.superseded.iter().map(Disk::position);
        let copies = branches
            .iter()
            .filter_map(|branch| branch.newest.as_ref())
            .chain(survey.disks.iter().map(Disk::position))
            .chain(superseded.filter(|copy| !is_disowned(copy)))
            .cloned()
            .collect();
        Self { branches, copies }
    }

    fn on(&self, id: TimelineId) -> impl Iterator<Item = &Position> {
        self.copies
            .iter()
            .filter(move |copy| timeline_of(copy) == id)
    }

    /// Returns the best copy of the latest timeline.
    fn latest(&self) -> Option<&Position> {
        let id = timeline::latest(self.copies.iter())?;
        self.on(id).max_by_key(|copy| rank(copy))
    }

    /// Chooses the named timeline, or else the latest.
    fn choose(
        &self,
        named: Option<TimelineName>,
        survey: &Survey,
    ) -> anyhow::Result<ChosenTimeline> {
        let Some(latest) = self.latest() else {
            survey.check_readable()?;
            ensure!(
                survey.backup.is_none(),
                "the backup has no intact base snapshot; `axolotl backup verify` says more"
            );
            bail!(
                "nothing survives here; name a backup as SOURCE, the chain with --home or --docker, or a node's data with --disk"
            );
        };
        let unreadable = |timeline: &dyn std::fmt::Display| {
            format!(
                "no block of timeline {timeline} can be read; choose one from `axolotl backup list` with --timeline"
            )
        };

        let id = match named {
            Some(name) => {
                let matching = self.copies.iter();
                timeline::latest(matching.filter(|copy| name.matches(timeline_of(copy))))
                    .or_else(|| self.parent_of_lost_restart(name, survey))
                    .with_context(|| unreadable(&name))?
            }
            None => {
                // Falling back to an earlier timeline would undo a restore without consent.
                let numbers = self.branches.iter().map(|branch| branch.id.epoch);
                if let Some(later) = numbers.max().filter(|number| *number > rank(latest).0) {
                    bail!(unreadable(&later));
                }
                timeline_of(latest)
            }
        };

        let best = self.on(id).max_by_key(|copy| rank(copy));
        let best = best.expect("the timeline is that of a copy");
        let archived = self.branches.iter().filter(|branch| branch.id == id);
        Ok(ChosenTimeline {
            last_block: archived.fold(best.height, |last, branch| last.max(branch.end)),
            best: best.clone(),
        })
    }

    /// Returns the timeline with the base of a restart of which only the registry's record is left.
    fn parent_of_lost_restart(&self, name: TimelineName, survey: &Survey) -> Option<TimelineId> {
        let stored = survey.own_store()?;
        let is_base = |copy: &&Position| {
            EarlierRestart::of_store(stored, copy).is_some_and(|one| one.timeline == name.number())
        };
        self.copies.iter().find(is_base).map(timeline_of)
    }

    /// Fails if two copies of one timeline contradict each other.
    fn check_one_branch(&self, id: TimelineId) -> anyhow::Result<()> {
        for copy in self.on(id) {
            let is_contradicted = self
                .on(id)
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
    fn warn_of_twin(&self, id: TimelineId) {
        let mut others = self.copies.iter().map(timeline_of);
        if let Some(twin) = others.find(|other| other.epoch == id.epoch && *other != id) {
            output::note(&format!(
                "warning: the chain was restarted twice as timeline {}. This plan continues {id}; for the other, use --timeline {twin}",
                id.epoch
            ));
        }
    }
}

/// Plans a request that repeats no earlier one.
fn choose(survey: &mut Survey, request: Request, candidates: &Candidates) -> anyhow::Result<Plan> {
    // Forked disks must not decide where the timeline ends, so it is chosen again without them.
    let id = timeline_of(&candidates.choose(request.timeline, survey)?.best);
    let archived = candidates.branches.iter().find(|branch| branch.id == id);
    let archived_end = archived.and_then(|branch| branch.newest.as_ref());
    survey.set_forked_aside(archived_end, request.height.is_some())?;

    let candidates = Candidates::of(survey, request.timeline);
    let chosen = candidates.choose(request.timeline, survey)?;
    candidates.check_one_branch(timeline_of(&chosen.best))?;
    candidates.warn_of_twin(timeline_of(&chosen.best));

    let procedure = choose_procedure(survey, &chosen, request)?;
    if procedure.may_lose_blocks() {
        survey.check_readable()?;
    } else {
        for disk in &survey.unreadable {
            output::note(&format!("warning: left out {disk}"));
        }
    }
    if procedure != Procedure::Restart {
        return Ok(Plan::new(procedure, chosen.best));
    }

    let target = request.height.unwrap_or(chosen.last_block);
    ensure!(
        target <= chosen.last_block,
        "--height {target}: the last block is {}",
        chosen.last_block
    );
    let mut plan = restart_from(survey, &chosen.best, target)?;
    check_not_restarted(survey, &plan.end, request)?;

    // The archive to which the new site will write may know of later changes than the backup.
    let in_destination = survey.destination.iter().flat_map(Backup::branches);
    let in_destination: Vec<Position> = in_destination
        .filter(|branch| !branch.is_disowned)
        .filter_map(|branch| branch.newest)
        .collect();
    let copies = candidates.latest().into_iter().chain(&in_destination);
    let latest = copies.max_by_key(|copy| rank(copy)).unwrap_or(&chosen.best);
    match restart_epoch(&plan.end, latest, survey.highest_epoch()) {
        Ok(epoch) => plan.epoch = Some(epoch),
        Err(refusal) if request.only_unpacks => plan.refusal = Some(refusal),
        Err(refusal) => bail!(
            "{refusal}; choose a later --height from `axolotl backup list`. {SUCCESSOR_ADVICE}"
        ),
    }
    Ok(plan)
}

/// Chooses the procedure that loses least, unless only a restart is safe or possible.
fn choose_procedure(
    survey: &mut Survey,
    chosen: &ChosenTimeline,
    request: Request,
) -> anyhow::Result<Procedure> {
    let best = &chosen.best;
    let certified = survey.certified(best).cloned();
    plan::cross_check(&mut survey.disks, best, certified.as_ref());

    // Sound survivors may hold the last certified block as a lock only.
    let needed = match certified.as_ref().map(Frontier::from) {
        Some(proven) if proven.compare(&best.frontier()) == FrontierGap::Epoch => proven.height,
        Some(proven) => Height(proven.height.0.saturating_sub(1)),
        None => Height(0),
    };
    let needed = needed.max(chosen.last_block);

    // With a store from before an earlier restore, no recovery would ever start.
    let has_old_registry = survey
        .own_store()
        .is_some_and(|stored| !knows_timeline(stored, rank(best).0));
    let has_forked_validator = survey
        .forked
        .iter()
        .any(|disk| disk.is_in_site && disk.has_seat_at(disk.position()));

    // Only a restart gives the chain new validators. In these cases the old ones must not continue.
    let procedure = if has_old_registry || has_forked_validator || request.forces_restart() {
        Procedure::Restart
    } else {
        match plan::choose(&survey.disks, best, needed, survey.has_own_registry()) {
            // The registry may then want more survivors, and forces nothing if it does not.
            Procedure::Recovery if survey.suspects_liars => Procedure::ForcedRecovery,
            procedure => procedure,
        }
    };

    let loses_unasked =
        procedure.may_lose_blocks() && !request.chooses_block() && !request.only_unpacks;
    if loses_unasked && let Some(disk) = plan::repairable(&survey.disks, best) {
        bail!(
            "{} holds later blocks behind a damaged one that another node has. Run `axolotl up`, so that the nodes repair each other; or give those blocks up with --height {}",
            disk.name,
            best.height
        );
    }
    Ok(procedure)
}

/// Refuses a second restart from the block from which the site's registry has last restarted.
fn check_not_restarted(survey: &Survey, base: &Position, request: Request) -> anyhow::Result<()> {
    let earlier = survey
        .own_store()
        .and_then(|stored| EarlierRestart::of_store(stored, base))
        .filter(|restart| !request.only_unpacks && !restart.is_abandoned_by(request.timeline));
    let Some(restart) = earlier else {
        return Ok(());
    };
    bail!(
        "this site was already restarted from block {}, as timeline {}, and no later block was found; nothing was changed. If its \
         validators are on other machines, start them there, or pass their data with --disk. {}",
        restart.base,
        restart.timeline,
        restart.how_to_abandon()
    )
}

/// Plans a restart from block `target` of the chain that ends at `best`, apart from its epoch.
fn restart_from(survey: &mut Survey, best: &Position, target: Height) -> anyhow::Result<Plan> {
    let line = &best.timelines;
    let origin = survey.origin();
    ensure!(
        target >= origin.height(),
        "--height {target}: this chain begins at block {origin}, and its backups hold nothing of the chain that it continues; \
         choose a height from `axolotl backup list`"
    );
    let restart = |end: Position, state: StateSource| Plan {
        state: Some(state),
        ..Plan::new(Procedure::Restart, end)
    };

    // A disk has the state at hand, whereas an archive has blocks to execute first.
    let disks = survey.disks.iter().chain(&survey.superseded);
    let ends_on_line = |disk: &&Disk| {
        let last_shared = line.last_shared_height(&disk.position().timelines);
        last_shared.is_none_or(|last_shared| disk.position().height <= last_shared)
    };
    let on_line: Vec<&Disk> = disks.filter(ends_on_line).collect();
    let at_target = on_line
        .iter()
        .filter(|disk| disk.position().height == target)
        .min_by_key(|disk| {
            // The disk of another restart from this block has the same state, but other records.
            let is_of_other_restart = !line.includes_state_of(&disk.position().timelines, target);
            (
                is_of_other_restart,
                Reverse(disk.position().epoch),
                disk.state.holdings.oldest_block,
            )
        });
    if let Some(&disk) = at_target {
        let state = StateSource::Disk(disk.clone().into());
        return Ok(restart(disk.position().clone(), state));
    }
    let heights = on_line.iter().map(|disk| disk.position().height);
    let nearest_disk = heights.filter(|height| *height < target).max();

    let backup = survey.backup.as_mut();
    let backup =
        backup.context("--height needs a backup as SOURCE, unless a disk ends at that block")?;
    match backup.span(line, target)? {
        Some(span) if span.end.height == target => {
            Ok(restart(span.end.clone(), StateSource::Backup(span.into())))
        }
        nearest => {
            let nearest_in_backup = nearest.map(|span| span.end.height);
            bail!(shortfall(nearest_disk.max(nearest_in_backup), target))
        }
    }
}

#[cfg(test)]
mod tests;
