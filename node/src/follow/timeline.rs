//! Detects that the chain has continued without this node's newest blocks, because of a restart or
//! a forced recovery below the node's head.
//!
//! The epoch record is validated as a peer would validate it. A follower then deletes nothing,
//! because its blocks may be the last copy of what the chain lost.

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
};

use anyhow::Context;
use axolotl_chain::Chain;
use axolotl_common::{
    Hash, Height, SignedRecord,
    abandonment::{Abandonment, BranchPoint},
    recovery::{
        AdoptedBlockExecution, AdoptedBlockFault, ChainRestartFault, DraftSignatureChecks,
        ExecutedAdoptedBlock, InvalidRecord, RecordRejection, RecordValidationError,
        validate_record,
    },
};
use axolotl_storage::DataDir;

/// The name under which a proven epoch record is stored in the data directory.
const ABANDONMENT_RECORD: &str = "abandoned";

/// The record that ended this node's timeline, once it is known.
#[derive(Default)]
pub(crate) struct TimelineAbandonment {
    /// A record that owners, offline keys or witnesses back. It is stored on disk, and the node
    /// stops following and refuses clients.
    independently_backed_record: OnceLock<Arc<SignedRecord>>,
    /// A record that only the authority signed, whose key may be stolen. The node still follows
    /// other upstreams, and forgets the record when it restarts.
    authority_only_record: OnceLock<Arc<SignedRecord>>,
}

impl TimelineAbandonment {
    /// Loads the proven record from the data directory, if one is stored.
    pub(super) fn open(data: &DataDir) -> anyhow::Result<Self> {
        let abandonment = Self::default();
        if let Some(bytes) = data.record(ABANDONMENT_RECORD)? {
            let signed = borsh::from_slice(&bytes)
                .context("cannot read the record that ended this node's timeline")?;
            abandonment
                .independently_backed_record
                .get_or_init(|| Arc::new(signed));
        }
        Ok(abandonment)
    }

    pub(crate) fn record(&self) -> Option<&Arc<SignedRecord>> {
        self.independently_backed_record
            .get()
            .or(self.authority_only_record.get())
    }

    /// Returns where the chain has left this node's timeline, unless only the authority says so.
    pub(crate) fn proven(&self) -> Option<Abandonment> {
        let record = &self.independently_backed_record.get()?.record;

        // A block that the record adopts may differ from this node's block at that height.
        let adopts_block = record
            .lost_epoch_handover
            .as_ref()
            .is_some_and(|handover| handover.finalizes_locked_base_block);
        let base = record
            .starts_after_height
            .0
            .saturating_sub(adopts_block.into());

        Some(Abandonment::Timeline(BranchPoint {
            epoch: record.number,
            base: Height(base),
        }))
    }

    pub(super) fn is_proven(&self) -> bool {
        self.independently_backed_record.get().is_some()
    }

    /// Returns whether one of an upstream's records contradicts the chain. Remembers the first
    /// record that does, and ignores records that prove nothing.
    pub(super) fn examine(
        &self,
        chain: &Chain,
        data: &DataDir,
        records: Vec<SignedRecord>,
    ) -> anyhow::Result<bool> {
        for signed in records {
            let validation_error = chain
                .recovery()
                .with_view(|view| validate_record(view, &signed, None, &BlocklessLedgerStub).err());
            let slot = match validation_error {
                Some(RecordValidationError::Rejected(RecordRejection::Conflict(_))) => {
                    data.write_record(ABANDONMENT_RECORD, &borsh::to_vec(&signed)?)?;
                    &self.independently_backed_record
                }
                Some(RecordValidationError::Rejected(RecordRejection::Invalid(why)))
                    if why == InvalidRecord::from(ChainRestartFault::ChainHasContinued) =>
                {
                    &self.authority_only_record
                }
                _ => continue,
            };

            let epoch = signed.record.number;
            let base = signed.record.starts_after_height;
            if slot.set(Arc::new(signed)).is_ok() {
                tracing::error!(%epoch, %base, "the chain continues without this node's newest blocks; see /readyz, and keep this data directory");
            }
            return Ok(true);
        }

        Ok(false)
    }
}

/// A stand-in for the ledger, to validate a record that comes without a block to execute.
struct BlocklessLedgerStub;

impl DraftSignatureChecks for BlocklessLedgerStub {}

impl AdoptedBlockExecution for BlocklessLedgerStub {
    type Executed = ();
    type Error = Infallible;

    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault> {
        Err(AdoptedBlockFault::Size(block.len()))
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<()>, RecordValidationError<Infallible>> {
        Err(AdoptedBlockFault::Size(block.len()).into())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use axolotl_common::membership::RecordKind;

    use super::*;

    #[test]
    fn a_follower_that_release_9baa8710_found_abandoned_stays_so() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        assert!(!TimelineAbandonment::open(&data).unwrap().is_proven());

        let fixture = "../tests/releases/abandoned-9baa8710.bin";
        let records = directory.path().join("records");
        fs::create_dir_all(&records).unwrap();
        fs::copy(fixture, records.join("abandoned")).unwrap();

        let abandonment = TimelineAbandonment::open(&data).unwrap();
        assert!(abandonment.is_proven());
        assert_eq!(
            abandonment.record().unwrap().record.kind,
            RecordKind::Restart
        );
    }
}
