//! Shows what survives, and the plan.

use std::time::{Duration, UNIX_EPOCH};

use axolotl_chain::Position;
use axolotl_client::{output, table};
use axolotl_common::{Epoch, Hash, Height, Origin, authority::OfflineKeys};
use serde::Serialize;

use super::{
    new_site::UnapprovedRestart,
    plan::{Flaw, Procedure},
    survey::{Plan, Survey},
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
}

/// Kind of a disk that is on another branch than the archive.
const FORKED: &str = "forked";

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

impl Report {
    pub(super) fn new(survey: &Survey, plan: &Plan, needs: Vec<&'static str>) -> Self {
        let mut found = Vec::new();
        for disk in &survey.disks {
            let kind = match disk.flaw {
                Some(Flaw::OldCopy) => "old copy",
                Some(Flaw::Damaged) => "damaged",
                None if disk.has_seat_at(&plan.end) => "validator",
                None => "node",
            };
            found.push(Found {
                source: disk.name.clone(),
                kind,
                end: disk.position().into(),
            });
        }
        found.extend(survey.forked.iter().map(|disk| Found {
            source: disk.name.clone(),
            kind: FORKED,
            end: disk.position().into(),
        }));
        if let Some(backup) = &survey.backup {
            let ends = backup
                .branches()
                .into_iter()
                .filter_map(|branch| branch.newest);
            found.extend(ends.map(|end| Found {
                source: backup.url.to_string(),
                kind: "backup",
                end: (&end).into(),
            }));
        }
        Self {
            found,
            has_registry: survey.registry.is_some(),
            procedure: plan.procedure,
            end: (&plan.end).into(),
            block_hash: plan.end.hash,
            genesis_hash: plan.end.genesis,
            oldest_block: plan.holdings().map(|holdings| holdings.oldest_block),
            epoch: plan.epoch,
            offline_keys: match &survey.backup {
                Some(backup) => backup.spec.authorities.offline.clone(),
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
        let loss = match self.certified.filter(|height| *height > self.end.height) {
            _ if self.found.iter().any(|one| one.kind == FORKED) => {
                "the branch of the forked disks and every later block, with their transactions"
                    .to_owned()
            }
            _ if !self.procedure.may_lose_blocks() => "nothing".to_owned(),
            Some(height) => format!(
                "every later block, with its transactions; the chain had reached block {height}"
            ),
            None => "every later block, with its transactions".to_owned(),
        };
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
            ("Loses", loss),
        ];
        let oldest = self
            .oldest_block
            .filter(|oldest| !self.origin.holds_all(*oldest));
        facts.extend(oldest.map(|oldest| {
            (
                "History",
                format!("starts at block {oldest}; the state is complete"),
            )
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
