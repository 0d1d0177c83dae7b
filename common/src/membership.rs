//! Epochs, which are numbered validator sets, and the records that define them.
//!
//! The [authority](crate::authority) signs each [`EpochRecord`] after the genesis. A record names
//! the hash of the record that it *succeeds*, so the records form a chain of their own. The epoch
//! *in force* is the one whose validators vote on the next block.

mod check;
mod lineage;
mod moved_seats;

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};

pub use self::{
    check::{
        MAX_EPOCH_STEP, PlannedRecordFault, ValidatorListFault, check_members,
        check_pending_record, check_planned, check_unsigned_record, leaves_room_for_recovery,
    },
    lineage::{BrokenRecordChain, RecordChain, changes_owners, follow_owners, follow_records},
    moved_seats::SeatChangeCounts,
};
use crate::{
    authority::{Appointment, ApprovableDecision, Approval, MAX_OFFLINE_KEYS},
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    fault_model::FaultModel,
    forks::ForkChange,
    ids::{ChainRef, Epoch, Hash, Height, NodeId, VolumeId},
    mutant,
    owners::{
        GovernanceId, GovernanceLink, MAX_OWNERS, Motion, OwnedSeat, OwnersCharter, Ownership,
        SeatEntitlement, read_with_ownership, write_with_ownership,
    },
    params::{OldestRelease, ParamsChange},
    quorum::QuorumRule,
    recovery::{DraftAcknowledgement, EpochHandover},
    short_form::{SignableMessage, SignatureForm, SignedMessageSubject},
};

/// Limit on a record's borsh encoding. Records do not count towards the size limit of a block.
pub const MAX_RECORD_BYTES: usize = 1 << 20;

/// Limit on the borsh encoding of a draft. It leaves room within [`MAX_RECORD_BYTES`] for the
/// authority's signature, and for an acknowledgement by each old and new validator.
pub const MAX_DRAFT_BYTES: usize = MAX_RECORD_BYTES - (64 << 10);

/// Limit on the number of validators in one epoch.
pub const MAX_MEMBERS: usize = 128;

/// One validator of an epoch.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    utoipa::ToSchema,
)]
pub struct Member {
    /// Label of the validator.
    pub node_id: NodeId,
    /// Key of the validator, which is also its libp2p identity.
    pub public_key: PublicKey,
    /// ID of the validator's data directory. On any other volume, the validator signs nothing.
    pub volume_id: VolumeId,
}

/// The purpose of a record, which also determines how it takes effect.
// Discriminants 7 to 9 are reserved: `owners::encoding` uses them to tag a record with owners.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "lowercase")]
#[borsh(use_discriminant = true)]
#[repr(u8)]
pub enum RecordKind {
    /// The first epoch, part of the genesis document.
    Genesis = 0,
    /// Carried in a block of the preceding epoch and finalised by that epoch's quorum.
    Planned = 1,
    /// Replaces lost validators after the quorum was lost and enough survivors have sealed.
    Recovery = 2,
    /// A recovery with too few survivors, for which an operator accepts that data may be lost.
    Forced = 3,
    /// Continues the chain from a snapshot file with new validators, after all old ones were lost
    /// ([`check_restart`](crate::recovery::check_restart)).
    Restart = 4,
    /// A planned record that keeps the members, and activates an Ethereum fork or cancels its
    /// activation. Earlier releases do not know this kind, so it has its own request type in a
    /// block.
    Fork(ForkChange) = 5,
    /// A planned record that keeps the members, and changes parameters of the chain. It too has its
    /// own request type.
    Params(ParamsChange) = 6,
}

impl RecordKind {
    /// Returns whether a record of this kind takes effect between two blocks. Such a record follows
    /// the loss of a quorum, when no block could be finalised to carry it.
    pub fn takes_effect_between_blocks(&self) -> bool {
        matches!(self, Self::Recovery | Self::Forced | Self::Restart)
    }

    /// Returns whether a record of this kind takes effect through a block that carries it.
    pub fn is_planned(&self) -> bool {
        matches!(self, Self::Planned) || self.changes_rules()
    }

    /// Returns whether a record of this kind changes forks or parameters, and no validator.
    pub fn changes_rules(&self) -> bool {
        matches!(self, Self::Fork(_) | Self::Params(_))
    }

    /// Returns what a record of this kind changes about the parameters of the chain.
    pub fn params(&self) -> Option<&ParamsChange> {
        match self {
            Self::Params(change) => Some(change),
            _ => None,
        }
    }
}

