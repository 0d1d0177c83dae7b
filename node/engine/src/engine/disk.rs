//! Reads the evidence that a data directory holds, for the decision at startup.

use axolotl_chain::Chain;
use axolotl_common::CommitCertificate;
use axolotl_consensus::{Amnesia, DiskEvidence, LogRecord, Startup, agent::Unfitness};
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
    /// The highest certificate that the registry knows, unverified.
    pub certified: Option<CommitCertificate>,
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
            records,
            holes,
            reached: chain.logged_height(),
            amnesia: amnesia.unwrap_or_default(),
        };
        Ok(Self {
            evidence,
            unfit,
            certified: None,
        })
    }

    /// Decides for the chain's present head.
    pub fn decide(&self, chain: &Chain) -> Startup {
        Startup::decide(
            &chain.spec().chain,
            &next_start(chain),
            &self.evidence,
            self.certified.as_ref(),
        )
    }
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
