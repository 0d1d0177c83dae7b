//! The decision at startup: which blocks a node must regain before consensus starts, and whether
//! its consensus log has lost votes. The node, the simulator and `axolotl restore` share this code.
//!
//! A block is durable before the next height starts. So if the consensus log has a record above the
//! chain's next height, the block log has lost blocks, and this node may have voted on them.
//! Consensus remembers its votes for one height only, so it must not start until those blocks are
//! back.
//!
//! A lost block is regained from the consensus log if the log holds its bytes, and either a quorum
//! of precommits for it or a stored epoch record that adopts it. Otherwise it comes from peers.
//!
//! A *position* here is an epoch and a height, compared in that order: a forced recovery may
//! continue the chain below heights that the previous epoch had reached.

use std::collections::BTreeMap;

use axolotl_common::{
    ChainRef, CommitCertificate, Epoch, FinalityProof, Height, PublicKey, SignedRecord,
    ValidatorSet, VolumeId, VoteKind,
};
use bytes::Bytes;

use crate::{
    amnesia::{KnownConsensusLogLosses, LossEvidence, OwnVoteLogRange, VotesLostFromLog},
    input::HeightStart,
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
    mutant,
};

/// What a node that has just started must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartupAction {
    /// No block is missing: replay the consensus log, and start consensus.
    StartConsensus,
    /// Store this lost block, then decide again.
    StoreBlock {
        /// The proof that the block is final.
        proof: FinalityProof,
        /// The encoded block.
        bytes: Bytes,
    },
    /// Put this stored epoch record back into force, then decide again.
    ActivateRecord(Box<SignedRecord>),
    /// Wait until sync has fetched the next block, then decide again.
    AwaitSync,
}

/// What a node finds on its disk at startup, apart from its chain.
#[derive(Clone, Debug)]
pub struct StartupDiskState {
    /// The node's key.
    pub key: PublicKey,
    /// The ID of the node's volume.
    pub volume: VolumeId,
    /// The readable records of the consensus log, at least from the head's height on.
    pub log_records: Vec<LogRecord>,
    /// For each unreadable part of the consensus log, the number of readable records before it.
    pub unreadable_log_positions: Vec<usize>,
    /// The highest block that the node once had, according to its block log or a checkpoint.
    pub highest_block_ever_held: Height,
    /// The recovery, forced and restart records that the node had put into force, at least from the
    /// head's height on.
    pub epoch_records: Vec<SignedRecord>,
    /// The losses that an earlier run has stored.
    pub persisted_log_losses: KnownConsensusLogLosses,
}

/// The decision at startup. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartupDecision {
    /// What the node must do next.
    pub action: StartupAction,
    /// The highest block that the node is known to have had.
    pub highest_block_ever_held: Height,
    /// How far the node's own votes reach in its consensus log.
    pub logged_own_votes: OwnVoteLogRange,
    /// What the consensus log has lost. This is final only if the action is
    /// [`StartupAction::StartConsensus`].
    pub log_losses: KnownConsensusLogLosses,
}

impl StartupDecision {
    /// Decides how a node continues when `next` describes the height above its chain's head.
    ///
    /// `certificates` come from outside and need not be trusted. Only this node's own precommits in
    /// them are used, and their signatures are verified.
    pub fn decide(
        chain: &ChainRef,
        next: &HeightStart,
        disk: &StartupDiskState,
        certificates: &[CommitCertificate],
    ) -> Self {
        let epoch = next.validators.epoch();
        let next_position = (epoch, next.height);

        // The node writes log records for a height only after it has stored the block below. So
        // every epoch and height below the highest logged one is decided, even if its block has
        // been lost.
        let first_undecided = highest_logged_position(&disk.log_records)
            .map_or(next_position, |logged| logged.max(next_position));
        let (_, first_undecided_height) = first_undecided;
        let last_decided_height = Height(first_undecided_height.0.saturating_sub(1));

        let action = next_action(chain, next, disk, first_undecided);

        let highest_own_vote = disk
            .own_votes()
            .filter(|own| own.vote.epoch >= epoch)
            .max_by_key(|own| own.vote.signing_order());
        let log_end = OwnVoteLogRange {
            must_hold_votes_from: (next.height, epoch),
            highest_own_vote,
        };

        // Find out whether the log has lost votes of this node. That can be known from an earlier
        // run, from damage to the log, or from a certificate with an own precommit that the log
        // lacks.
        let stored_loss = disk.stored_loss();
        let loss_by_damage =
            disk.log_damage(next, first_undecided)
                .map(|evidence| VotesLostFromLog {
                    highest_affected_position: first_undecided,
                    evidence,
                });
        let losses_in_certificates = certificates
            .iter()
            .filter_map(|certificate| certificate.precommit_of(&disk.key))
            .filter(|vote| {
                log_end.lacks(vote) && vote.verify(chain) && !mutant!(CertificateIgnored)
            })
            .map(|vote| VotesLostFromLog::proved_by(&vote));
        let lost_votes = stored_loss
            .into_iter()
            .chain(loss_by_damage)
            .chain(losses_in_certificates)
            .reduce(VotesLostFromLog::merge);

        Self {
            action,
            highest_block_ever_held: disk.highest_block_ever_held.max(last_decided_height),
            logged_own_votes: log_end,
            log_losses: KnownConsensusLogLosses {
                lost_votes,
                lost_seal_epoch: disk.persisted_log_losses.lost_seal_epoch,
            },
        }
    }
}

