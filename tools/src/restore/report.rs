//! Shows what survives, and the plan.

use std::time::{Duration, UNIX_EPOCH};

use axolotl_chain::Position;
use axolotl_client::{output, table};
use axolotl_common::{BlockRanges, Epoch, Hash, Height, Origin, authority::OfflineKeys};
use serde::Serialize;

use super::{
    new_site::UnapprovedRestart,
    plan::{Disk, Flaw, Procedure},
    planning::Plan,
    repeat::EarlierRestart,
    sources::HistorySources,
    survey::Survey,
};
use crate::backup::inspect::block_time;

/// The output of `axolotl restore`.
#[derive(Serialize)]
pub(super) struct Report {
    found: Vec<Found>,
    has_registry: bool,
    procedure: Procedure,
    #[serde(flatten)]
    end: End,
    block_hash: Hash,
    genesis_hash: Hash,
    /// Of a restart: the lowest block that comes back, and the new epoch.
    oldest_block: Option<Height>,
    epoch: Option<Epoch>,
    offline_keys: Option<OfflineKeys>,
    /// The files for their holders, once only approvals are missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    to_approve: Option<UnapprovedRestart>,
    /// The flags that give the consent for this plan.
    pub(super) needs: Vec<&'static str>,
    /// Whether it was carried out.
    pub(super) restored: bool,
    #[serde(skip)]
    timestamp: u64,
    #[serde(skip)]
    origin: Origin,
    /// The highest block that is known to have been final.
    #[serde(skip)]
    certified: Option<Height>,
    /// Blocks that survive below a gap.
    #[serde(skip)]
    stranded: BlockRanges,
    #[serde(skip)]
    lost_from_archive: BlockRanges,
    #[serde(skip)]
    finishes: Option<EarlierRestart>,
}

/// Kind of a disk that is on another branch than the archive.
const FORKED: &str = "forked";
/// Kind of an archived timeline that was given up with `backup disown`.
const DISOWNED: &str = "disowned";

#[derive(Serialize)]
struct Found {
    source: String,
    kind: &'static str,
    #[serde(flatten)]
    end: End,
}

#[derive(Serialize)]
struct End {
    timeline: Epoch,
    height: Height,
    time: String,
}

impl From<&Position> for End {
    fn from(position: &Position) -> Self {
        Self {
            timeline: position.timelines.current().epoch,
            height: position.height,
            time: block_time(position.timestamp),
        }
    }
}

/// Lists the disks and the timelines of the backups.
fn found(survey: &Survey, plan: &Plan) -> Vec<Found> {
    let of_disk = |disk: &Disk, kind| Found {
        source: disk.name.clone(),
        kind,
        end: disk.position().into(),
    };

    let mut found = Vec::new();
    for disk in &survey.disks {
        let kind = match disk.flaw {
            Some(Flaw::OldCopy) => "old copy",
            Some(Flaw::Damaged) => "damaged",
            None if disk.has_seat_at(&plan.end) => "validator",
            None => "node",
        };
        found.push(of_disk(disk, kind));
    }
    found.extend(survey.forked.iter().map(|disk| of_disk(disk, FORKED)));
    let superseded = survey.superseded.iter();
    found.extend(superseded.map(|disk| of_disk(disk, "superseded")));

    for backup in survey.backups() {
        for branch in backup.branches() {
            found.extend(branch.newest.as_ref().map(|end| Found {
                source: backup.url.to_string(),
                kind: if branch.is_disowned {
                    DISOWNED
                } else {
                    "backup"
                },
                end: end.into(),
            }));
        }
    }
    found
}

impl Report {
    pub(super) fn new(
        survey: &Survey,
        plan: &Plan,
        history: &HistorySources,
        needs: Vec<&'static str>,
    ) -> Self {
        let is_restart = plan.procedure == Procedure::Restart;
        Self {
            found: found(survey, plan),
            has_registry: survey.registry.is_some(),
            procedure: plan.procedure,
            end: (&plan.end).into(),
            block_hash: plan.end.hash,
            genesis_hash: plan.end.genesis,
            oldest_block: is_restart.then(|| history.oldest_block()),
            stranded: history.stranded(),
            lost_from_archive: history.lost_from_archive(),
            finishes: plan.finishes,
            epoch: plan.epoch,
            offline_keys: match &survey.backup {
                Some(backup) => backup.spec.authorities.offline_keys.clone(),
                None => survey
                    .disks
                    .iter()
                    .find_map(|disk| disk.state.offline_keys.clone()),
            },
            to_approve: None,
            needs,
            restored: false,
            certified: survey.certified(&plan.end).map(|one| one.height),
            timestamp: plan.end.timestamp,
            origin: survey.origin(),
        }
    }

