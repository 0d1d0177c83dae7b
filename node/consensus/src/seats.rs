//! Rules of the prevote for a block that changes the validators.
//!
//! The authority's signature makes a planned record valid. It does not justify the change: the authority's key is
//! online and may be stolen. A validator therefore votes for a block with such a record only if
//!
//! 1. the authority is not one that the offline keys have replaced, and
//! 2. this release knows the fork that the record activates, if it does: so a quorum can go on from there, and
//! 3. each node that gains a seat has accepted it, so that no seat is given to a key that does not exist, nor to a node that
//!    could not follow the chain, and
//! 4. its number leaves room for a recovery, should the quorum be lost while the block is locked, and
//! 5. the offline keys, if the chain has any, approve a change of the fee recipient, the block reward or permissions, and the
//!    first owners, who decide these from then on, and
//! 6. one of these holds:
//!    - nobody gains or loses a seat, and the record cancels a fork or parameters, or a member approves it, which a sealed one does (each
//!      record voids all that wait, so a stream of needless ones would keep a failed validator in its seat);
//!    - as many nodes gain a seat as lose one, and each that loses its seat is silent here, or approves;
//!    - nobody gains a seat, and each node that loses its seat approves;
//!    - the holders of the offline keys approve, or the owners of the seats have had to;
//!    - the record has been known here for the chain's change delay, in which they could have replaced the authority.
//!
//! So a quorum replaces a failed validator at once, because it is the quorum itself that finds the validator silent,
//! and no signature takes a seat from a validator that votes.
//!
//! On a chain with owners the record must also be valid by [their rules](axolotl_common::owners). There a vacant seat, and that
//! of a revoked node, is as free as a silent validator's, and a record that adds a revocation or anchors an appointment is not
//! needless.
//!
//! A change that waited for people or for the delay was planned long ago. It waits further until its validators have a live quorum.
//!
//! These rules are not conditions of validity. A block that a quorum supports, and a block from sync, a replay or a
//! recovery, is never judged by them: what one validator sees must not divide the chain. A proposer offers only records
//! for which it would vote itself.

mod outlook;

use std::time::Duration;

use axolotl_common::{
    Authorities, Authority, ChainRef, Decision, Fork, Member, NodeId, ParamsChange, PublicKey,
    SignedRecord, ValidatorSet,
    genesis::GenesisDocument,
    membership::{MovedSeats, RecordKind, leaves_room},
    owners::{OwnerFault, Tenure, check_consent, deciders},
    params::{FixedParams, ParamsFault},
    registry_api::NO_LIVE_QUORUM,
    short_form::Form,
};

pub(crate) use self::outlook::Outlook;
use crate::mutant;

/// What a genesis says about changes of the validators and forks, and which forks this release knows.
#[derive(Clone, Debug, Default)]
pub struct SeatRules {
    /// The keys that may sign records.
    pub authorities: Authorities,
    /// Time for which a change must be known, unless it only replaces silent validators.
    pub change_delay: Duration,
    /// The newest fork that the genesis names.
    pub genesis_fork: Fork,
    /// The newest fork that this release can follow.
    pub newest_fork: Fork,
    /// What bounds the parameters that a record may set.
    pub fixed_params: FixedParams,
}

impl From<&GenesisDocument> for SeatRules {
    fn from(genesis: &GenesisDocument) -> Self {
        let axolotl = genesis.axolotl();
        Self {
            authorities: axolotl.authorities(),
            change_delay: axolotl.change_delay(),
            genesis_fork: Fork::of_genesis(genesis),
            newest_fork: Fork::NEWEST,
            fixed_params: genesis.into(),
        }
    }
}

