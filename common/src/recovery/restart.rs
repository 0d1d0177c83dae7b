//! The restart of a chain from a snapshot file, after all of its validators were lost.
//!
//! No survivor can state what the lost validators decided last. So a restart record has no
//! statements: people take responsibility for it, and it permanently marks that blocks above its
//! base may be lost.
//!
//! The old keys and volumes may still exist somewhere. These rules keep them from continuing the
//! old chain unnoticed, beside the new one:
//!
//! 1. If the genesis names offline keys, enough of their holders must approve the record
//!    ([`check_restart`]). So must the owners, if the seats have any.
//! 2. No member has the key or the volume of an earlier validator ([`find_reused_validator`]), so
//!    each vote counts on only one of the two chains.
//! 3. A node with other blocks above the base does not follow the record. If offline keys or owners
//!    approved the record, the node stops, as after any conflict. Otherwise the node refuses the
//!    record and reports the authority as misbehaving: a stolen key alone must stop no node.
//! 4. If only the authority signed the record, no node leaves a live chain for it. The record then
//!    takes effect by an operator's command, or on a node that fetches the blocks of the new epoch
//!    and has decided none by votes.

use super::{Ballot, EpochHandover, RegistryStart, StartId, ValidatorSets};
use crate::{
    authority::{ApprovableDecision, GenesisAuthorities},
    ids::{ChainRef, Epoch, Hash, Height, NodeId},
    membership::{EpochRecord, MAX_EPOCH_STEP, Member, RecordKind, SignedRecord, ValidatorSet},
    owners::OwnerFault,
};

/// How far the number of a restart is above the highest epoch that its signer knows of.
///
/// The gap covers the epochs that the lost validators may have reached since their last backup.
/// A wider one would soon use up the [`MAX_EPOCH_STEP`] numbers above a block, and no restart
/// could go back to that block any more.
pub const RESTART_EPOCH_STEP: u64 = MAX_EPOCH_STEP / 16;

/// Why the record of a restart is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainRestartFault {
    /// The handover has statements or adopts a block, although it may only name the base.
    #[error("a restart may hand over only its base block")]
    Handover,
    /// The genesis names offline keys, and too few of their holders approved the record.
    #[error("too few holders of offline keys approved the restart")]
    NotApproved,
    /// The owners of the seats do not allow the restart.
    #[error(transparent)]
    Owners(#[from] OwnerFault),
    /// A member was a validator before.
    #[error("{0} has the key or the volume of an earlier validator; a restart needs new ones")]
    OldValidator(NodeId),
    /// This chain has blocks that the restart leaves out, or is still producing blocks.
    #[error(
        "the chain was restarted elsewhere without this chain's newest blocks, or the authority key is compromised; compare \
         both chains, and stop one of them"
    )]
    ChainHasContinued,
    /// Only the authority signed the record, without the approval of offline keys.
    #[error(
        "this restart takes effect only by an operator's command, or through the blocks of its epoch"
    )]
    SignedByAuthorityOnly,
}

impl ChainRestartFault {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Handover => "restart_handover",
            Self::NotApproved => "restart_not_approved",
            Self::Owners(_) => "restart_owners",
            Self::OldValidator(_) => "restart_old_validator",
            Self::ChainHasContinued => "restart_chain_goes_on",
            Self::SignedByAuthorityOnly => "restart_alone",
        }
    }
}

/// Returns the unsigned record by which `members` replace the validators of `predecessor`, and
/// continue the chain above the block `base`.
pub fn restart_record(
    predecessor: &ValidatorSet,
    (base_height, base): (Height, Hash),
    members: Vec<Member>,
) -> EpochRecord {
    // The record's format requires a ballot, which identifies a registry's recovery attempt. No
    // registry takes part in a restart of the chain, so all parts of the ballot are zero.
    let start = RegistryStart {
        start_number: 0,
        id: StartId([0; 16]),
    };

    EpochRecord {
        number: Epoch(predecessor.epoch().0 + RESTART_EPOCH_STEP),
        kind: RecordKind::Restart,
        predecessor_hash: predecessor.record_hash(),
        members,
        starts_after_height: base_height,
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot: Ballot {
                opening_registry_run: start,
                attempt_number: 0,
            },
            seal_statements: Vec::new(),
            base_block_hash: base,
            finalizes_locked_base_block: false,
        })),
        ownership: None,
    }
}

/// Checks that the handover of a restart names only its base, and that the holders of the offline
/// keys, if there are any, approved the record. The caller must check the authority's signature.
///
/// # Errors
/// The first fault found.
pub fn check_restart(
    chain: &ChainRef,
    authorities: &GenesisAuthorities,
    signed: &SignedRecord,
) -> Result<(), ChainRestartFault> {
    let record = &signed.record;
    let names_only_base = |handover: &EpochHandover| {
        handover.seal_statements.is_empty() && !handover.finalizes_locked_base_block
    };
    if !record
        .lost_epoch_handover
        .as_deref()
        .is_some_and(names_only_base)
    {
        return Err(ChainRestartFault::Handover);
    }

    let hash = record.hash(chain);
    match authorities.offline_keys_approve(
        chain,
        &ApprovableDecision::Record { hash },
        &signed.approvals,
    ) {
        Some(false) => Err(ChainRestartFault::NotApproved),
        None | Some(true) => Ok(()),
    }
}

/// Returns the first member that has the key or the volume of a validator of these sets.
pub fn find_reused_validator<'a>(
    members: &'a [Member],
    sets: &ValidatorSets,
) -> Option<&'a Member> {
    members.iter().find(|member| {
        sets.values()
            .flat_map(|set| set.members())
            .any(|old| old.public_key == member.public_key || old.volume_id == member.volume_id)
    })
}
