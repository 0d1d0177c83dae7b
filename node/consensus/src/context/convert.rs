//! Conversions between this crate's types and those of the Tendermint library.
//!
//! `*_to_core` converts to the library's type, and `*_from_core` converts back. The library's
//! certificates have no epoch, so converting them back takes the epoch as an argument.

use axolotl_common::{CommitCertificate, Epoch, Hash, Height, Round, VoteKind};
use bft::{Input, ProposedValue};
use bft_types::{
    NilOrVal, PolkaSignature, RoundCertificateType, Timeout, TimeoutKind, Validity, ValueOrigin,
    VoteType,
};

use super::{Addr, BlockId, CoreHeight, CoreProposal, CoreVote, Ctx};
use crate::{
    input::TimerKind,
    log_record::{BlockVerdict, LogEntry, StepTimer},
    message::{
        PolkaCertificate, Proposal, RoundCertificate, RoundCertificateKind, RoundSignature,
        SignedProposal, SignedVote, Vote,
    },
};

pub(super) type CoreSignedVote = bft_types::SignedVote<Ctx>;
pub(super) type CoreSignedProposal = bft_types::SignedProposal<Ctx>;

/// Converts a round. `None` becomes the library's nil round.
pub(super) fn round_to_core(round: Option<Round>) -> bft_types::Round {
    round.map_or(bft_types::Round::Nil, |round| {
        bft_types::Round::Some(round.0)
    })
}

/// Converts a round. The library's nil round, which precedes round 0, becomes `None`.
pub(super) fn round_from_core(round: bft_types::Round) -> Option<Round> {
    round.as_u32().map(Round)
}

/// Converts a round that cannot be nil, such as that of a vote or a timeout. Nil would become 0.
pub(super) fn round_or_zero(round: bft_types::Round) -> Round {
    Round(round.as_u32().unwrap_or(0))
}

fn kind_to_core(kind: VoteKind) -> VoteType {
    match kind {
        VoteKind::Prevote => VoteType::Prevote,
        VoteKind::Precommit => VoteType::Precommit,
    }
}

fn kind_from_core(kind: VoteType) -> VoteKind {
    match kind {
        VoteType::Prevote => VoteKind::Prevote,
        VoteType::Precommit => VoteKind::Precommit,
    }
}

fn value_to_core(block: Option<Hash>) -> NilOrVal<BlockId> {
    block.map_or(NilOrVal::Nil, |hash| NilOrVal::Val(BlockId(hash)))
}

fn value_from_core(value: &NilOrVal<BlockId>) -> Option<Hash> {
    match value {
        NilOrVal::Nil => None,
        NilOrVal::Val(block) => Some(block.0),
    }
}

pub(super) fn vote_to_core(signed: &SignedVote) -> CoreSignedVote {
    let vote = &signed.vote;
    let message = CoreVote {
        epoch: vote.epoch,
        height: CoreHeight(vote.height.0),
        round: round_to_core(Some(vote.round)),
        value: value_to_core(vote.block_hash),
        kind: kind_to_core(vote.kind),
        validator: Addr(vote.validator),
    };
    CoreSignedVote::new(message, signed.signature)
}

pub(super) fn unsigned_vote_from_core(vote: &CoreVote) -> Vote {
    Vote {
        epoch: vote.epoch,
        height: Height(vote.height.0),
        round: round_or_zero(vote.round),
        kind: kind_from_core(vote.kind),
        block_hash: value_from_core(&vote.value),
        validator: vote.validator.0,
    }
}

pub(super) fn vote_from_core(signed: &CoreSignedVote) -> SignedVote {
    SignedVote {
        vote: unsigned_vote_from_core(&signed.message),
        signature: signed.signature,
    }
}

pub(super) fn proposal_to_core(signed: &SignedProposal) -> CoreSignedProposal {
    let Proposal {
        epoch,
        height,
        round,
        block_hash: block,
        valid_round,
        proposer,
    } = signed.proposal;

    let message = CoreProposal {
        epoch,
        height: CoreHeight(height.0),
        round: round_to_core(Some(round)),
        value: BlockId(block),
        valid_round: round_to_core(valid_round),
        proposer: Addr(proposer),
    };
    CoreSignedProposal::new(message, signed.signature)
}

