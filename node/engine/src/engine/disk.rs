//! Reads what the previous run left in the data directory, for the [`StartupDecision`]. Also
//! repairs damaged blocks from their copies in the consensus log.

use std::path::Path;

use axolotl_chain::{Chain, StorageError};
use axolotl_common::{FrontierProofs, Height, SignedRecord, ValidatorSet};
use axolotl_consensus::{
    KnownConsensusLogLosses, LogEntry, LogRecord, StartupAction, StartupDecision, StartupDiskState,
    agent::UnfitToVoteReason, proven_block,
};
use axolotl_ledger::{Block, block::has_record, peek_header};
use axolotl_storage::{
    ConsensusLog, DataDir,
    data_dir::{CONFLICT_RECORD, DataDirError},
};

use super::{EngineError, next_height_start};

/// Name of the file in the data directory that holds the [`KnownConsensusLogLosses`]. It exists only while the
/// consensus log is known to have lost something.
const AMNESIA_RECORD: &str = "amnesia";

/// Everything that consensus must know at startup about this node's past.
#[derive(Clone, Debug)]
pub struct PreviousRunState {
    /// What the files in the data directory hold.
    pub disk_state: StartupDiskState,
    /// Why this volume must never vote again.
    pub volume_unfit_reason: Option<UnfitToVoteReason>,
    /// The registry's proofs of the frontier, not yet verified.
    pub unverified_frontier_proofs: FrontierProofs,
    /// Whether the registry forbids this node to vote, because its disk seems to be an old copy.
    pub is_voting_forbidden_as_old_copy: bool,
}

impl PreviousRunState {
    /// Reads the consensus log from the head's height on, the last seal, and any stored reason not
    /// to vote. The caller adds what the registry reports.
    ///
    /// # Errors
    /// If a file operation fails. Damage to the log is no error, but part of the result.
    pub fn read(
        data_dir: &DataDir,
        log: &ConsensusLog,
        chain: &Chain,
    ) -> Result<Self, EngineError> {
        let recent_records = log.records_from(chain.head().height())?;
        let last_seal = log.kept();

        // Decode the records. A `None` marks a damaged part of the log, so note where it lies.
        let mut log_records = Vec::new();
        let mut log_holes = Vec::new();
        for record in recent_records
            .iter()
            .map(Option::as_ref)
            .chain(last_seal.map(Some))
        {
            match record {
                Some(record) => log_records.push(LogRecord::decode(&record.payload)?),
                None => log_holes.push(log_records.len()),
            }
        }

        let stored_amnesia = read_amnesia(data_dir)?;
        let volume_unfitness = if !data_dir.log_matches_volume() {
            Some(UnfitToVoteReason::MissingLog)
        } else if log.has_lost_pinned() || stored_amnesia.is_none() {
            // The node has lost either its seal (its promise to stop voting in an epoch) or the
            // file that lists which votes its log has lost. It cannot know where voting is safe.
            Some(UnfitToVoteReason::DamagedLog)
        } else {
            data_dir
                .record(CONFLICT_RECORD)?
                .map(|detail| UnfitToVoteReason::Conflict {
                    detail: String::from_utf8_lossy(&detail).into_owned(),
                })
        };

        let evidence = StartupDiskState {
            key: data_dir.key().public(),
            volume: data_dir.volume_id(),
            epoch_records: activated_records(chain, chain.head().height(), &log_records)?,
            log_records,
            unreadable_log_positions: log_holes,
            highest_block_ever_held: chain.logged_height(),
            persisted_log_losses: stored_amnesia.unwrap_or_default(),
        };
        Ok(Self {
            disk_state: evidence,
            volume_unfit_reason: volume_unfitness,
            unverified_frontier_proofs: FrontierProofs::default(),
            is_voting_forbidden_as_old_copy: false,
        })
    }

    /// Decides how the node continues from the chain's current head.
    pub fn decide(&self, chain: &Chain) -> StartupDecision {
        let mut decision = StartupDecision::decide(
            &chain.spec().chain,
            &next_height_start(chain),
            &self.disk_state,
            &self.unverified_frontier_proofs.highest_certificates,
        );

        // If the head block is damaged on disk, wait for sync to fetch it again. The node needs
        // that block's commit certificate to detect whether its consensus log was truncated.
        if decision.action == StartupAction::StartConsensus && chain.repairs().has_lost_head() {
            decision.action = StartupAction::AwaitSync;
        }
        decision
    }
}

