//! The blocks that were proposed at one height, and the result of executing each.
//!
//! The Tendermint core only handles block hashes. The encoded blocks, called *bodies*, are stored
//! here until the height is decided.

use std::{cmp::Reverse, collections::BTreeMap};

use axolotl_common::{Hash, PublicKey, Round, sim_assert};
use bytes::Bytes;

use crate::log_record::BlockVerdict;

/// Limit on the total size of the bodies of one height, in multiples of the maximum block size.
const MAX_TOTAL_SIZE_IN_BLOCKS: usize = 8;
/// Limit on the number of bodies of one height, however small they are.
const MAX_BODIES: usize = 64;
/// Limit on the proposals that are remembered for one block. There is at most one in each round.
const MAX_PROPOSALS_PER_BODY: usize = 64;

/// How far a proposed block has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockCheckState {
    /// The block waits for its execution.
    Unchecked,
    /// The application is executing the block.
    Checking,
    /// The block may be voted for, and its bytes are in the consensus log.
    Valid,
    /// The block's last execution found it invalid, so it may not be voted for.
    Invalid,
}

/// One proposal of a block. The core needs a separate verdict for each round that proposes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProposalOfBlock {
    pub(crate) round: Round,
    pub(crate) valid_round: Option<Round>,
    pub(crate) proposer: PublicKey,
    /// Whether the core has received the verdict for this proposal.
    pub(crate) is_verdict_delivered: bool,
}

/// An encoded block, with its proposals and the state of its execution.
#[derive(Clone, Debug)]
pub(crate) struct ProposedBody {
    pub(crate) bytes: Bytes,
    pub(crate) state: BlockCheckState,
    pub(crate) proposals: Vec<ProposalOfBlock>,
    /// The last round in which the block's execution ended without finding it valid or invalid.
    pub(crate) last_unfinished_check_round: Option<Round>,
    /// Orders the bodies by their arrival: the lowest number is the oldest.
    arrival_number: u64,
}

/// The bodies of one height, limited in number and total size.
///
/// Evicting a body is safe: if that block is decided after all, sync fetches it.
#[derive(Debug)]
pub(crate) struct ProposedBodies {
    by_hash: BTreeMap<Hash, ProposedBody>,
    max_total_bytes: usize,
    arrival_count: u64,
}

impl ProposedBodies {
    pub(crate) fn new(max_block_bytes: usize) -> Self {
        Self {
            by_hash: BTreeMap::new(),
            max_total_bytes: max_block_bytes.saturating_mul(MAX_TOTAL_SIZE_IN_BLOCKS),
            arrival_count: 0,
        }
    }

    pub(crate) fn get(&self, block: &Hash) -> Option<&ProposedBody> {
        self.by_hash.get(block)
    }

    pub(crate) fn get_mut(&mut self, block: &Hash) -> Option<&mut ProposedBody> {
        self.by_hash.get_mut(block)
    }

    /// Inserts a block, and evicts others while a limit is exceeded. Never evicts those in
    /// `pinned`, which are the core's locked block and valid block.
    pub(crate) fn insert(
        &mut self,
        block: Hash,
        bytes: Bytes,
        state: BlockCheckState,
        pinned: &[Hash],
    ) {
        self.arrival_count += 1;
        let body = ProposedBody {
            bytes,
            state,
            proposals: Vec::new(),
            last_unfinished_check_round: None,
            arrival_number: self.arrival_count,
        };
        self.by_hash.insert(block, body);

        while self.by_hash.len() > MAX_BODIES || self.total_bytes() > self.max_total_bytes {
            let Some(evicted) = self.next_to_evict(&block, pinned) else {
                break;
            };
            self.by_hash.remove(&evicted);
        }
    }

    /// Returns the oldest block of the proposer that has the most blocks here. A proposer that
    /// floods this node with blocks therefore only displaces its own.
    fn next_to_evict(&self, just_inserted: &Hash, pinned: &[Hash]) -> Option<Hash> {
        let mut count_by_proposer: BTreeMap<Option<PublicKey>, usize> = BTreeMap::new();
        for body in self.by_hash.values() {
            *count_by_proposer.entry(body.first_proposer()).or_default() += 1;
        }

        self.by_hash
            .iter()
            .filter(|(hash, _)| *hash != just_inserted && !pinned.contains(hash))
            .max_by_key(|(_, body)| {
                let blocks_of_proposer = count_by_proposer.get(&body.first_proposer()).copied();
                (blocks_of_proposer, Reverse(body.arrival_number))
            })
            .map(|(hash, _)| *hash)
    }

    /// Returns the blocks that wait for their execution, ordered by hash.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = (&Hash, &ProposedBody)> {
        self.by_hash
            .iter()
            .filter(|(_, body)| body.state == BlockCheckState::Unchecked)
    }

    fn total_bytes(&self) -> usize {
        self.by_hash.values().map(|body| body.bytes.len()).sum()
    }
}

impl ProposedBody {
    /// Records a proposal of this block, unless one is already recorded for the same round.
    pub(crate) fn add_proposal(&mut self, proposal: ProposalOfBlock) {
        let is_round_recorded = self
            .proposals
            .iter()
            .any(|recorded| recorded.round == proposal.round);
        if !is_round_recorded && self.proposals.len() < MAX_PROPOSALS_PER_BODY {
            self.proposals.push(proposal);
        }
    }

    /// Returns the proposer of the first recorded proposal.
    pub(crate) fn first_proposer(&self) -> Option<PublicKey> {
        self.proposals.first().map(|proposal| proposal.proposer)
    }

    /// Returns the verdicts that the core has not received yet, and marks them as delivered.
    pub(crate) fn take_undelivered_verdicts(
        &mut self,
        block: Hash,
        is_valid: bool,
    ) -> Vec<BlockVerdict> {
        sim_assert!(
            matches!(
                (self.state, is_valid),
                (BlockCheckState::Valid, true) | (BlockCheckState::Invalid, false)
            ),
            "the verdict for the core is the result of the block's execution"
        );

        let mut verdicts = Vec::new();
        for proposal in &mut self.proposals {
            if proposal.is_verdict_delivered {
                continue;
            }
            proposal.is_verdict_delivered = true;
            verdicts.push(BlockVerdict {
                round: proposal.round,
                valid_round: proposal.valid_round,
                proposer: proposal.proposer,
                block_hash: block,
                is_valid,
            });
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_block_is_evicted_but_never_the_locked_block() {
        let mut bodies = ProposedBodies::new(10);
        let keep = [Hash([0; 32])];
        for number in 0..20u8 {
            let bytes = Bytes::from(vec![number; 10]);
            bodies.insert(Hash([number; 32]), bytes, BlockCheckState::Valid, &keep);
        }
        assert!(bodies.get(&keep[0]).is_some(), "the lock was dropped");
        assert!(bodies.get(&Hash([1; 32])).is_none());
        assert!(bodies.get(&Hash([19; 32])).is_some());
        assert_eq!(bodies.by_hash.len(), MAX_TOTAL_SIZE_IN_BLOCKS);
    }
}