/// The definition of an epoch: a numbered validator set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EpochRecord {
    /// Number of the epoch. Numbers increase and are never reused, but may have gaps.
    pub number: Epoch,
    /// The purpose of the record, and how it takes effect.
    pub kind: RecordKind,
    /// Hash of the preceding record; for the genesis, of the genesis document.
    #[serde(rename = "succeeds")]
    pub predecessor_hash: Hash,
    /// The validators, in the order in which leadership passes from one round to the next.
    pub members: Vec<Member>,
    /// The first block that this epoch votes on is above this height.
    #[serde(rename = "base_height")]
    pub starts_after_height: Height,
    /// The height from which no block may carry this planned record any more.
    pub expiry_height: Option<Height>,
    /// The last block of the lost epoch, with the statements that justify it. Present only in
    /// recovery, forced and restart records. A restart has no statements.
    #[serde(rename = "handover", default, skip_serializing_if = "Option::is_none")]
    pub lost_epoch_handover: Option<Box<EpochHandover>>,
    /// The owners of the seats; `None` on a chain without owners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Box<Ownership>>,
}

impl BorshSerialize for EpochRecord {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        let Self {
            number,
            kind,
            predecessor_hash: succeeds,
            members,
            starts_after_height: base_height,
            expiry_height,
            lost_epoch_handover: handover,
            ownership,
        } = self;

        BorshSerialize::serialize(number, writer)?;
        write_with_ownership(ownership.as_deref(), kind, writer)?;
        let rest = (succeeds, members, base_height, expiry_height, handover);
        BorshSerialize::serialize(&rest, writer)
    }
}

impl BorshDeserialize for EpochRecord {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        let number = Epoch::deserialize_reader(reader)?;
        let (ownership, kind) = read_with_ownership(reader)?;
        let (succeeds, members, base_height, expiry_height, handover) =
            BorshDeserialize::deserialize_reader(reader)?;

        Ok(Self {
            number,
            kind,
            predecessor_hash: succeeds,
            members,
            starts_after_height: base_height,
            expiry_height,
            lost_epoch_handover: handover,
            ownership: ownership.map(Box::new),
        })
    }
}

impl EpochRecord {
    /// Creates the record of the first epoch.
    pub fn genesis(chain: &ChainRef, members: Vec<Member>) -> Self {
        Self {
            number: Epoch(0),
            kind: RecordKind::Genesis,
            predecessor_hash: chain.genesis_hash,
            members,
            starts_after_height: Height(0),
            expiry_height: None,
            lost_epoch_handover: None,
            ownership: None,
        }
    }

    /// Returns the SHA-256 over chain and record, by which the next record refers to this one.
    pub fn hash(&self, chain: &ChainRef) -> Hash {
        Hash::sha256(&self.sign_bytes(chain))
    }

    /// Returns the owners' charter, if the record has one.
    pub fn charter(&self) -> Option<&OwnersCharter> {
        self.ownership.as_ref()?.charter.as_ref()
    }

    /// Returns the motion that the record carries, if it carries one.
    pub fn motion(&self) -> Option<&Motion> {
        match self.ownership.as_ref()?.governance.as_ref()? {
            GovernanceLink::Amends(motion) if self.kind.is_planned() => Some(motion),
            _ => None,
        }
    }

    /// Returns the hash by which owners and holders of offline keys approve the record: the hash of
    /// its motion if it carries one, or else the record's hash. Nodes always approve the latter.
    pub fn approval_hash(&self, chain: &ChainRef) -> Hash {
        match self.motion() {
            Some(motion) => motion.hash(chain, self),
            None => self.hash(chain),
        }
    }

    /// Returns what owners and holders of offline keys sign to approve the record.
    pub fn decision_of_people(&self, chain: &ChainRef) -> ApprovableDecision {
        ApprovableDecision::Record {
            hash: self.approval_hash(chain),
        }
    }

    /// Sets the link to the governance of `old`, for a record that succeeds it and carries no
    /// motion. Does nothing on a chain without motions.
    pub fn link_to_governance_of(&mut self, old: &ValidatorSet) {
        if let Some(in_force) = old.governance()
            && let Some(ownership) = &mut self.ownership
        {
            ownership.governance = Some(GovernanceLink::without_motion(&self.kind, in_force));
        }
    }

    /// Returns whether the record raises the chain's oldest release to one with motions.
    pub fn enables_motions(&self) -> bool {
        let request = self.kind.params().and_then(ParamsChange::request);
        OldestRelease::has_motions(
            request.and_then(|request| request.new_values.oldest_allowed_release),
        )
    }

    /// Returns the length of the borsh encoding in bytes; see [`MAX_RECORD_BYTES`].
    pub fn size(&self) -> usize {
        borsh::object_length(self).unwrap_or(usize::MAX)
    }

