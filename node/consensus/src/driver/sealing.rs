//! Sealing an epoch that has lost its quorum, and reporting this node's state for the recovery.
//!
//! A *seal* is this node's irreversible promise to stop voting in an epoch and all earlier ones.
//! The node's *statement* reports its head, lock and last votes, from which the recovery learns
//! whether a block above the head may have been decided.
//!
//! After the seal, no input reaches the core of a sealed epoch: [`Driver::feed_core`] is the only
//! way into the core, and drops all input. Certified blocks still move the node to later heights,
//! and an epoch above the sealed one works as usual.

use std::collections::BTreeMap;

use axolotl_common::{
    CommitCertificate, Epoch, Hash, Height, PublicKey, Round, Signature, VoteKind,
    membership::MAX_MEMBERS,
    recovery::{Ballot, SealStatement, SealStatementLock, SignedSealNote},
    sim_assert,
};

use super::{CurrentHeight, Driver, HeightPhase, Lock};
use crate::{
    effect::{Effect, FatalError},
    input::{Now, TimerKind},
    log_record::{LogEntry, LogRecord},
    message::{PolkaCertificate, SignedVote},
    mutant,
};

/// The head of this node's chain, as its statement reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealStatementHead {
    /// Height of the last block.
    pub height: Height,
    /// Hash of that block.
    pub hash: Hash,
    /// Proof that the block is final. `None` for the genesis block, and for a block that a recovery
    /// record has made final.
    pub certificate: Option<CommitCertificate>,
    /// Epoch that governs the next height.
    pub epoch_of_next_block: Epoch,
}

/// The part of a lock that the log has lost. A node with such a log does not count as a survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingLockPart {
    /// The quorum's prevotes for the locked block.
    #[error("the proof of the lock is missing")]
    Proof,
    /// The bytes of the locked block.
    #[error("the block of the lock is missing")]
    Block,
}

impl Driver {
    /// Seals `epoch` and all earlier epochs: this node never votes in them again.
    ///
    /// The effects are the [`Effect::Append`] of the seal, an [`Effect::Flush`], and then
    /// [`Effect::Sealed`]. If the epoch is already sealed, the only effect is the last of these.
    /// After [`Effect::Fatal`] there must be no further input.
    pub fn seal(&mut self, epoch: Epoch) -> Vec<Effect> {
        if self.has_failed {
            return Vec::new();
        }
        let Some(height) = self.height() else {
            return Vec::new();
        };

        let is_new_seal = self
            .highest_sealed_epoch
            .is_none_or(|sealed| sealed < epoch);
        if is_new_seal {
            if !mutant!(SealNotLogged) {
                self.effects.push(Effect::Append(LogRecord {
                    epoch,
                    height,
                    entry: LogEntry::Seal,
                }));
            }
            self.highest_sealed_epoch = Some(epoch);

            // Stop the current height only if the seal covers the current epoch. A seal of an
            // earlier epoch leaves it running.
            if self.is_sealed() {
                self.close_sealed_height();
            }
        }

        // Report the highest sealed epoch, which may be above the requested one.
        self.effects.push(Effect::Sealed {
            epoch: self.highest_sealed_epoch.unwrap_or(epoch),
        });
        self.finish_turn(Ok(()))
    }

    /// Returns the highest sealed epoch. All earlier epochs are sealed too.
    pub fn sealed_epoch(&self) -> Option<Epoch> {
        self.highest_sealed_epoch
    }

    /// Returns the highest epoch whose seal is missing from the log, although other nodes hold this
    /// node's signed statement that it has sealed that epoch.
    pub fn lost_seal_epoch(&self) -> Option<Epoch> {
        self.lost_seal_epoch
    }

