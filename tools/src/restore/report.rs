//! Shows the operator what survives and what the restore will do, as text or as JSON.

use std::time::{Duration, UNIX_EPOCH};

use axolotl_chain::Position;
use axolotl_client::{output, table};
use axolotl_common::{BlockRanges, Epoch, Hash, Height, Origin, authority::OfflineKeys};
use serde::Serialize;

use super::{
    new_site::UnapprovedRestart,
    plan::{DiskFlaw, Procedure, SurvivingDisk},
    planning::RestorePlan,
    repeat::EarlierRestart,
    sources::HistorySources,
    survey::RestoreSurvey,
};
use crate::backup::inspect::block_time;

/// The output of `axolotl restore`. The names of the serialized fields are the keys of `--json`.
#[derive(Serialize)]
pub(super) struct RestoreReport {
    /// The surviving copies of the chain.
    found: Vec<SurvivingCopy>,
    /// Whether the site has a registry, original or restored.
    has_registry: bool,
    procedure: Procedure,
    /// The last block that the plan is sure to keep.
    #[serde(flatten)]
    end: HeadSummary,
    /// The hash of that block.
    block_hash: Hash,
    genesis_hash: Hash,
    /// For a restart: the lowest block that is restored.
    oldest_block: Option<Height>,
    /// For a restart: the new epoch.
    epoch: Option<Epoch>,
    offline_keys: Option<OfflineKeys>,
    /// The files that the holders of offline keys must approve, if nothing else is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    to_approve: Option<UnapprovedRestart>,
    /// The flags with which the operator consents to this plan.
    pub(super) needs: Vec<&'static str>,
    /// Whether the plan was carried out.
    pub(super) restored: bool,
    /// The time of the plan's last block, in Unix seconds.
    #[serde(skip)]
    timestamp: u64,
    #[serde(skip)]
    origin: Origin,
    /// The highest block for which a registry's store has a commit certificate.
    #[serde(skip)]
    certified: Option<Height>,
    /// Blocks that survive below a gap, and so cannot be restored.
    #[serde(skip)]
    stranded: BlockRanges,
    /// Blocks that an archive has lost, and that no other source has.
    #[serde(skip)]
    lost_from_archive: BlockRanges,
    /// The restart of an earlier run, if this command only finishes it.
    #[serde(skip)]
    finishes: Option<EarlierRestart>,
}

/// The kind of a disk whose blocks contradict the archive.
const FORKED_KIND: &str = "forked";
/// The kind of an archived timeline that was given up with `backup disown`.
const DISOWNED_KIND: &str = "disowned";

/// A disk, or one timeline of a backup: a row of the table `FOUND`.
#[derive(Serialize)]
struct SurvivingCopy {
    /// The disk's label or path, or the backup's URL.
    source: String,
    /// What the copy is, such as "validator", "old copy" or "backup".
    kind: &'static str,
    /// The copy's last block.
    #[serde(flatten)]
    end: HeadSummary,
}

/// The last block of a copy or of the plan.
#[derive(Serialize)]
struct HeadSummary {
    timeline: Epoch,
    height: Height,
    time: String,
}

impl From<&Position> for HeadSummary {
    fn from(position: &Position) -> Self {
        Self {
            timeline: position.timelines.current().epoch,
            height: position.height,
            time: block_time(position.timestamp),
        }
    }
}

/// Lists the disks and the timelines of the backups.
fn surviving_copies(survey: &RestoreSurvey, plan: &RestorePlan) -> Vec<SurvivingCopy> {
    let of_disk = |disk: &SurvivingDisk, kind| SurvivingCopy {
        source: disk.name.clone(),
        kind,
        end: disk.position().into(),
    };

    let mut copies = Vec::new();
    for disk in &survey.disks {
        let kind = match disk.flaw {
            Some(DiskFlaw::OldCopy) => "old copy",
            Some(DiskFlaw::Damaged) => "damaged",
            None if disk.can_vote_at(&plan.end) => "validator",
            None => "node",
        };
        copies.push(of_disk(disk, kind));
    }
    for disk in &survey.forked_disks {
        copies.push(of_disk(disk, FORKED_KIND));
    }
    for disk in &survey.superseded_disks {
        copies.push(of_disk(disk, "superseded"));
    }

    for backup in survey.backups() {
        for branch in backup.branches() {
            let Some(end) = &branch.newest else { continue };
            let kind = if branch.is_disowned {
                DISOWNED_KIND
            } else {
                "backup"
            };
            copies.push(SurvivingCopy {
                source: backup.url.to_string(),
                kind,
                end: end.into(),
            });
        }
    }
    copies
}