/// Returns how the node gets back the next epoch record or block that its stored chain has lost, or
/// that it may start consensus because nothing is missing.
fn next_action(
    chain: &ChainRef,
    next: &HeightStart,
    disk: &StartupDiskState,
    first_undecided: (Epoch, Height),
) -> StartupAction {
    if mutant!(ResumedBelowLog) {
        return StartupAction::StartConsensus;
    }
    if mutant!(SignedBelowLog) {
        return StartupAction::StartConsensus;
    }

    // A stored record that takes effect at the head comes before any block, because the next block
    // belongs to that record's epoch.
    let record_at_head = disk.epoch_records.iter().find(|signed| {
        signed.record.predecessor_hash == next.validators.record_hash()
            && signed.record.starts_after_height.next() == next.height
            && !mutant!(StoredRecordIgnored)
    });
    if let Some(signed) = record_at_head {
        return StartupAction::ActivateRecord(Box::new(signed.clone()));
    }

    let logged_block = proven_block(
        chain,
        &next.validators,
        next.height,
        &disk.log_records,
        &disk.epoch_records,
    );
    if let Some((proof, bytes)) = logged_block {
        return StartupAction::StoreBlock { proof, bytes };
    }

    let is_log_ahead_of_chain = first_undecided > (next.validators.epoch(), next.height);
    let once_had_next_block =
        disk.highest_block_ever_held >= next.height && !mutant!(CheckpointIgnored);
    if is_log_ahead_of_chain || once_had_next_block {
        StartupAction::AwaitSync
    } else {
        StartupAction::StartConsensus
    }
}

impl StartupDiskState {
    fn own_votes(&self) -> impl Iterator<Item = SignedVote> {
        self.log_records
            .iter()
            .filter_map(|record| match record.entry {
                LogEntry::Vote(signed) if signed.vote.validator == self.key => Some(signed),
                _ => None,
            })
    }

    /// Returns the loss of votes that an earlier run has stored, unless it is out of date.
    fn stored_loss(&self) -> Option<VotesLostFromLog> {
        let loss = self.persisted_log_losses.lost_votes?;

        // A data directory may hold a loss that an old program voted past without clearing it. Such
        // a loss no longer applies, and would keep the validator from voting.
        let has_voted_since = self
            .own_votes()
            .any(|own| (own.vote.epoch, own.vote.height) > loss.highest_affected_position);

        (!has_voted_since && !mutant!(UnfitnessForgotten)).then_some(loss)
    }

    /// Returns evidence in the log itself that it may lack this node's votes at `first_undecided`.
    fn log_damage(
        &self,
        next: &HeightStart,
        first_undecided: (Epoch, Height),
    ) -> Option<LossEvidence> {
        // Only a validator that runs on the data volume which its epoch names can have voted. Any
        // other node has no votes to lose.
        let member = next.validators.member(&self.key)?;
        if member.volume_id != self.volume {
            return None;
        }

        let has_harmful_hole = self
            .unreadable_log_positions
            .iter()
            .any(|hole| self.hole_may_reach(*hole, first_undecided) || mutant!(EveryHoleMatters));
        if has_harmful_hole && !mutant!(HoleIgnored) {
            return Some(LossEvidence::Hole);
        }

        // A vote is logged before it is sent. So if the head's certificate has a precommit of this
        // node, an intact log reaches at least as far as that precommit.
        let head_certificate = next.parent_certificate.as_ref()?;
        let precommit = head_certificate.precommit_of(&self.key)?.vote;
        let continues_above_head =
            highest_logged_position(&self.log_records) > Some((precommit.epoch, precommit.height));
        let reaches_precommit = continues_above_head
            || self
                .own_votes()
                .any(|own| own.vote.signing_order() >= precommit.signing_order());

        (!reaches_precommit && !mutant!(ShortLogIgnored)).then_some(LossEvidence::ShortLog)
    }

