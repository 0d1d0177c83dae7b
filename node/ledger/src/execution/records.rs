//! Checks and selects a block's EIP-7685 requests: the epoch record that it may or must carry.

use alloy_consensus::Header;
use alloy_primitives::Bytes;
use axolotl_common::{
    Epoch, Height, SignedRecord, ValidatorSet,
    membership::{MAX_RECORD_BYTES, PlannedRecordFault, RecordKind, check_planned},
    owners::{check_consent, check_motion_expiry},
    recovery::{
        ChainRestartFault, RecoveryDraftError, check_acknowledgements,
        check_governing_acknowledgements, check_restart,
    },
};

use crate::{
    block::{MAX_REQUESTS, decode_record, encode_record},
    genesis::ChainSpec,
};

/// The validators of a block, and the record that it must carry.
#[derive(Clone, Copy, Debug)]
pub struct BlockMembership<'a> {
    /// The set that votes on the block.
    pub validators: &'a ValidatorSet,
    /// The record that the block must carry, if it is the first of a recovery or forced epoch.
    pub record_due_in_block: Option<DueEpochRecord<'a>>,
}

/// The record of a recovery or forced epoch that has no block yet.
#[derive(Clone, Copy, Debug)]
pub struct DueEpochRecord<'a> {
    pub signed_record: &'a SignedRecord,
    /// The validator set that the record replaces.
    pub preceding_validator_set: &'a ValidatorSet,
    /// The set before the preceding set, if the record adopts the block between those two sets.
    pub validators_of_adopted_block: Option<&'a ValidatorSet>,
}

impl<'a> From<&'a ValidatorSet> for BlockMembership<'a> {
    fn from(validators: &'a ValidatorSet) -> Self {
        Self {
            validators,
            record_due_in_block: None,
        }
    }
}

