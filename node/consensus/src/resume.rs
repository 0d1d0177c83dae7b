//! Where a node resumes after a start, by the evidence of its consensus log.
//!
//! A block is durable before the next height begins. So a record above the height to decide proves that the block log has lost
//! blocks, and that this node may have voted on them. Consensus remembers one height only, and must not start until they are back.
//! They come from this log if it holds a block with a quorum of precommits, and otherwise from peers.

use std::collections::BTreeMap;

use axolotl_common::{ChainRef, CommitCertificate, Epoch, Height, VoteKind};
use bytes::Bytes;

use crate::{
    input::HeightStart,
    log_record::{LogEntry, LogRecord},
    mutant,
};

/// What a node that has just started does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    /// No block is missing: it replays the log, and may sign.
    Consensus,
    /// It stores this lost block, and decides again.
    Store {
        /// Verified proof that the block is final.
        certificate: CommitCertificate,
        /// The encoded block.
        bytes: Bytes,
    },
    /// It waits until sync has brought the next block, and decides again.
    Fetch,
}

impl Resume {
    /// Decides for a chain whose next height is `next`. `records` must hold all of the log from that height on.
    pub fn decide(chain: &ChainRef, next: &HeightStart, records: &[LogRecord]) -> Self {
        // The epoch ranks first: a forced recovery may continue below the heights of the epoch that it ends.
        let position = (next.validators.epoch(), next.height);
        if last_position(records) <= Some(position) || mutant!(ResumedBelowLog) {
            return Self::Consensus;
        }
        let at_position = |record: &&LogRecord| (record.epoch, record.height) == position;
        let entries = records.iter().filter(at_position).map(|r| &r.entry);
        match decided_block(chain, next, entries) {
            Some((certificate, bytes)) => Self::Store { certificate, bytes },
            None => Self::Fetch,
        }
    }
}

/// Returns the highest epoch and height at which this node has logged anything.
pub fn last_position(records: &[LogRecord]) -> Option<(Epoch, Height)> {
    // A seal may name an epoch that never took force.
    let of_heights = records.iter().filter(|r| r.entry != LogEntry::Seal);
    of_heights.map(|record| (record.epoch, record.height)).max()
}

/// Returns the block of one height whose bytes and quorum of precommits are among its entries.
fn decided_block<'a>(
    chain: &ChainRef,
    start: &HeightStart,
    entries: impl Iterator<Item = &'a LogEntry>,
) -> Option<(CommitCertificate, Bytes)> {
    let mut blocks = BTreeMap::new();
    let mut precommits: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for entry in entries {
        match entry {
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
                epoch: start.validators.epoch(),
                height: start.height,
                round,
                block: *block,
                signatures: signers.into_iter().collect(),
            };
            let is_final = certificate.verify(chain, &start.validators).is_ok();
            (is_final || mutant!(RegainedWithoutQuorum)).then(|| (certificate, Bytes::clone(bytes)))
        })
}

#[cfg(test)]
mod tests;