    /// Returns what the authority signs, in the long or the [short form](crate::short_form).
    pub fn signable(&self, chain: &ChainRef) -> SignableMessage {
        SignableMessage {
            subject: SignedMessageSubject::Record(*chain),
            epoch_or_directive_number: self.number.0,
            full_signing_payload: self.sign_bytes(chain),
        }
    }

    /// Returns whether the record enables the short form of signatures on its chain. Such a record
    /// may already be signed in that form.
    pub fn enables_short_form(&self) -> bool {
        let request = self.kind.params().and_then(ParamsChange::request);
        request.is_some_and(|request| request.new_values.enables_short_form_signing)
    }

    /// Returns the long form of what the authority signs.
    pub fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(domain::RECORD, &(chain, self))
    }

    /// Decodes the output of [`Self::sign_bytes`]. Returns `None` for any other message.
    pub fn from_sign_bytes(message: &[u8]) -> Option<(ChainRef, Self)> {
        let content = message.strip_prefix(domain::RECORD)?;
        <(ChainRef, Self)>::try_from_slice(content).ok()
    }

    /// Signs the record with the authority key.
    pub fn sign(self, chain: &ChainRef, authority: &KeyPair) -> SignedRecord {
        let signature = authority.sign(&self.sign_bytes(chain));
        self.with_signature(signature)
    }

    /// Returns the record with a signature over [`Self::signable`].
    pub fn with_signature(self, signature: Signature) -> SignedRecord {
        SignedRecord {
            record: self,
            authority_signature: signature,
            draft_acknowledgements: Vec::new(),
            authority_appointment: None,
            approvals: Vec::new(),
        }
    }
}

/// A record with the authority's signature.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    utoipa::ToSchema,
)]
pub struct SignedRecord {
    /// The signed record.
    pub record: EpochRecord,
    /// The authority's signature over [`EpochRecord::signable`].
    #[serde(rename = "signature")]
    pub authority_signature: Signature,
    /// Acknowledgements of the nodes that staged the draft of a recovery or forced record. The
    /// record's hash does not cover them, so a registry that takes over can sign the same draft
    /// with other acknowledgements.
    #[serde(
        rename = "acknowledgements",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub draft_acknowledgements: Vec<DraftAcknowledgement>,
    /// The appointment of the authority that signed, unless that is the one in the genesis.
    #[serde(
        rename = "appointment",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub authority_appointment: Option<Box<Appointment>>,
    /// Approvals by nodes that gain or leave a seat, by owners, and by holders of offline keys. The
    /// record's hash does not cover them either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
}

impl SignedRecord {
    /// Returns whether this key signed the record. Whether the key is a valid authority is decided
    /// by [`GenesisAuthorities::signer`](crate::GenesisAuthorities::signer).
    pub fn verify(&self, chain: &ChainRef, authority: &PublicKey) -> bool {
        self.form(chain, authority).is_some()
    }

    /// Returns the form in which this authority has signed; `None` if it has not.
    pub fn form(&self, chain: &ChainRef, authority: &PublicKey) -> Option<SignatureForm> {
        let signable = self.record.signable(chain);
        signable.verify(authority, &self.authority_signature)
    }

    /// Returns whether other owners than those of `set` may have appointed the signer. If so, this
    /// node may be unable to verify a genuine record, and must not blame the peer that relayed it.
    pub fn may_have_other_owners(&self, set: &ValidatorSet) -> bool {
        self.authority_appointment.is_some()
            && self.record.ownership.is_some()
            && self.record.predecessor_hash != set.record_hash()
    }

    /// Returns whether the record has more approvals or acknowledgements than there can be signers.
    ///
    /// The authority's signature does not cover those lists, so anybody can pad a genuine record
    /// with ten thousand signatures. Call this before verifying a record from a peer. Padding does
    /// not make a record invalid: a padded record that is final stays final.
    pub fn is_padded(&self) -> bool {
        let record = &self.record;

        let max_node_approvals = if record.kind.takes_effect_between_blocks() {
            0
        } else {
            2 * MAX_MEMBERS
        };
        let max_owner_approvals = if record.ownership.is_some() {
            MAX_OWNERS
        } else {
            0
        };
        let max_approvals = max_node_approvals + max_owner_approvals + MAX_OFFLINE_KEYS;

        // Only a record that takes effect between blocks has acknowledgements. They come from the
        // old and the new validators, two sets of equal size. If the record has an owners' charter,
        // a third set may have to sign: the validators that voted on a block which the record makes
        // final.
        let max_acknowledgements = if !record.kind.takes_effect_between_blocks() {
            0
        } else if record.charter().is_none() {
            2 * record.members.len()
        } else {
            2 * record.members.len() + MAX_MEMBERS
        };

        self.approvals.len() > max_approvals
            || self.draft_acknowledgements.len() > max_acknowledgements
            || self
                .authority_appointment
                .as_deref()
                .is_some_and(Appointment::is_padded)
    }

