//! The decision at startup: what is damaged, what must be regained, and whether the node may sign. The node, the simulator and
//! `axolotl restore` share it.
//!
//! A block is durable before the next height begins. So a record above the height to decide proves that the block log has lost
//! blocks, and that this node may have voted on them. Consensus remembers one height only, and must not start until they are back.
//! They come from this log if it holds a block with a quorum of precommits or one that a stored record adopts, and otherwise from
//! peers.

use std::collections::BTreeMap;

use axolotl_common::{
    BlockProof, ChainRef, CommitCertificate, Epoch, Height, PublicKey, SignedRecord, ValidatorSet,
    VolumeId, VoteKind,
};
use bytes::Bytes;

use crate::{
    amnesia::{Amnesia, LogEnd, LossSign, LostVotes},
    input::HeightStart,
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
    mutant,
};

/// What a node that has just started does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    /// No block is missing: it replays the log.
    Consensus,
    /// It stores this lost block, and decides again.
    Store {
        /// Proof that the block is final.
        proof: BlockProof,
        /// The encoded block.
        bytes: Bytes,
    },
    /// It puts this stored record into force again, and decides again.
    Activate(Box<SignedRecord>),
    /// It waits until sync has brought the next block, and decides again.
    Fetch,
}

/// What a node finds on its disk, beside its chain.
#[derive(Clone, Debug)]
pub struct DiskEvidence {
    /// Its key.
    pub key: PublicKey,
    /// Its volume.
    pub volume: VolumeId,
    /// The readable records of the consensus log, at least from the head's height on.
    pub records: Vec<LogRecord>,
    /// For each unreadable stretch, the number of those records that precede it.
    pub holes: Vec<usize>,
    /// The highest block that the block log or a checkpoint shows the node to have had.
    pub reached: Height,
    /// The recovery, forced and restart records that it had put into force, at least from the head's height on.
    pub epochs: Vec<SignedRecord>,
    /// What an earlier run has stored.
    pub amnesia: Amnesia,
}

/// The decision. Its `amnesia` is final only with [`Resume::Consensus`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Startup {
    /// The next step.
    pub resume: Resume,
    /// The highest block that the node is known to have had.
    pub reached: Height,
    /// How far its own votes reach.
    pub end: LogEnd,
    /// What its log has lost.
    pub amnesia: Amnesia,
}

impl Startup {
    /// Decides for a chain whose next height is `next`. `certified` comes from outside, and need not be trusted.
    pub fn decide(
        chain: &ChainRef,
        next: &HeightStart,
        disk: &DiskEvidence,
        certified: &[CommitCertificate],
    ) -> Self {
        // The epoch ranks first: a forced recovery may continue below the heights of the epoch that it ends.
        let position = (next.validators.epoch(), next.height);
        let undecided = last_position(&disk.records).map_or(position, |last| last.max(position));
        let due = disk.epochs.iter().find(|signed| {
            signed.record.succeeds == next.validators.record_hash()
                && signed.record.base_height.next() == next.height
                && !mutant!(StoredRecordIgnored)
        });
        let resume = match proven_block(
            chain,
            &next.validators,
            next.height,
            &disk.records,
            &disk.epochs,
        ) {
            _ if mutant!(ResumedBelowLog) => Resume::Consensus,
            _ if mutant!(SignedBelowLog) => Resume::Consensus,
            _ if let Some(signed) = due => Resume::Activate(Box::new(signed.clone())),
            Some((proof, bytes)) => Resume::Store { proof, bytes },
            None if undecided > position => Resume::Fetch,
            None if disk.reached >= next.height && !mutant!(CheckpointIgnored) => Resume::Fetch,
            None => Resume::Consensus,
        };

        let own = disk
            .own_votes()
            .filter(|own| own.vote.epoch >= position.0)
            .max_by_key(|own| own.vote.position());
        let end = LogEnd {
            base: (next.height, position.0),
            own,
        };
        let exposed = certified
            .iter()
            .filter_map(|certificate| certificate.precommit_of(&disk.key))
            .filter(|vote| end.lacks(vote) && vote.verify(chain) && !mutant!(CertificateIgnored));
        let damage = disk.damage(next, undecided).map(|sign| LostVotes {
            up_to: undecided,
            sign,
        });
        // An earlier release votes without updating what is stored.
        let is_stale = |lost: &LostVotes| {
            disk.own_votes()
                .any(|own| (own.vote.epoch, own.vote.height) > lost.up_to)
        };
        let stored = disk
            .amnesia
            .votes
            .filter(|lost| !is_stale(lost) && !mutant!(UnfitnessForgotten));
        let losses = stored
            .into_iter()
            .chain(damage)
            .chain(exposed.map(|vote| LostVotes::of(&vote)));
        Self {
            resume,
            reached: disk.reached.max(Height(undecided.1.0.saturating_sub(1))),
            end,
            amnesia: Amnesia {
                votes: losses.reduce(LostVotes::and),
                seal: disk.amnesia.seal,
            },
        }
    }
}