    /// Returns whether a hole, an unreadable part of the log after `records_before_hole` readable
    /// records, may have held a record at or above the epoch and height `position`.
    fn hole_may_reach(&self, records_before_hole: usize, position: (Epoch, Height)) -> bool {
        // Positions never decrease along the log, so the hole held nothing above the record after
        // it. Skip seals: they carry the epoch in which voting was ended, not the current one.
        let record_after_hole = self
            .log_records
            .iter()
            .skip(records_before_hole)
            .find(|record| record.entry != LogEntry::Seal);

        record_after_hole.is_none_or(|record| (record.epoch, record.height) >= position)
    }
}

/// Returns the highest epoch and height at which this node has taken part in consensus.
fn highest_logged_position(log_records: &[LogRecord]) -> Option<(Epoch, Height)> {
    log_records
        .iter()
        // Skip seals (promises to stop voting in an epoch): their epoch may never have taken force.
        .filter(|record| record.entry != LogEntry::Seal)
        .map(|record| (record.epoch, record.height))
        .max()
}

/// Returns the block at `height` from a consensus log, with the proof that it is final: an epoch
/// record that adopts the block, or a quorum of precommits in the log.
pub fn proven_block(
    chain: &ChainRef,
    validators: &ValidatorSet,
    height: Height,
    log_records: &[LogRecord],
    epoch_records: &[SignedRecord],
) -> Option<(FinalityProof, Bytes)> {
    // Look first for a block that a recovery made final ("adopted"). A forced recovery may have
    // discarded another block at this height, even though that one has a quorum of precommits.
    let adopted = epoch_records
        .iter()
        .filter(|signed| {
            signed.record.starts_after_height == height && signed.record.number > validators.epoch()
        })
        .find_map(|signed| adopted_block(signed, log_records));
    if adopted.is_some() {
        return adopted;
    }

    let (certificate, bytes) = decided_block(chain, validators, height, log_records)?;
    Some((certificate.into(), bytes))
}

/// Returns the block that an epoch record adopts, if the log holds its bytes. The record is the
/// block's proof.
fn adopted_block(
    signed: &SignedRecord,
    log_records: &[LogRecord],
) -> Option<(FinalityProof, Bytes)> {
    let handover = signed.record.lost_epoch_handover.as_deref()?;
    if !handover.finalizes_locked_base_block || mutant!(AdoptedBlockUnproven) {
        return None;
    }

    let bytes = log_records.iter().find_map(|record| match &record.entry {
        LogEntry::Block { block, bytes } if *block == handover.base_block_hash => Some(bytes),
        _ => None,
    })?;
    Some((
        FinalityProof::Record(Box::new(signed.clone())),
        bytes.clone(),
    ))
}

/// Returns the block at `height` for which the log holds both the bytes and a quorum of precommits,
/// with a certificate made of those precommits.
fn decided_block(
    chain: &ChainRef,
    validators: &ValidatorSet,
    height: Height,
    log_records: &[LogRecord],
) -> Option<(CommitCertificate, Bytes)> {
    let epoch = validators.epoch();
    let records_of_height = log_records
        .iter()
        .filter(|record| record.epoch == epoch && record.height == height);

    // Collect the blocks by hash, and the signatures of the precommits by round and block.
    let mut blocks = BTreeMap::new();
    let mut precommits: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for record in records_of_height {
        match &record.entry {
            LogEntry::Block { block, bytes } => {
                blocks.insert(*block, bytes);
            }
            LogEntry::Vote(signed) if signed.vote.kind == VoteKind::Precommit => {
                precommits
                    .entry((signed.vote.round, signed.vote.block_hash))
                    .or_default()
                    .insert(signed.vote.validator, signed.signature);
            }
            _ => {}
        }
    }

    for ((round, block_or_nil), signatures) in precommits {
        let Some(block) = block_or_nil else {
            continue;
        };
        let Some(bytes) = blocks.get(&block) else {
            continue;
        };

        let certificate = CommitCertificate {
            epoch,
            height,
            round,
            block_hash: block,
            signatures: signatures.into_iter().collect(),
        };
        if certificate.verify(chain, validators).is_ok() || mutant!(RegainedWithoutQuorum) {
            return Some((certificate, Bytes::clone(bytes)));
        }
    }

    None
}

#[cfg(test)]
mod tests;