    /// Returns the length of the borsh encoding in bytes.
    pub fn size(&self) -> usize {
        borsh::object_length(self).expect("counting bytes does not fail")
    }
}

/// The validators of one epoch, with their quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatorSet {
    epoch: Epoch,
    record_hash: Hash,
    quorum_rule: QuorumRule,
    members: Vec<Member>,
    ownership: Option<Box<Ownership>>,
}

impl BorshSerialize for ValidatorSet {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        BorshSerialize::serialize(&(self.epoch, self.record_hash), writer)?;
        write_with_ownership(self.ownership(), &self.quorum_rule, writer)?;
        BorshSerialize::serialize(&self.members, writer)
    }
}

impl BorshDeserialize for ValidatorSet {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        let (epoch, record_hash) = BorshDeserialize::deserialize_reader(reader)?;
        let (ownership, rule) = read_with_ownership(reader)?;
        Ok(Self {
            epoch,
            record_hash,
            quorum_rule: rule,
            members: Vec::deserialize_reader(reader)?,
            ownership: ownership.map(Box::new),
        })
    }
}

impl ValidatorSet {
    /// Creates the set that a record defines. The record's members are not checked here; see
    /// [`check_members`].
    pub fn new(chain: &ChainRef, record: &EpochRecord, rule: QuorumRule) -> Self {
        Self {
            epoch: record.number,
            record_hash: record.hash(chain),
            quorum_rule: rule,
            members: record.members.clone(),
            ownership: record.ownership.clone(),
        }
    }

    /// Returns the number of the epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the hash of the epoch's record.
    pub fn record_hash(&self) -> Hash {
        self.record_hash
    }

    /// Returns the quorum rule of the chain.
    pub fn rule(&self) -> QuorumRule {
        self.quorum_rule
    }

    /// Returns the validators in list order.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the number of validators.
    #[allow(
        clippy::len_without_is_empty,
        reason = "a validator set is never empty"
    )]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of votes that finalise a block.
    pub fn quorum(&self) -> usize {
        self.quorum_rule.quorum(self.members.len())
    }

    /// Returns the smallest number of validators whose absence prevents a quorum: `n - q + 1`.
    pub fn blocking_minority(&self) -> usize {
        self.len() - self.quorum() + 1
    }

    /// Returns the position of a validator in the list.
    pub fn position(&self, key: &PublicKey) -> Option<usize> {
        self.members
            .iter()
            .position(|member| member.public_key == *key)
    }

    /// Returns the validator with this key.
    pub fn member(&self, key: &PublicKey) -> Option<&Member> {
        self.members.iter().find(|member| member.public_key == *key)
    }

    /// Returns whether the key is a validator's.
    pub fn contains(&self, key: &PublicKey) -> bool {
        self.position(key).is_some()
    }

    /// Returns the owners of the seats; `None` on a chain without owners.
    pub fn ownership(&self) -> Option<&Ownership> {
        self.ownership.as_deref()
    }

    /// Returns the owners' charter, if they have one.
    pub fn charter(&self) -> Option<&OwnersCharter> {
        self.ownership()?.charter.as_ref()
    }

    /// Returns the governance of this epoch; `None` on a chain without motions.
    pub fn governance(&self) -> Option<GovernanceId> {
        let link = self.ownership()?.governance.as_ref()?;
        Some(link.governance_after(self.epoch, self.record_hash))
    }

    /// Returns the fault model that validators enforce in a recovery of this epoch.
    pub fn fault_model(&self) -> FaultModel {
        let owners_choice = self.ownership().and_then(Ownership::fault_model);
        owners_choice
            .filter(|_| !mutant!(FaultModelIgnored))
            .unwrap_or_default()
    }

    /// Returns the seat of a validator; `None` on a chain without owners.
    pub fn seat(&self, key: &PublicKey) -> Option<&OwnedSeat> {
        self.ownership()?.seats.get(self.position(key)?)
    }

    /// Returns whether the key is the placeholder of a vacant seat.
    pub fn is_vacant(&self, key: &PublicKey) -> bool {
        self.seat(key)
            .is_some_and(|seat| seat.entitlement == SeatEntitlement::Vacant)
    }

    /// Returns the validators without the placeholders of vacant seats.
    pub fn occupants(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| !self.is_vacant(&member.public_key))
    }

    /// Returns whether a validator's owner has revoked it.
    pub fn is_revoked(&self, key: &PublicKey) -> bool {
        let owner = self
            .seat(key)
            .and_then(|seat| self.ownership()?.owner(&seat.owner));
        owner.is_some_and(|owner| owner.has_revoked(key))
    }
}
