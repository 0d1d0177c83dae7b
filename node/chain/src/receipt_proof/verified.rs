//! What a valid proof shows, and under which assumptions.

use std::fmt;

use alloy_primitives::{Address, B256, Log, U256};
use axolotl_common::{Epoch, Hash, Height, Member, NodeId, membership::RecordKind};
use serde::Serialize;

/// A transaction and its outcome. Every field is proven, given the `assumptions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct VerifiedReceipt {
    /// Hash of the transaction.
    #[serde(rename = "transaction")]
    pub transaction_hash: B256,
    /// The sender.
    pub from: Address,
    /// The recipient; `None` for a deployment.
    pub to: Option<Address>,
    /// The amount in wei. It was transferred only on success.
    pub value: U256,
    /// Whether the transaction succeeded.
    pub success: bool,
    /// Gas used by this transaction alone.
    pub gas_used: u64,
    /// The contract that a successful deployment created.
    pub contract_address: Option<Address>,
    pub logs: Vec<Log>,
    pub height: Height,
    pub block_hash: B256,
    /// Index of the transaction in the block.
    #[serde(rename = "index")]
    pub transaction_index: u32,
    /// Time of the block, in seconds since 1970.
    pub timestamp: u64,
    /// Whether the block is the trusted block, or is proven by parent hashes to be its ancestor.
    #[serde(rename = "is_ancestor")]
    pub is_ancestor_of_trusted_block: bool,
    /// What made the block final. `None` if the trusted block proves this block but not the
    /// genesis, so that the validators are unknown.
    #[serde(rename = "finality")]
    pub finality_evidence: Option<FinalityEvidence>,
    /// What had to be trusted besides the genesis hash or the trusted block.
    #[serde(rename = "assumptions")]
    pub trust_assumptions: Vec<TrustAssumption>,
}

/// What made a block final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FinalityEvidence {
    /// EIP-155 ID of the chain.
    pub chain_id: u64,
    /// Hash of its genesis document.
    pub genesis_hash: Hash,
    /// The epoch that decided or adopted the block.
    pub epoch: Epoch,
    /// Number of validators in that epoch.
    #[serde(rename = "validators")]
    pub validator_count: usize,
    /// The validators whose signatures were verified: precommits, or acknowledgements of the record
    /// that adopted the block.
    pub signers: Vec<Member>,
    /// Whether a recovery adopted the block.
    #[serde(rename = "adopted")]
    pub was_adopted_by_recovery: bool,
    /// The changes of epoch from the genesis up to that epoch.
    #[serde(rename = "changes")]
    pub epoch_changes: Vec<ProvenEpochChange>,
}

/// A change of epoch that the proof shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ProvenEpochChange {
    /// The new epoch.
    #[serde(rename = "epoch")]
    pub new_epoch: Epoch,
    /// Height of the last block before the new epoch.
    #[serde(rename = "height")]
    pub last_height_before_epoch: Height,
    /// The kind of the new epoch's record.
    pub kind: RecordKind,
    /// Validators that gained a seat.
    #[serde(rename = "joined")]
    pub joined_validators: Vec<NodeId>,
    /// Validators that lost their seat.
    #[serde(rename = "left")]
    pub departed_validators: Vec<NodeId>,
}

impl ProvenEpochChange {
    /// Returns what must be trusted to accept this change. Returns `None` for the genesis, and for
    /// a change that a quorum of the previous validators decided.
    pub(super) fn assumption(&self) -> Option<TrustAssumption> {
        let Self {
            new_epoch: epoch,
            last_height_before_epoch: height,
            ..
        } = *self;
        match self.kind {
            RecordKind::Recovery => Some(TrustAssumption::Recovery {
                epoch,
                last_block_before: height,
            }),
            RecordKind::Forced => Some(TrustAssumption::AcceptedLoss {
                epoch,
                last_block_before: height,
            }),
            RecordKind::Restart => Some(TrustAssumption::Restore {
                epoch,
                last_block_before: height,
            }),
            RecordKind::Genesis
            | RecordKind::Planned
            | RecordKind::Fork(_)
            | RecordKind::Params(_) => None,
        }
    }
}

/// Something that a proof rests on and cannot show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub enum TrustAssumption {
    /// The survivors of a quorum recovery were honest.
    Recovery {
        /// The epoch that the recovery began.
        epoch: Epoch,
        /// The last block before that epoch.
        #[serde(rename = "height")]
        last_block_before: Height,
    },
    /// A forced recovery, which may have dropped final blocks, was legitimate.
    AcceptedLoss {
        /// The epoch that the forced recovery began.
        epoch: Epoch,
        /// The last block before that epoch.
        #[serde(rename = "height")]
        last_block_before: Height,
    },
    /// A restore, which may have dropped final blocks, was legitimate.
    Restore {
        /// The epoch that the restore began.
        epoch: Epoch,
        /// The last block before that epoch.
        #[serde(rename = "height")]
        last_block_before: Height,
    },
    /// The keys of former validators signed no other history, and this history was not abandoned.
    FormerKeys,
    /// The listed signers and epochs are genuine. The trusted block proves the receipt, but not its
    /// [`FinalityEvidence`]: former validators could sign the same block again.
    Signers,
    /// No validator of the receipt's epoch has left since. The trusted block carries that epoch's
    /// record, and the proof shows no validator leaving, but a proof may omit later epochs.
    ValidatorsRemain {
        /// The receipt's epoch.
        epoch: Epoch,
    },
}

impl fmt::Display for TrustAssumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recovery { epoch, last_block_before: height } => write!(f, "the survivors of the quorum recovery at block {height} (epoch {epoch}) were honest"),
            Self::AcceptedLoss { epoch, last_block_before: height } => write!(f, "the data loss after block {height} (epoch {epoch}) was legitimately accepted"),
            Self::Restore { epoch, last_block_before: height } => write!(f, "the restore to block {height} (epoch {epoch}), which dropped any later blocks, was legitimate"),
            Self::FormerKeys => f.write_str("the keys of former validators were not misused, and no later restore or accepted loss dropped the block"),
            Self::Signers => f.write_str("only for the signers and epochs shown: the keys of former validators were not misused"),
            Self::ValidatorsRemain { epoch } => write!(f, "no validator of epoch {epoch} has left since"),
        }
    }
}