pub(super) fn unsigned_proposal_from_core(proposal: &CoreProposal) -> Proposal {
    Proposal {
        epoch: proposal.epoch,
        height: Height(proposal.height.0),
        round: round_or_zero(proposal.round),
        block_hash: proposal.value.0,
        valid_round: round_from_core(proposal.valid_round),
        proposer: proposal.proposer.0,
    }
}

pub(super) fn proposal_from_core(signed: &CoreSignedProposal) -> SignedProposal {
    SignedProposal {
        proposal: unsigned_proposal_from_core(&signed.message),
        signature: signed.signature,
    }
}

pub(super) fn polka_to_core(certificate: &PolkaCertificate) -> bft_types::PolkaCertificate<Ctx> {
    bft_types::PolkaCertificate {
        height: CoreHeight(certificate.height.0),
        round: round_to_core(Some(certificate.round)),
        value_id: BlockId(certificate.block_hash),
        polka_signatures: certificate
            .signatures
            .iter()
            .map(|(key, signature)| PolkaSignature::new(Addr(*key), *signature))
            .collect(),
    }
}

pub(super) fn polka_from_core(
    epoch: Epoch,
    certificate: &bft_types::PolkaCertificate<Ctx>,
) -> PolkaCertificate {
    PolkaCertificate {
        epoch,
        height: Height(certificate.height.0),
        round: round_or_zero(certificate.round),
        block_hash: certificate.value_id.0,
        signatures: certificate
            .polka_signatures
            .iter()
            .map(|prevote| (prevote.address.0, prevote.signature))
            .collect(),
    }
}

pub(super) fn round_certificate_to_core(
    certificate: &RoundCertificate,
) -> bft_types::RoundCertificate<Ctx> {
    let cert_type = match certificate.kind {
        RoundCertificateKind::Skip => RoundCertificateType::Skip,
        RoundCertificateKind::Precommit => RoundCertificateType::Precommit,
    };
    let round_signatures = certificate.signatures.iter().map(|vote| {
        bft_types::RoundSignature::new(
            kind_to_core(vote.kind),
            value_to_core(vote.block_hash),
            Addr(vote.validator),
            vote.signature,
        )
    });

    bft_types::RoundCertificate {
        height: CoreHeight(certificate.height.0),
        round: round_to_core(Some(certificate.round)),
        cert_type,
        round_signatures: round_signatures.collect(),
    }
}

pub(super) fn round_certificate_from_core(
    epoch: Epoch,
    certificate: &bft_types::RoundCertificate<Ctx>,
) -> RoundCertificate {
    let kind = match certificate.cert_type {
        RoundCertificateType::Skip => RoundCertificateKind::Skip,
        RoundCertificateType::Precommit => RoundCertificateKind::Precommit,
    };
    let signatures = certificate
        .round_signatures
        .iter()
        .map(|vote| RoundSignature {
            kind: kind_from_core(vote.vote_type),
            block_hash: value_from_core(&vote.value_id),
            validator: vote.address.0,
            signature: vote.signature,
        });

    RoundCertificate {
        epoch,
        height: Height(certificate.height.0),
        round: round_or_zero(certificate.round),
        kind,
        signatures: signatures.collect(),
    }
}

pub(super) fn commit_from_core(
    epoch: Epoch,
    certificate: &bft_types::CommitCertificate<Ctx>,
) -> CommitCertificate {
    CommitCertificate {
        epoch,
        height: Height(certificate.height.0),
        round: round_or_zero(certificate.round),
        block_hash: certificate.value_id.0,
        signatures: certificate
            .commit_signatures
            .iter()
            .map(|precommit| (precommit.address.0, precommit.signature))
            .collect(),
    }
}