    /// Returns this node's statement for a seal of `epoch`, or in a dry run the one it would make.
    ///
    /// The statement has the head, the lock at the next height with its proof, this node's last
    /// vote, and the highest vote received from each other validator. `read_record_epoch` returns
    /// the epoch of the planned record that an encoded block carries, if any.
    ///
    /// The amnesia check need not have passed: the recovery compares the statement with the votes
    /// of this node that the other survivors report.
    ///
    /// # Errors
    /// If the log has lost the proof or the block of the lock. This node is then not a survivor.
    pub fn statement(
        &self,
        epoch: Epoch,
        ballot: Ballot,
        head: SealStatementHead,
        read_record_epoch: impl Fn(&[u8]) -> Option<Epoch>,
    ) -> Result<SealStatement, MissingLockPart> {
        // Only a lock directly above the head matters. The driver may still be at the height of the
        // head itself, and have a lock on a block that is already final.
        let lock_above_head = self
            .precommitted_lock()
            .filter(|lock| lock.height == head.height.next())
            .filter(|lock| lock.round == Round(0) || !mutant!(LaterLockHidden));
        let stated_lock = match lock_above_head {
            Some(lock) => {
                let proof = lock.proof_of_lock.ok_or(MissingLockPart::Proof)?;
                let bytes = lock.block_bytes.ok_or(MissingLockPart::Block)?;
                Some(SealStatementLock {
                    proof_of_lock: proof,
                    locked_block_record_epoch: read_record_epoch(&bytes),
                })
            }
            None => None,
        };

        let me = self.signer.public_key();
        let votes_of_others = self
            .highest_votes
            .all()
            .filter(|signed| signed.vote.validator != me);

        Ok(SealStatement {
            author: me,
            volume_id: self.config.volume,
            sealed_epoch: epoch,
            ballot,
            head_height: head.height,
            head_hash: head.hash,
            head_certificate: head.certificate,
            epoch_of_next_block: head.epoch_of_next_block,
            lock: stated_lock,
            last_vote: self.last_own_vote,
            highest_peer_votes: votes_of_others.take(MAX_MEMBERS).copied().collect(),
        })
    }

    /// Returns the lock, but only if this node has signed the precommit for it. A core that follows
    /// the rounds without signing locks blocks too, and a recovery must not count those locks.
    pub(super) fn precommitted_lock(&self) -> Option<Lock> {
        let current = self.current_height.as_ref()?;

        // In these phases `lock` does not ask the core. It returns the logged precommit, or the
        // lock that was saved when the node stopped voting, and this node has signed either.
        if matches!(
            current.phase,
            HeightPhase::AwaitingAmnesiaCheck(_) | HeightPhase::Sealed(_)
        ) {
            return self.lock();
        }

        if let Some(behind_frontier) = &current.signing_stopped_by_frontier {
            behind_frontier.lock_when_signing_stopped.clone()
        } else if current.may_sign {
            self.lock()
        } else {
            None
        }
    }

    /// Returns whether the epoch of the current height is sealed.
    pub(super) fn is_sealed(&self) -> bool {
        self.epoch().is_some_and(|epoch| {
            self.highest_sealed_epoch
                .is_some_and(|sealed| epoch <= sealed)
        })
    }

    /// Stops all activity at the current height, and saves the lock. The node must have sealed the
    /// epoch, that is, promised to stop voting in it.
    pub(super) fn close_sealed_height(&mut self) {
        sim_assert!(self.is_sealed(), "the current epoch is sealed");

        let lock = self.precommitted_lock();

        // The timer that triggers a sync keeps running: a sealed node still fetches decided blocks.
        self.cancel_build_and_check();
        self.cancel_timers(|kind| kind != TimerKind::SyncDelay);
        self.future_messages.clear();

        if let Some(current) = &mut self.current_height {
            current.phase = HeightPhase::Sealed(lock.map(Box::new));
            current.signing_stopped_by_frontier = None;
            current.may_sign = false;
            current.round_awaiting_own_proposal = None;
            current.core.stop_signing();
        }
    }

    /// Remembers a logged vote as this node's last, if it is its own and the highest so far.
    pub(super) fn note_own_vote(&mut self, signed: &SignedVote) {
        if signed.vote.validator != self.signer.public_key() {
            return;
        }

        let is_highest = self
            .last_own_vote
            .is_none_or(|last| last.vote.signing_order() < signed.vote.signing_order());
        if is_highest {
            self.last_own_vote = Some(*signed);
        }
    }

    /// Returns whether this node has sealed the current epoch, but its log has lost the seal.
    pub(super) fn has_lost_current_seal(&self) -> bool {
        self.epoch()
            .is_some_and(|epoch| self.lost_seal_epoch.is_some_and(|lost| epoch <= lost))
    }