impl RestoreReport {
    pub(super) fn new(
        survey: &RestoreSurvey,
        plan: &RestorePlan,
        history: &HistorySources,
        consent_flags: Vec<&'static str>,
    ) -> Self {
        let is_restart = plan.procedure == Procedure::Restart;
        let offline_keys = match &survey.backup {
            Some(backup) => backup.spec.authorities.offline_keys.clone(),
            None => survey
                .disks
                .iter()
                .find_map(|disk| disk.state.offline_keys.clone()),
        };

        Self {
            found: surviving_copies(survey, plan),
            has_registry: survey.registry_dir.is_some(),
            procedure: plan.procedure,
            end: (&plan.end).into(),
            block_hash: plan.end.hash,
            genesis_hash: plan.end.genesis,
            oldest_block: is_restart.then(|| history.oldest_block()),
            stranded: history.blocks_below_gap(),
            lost_from_archive: history.lost_from_archive(),
            finishes: plan.earlier_restart,
            epoch: plan.new_epoch,
            offline_keys,
            to_approve: None,
            needs: consent_flags,
            restored: false,
            certified: survey
                .highest_certificate(&plan.end)
                .map(|certificate| certificate.height),
            timestamp: plan.end.timestamp,
            origin: survey.origin(),
        }
    }

    /// Prints the report as text. It goes to standard error if standard output is for JSON.
    pub(super) fn show(&self, is_json: bool) -> anyhow::Result<()> {
        if is_json {
            output::note(&self.text());
        } else {
            output::print(&self.text())?;
        }
        Ok(())
    }

    /// Returns the error of a failed restore unchanged. If only approvals are missing, first prints
    /// the JSON report, from which a script learns which files must be approved.
    pub(super) fn report_missing_approvals(
        &mut self,
        error: anyhow::Error,
        is_json: bool,
    ) -> anyhow::Error {
        self.to_approve = error.downcast_ref().cloned();
        if is_json && self.to_approve.is_some() {
            // Ignore a failure to print. A closed pipe gives exit code 0, so returning that error
            // would make the failed restore look successful.
            let _ = output::print_json(&*self);
        }
        error
    }

    /// Returns the outcome of a restart in one line.
    pub(super) fn restart_summary(&self) -> String {
        format!(
            "The chain continues above block {} in epoch {}. Take new backups, and wipe old disks that reappear.",
            self.end.height,
            self.epoch.unwrap_or_default()
        )
    }

    /// Describes the blocks that the plan gives up.
    fn describe_loss(&self) -> String {
        if self.found.iter().any(|copy| copy.kind == FORKED_KIND) {
            return "the branch of the forked disks and every later block, with their transactions"
                .to_owned();
        }
        if !self.procedure.may_lose_blocks() {
            return "nothing".to_owned();
        }

        let mut loss = "every later block, with its transactions".to_owned();
        let latest = self
            .found
            .iter()
            .filter(|copy| copy.kind != DISOWNED_KIND)
            .map(|copy| (copy.end.timeline, copy.end.height))
            .max();
        match latest {
            Some((timeline, height)) if timeline > self.end.timeline => {
                loss += &format!(
                    "; timeline {timeline}, which had reached block {height}, is given up"
                );
            }
            _ => {
                let highest_known = latest.map(|(_, height)| height).max(self.certified);
                if let Some(height) = highest_known
                    && height > self.end.height
                {
                    loss += &format!("; the chain had reached block {height}");
                }
            }
        }
        loss
    }

    /// Describes which old blocks a restart lacks. Returns `None` if its history is complete.
    fn describe_incomplete_history(&self) -> Option<String> {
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

    /// Renders the table of surviving copies, followed by the plan.
    pub(super) fn text(&self) -> String {
        let cells = |SurvivingCopy { source, kind, end }: &SurvivingCopy| {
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
        let headings = ["FOUND", "KIND", "TIMELINE", "HEIGHT", "TIME"];

        let plan_lines = self.plan_lines();
        format!(
            "{}\n{}\n",
            table::render(headings, &rows, false),
            table::facts(&plan_lines)
        )
    }

    /// Returns the lines that describe the plan, each as a label and a text.
    fn plan_lines(&self) -> Vec<(&'static str, String)> {
        let registry = if self.has_registry {
            "found"
        } else {
            "not found"
        };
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

        let now_secs = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let age = Duration::from_secs(now_secs.saturating_sub(self.timestamp));
        let last_block = format!(
            "{} at {} ({} ago)",
            self.end.height,
            self.end.time,
            humantime::format_duration(age)
        );

        let mut lines = vec![
            ("Registry", registry.to_owned()),
            ("Plan", steps.to_owned()),
            ("Last block", last_block),
            ("Loses", self.describe_loss()),
        ];
        if let Some(history) = self.describe_incomplete_history() {
            lines.push(("History", history));
        }
        if let Some(restart) = self.finishes {
            let text = format!(
                "the chain was already restarted from block {}, so this command only finishes that. {}",
                restart.base_height,
                restart.how_to_abandon()
            );
            lines.push(("Repeated", text));
        }
        if let Some(epoch) = self.epoch {
            lines.push(("New epoch", epoch.to_string()));
        }
        if !self.needs.is_empty() {
            lines.push(("Needs", self.needs.join(" ")));
        }
        lines
    }
}