    /// Prints the plan; to stderr if stdout is for JSON.
    pub(super) fn show(&self, is_json: bool) -> anyhow::Result<()> {
        match is_json {
            true => output::note(&self.text()),
            false => output::print(&self.text())?,
        }
        Ok(())
    }

    /// Returns the error of a failed restore. If only approvals are missing, a script first gets the report, with the files.
    pub(super) fn fail(&mut self, error: anyhow::Error, is_json: bool) -> anyhow::Error {
        self.to_approve = error.downcast_ref().cloned();
        if is_json && self.to_approve.is_some() {
            // A closed pipe must not replace the error: it would count as success.
            let _ = output::print_json(&*self);
        }
        error
    }

    /// Returns the outcome of a restart in one line.
    pub(super) fn continuation(&self) -> String {
        format!(
            "The chain continues above block {} in epoch {}. Take new backups, and wipe old disks that reappear.",
            self.end.height,
            self.epoch.unwrap_or_default()
        )
    }

    /// Describes the blocks that the plan gives up.
    fn loss(&self) -> String {
        if self.found.iter().any(|one| one.kind == FORKED) {
            return "the branch of the forked disks and every later block, with their transactions"
                .to_owned();
        }
        if !self.procedure.may_lose_blocks() {
            return "nothing".to_owned();
        }

        let mut loss = "every later block, with its transactions".to_owned();
        let live = self.found.iter().filter(|one| one.kind != DISOWNED);
        let latest = live.map(|one| (one.end.timeline, one.end.height)).max();
        match latest {
            Some((timeline, height)) if timeline > self.end.timeline => {
                loss += &format!(
                    "; timeline {timeline}, which had reached block {height}, is given up"
                );
            }
            _ => {
                let reached = latest.map(|(_, height)| height).max(self.certified);
                if let Some(height) = reached.filter(|height| *height > self.end.height) {
                    loss += &format!("; the chain had reached block {height}");
                }
            }
        }
        loss
    }

    /// Describes the history of a restart, unless it is whole.
    fn history(&self) -> Option<String> {
        let oldest = self.oldest_block?;
        if self.origin.is_history_complete(oldest) {
            return None;
        }

        let mut history = format!("starts at block {oldest}; the state is complete");
        if !self.lost_from_archive.is_empty() {
            history += &format!(". The archive has lost {}", self.lost_from_archive);
        }
        if !self.stranded.is_empty() {
            history += &format!(
                ". Keep the disks and backups: they have {}, which can return only with all blocks above",
                self.stranded
            );
        }
        Some(history)
    }

    pub(super) fn text(&self) -> String {
        let cells = |Found { source, kind, end }: &Found| {
            [
                source.clone(),
                (*kind).to_owned(),
                end.timeline.to_string(),
                end.height.to_string(),
                end.time.clone(),
            ]
            .map(table::plain)
        };
        let rows: Vec<_> = self.found.iter().map(cells).collect();
        let steps = match self.procedure {
            Procedure::Start => "start the registry and the surviving validators",
            Procedure::TakeOver => {
                "restore the registry, which takes over the surviving validators"
            }
            Procedure::Recovery => {
                "start the survivors; the registry recovers the quorum with new validators"
            }
            Procedure::ForcedRecovery => "force a recovery from the surviving validators",
            Procedure::Restart => "restart the chain with new validators",
        };
        let age = Duration::from_secs(
            UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs()
                .saturating_sub(self.timestamp),
        );
        let mut facts = vec![
            (
                "Registry",
                if self.has_registry {
                    "found"
                } else {
                    "not found"
                }
                .to_owned(),
            ),
            ("Plan", steps.to_owned()),
            (
                "Last block",
                format!(
                    "{} at {} ({} ago)",
                    self.end.height,
                    self.end.time,
                    humantime::format_duration(age)
                ),
            ),
            ("Loses", self.loss()),
        ];
        facts.extend(self.history().map(|history| ("History", history)));
        facts.extend(self.finishes.map(|restart| {
            let text = format!(
                "the chain was already restarted from block {}, so this command only finishes that. {}",
                restart.base,
                restart.how_to_abandon()
            );
            ("Repeated", text)
        }));
        facts.extend(self.epoch.map(|epoch| ("New epoch", epoch.to_string())));
        facts.extend((!self.needs.is_empty()).then(|| ("Needs", self.needs.join(" "))));
        format!(
            "{}\n{}\n",
            table::render(
                ["FOUND", "KIND", "TIMELINE", "HEIGHT", "TIME"],
                &rows,
                false
            ),
            table::facts(&facts)
        )
    }
}