/// Converts a timer. Returns `None` for the driver's own timers, which the library does not know.
pub(super) fn timer_to_core(kind: TimerKind, round: Round) -> Option<Timeout> {
    let kind = match kind {
        TimerKind::Propose => TimeoutKind::Propose,
        TimerKind::Prevote => TimeoutKind::Prevote,
        TimerKind::Precommit => TimeoutKind::Precommit,
        TimerKind::Rebroadcast => TimeoutKind::Rebroadcast,
        TimerKind::NextBlock
        | TimerKind::EmptyBlock
        | TimerKind::GatherTransactions
        | TimerKind::DisconnectedLeader
        | TimerKind::SyncDelay
        | TimerKind::AmnesiaRetry => {
            return None;
        }
    };
    Some(Timeout::new(round_to_core(Some(round)), kind))
}

/// Converts a timeout. Returns `None` for the finalisation timeout, which the library sets only for
/// a height with a target block time. No height of this chain has one.
pub(super) fn timer_from_core(timeout: Timeout) -> Option<(TimerKind, Round)> {
    let kind = match timeout.kind {
        TimeoutKind::Propose => TimerKind::Propose,
        TimeoutKind::Prevote => TimerKind::Prevote,
        TimeoutKind::Precommit => TimerKind::Precommit,
        TimeoutKind::Rebroadcast => TimerKind::Rebroadcast,
        TimeoutKind::FinalizeHeight(_) => return None,
    };
    Some((kind, round_or_zero(timeout.round)))
}

/// Converts a log entry to the library's input. Returns `None` for the bytes of a block and for a
/// seal, which concern only the driver.
pub(super) fn entry_to_core(height: Height, entry: &LogEntry) -> Option<Input<Ctx>> {
    Some(match entry {
        LogEntry::Vote(vote) => Input::Vote(vote_to_core(vote)),
        LogEntry::Proposal(proposal) => Input::Proposal(proposal_to_core(proposal)),
        LogEntry::Verdict(verdict) => Input::ProposedValue(
            ProposedValue {
                height: CoreHeight(height.0),
                round: round_to_core(Some(verdict.round)),
                valid_round: round_to_core(verdict.valid_round),
                proposer: Addr(verdict.proposer),
                value: BlockId(verdict.block_hash),
                validity: Validity::from_bool(verdict.is_valid),
            },
            ValueOrigin::Consensus,
        ),
        LogEntry::Timeout { kind, round } => {
            Input::TimeoutElapsed(timer_to_core((*kind).into(), *round)?)
        }
        LogEntry::Polka(certificate) => Input::PolkaCertificate(polka_to_core(certificate)),
        LogEntry::Block { .. } | LogEntry::Seal => return None,
    })
}

/// Converts an input that the library wants logged. Returns `None` for the kinds of input that the
/// library never logs, and for which the log therefore has no format.
pub(super) fn entry_from_core(epoch: Epoch, input: &Input<Ctx>) -> Option<LogEntry> {
    Some(match input {
        Input::Vote(vote) => LogEntry::Vote(vote_from_core(vote)),
        Input::Proposal(proposal) => LogEntry::Proposal(proposal_from_core(proposal)),
        Input::ProposedValue(value, _) => LogEntry::Verdict(BlockVerdict {
            round: round_or_zero(value.round),
            valid_round: round_from_core(value.valid_round),
            proposer: value.proposer.0,
            block_hash: value.value.0,
            is_valid: value.validity.is_valid(),
        }),
        Input::TimeoutElapsed(timeout) => {
            let kind = match timeout.kind {
                TimeoutKind::Propose => StepTimer::Propose,
                TimeoutKind::Prevote => StepTimer::Prevote,
                TimeoutKind::Precommit => StepTimer::Precommit,
                TimeoutKind::Rebroadcast | TimeoutKind::FinalizeHeight(_) => return None,
            };
            let round = round_or_zero(timeout.round);
            LogEntry::Timeout { kind, round }
        }
        Input::PolkaCertificate(certificate) => {
            LogEntry::Polka(polka_from_core(epoch, certificate))
        }
        Input::StartHeight(..)
        | Input::RoundCertificate(_)
        | Input::Propose(_)
        | Input::SyncValueResponse(_) => return None,
    })
}