/// Reads what the consensus log is known to have lost. Returns `None` if that file is damaged.
fn read_amnesia(data_dir: &DataDir) -> Result<Option<KnownConsensusLogLosses>, DataDirError> {
    match data_dir.record(AMNESIA_RECORD) {
        Ok(None) => Ok(Some(KnownConsensusLogLosses::default())),
        Ok(Some(bytes)) => Ok(borsh::from_slice(&bytes).ok()),
        Err(DataDirError::Damaged { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the recovery, forced and restart records that this node had put into force, from
/// `from_height` on.
///
/// The first block of such an epoch carries its record. So a record whose own file is lost is still
/// found, if the consensus log holds that block.
fn activated_records(
    chain: &Chain,
    from_height: Height,
    log: &[LogRecord],
) -> Result<Vec<SignedRecord>, StorageError> {
    let records_in_logged_blocks = log.iter().filter_map(|log_record| {
        let LogEntry::Block { bytes, .. } = &log_record.entry else {
            return None;
        };
        if !peek_header(bytes).is_ok_and(|header| has_record(&header)) {
            return None;
        }

        let block = Block::decode(bytes, chain.spec().chain.id, &|_| None).ok()?;
        let signed = block.record()?;
        // Keep only a record that was already in force when its block was proposed. A record for a
        // later epoch is a planned validator change that had not yet taken effect.
        (signed.record.number == log_record.epoch).then_some(signed)
    });

    let stored_records = chain.recovery().records_since(from_height)?;
    Ok(stored_records
        .into_iter()
        .chain(records_in_logged_blocks)
        .collect())
}

/// Repairs damaged blocks at or below the head from the consensus log. A block can be repaired if
/// the log proves it final, and its parent's state is still there to compute the receipts again.
///
/// The log and the state history both drop old heights as the chain grows. So call this before
/// consensus starts, and before asking peers for the blocks.
///
/// # Errors
/// If the disk fails.
pub fn repair_from_log(chain: &Chain, consensus_dir: &Path) -> Result<(), StorageError> {
    let damaged_heights = chain.repairs().subscribe_damaged().borrow().clone();
    let lowest_executable = chain.oldest_state().next();
    let Some(&first_repairable) = damaged_heights.range(lowest_executable..).next() else {
        return Ok(());
    };

    // Skip unreadable records: the consensus log may be damaged too, or may be written to during
    // this read. That is safe, because every block taken from the log is verified.
    let log: Vec<_> = ConsensusLog::read_all(consensus_dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|record| {
            record.height >= first_repairable && damaged_heights.contains(&record.height)
        })
        .filter_map(|record| LogRecord::decode(&record.payload).ok())
        .collect();
    let epoch_records = activated_records(chain, first_repairable, &log)?;

    for &height in damaged_heights.range(first_repairable..) {
        let Some(validators) = validators_of_height(chain, height, &epoch_records) else {
            continue;
        };
        let chain_ref = &chain.spec().chain;
        let Some((proof, bytes)) =
            proven_block(chain_ref, &validators, height, &log, &epoch_records)
        else {
            continue;
        };
        let Some(replacement) = chain.repairs().recreate_receipts(bytes.into(), proof) else {
            continue;
        };

        match chain.repairs().repair(height, &replacement) {
            Ok(()) => {
                tracing::info!(%height, "a damaged block was replaced from the consensus log");
            }
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "the consensus log holds no valid replacement for a damaged block"
                );
            }
        }
    }
    Ok(())
}

/// Returns the validators of a height whose block is damaged. If any of `epoch_records` take effect
/// at that height, the newest of them names the validators.
fn validators_of_height(
    chain: &Chain,
    height: Height,
    epoch_records: &[SignedRecord],
) -> Option<ValidatorSet> {
    let spec = chain.spec();
    let record_starting_here = epoch_records
        .iter()
        .filter(|signed| signed.record.starts_after_height.next() == height)
        .max_by_key(|signed| signed.record.number);

    match record_starting_here {
        Some(signed) => Some(ValidatorSet::new(
            &spec.chain,
            &signed.record,
            spec.genesis.axolotl().quorum_rule,
        )),
        None => chain.epochs().validators_at(height).ok(),
    }
}

/// Durably stores what the consensus log has lost, or removes the file if nothing is lost any more.
pub(super) fn persist_amnesia(
    data_dir: &DataDir,
    amnesia: KnownConsensusLogLosses,
) -> Result<(), DataDirError> {
    if amnesia == KnownConsensusLogLosses::default() {
        tracing::info!(
            "no validator holds a vote of this node that its log lacks; it is fit to vote again"
        );
        return data_dir.remove_record(AMNESIA_RECORD).map(drop);
    }

    let bytes = borsh::to_vec(&amnesia).expect("writing to a Vec does not fail");
    data_dir.write_record(AMNESIA_RECORD, &bytes)
}