    /// Handles another node's proof that this node has sealed an epoch. If the log lacks that seal,
    /// the log was rolled back, and this node must still keep its promise not to vote in the epoch.
    pub(super) fn on_own_seal_seen(
        &mut self,
        now: Now,
        note: &SignedSealNote,
    ) -> Result<(), FatalError> {
        let highest_known_seal = self.highest_sealed_epoch.max(self.lost_seal_epoch);
        if highest_known_seal.is_some_and(|known| note.sealed_epoch <= known) {
            return Ok(());
        }
        if !note.verify(&self.config.chain, &self.signer.public_key()) {
            tracing::warn!(
                epoch = %note.sealed_epoch,
                "received a seal in this node's name that it did not sign"
            );
            return Ok(());
        }

        self.lost_seal_epoch = Some(note.sealed_epoch);
        self.effects.push(Effect::SealLost {
            epoch: note.sealed_epoch,
        });

        // If the height is already open, stop its core from signing.
        if self.has_lost_current_seal()
            && !self.awaits_amnesia_check()
            && let Some(current) = &mut self.current_height
        {
            current.core.stop_signing();
            current.round_awaiting_own_proposal = None;
            current.may_sign = false;
        }

        // The height may be waiting for peers to confirm that the log lacks no vote. A node that
        // may not sign in this epoch needs no such confirmation, so the height can open now.
        self.try_open_height(now)
    }
}

/// Reads this node's lock from the log records of the current height.
///
/// The lock is the block of this node's last precommit that is not for nil. The block and its
/// prevotes were durable before that precommit was sent, so only a damaged log lacks them.
pub(super) fn lock_from_log(
    records: &[LogRecord],
    me: &PublicKey,
    current: &CurrentHeight,
) -> Option<Lock> {
    let epoch = current.committee.epoch();
    let height = current.height_start.height;
    let entries = || records.iter().map(|record| &record.entry);
    let votes = || {
        entries().filter_map(|entry| match entry {
            LogEntry::Vote(signed) => Some(signed),
            _ => None,
        })
    };

    let (round, block) = votes()
        .filter(|signed| signed.vote.validator == *me && signed.vote.kind == VoteKind::Precommit)
        .filter_map(|signed| Some((signed.vote.round, signed.vote.block_hash?)))
        .max_by_key(|(round, _)| *round)?;

    // The proof-of-lock arrived either as one certificate or as individual prevotes. Both forms are
    // sorted by key, so that the lock is the same before and after a restart.
    let logged_certificate = entries().find_map(|entry| match entry {
        LogEntry::Polka(polka) if polka.round == round && polka.block_hash == block => {
            let mut polka = polka.clone();
            polka.signatures.sort_unstable_by_key(|(key, _)| *key);
            Some(polka)
        }
        _ => None,
    });
    let proof = logged_certificate
        .or_else(|| collect_prevotes(votes(), epoch, height, round, block))
        .filter(|proof| proof.signatures.len() >= current.committee.quorum());

    let bytes = entries().find_map(|entry| match entry {
        LogEntry::Block { block: hash, bytes } if *hash == block => Some(bytes.clone()),
        _ => None,
    });

    Some(Lock {
        epoch,
        height,
        round,
        block_hash: block,
        proof_of_lock: proof,
        block_bytes: bytes,
    })
}

/// Collects the prevotes for `block` in `round` into a certificate, which may fall short of a
/// quorum. Returns `None` if there are no such prevotes.
fn collect_prevotes<'a>(
    votes: impl Iterator<Item = &'a SignedVote>,
    epoch: Epoch,
    height: Height,
    round: Round,
    block: Hash,
) -> Option<PolkaCertificate> {
    let prevotes: BTreeMap<PublicKey, Signature> = votes
        .filter(|signed| signed.vote.kind == VoteKind::Prevote)
        .filter(|signed| signed.vote.round == round && signed.vote.block_hash == Some(block))
        .map(|signed| (signed.vote.validator, signed.signature))
        .collect();
    if prevotes.is_empty() {
        return None;
    }

    Some(PolkaCertificate {
        epoch,
        height,
        round,
        block_hash: block,
        signatures: prevotes.into_iter().collect(),
    })
}
