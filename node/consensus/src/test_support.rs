//! Keys and sets for unit tests.

use axolotl_common::{
    ChainId, ChainRef, Epoch, EpochRecord, Hash, Height, KeyPair, Member, NodeId, PublicKey,
    QuorumRule, ValidatorSet, VolumeId, membership::RecordKind,
};

use crate::{AmnesiaCheckAnswer, Input, SignedVote};

pub(crate) fn key(number: u8) -> KeyPair {
    KeyPair::from_seed(&[number; 32])
}

pub(crate) fn chain() -> ChainRef {
    ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([9; 32]),
    }
}

pub(crate) fn member(number: u8) -> Member {
    Member {
        node_id: NodeId::numbered(u64::from(number)),
        public_key: key(number).public(),
        volume_id: VolumeId([number; 16]),
    }
}

pub(crate) fn set(epoch: u64, members: &[u8]) -> ValidatorSet {
    let record = EpochRecord {
        number: Epoch(epoch),
        kind: RecordKind::Planned,
        predecessor_hash: Hash([0; 32]),
        members: members.iter().copied().map(member).collect(),
        starts_after_height: Height(0),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    ValidatorSet::new(&chain(), &record, QuorumRule::Byzantine)
}

/// Returns a fit peer's answer to the amnesia check.
pub(crate) fn testimony(from: PublicKey, highest_vote: Option<SignedVote>) -> Input {
    Input::HighestVoteSeen(AmnesiaCheckAnswer {
        from,
        highest_vote_of_asker: highest_vote,
        head_height: Height(0),
        may_have_lost_votes: false,
    })
}
