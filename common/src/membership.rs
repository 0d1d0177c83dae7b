//! Epochs: numbered validator sets in records signed by the authority.

mod check;
mod lineage;
mod moved_seats;

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};

pub use self::{
    check::{
        MAX_EPOCH_STEP, MembersFault, PlannedFault, check_members, check_planned, check_proposed,
        leaves_room,
    },
    lineage::{BrokenLineage, changes_owners, follow_owners, follow_records},
    moved_seats::MovedSeats,
};
use crate::{
    authority::{Appointment, Approval, MAX_OFFLINE_KEYS},
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    fault_model::FaultModel,
    forks::ForkChange,
    ids::{ChainRef, Epoch, Hash, Height, NodeId, VolumeId},
    mutant,
    owners::{Charter, MAX_OWNERS, OwnedSeat, Ownership, Tenure, read_owned, write_owned},
    params::ParamsChange,
    quorum::QuorumRule,
    recovery::{Acknowledgement, Handover},
    short_form::{Form, Signable, Subject},
};

/// Largest record, in borsh encoding. Records are not part of the limit of a block's size.
pub const MAX_RECORD_BYTES: usize = 1 << 20;

/// Largest draft of a recovery or forced record, in borsh encoding: with the authority's signature and an
/// acknowledgement of each old and new validator it still fits into [`MAX_RECORD_BYTES`].
pub const MAX_DRAFT_BYTES: usize = MAX_RECORD_BYTES - (64 << 10);

/// Most validators in one epoch.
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
    /// Data directory of the validator: a member that comes back with another volume signs nothing.
    pub volume_id: VolumeId,
}

/// How a record takes force.
// Discriminants 7 and 8 are taken: they precede the kind of a record with owners (`owners::encoding`).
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
    /// Signed after a seal, when the quorum was lost.
    Recovery = 2,
    /// Signed at the request of an operator, who accepts that data may be lost.
    Forced = 3,
    /// Continues the chain from a snapshot file, with other validators, after all of them were lost
    /// ([`check_restart`](crate::recovery::check_restart)).
    Restart = 4,
    /// As a planned one, with the same members: activates a fork of Ethereum, or cancels that. Earlier releases do not know
    /// this kind, so a block carries it as a request of another type.
    Fork(ForkChange) = 5,
    /// As a fork record, but about the parameters of the chain. It has a type of request of its own as well.
    Params(ParamsChange) = 6,
}

impl RecordKind {
    /// Returns whether a record of this kind takes force without a block that carries it: when a quorum was lost.
    pub fn stands_alone(&self) -> bool {
        matches!(self, Self::Recovery | Self::Forced | Self::Restart)
    }

    /// Returns whether a record of this kind takes force through a block that carries it.
    pub fn is_planned(&self) -> bool {
        matches!(self, Self::Planned) || self.changes_rules()
    }

    /// Returns whether a record of this kind changes the rules of blocks, and no validator.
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

/// A numbered validator set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EpochRecord {
    /// Number of the epoch: grows, is never reused, may leave gaps.
    pub number: Epoch,
    /// How the record takes force.
    pub kind: RecordKind,
    /// Hash of the preceding record; for the genesis, of the genesis document.
    pub succeeds: Hash,
    /// Validators in list order, which is the order in which rounds pass from one to the next.
    pub members: Vec<Member>,
    /// The first block that this epoch votes on is above this height.
    pub base_height: Height,
    /// A planned record is void from this height on.
    pub expiry_height: Option<Height>,
    /// What a recovery or forced record hands over from the lost epoch; of a restart it names the base alone. `None` in
    /// all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Box<Handover>>,
    /// The owners of the seats; `None` on a chain without owners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Box<Ownership>>,
}

impl BorshSerialize for EpochRecord {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        let Self {
            number,
            kind,
            succeeds,
            members,
            base_height,
            expiry_height,
            handover,
            ownership,
        } = self;
        BorshSerialize::serialize(number, writer)?;
        write_owned(ownership.as_deref(), kind, writer)?;
        let rest = (succeeds, members, base_height, expiry_height, handover);
        BorshSerialize::serialize(&rest, writer)
    }
}

impl BorshDeserialize for EpochRecord {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        let number = Epoch::deserialize_reader(reader)?;
        let (ownership, kind) = read_owned(reader)?;
        let (succeeds, members, base_height, expiry_height, handover) =
            BorshDeserialize::deserialize_reader(reader)?;
        Ok(Self {
            number,
            kind,
            succeeds,
            members,
            base_height,
            expiry_height,
            handover,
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
            succeeds: chain.genesis,
            members,
            base_height: Height(0),
            expiry_height: None,
            handover: None,
            ownership: None,
        }
    }

    /// Returns the SHA-256 over chain and record, by which the next record refers to this one.
    pub fn hash(&self, chain: &ChainRef) -> Hash {
        Hash::sha256(&self.sign_bytes(chain))
    }

    /// Returns the owners' charter, if the record has one.
    pub fn charter(&self) -> Option<&Charter> {
        self.ownership.as_ref()?.charter.as_ref()
    }

    /// Returns the length of the borsh encoding, bytes; see [`MAX_RECORD_BYTES`].
    pub fn size(&self) -> usize {
        borsh::object_length(self).unwrap_or(usize::MAX)
    }

    /// Returns what the authority signs, in either form.
    pub fn signable(&self, chain: &ChainRef) -> Signable {
        Signable {
            subject: Subject::Record(*chain),
            number: self.number.0,
            long: self.sign_bytes(chain),
        }
    }

