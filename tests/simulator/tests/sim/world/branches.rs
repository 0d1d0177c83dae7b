//! A later timeline in the archive, and the invariants that a proof of it stops every receipt, and
//! that a report interrupts no client.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, Frontier, Hash, Height, Timeline, TimelineAncestry,
    abandonment::ArchivedBranch,
    registry_api::{BackupArchiveEnd, DisownTimelineRequest, HealthResponse},
};

use super::World;
use crate::sim::{histories::BranchEvidence, invariants::Violation, net::Micros, node::Reply};

/// The number of the later timeline.
const LATER: Epoch = Epoch(64);
/// Time for the archiver's report, and for a heartbeat of every node.
const NOTICE_DELAY: Micros = 3_000_000;

/// What the archive holds of another site, and what the nodes make of it.
#[derive(Debug, Default)]
pub(super) struct Branches {
    /// The evidence of a later timeline, and the last block that it shares with this site.
    later_timeline: Option<(BranchEvidence, Height)>,
    /// Whether the archive has ever proven that this site is abandoned.
    was_proven: bool,
    changed_at: Micros,
    remembered_by_node: BTreeMap<usize, ArchivedBranch>,
}

impl World {
    /// Lets another site continue the chain from the middle of this one.
    pub(super) fn continue_elsewhere(&mut self, evidence: BranchEvidence) {
        let base = Height(self.newest_chain().height().0 / 2);
        let has_owners = self.setup.charter.is_some();

        let branches = &mut self.witnessed.branches;
        branches.later_timeline = Some((evidence, base));
        branches.was_proven = evidence == BranchEvidence::CertifiedBlock && !has_owners;
        branches.changed_at = self.now;
    }

    /// Runs `backup disown`, and lets the archiver mark the timeline.
    pub(super) fn disown_later_timeline(&mut self) -> Result<(), Violation> {
        // Owners would have to approve, so their operator deletes the timeline instead.
        if self.setup.charter.is_none() {
            let life = self.registries[0].as_ref().unwrap().life;
            let request = DisownTimelineRequest {
                backups_end_at: None,
                timeline: LATER,
                approvals: Vec::new(),
            };
            let answer = self.input(Reply { slot: 0, life }, false, |core, at| {
                core.backups().disown(at, &request)
            })?;
            if !matches!(answer, Some(Ok(()))) {
                return self.broken("disown", format!("the registry answers {answer:?}"));
            }
        }

        self.witnessed.branches.later_timeline = None;
        self.witnessed.branches.changed_at = self.now;
        Ok(())
    }

    /// Returns the archiver's report while the archive ends on the later timeline.
    pub(super) fn later_archive_end(&self) -> Option<BackupArchiveEnd> {
        let (evidence, base) = self.witnessed.branches.later_timeline?;
        let timeline = Timeline {
            first_epoch: LATER,
            first_record_hash: Hash([7; 32]),
            first_height: base.next(),
            adopted_block_hash: None,
        };
        let head = match evidence {
            BranchEvidence::RecordOnly => base,
            BranchEvidence::BareClaim | BranchEvidence::CertifiedBlock => base.next(),
        };

        Some(BackupArchiveEnd {
            frontier: Some(Frontier::new(LATER, head).with_timeline(LATER)),
            timelines: (evidence != BranchEvidence::BareClaim)
                .then(|| TimelineAncestry(vec![timeline])),
            ..BackupArchiveEnd::default()
        })
    }

    /// Gives a node the answer to its heartbeat.
    pub(super) fn note_branch_point(&mut self, node: usize, answer: &HealthResponse) {
        let remembered = &mut self.witnessed.branches.remembered_by_node;
        let branch = remembered.entry(node).or_default();
        *branch = branch.after(answer);
    }

    /// Checks which receipts each node would serve.
    pub(super) fn check_branches(&mut self) -> Result<(), Violation> {
        let branches = &self.witnessed.branches;
        let is_settled = self.now >= branches.changed_at + NOTICE_DELAY;
        if branches.was_proven && !is_settled {
            return Ok(());
        }
        let proven_base = branches
            .later_timeline
            .filter(|_| branches.was_proven)
            .map(|(_, base)| base);

        for (number, branch) in &branches.remembered_by_node {
            let chain = &self.nodes[*number].disk.chain;
            let abandonment = branch.abandonment(&chain.set);
            let refuses = |height| abandonment.is_some_and(|why| why.covers(height));

            let is_interrupted = proven_base.map_or(abandonment.is_some(), refuses);
            if is_interrupted {
                let what = format!("node {number} refuses without proof: {abandonment:?}");
                return self.broken("interrupted", what);
            }
            if let Some(base) = proven_base
                && !refuses(base.next())
            {
                let what = format!("node {number} gives receipts above block {base}");
                return self.broken("dead_receipt", what);
            }
        }

        if proven_base.is_some() {
            self.count("receipts stopped");
        }
        Ok(())
    }
}