impl DiskEvidence {
    fn own_votes(&self) -> impl Iterator<Item = SignedVote> {
        self.records.iter().filter_map(|record| match record.entry {
            LogEntry::Vote(signed) if signed.vote.validator == self.key => Some(signed),
            _ => None,
        })
    }

    /// Returns the sign that the log may lack votes of the first position that is not known to be decided.
    fn damage(&self, next: &HeightStart, undecided: (Epoch, Height)) -> Option<LossSign> {
        next.validators
            .member(&self.key)
            .filter(|member| member.volume_id == self.volume)?;
        // Positions grow along the log, so the record after a hole bounds what was in it.
        let matters = |hole: &usize| {
            let mut after = self.records.iter().skip(*hole);
            let after = after.find(|record| record.entry != LogEntry::Seal);
            after.is_none_or(|record| (record.epoch, record.height) >= undecided)
                || mutant!(EveryHoleMatters)
        };
        if self.holes.iter().any(matters) && !mutant!(HoleIgnored) {
            return Some(LossSign::Hole);
        }
        let precommit = next.last_certificate.as_ref()?.precommit_of(&self.key)?;
        let goes_on =
            last_position(&self.records) > Some((precommit.vote.epoch, precommit.vote.height));
        let is_logged = goes_on
            || self
                .own_votes()
                .any(|own| own.vote.position() >= precommit.vote.position());
        (!is_logged && !mutant!(ShortLogIgnored)).then_some(LossSign::ShortLog)
    }
}

/// Returns the highest epoch and height at which this node has logged anything.
fn last_position(records: &[LogRecord]) -> Option<(Epoch, Height)> {
    // A seal may name an epoch that never took force.
    let of_heights = records.iter().filter(|r| r.entry != LogEntry::Seal);
    of_heights.map(|record| (record.epoch, record.height)).max()
}

/// Returns the block at `height` that a consensus log holds, if its precommits or one of the records in `epochs` prove it.
pub fn proven_block(
    chain: &ChainRef,
    validators: &ValidatorSet,
    height: Height,
    records: &[LogRecord],
    epochs: &[SignedRecord],
) -> Option<(BlockProof, Bytes)> {
    let adopted = |signed: &SignedRecord| {
        let handover = signed
            .record
            .handover
            .as_deref()
            .filter(|handover| handover.adopted && !mutant!(AdoptedBlockUnproven))?;
        records.iter().find_map(|record| match &record.entry {
            LogEntry::Block { block, bytes } if *block == handover.base => {
                Some((BlockProof::Record(Box::new(signed.clone())), bytes.clone()))
            }
            _ => None,
        })
    };
    let mut here = epochs.iter().filter(|signed| {
        signed.record.base_height == height && signed.record.number > validators.epoch()
    });
    // The record comes first: a forced one may have given up a block that has its precommits.
    here.find_map(adopted).or_else(|| {
        decided_block(chain, validators, height, records)
            .map(|(certificate, bytes)| (certificate.into(), bytes))
    })
}

/// Returns the block at `height` whose bytes and quorum of precommits are among the records.
fn decided_block(
    chain: &ChainRef,
    validators: &ValidatorSet,
    height: Height,
    records: &[LogRecord],
) -> Option<(CommitCertificate, Bytes)> {
    let epoch = validators.epoch();
    let at_position = |record: &&LogRecord| (record.epoch, record.height) == (epoch, height);
    let mut blocks = BTreeMap::new();
    let mut precommits: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for record in records.iter().filter(at_position) {
        match &record.entry {
            LogEntry::Block { block, bytes } => drop(blocks.insert(*block, bytes)),
            LogEntry::Vote(signed) if signed.vote.kind == VoteKind::Precommit => {
                let signers = precommits.entry((signed.vote.round, signed.vote.block));
                signers
                    .or_default()
                    .insert(signed.vote.validator, signed.signature);
            }
            _ => {}
        }
    }
    precommits
        .into_iter()
        .find_map(|((round, block), signers)| {
            let (block, bytes) = blocks.get_key_value(&block?)?;
            let certificate = CommitCertificate {
                epoch,
                height,
                round,
                block: *block,
                signatures: signers.into_iter().collect(),
            };
            let is_final = certificate.verify(chain, validators).is_ok();
            (is_final || mutant!(RegainedWithoutQuorum)).then(|| (certificate, Bytes::clone(bytes)))
        })
}

#[cfg(test)]
mod tests;