/// Why a validator does not vote for a change of the validators now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeatFault {
    /// See [`SignedRecord::is_padded`].
    #[error("it carries more signatures than there are signers")]
    Padded,
    /// Another authority has been appointed since.
    #[error("its authority has generation {generation}, which generation {obeyed} has replaced")]
    Replaced {
        /// Generation of the authority that signed the record.
        generation: u64,
        /// Generation of the authority that this node obeys.
        obeyed: u64,
    },
    /// Nodes of an earlier release could not verify the block, and would stop at it.
    #[error("it is signed in the short form, which the chain has not adopted")]
    ShortForm,
    /// The record activates a fork that this release does not know.
    #[error("it activates {fork}, and this release supports forks up to {newest}")]
    UnknownFork {
        /// The fork.
        fork: Fork,
        /// The newest one that this release knows.
        newest: Fork,
    },
    /// A node that would gain a seat has not accepted it.
    #[error("{0} has not agreed to join the validator set")]
    NotAccepted(NodeId),
    /// Too few owners have approved.
    #[error(transparent)]
    Owners(#[from] OwnerFault),
    /// A later proposal, or a withdrawal, waits here.
    #[error("it was withdrawn or replaced")]
    Withdrawn,
    /// The record would replace administrators who have not agreed to that.
    #[error("{}", ParamsFault::NotOptedIn)]
    NotOptedIn,
    /// The chain would halt under the new validators.
    #[error("only {live} of its {n} validators are up and synced, and their quorum is {quorum}")]
    NoQuorum {
        /// New validators that would vote.
        live: usize,
        /// New validators.
        n: usize,
        /// Their quorum.
        quorum: usize,
    },
    /// The record has the highest number that is allowed.
    #[error("its number leaves no room for a recovery record")]
    LastNumber,
    /// The record decides who gets ether, who may transact or who owns the seats, and the offline keys have not approved it.
    #[error(
        "it changes the fee recipient, the block reward or permissions, or names the first owners, which the offline keys must approve"
    )]
    NotApproved,
    /// A node that votes would lose its seat, or the number of validators would change, and too little time has passed.
    #[error("it does more than replace unresponsive validators, so voting on it starts in {} s", .left.as_secs())]
    Early {
        /// Time until this validator votes for the change.
        left: Duration,
    },
}

impl SeatFault {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Padded => "padded",
            Self::Replaced { .. } => "authority_replaced",
            Self::ShortForm => "short_form",
            Self::UnknownFork { .. } => "unknown_fork",
            Self::NotAccepted(_) => "seat_not_accepted",
            Self::Owners(_) => "owners_not_approved",
            Self::Withdrawn => "withdrawn",
            Self::NotOptedIn => "not_opted_in",
            Self::NoQuorum { .. } => NO_LIVE_QUORUM,
            Self::LastNumber => "last_number",
            Self::NotApproved => "approval_needed",
            Self::Early { .. } => "change_delay",
        }
    }
}

/// What a validator knows when it judges a change.
pub(crate) struct SeatView<'a> {
    pub(crate) chain: &'a ChainRef,
    pub(crate) rules: &'a SeatRules,
    /// Generation of the authority that this node obeys.
    pub(crate) generation: u64,
    /// Validators of the next block.
    pub(crate) validators: &'a ValidatorSet,
    /// Whether this node has received nothing of a validator for so long that another one may take its seat.
    pub(crate) is_silent: &'a dyn Fn(&PublicKey) -> bool,
    /// See [`Outlook::is_live`].
    pub(crate) is_live: &'a dyn Fn(&PublicKey) -> bool,
    /// See [`Outlook::fixed_administrators`].
    pub(crate) fixed_administrators: bool,
    /// See [`Outlook::short_signatures`].
    pub(crate) short_signatures: bool,
}

