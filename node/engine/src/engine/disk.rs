//! Reads the evidence that a data directory holds, for the decision at startup, and regains blocks from its consensus log.

use std::path::Path;

use axolotl_chain::{Chain, StorageError};
use axolotl_common::{FrontierProofs, Height, SignedRecord, ValidatorSet};
use axolotl_consensus::{
    Amnesia, DiskEvidence, LogEntry, LogRecord, StartupAction, StartupDecision, agent::Unfitness,
    proven_block,
};
use axolotl_ledger::{Block, block::has_record, peek_header};
use axolotl_storage::{
    ConsensusLog, DataDir,
    data_dir::{CONFLICT_RECORD, DataDirError},
};

use super::{EngineError, next_start};

/// Name of the small record with the [`Amnesia`]. A fit node has none.
const AMNESIA_RECORD: &str = "amnesia";

/// What consensus takes over from the previous run.
#[derive(Clone, Debug)]
pub struct PreviousRun {
    /// What the files show.
    pub evidence: DiskEvidence,
    /// Why this volume must never vote again.
    pub unfit: Option<Unfitness>,
    /// What the registry has shown, unverified.
    pub proofs: FrontierProofs,
    /// Whether the registry holds this validator as an old copy.
    pub is_held: bool,
}

impl PreviousRun {
    /// Reads the last seal, and the log from the head's height on.
    ///
    /// # Errors
    /// When a file operation fails. Damage to the log is part of the result.
    pub fn read(data: &DataDir, log: &ConsensusLog, chain: &Chain) -> Result<Self, EngineError> {
        let (mut records, mut holes) = (Vec::new(), Vec::new());
        let stored = log.records_from(chain.head().height())?;
        for record in stored
            .iter()
            .map(Option::as_ref)
            .chain(log.kept().map(Some))
        {
            match record {
                Some(record) => records.push(LogRecord::decode(&record.bytes)?),
                None => holes.push(records.len()),
            }
        }
        let amnesia = match data.record(AMNESIA_RECORD) {
            Ok(None) => Some(Amnesia::default()),
            Ok(Some(bytes)) => borsh::from_slice(&bytes).ok(),
            Err(DataDirError::Damaged { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let unfit = if !data.log_matches_volume() {
            Some(Unfitness::MissingLog)
        } else if log.has_lost_kept() || amnesia.is_none() {
            Some(Unfitness::DamagedLog)
        } else {
            data.record(CONFLICT_RECORD)?
                .map(|why| Unfitness::Conflict {
                    detail: String::from_utf8_lossy(&why).into_owned(),
                })
        };
        let evidence = DiskEvidence {
            key: data.key().public(),
            volume: data.volume_id(),
            epoch_records: own_epochs(chain, chain.head().height(), &records)?,
            log_records: records,
            log_holes: holes,
            highest_block_ever_held: chain.logged_height(),
            stored_amnesia: amnesia.unwrap_or_default(),
        };
        Ok(Self {
            evidence,
            unfit,
            proofs: FrontierProofs::default(),
            is_held: false,
        })
    }

    /// Decides for the chain's present head.
    pub fn decide(&self, chain: &Chain) -> StartupDecision {
        let mut startup = StartupDecision::decide(
            &chain.spec().chain,
            &next_start(chain),
            &self.evidence,
            &self.proofs.certificates,
        );
        // The node could not notice a short consensus log without the head's certificate.
        if startup.action == StartupAction::StartConsensus && chain.repairs().has_lost_head() {
            startup.action = StartupAction::AwaitSync;
        }
        startup
    }
}

/// Returns the recovery, forced and restart records that this node had put into force from a height on. One whose file is lost is
/// still in the first block of its epoch, if the node has logged that.
fn own_epochs(
    chain: &Chain,
    base: Height,
    log: &[LogRecord],
) -> Result<Vec<SignedRecord>, StorageError> {
    let carried = log.iter().filter_map(|record| match &record.entry {
        LogEntry::Block { bytes, .. }
            if peek_header(bytes).is_ok_and(|header| has_record(&header)) =>
        {
            let signed = Block::decode(bytes, chain.spec().chain.id, &|_| None)
                .ok()?
                .record()?;
            (signed.record.number == record.epoch).then_some(signed)
        }
        _ => None,
    });
    Ok(chain
        .recovery()
        .records_since(base)?
        .into_iter()
        .chain(carried)
        .collect())
}

/// Repairs the damaged blocks up to the head that the consensus log proves, and whose receipts can be computed again. Both the log
/// and the state history move on, so this comes before consensus starts, and before peers are asked.
///
/// # Errors
/// When the disk fails.
pub fn repair_from_log(chain: &Chain, consensus_dir: &Path) -> Result<(), StorageError> {
    let damaged = chain.repairs().damaged().borrow().clone();
    let Some(&first) = damaged.range(chain.oldest_state().next()..).next() else {
        return Ok(());
    };
    // The log may be written meanwhile, and may be damaged too: what can be read is verified.
    let readable = ConsensusLog::read_all(consensus_dir)
        .into_iter()
        .flatten()
        .flatten();
    let wanted =
        readable.filter(|record| record.height >= first && damaged.contains(&record.height));
    let log: Vec<_> = wanted
        .filter_map(|record| LogRecord::decode(&record.bytes).ok())
        .collect();
    let (spec, epochs) = (chain.spec(), own_epochs(chain, first, &log)?);
    for &height in damaged.range(first..) {
        let begun = epochs
            .iter()
            .filter(|signed| signed.record.base_height.next() == height)
            .max_by_key(|signed| signed.record.number);
        let validators = match begun {
            Some(signed) => Ok(ValidatorSet::new(
                &spec.chain,
                &signed.record,
                spec.genesis.axolotl().quorum,
            )),
            None => chain.epochs().validators_at(height),
        };
        let proven = validators
            .ok()
            .and_then(|validators| proven_block(&spec.chain, &validators, height, &log, &epochs));
        let Some(replacement) =
            proven.and_then(|(proof, bytes)| chain.repairs().with_receipts(bytes.into(), proof))
        else {
            continue;
        };
        match chain.repairs().repair(height, &replacement) {
            Ok(()) => {
                tracing::info!(%height, "a damaged block was replaced from the consensus log");
            }
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the consensus log holds no valid replacement for a damaged block");
            }
        }
    }
    Ok(())
}

/// Stores what the log has lost; durable when this returns.
pub(super) fn remember(data: &DataDir, amnesia: Amnesia) -> Result<(), DataDirError> {
    if amnesia == Amnesia::default() {
        tracing::info!(
            "no validator holds a vote of this node that its log lacks; it is fit to vote again"
        );
        return data.remove_record(AMNESIA_RECORD).map(drop);
    }
    let bytes = borsh::to_vec(&amnesia).expect("writing to a Vec does not fail");
    data.write_record(AMNESIA_RECORD, &bytes)
}