/// A fault in the requests of a block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockRequestFault {
    /// There are too many requests.
    #[error("{0} requests, at most {MAX_REQUESTS} allowed")]
    Count(usize),
    /// The encoding is too long.
    #[error("a record of {0} bytes, at most {MAX_RECORD_BYTES} allowed")]
    Size(usize),
    /// The request is not an epoch record.
    #[error("not an epoch record")]
    NoRecord,
    /// No block may carry the record as a planned one.
    #[error(transparent)]
    Planned(#[from] PlannedRecordFault),
    /// The first block of a recovered epoch carries nothing.
    #[error("the first block of epoch {0} lacks its record")]
    Missing(Epoch),
    /// The first block of a recovered epoch carries another record.
    #[error("the first block of epoch {0} carries another record")]
    Other(Epoch),
    /// The chain has no authority.
    #[error("the membership of this chain is fixed")]
    FixedMembership,
    /// The signature is not the authority's.
    #[error("the record is not signed by the authority")]
    Signature,
    /// Too few nodes have staged the record.
    #[error(transparent)]
    Acknowledgements(#[from] RecoveryDraftError),
    /// A forced record lacks the approvals of the owners.
    #[error("too few owners accepted data loss in epoch {0}")]
    LossNotAccepted(Epoch),
    /// The record of a restart is refused.
    #[error(transparent)]
    Restart(#[from] ChainRestartFault),
}

fn decode(spec: &ChainSpec, request: &[u8]) -> Result<SignedRecord, BlockRequestFault> {
    if request.len() > MAX_RECORD_BYTES {
        return Err(BlockRequestFault::Size(request.len()));
    }

    // Release 6eadb4c encoded records in a shorter form. That form is valid only on a chain that
    // this old release could run, which is a chain without a log limit. On any other chain, release
    // c010081 would reject the block.
    let is_allowed = |signed: &SignedRecord| {
        spec.max_log_bytes_per_block.is_none() || request.len() == 1 + signed.size()
    };
    decode_record(request)
        .filter(is_allowed)
        .ok_or(BlockRequestFault::NoRecord)
}

/// Checks that the chain's authority has signed a record that is due.
fn check_authority(
    spec: &ChainSpec,
    due: &DueEpochRecord<'_>,
    signed: &SignedRecord,
) -> Result<(), BlockRequestFault> {
    if spec.authorities.first_authority_key.is_none() {
        return Err(BlockRequestFault::FixedMembership);
    }

    let signer = [due.preceding_validator_set]
        .into_iter()
        .chain(due.validators_of_adopted_block)
        .find_map(|set| {
            spec.authorities
                .signer(&spec.chain, set.ownership(), signed)
        });
    signer.map(drop).ok_or(BlockRequestFault::Signature)
}

/// Checks that a request is a planned record that the block with `header` may carry. The record
/// must succeed the epoch of `validators`, who vote on the block. It must also be unexpired, name a
/// valid set of validators, and be signed by the authority.
///
/// # Errors
/// When the request is not such a record.
fn check_request(
    spec: &ChainSpec,
    validators: &ValidatorSet,
    header: &Header,
    request: &[u8],
) -> Result<SignedRecord, BlockRequestFault> {
    let signed = decode(spec, request)?;
    check_planned(
        &spec.chain,
        &spec.authorities,
        validators,
        Height(header.number),
        &signed,
    )?;
    check_motion_expiry(&signed.record, header.timestamp).map_err(PlannedRecordFault::from)?;
    Ok(signed)
}

/// Checks that a request carries the record that is due. Its acknowledgements and approvals may
/// differ from those that this node knows, but must be sufficient.
fn check_due_record(
    spec: &ChainSpec,
    due: &DueEpochRecord<'_>,
    request: Option<&Bytes>,
) -> Result<(), BlockRequestFault> {
    let number = due.signed_record.record.number;
    let signed = decode(spec, request.ok_or(BlockRequestFault::Missing(number))?)?;
    if signed.record != due.signed_record.record {
        return Err(BlockRequestFault::Other(number));
    }

    check_authority(spec, due, &signed)?;
    match signed.record.kind {
        RecordKind::Restart => {
            check_restart(&spec.chain, &spec.authorities, &signed)?;
            check_consent(&spec.chain, due.preceding_validator_set, &signed)
                .map_err(ChainRestartFault::from)?;
        }
        _ => check_acknowledgements(&spec.chain, &signed, due.preceding_validator_set)?,
    }
    if let Some(governing) = due.validators_of_adopted_block {
        check_governing_acknowledgements(&spec.chain, &signed, governing)?;
    }

    // Nodes serve the record from this block, so the block's copy must keep the owners' consent to
    // data loss. The exception is an adopted block that started the preceding epoch: the consent
    // then comes from the epoch before that one, which is not available here.
    let epoch = due.preceding_validator_set.epoch();
    let has_owners = due.preceding_validator_set.ownership().is_some();
    let locked_block_starts_epoch = signed
        .record
        .lost_epoch_handover
        .iter()
        .flat_map(|handover| &handover.seal_statements)
        .filter_map(|signed| signed.statement.lock.as_ref())
        .any(|lock| lock.locked_block_record_epoch == Some(epoch));
    if has_owners
        && !locked_block_starts_epoch
        && !spec.authorities.has_data_loss_consent(
            &spec.chain,
            &signed,
            due.preceding_validator_set,
        )
    {
        return Err(BlockRequestFault::LossNotAccepted(epoch));
    }
    Ok(())
}

/// Checks the requests of the block with `header`.
pub(super) fn check_requests(
    spec: &ChainSpec,
    governance: BlockMembership<'_>,
    header: &Header,
    requests: &[Bytes],
) -> Result<(), BlockRequestFault> {
    if requests.len() > MAX_REQUESTS {
        return Err(BlockRequestFault::Count(requests.len()));
    }

    if let Some(due) = &governance.record_due_in_block {
        return check_due_record(spec, due, requests.first());
    }
    for request in requests {
        check_request(spec, governance.validators, header, request)?;
    }
    Ok(())
}

/// Returns the requests for the block with `header`, chosen from those that its builder offers.
pub(super) fn select_requests(
    spec: &ChainSpec,
    governance: BlockMembership<'_>,
    header: &Header,
    mut offered: Vec<Bytes>,
) -> Vec<Bytes> {
    if let Some(due) = &governance.record_due_in_block {
        return vec![encode_record(due.signed_record)];
    }

    offered.retain(|request| check_request(spec, governance.validators, header, request).is_ok());
    offered.truncate(MAX_REQUESTS);
    offered
}