impl SeatView<'_> {
    /// Judges a planned record that has been known here for `known`.
    pub(crate) fn judge(&self, signed: &SignedRecord, known: Duration) -> Result<(), SeatFault> {
        if signed.is_padded() {
            return Err(SeatFault::Padded);
        }
        let authorities = &self.rules.authorities;
        let signer = authorities.signer(self.chain, self.validators.ownership(), signed);
        let generation = signer.map_or(0, |authority| authority.generation);
        if generation < self.generation && !mutant!(ReplacedObeyed) {
            return Err(SeatFault::Replaced {
                generation,
                obeyed: self.generation,
            });
        }
        let is_short =
            |authority: Authority| signed.form(self.chain, &authority.key) == Some(Form::Short);
        if !self.short_signatures
            && !signed.record.adopts_short_form()
            && signer.is_some_and(is_short)
            && !mutant!(ShortFormUnadopted)
        {
            return Err(SeatFault::ShortForm);
        }
        let activated = match signed.record.kind {
            RecordKind::Fork(change) => change.fork(),
            _ => None,
        };
        let newest = self.rules.newest_fork;
        if let Some(fork) = activated.filter(|fork| *fork > newest)
            && !mutant!(UnknownForkActivated)
        {
            return Err(SeatFault::UnknownFork { fork, newest });
        }
        let decision = Decision::Record {
            hash: signed.record.hash(self.chain),
        };
        let approves = |member: &&Member| {
            let mut approvals = signed.approvals.iter();
            approvals.any(|a| a.key == member.public_key && a.verify(self.chain, &decision))
        };
        let (old, new) = (self.validators.members(), &signed.record.members);
        let gains = || new.iter().filter(|member| !holds_seat(old, member));
        let loses = || old.iter().filter(|member| !holds_seat(new, member));
        let ownership = signed.record.ownership.as_deref();
        let is_placeholder = |member: &Member| {
            let mut seats = new
                .iter()
                .zip(ownership.iter().flat_map(|owned| &owned.seats));
            seats.any(|(holder, seat)| holder == member && seat.tenure == Tenure::Vacant)
        };
        let stranger = gains().find(|member| !approves(member) && !is_placeholder(member));
        if let Some(member) = stranger.filter(|_| !mutant!(SeatNotAccepted)) {
            return Err(SeatFault::NotAccepted(member.node_id.clone()));
        }
        if !leaves_room(signed.record.number, self.validators.epoch()) && !mutant!(LastNumberUsed) {
            return Err(SeatFault::LastNumber);
        }
        let params = signed.record.kind.params();
        let request = params.and_then(ParamsChange::request);
        if self.fixed_administrators
            && request.is_some_and(|request| request.values.administrators.is_some())
        {
            return Err(SeatFault::NotOptedIn);
        }
        check_consent(self.chain, self.validators, signed)?;
        // The first owners' approval does not count here: a thief would name his own keys.
        let in_force = self.validators.ownership();
        if in_force.is_some() && deciders(self.validators, &signed.record).is_some() {
            return self.check_quorum(new);
        }
        let is_free = |member: &&Member| {
            let key = &member.public_key;
            approves(member)
                || (self.is_silent)(key)
                || self.validators.is_vacant(key)
                || self.validators.is_revoked(key)
        };
        let adds_owners = in_force.is_none() && ownership.is_some();
        let revokes = in_force
            .zip(ownership)
            .is_some_and(|(old, new)| new.revocations() > old.revocations());
        let change = MovedSeats {
            gained: gains().count(),
            lost: loses().count(),
            approving: loses().filter(&approves).count(),
            free: loses().filter(&is_free).count(),
        };
        let approvals = &signed.approvals;
        let is_approved = || {
            let offline = authorities.approve(self.chain, &decision, approvals);
            offline == Some(true)
        };

        if (adds_owners || params.is_some_and(ParamsChange::needs_approval))
            && authorities.offline.is_some()
            && !is_approved()
            && !mutant!(WaitingApprovesParams)
        {
            return Err(SeatFault::NotApproved);
        }
        let changes_rules =
            activated.is_some() || params.is_some_and(|change| *change != ParamsChange::Cancel);
        let left = self.rules.change_delay.saturating_sub(known);
        let is_needless = signed.record.kind == RecordKind::Planned
            && change.gained + change.lost == 0
            && !revokes
            && signed.record.charter() == self.validators.charter()
            && !old.iter().any(|member| approves(&member))
            && !mutant!(RenumberedAtOnce);
        let is_immediate =
            (!changes_rules && !adds_owners && !is_needless && change.is_immediate())
                || mutant!(ChangeDelayIgnored);
        if is_immediate || self.rules.change_delay.is_zero() {
            return Ok(());
        }
        if left.is_zero() || is_approved() {
            return self.check_quorum(new);
        }
        Err(SeatFault::Early { left })
    }

    fn check_quorum(&self, members: &[Member]) -> Result<(), SeatFault> {
        let live = members
            .iter()
            .filter(|member| (self.is_live)(&member.public_key))
            .count();
        let (n, quorum) = (members.len(), self.validators.rule().quorum(members.len()));
        // Validators that stay the same prove their quorum by deciding the block.
        if live >= quorum || members == self.validators.members() || mutant!(DeadSetApproved) {
            return Ok(());
        }
        Err(SeatFault::NoQuorum { live, n, quorum })
    }
}

/// Returns whether a list has this node: a key with another volume is another node, because it does not know what the
/// first one signed.
fn holds_seat(members: &[Member], node: &Member) -> bool {
    let same = |member: &Member| {
        (member.public_key, member.volume_id) == (node.public_key, node.volume_id)
    };
    members.iter().any(same)
}

#[cfg(test)]
mod tests;