    /// Whether the record switches its chain to the short form. It may have that form itself.
    pub fn adopts_short_form(&self) -> bool {
        let request = self.kind.params().and_then(ParamsChange::request);
        request.is_some_and(|request| request.values.short_signatures)
    }

    /// Returns the long form of what the authority signs.
    pub fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(domain::RECORD, &(chain, self))
    }

    /// Reads what [`Self::sign_bytes`] returns; `None` when it is something else.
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
            signature,
            acknowledgements: Vec::new(),
            appointment: None,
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
    pub signature: Signature,
    /// Acknowledgements of the nodes that staged the draft of a recovery record; empty for all others. Not part of
    /// the record's identity: a registry that takes over signs the same draft with other acknowledgements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acknowledgements: Vec<Acknowledgement>,
    /// The appointment of the authority that signed, unless that is the one in the genesis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub appointment: Option<Box<Appointment>>,
    /// Approvals of the record: by nodes that gain or leave a seat, and by holders of offline keys. Like the
    /// acknowledgements no part of the record's identity.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
}

impl SignedRecord {
    /// Returns whether the signature is that of this authority; see [`Authorities::signer`](crate::Authorities::signer).
    pub fn verify(&self, chain: &ChainRef, authority: &PublicKey) -> bool {
        self.form(chain, authority).is_some()
    }

    /// Returns the form in which this authority has signed; `None` if it has not.
    pub fn form(&self, chain: &ChainRef, authority: &PublicKey) -> Option<Form> {
        let signable = self.record.signable(chain);
        signable.verify(authority, &self.signature)
    }

    /// Returns whether other owners than those of `set` may have appointed the signer. A peer that relays such a record is at no
    /// fault if its signature fails here.
    pub fn may_have_other_owners(&self, set: &ValidatorSet) -> bool {
        self.appointment.is_some()
            && self.record.ownership.is_some()
            && self.record.succeeds != set.record_hash()
    }

    /// Returns whether the parts that the authority's signature does not cover hold more signatures than there can be signers.
    ///
    /// Anybody can pad a genuine record with ten thousand of them, so ask this before verifying one from a peer. It is no rule of
    /// validity: a padded record that is final stays final.
    pub fn is_padded(&self) -> bool {
        let (approving, acknowledging) = match self.record.kind.stands_alone() {
            // The new set is as large as the old one.
            true if self.record.charter().is_none() => (0, 2 * self.record.members.len()),
            // The validators of an adopted block may have to acknowledge too.
            true => (0, 2 * self.record.members.len() + MAX_MEMBERS),
            false => (2 * MAX_MEMBERS, 0),
        };
        let owners = self.record.ownership.as_ref().map_or(0, |_| MAX_OWNERS);
        self.approvals.len() > approving + owners + MAX_OFFLINE_KEYS
            || self.acknowledgements.len() > acknowledging
            || self
                .appointment
                .as_deref()
                .is_some_and(Appointment::is_padded)
    }

    /// Returns the length of the borsh encoding, bytes.
    pub fn size(&self) -> usize {
        borsh::object_length(self).expect("counting bytes does not fail")
    }
}

/// The validators of one epoch, with their quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatorSet {
    epoch: Epoch,
    record_hash: Hash,
    rule: QuorumRule,
    members: Vec<Member>,
    ownership: Option<Box<Ownership>>,
}

impl BorshSerialize for ValidatorSet {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        BorshSerialize::serialize(&(self.epoch, self.record_hash), writer)?;
        write_owned(self.ownership(), &self.rule, writer)?;
        BorshSerialize::serialize(&self.members, writer)
    }
}

impl BorshDeserialize for ValidatorSet {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        let (epoch, record_hash) = BorshDeserialize::deserialize_reader(reader)?;
        let (ownership, rule) = read_owned(reader)?;
        Ok(Self {
            epoch,
            record_hash,
            rule,
            members: Vec::deserialize_reader(reader)?,
            ownership: ownership.map(Box::new),
        })
    }
}

impl ValidatorSet {
    /// Creates the set that a record names. `members` is neither empty nor larger than [`MAX_MEMBERS`] in an accepted
    /// record.
    pub fn new(chain: &ChainRef, record: &EpochRecord, rule: QuorumRule) -> Self {
        Self {
            epoch: record.number,
            record_hash: record.hash(chain),
            rule,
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
        self.rule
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
        self.rule.quorum(self.members.len())
    }

    /// Returns the fewest validators without which there is no quorum.
    pub fn blocking(&self) -> usize {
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
    pub fn charter(&self) -> Option<&Charter> {
        self.ownership()?.charter.as_ref()
    }

    /// Returns the fault model that validators enforce in a recovery of this epoch.
    pub fn fault_model(&self) -> FaultModel {
        let chosen = self.ownership().and_then(Ownership::fault_model);
        chosen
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
            .is_some_and(|seat| seat.tenure == Tenure::Vacant)
    }

    /// Returns the validators without the placeholders of vacant seats.
    pub fn occupants(&self) -> impl Iterator<Item = &Member> {
        let members = self.members.iter();
        members.filter(|member| !self.is_vacant(&member.public_key))
    }

    /// Returns whether a validator's owner has revoked it.
    pub fn is_revoked(&self, key: &PublicKey) -> bool {
        let owner = self
            .seat(key)
            .and_then(|seat| self.ownership()?.owner(&seat.owner));
        owner.is_some_and(|owner| owner.has_revoked(key))
    }
}
