//! Whether the chain has left this node's blocks, by a restart or a forced recovery below its head.
//!
//! The record is judged as a peer would judge it. A follower then only reports: its blocks may be the last copy of what was lost.

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
};

use anyhow::Context;
use axolotl_chain::Chain;
use axolotl_common::{
    Hash, SignedRecord,
    recovery::{
        AdoptedBlockExecution, AdoptedBlockFault, ChainRestartFault, DraftSignatureChecks,
        ExecutedAdoptedBlock, InvalidRecord, RecordRejection, RecordValidationError,
        validate_record,
    },
};
use axolotl_storage::DataDir;

/// Name of the small record in the data directory.
const RECORD: &str = "abandoned";

/// The record that ended this node's timeline, once it is known.
#[derive(Default)]
pub(crate) struct Abandonment {
    /// Owners, offline keys or witnesses stand behind it. It is stored, and ends following.
    proven: OnceLock<Arc<SignedRecord>>,
    /// The authority alone signed it, whose key may be stolen. Other upstreams are still followed, and a restart forgets it.
    alleged: OnceLock<Arc<SignedRecord>>,
}

impl Abandonment {
    pub(super) fn open(data: &DataDir) -> anyhow::Result<Self> {
        let known = Self::default();
        if let Some(bytes) = data.record(RECORD)? {
            let signed = borsh::from_slice(&bytes)
                .context("cannot read the record that ended this node's timeline")?;
            known.proven.get_or_init(|| Arc::new(signed));
        }
        Ok(known)
    }

    pub(crate) fn record(&self) -> Option<&Arc<SignedRecord>> {
        self.proven.get().or(self.alleged.get())
    }

    pub(super) fn is_proven(&self) -> bool {
        self.proven.get().is_some()
    }

    /// Returns whether one of an upstream's records contradicts the chain. Those that prove nothing are ignored.
    pub(super) fn examine(
        &self,
        chain: &Chain,
        data: &DataDir,
        records: Vec<SignedRecord>,
    ) -> anyhow::Result<bool> {
        for signed in records {
            let kept = match chain
                .recovery()
                .with_view(|view| validate_record(view, &signed, None, &WithoutBlocks).err())
            {
                Some(RecordValidationError::Rejected(RecordRejection::Conflict(_))) => {
                    data.write_record(RECORD, &borsh::to_vec(&signed)?)?;
                    &self.proven
                }
                Some(RecordValidationError::Rejected(RecordRejection::Invalid(why)))
                    if why == InvalidRecord::from(ChainRestartFault::ChainHasContinued) =>
                {
                    &self.alleged
                }
                _ => continue,
            };
            let (epoch, base) = (signed.record.number, signed.record.base_height);
            if kept.set(Arc::new(signed)).is_ok() {
                tracing::error!(%epoch, %base, "the chain continues without this node's newest blocks; see /readyz, and keep this data directory");
            }
            return Ok(true);
        }
        Ok(false)
    }
}

/// The ledger for a record that comes without a block, and so has none to execute.
struct WithoutBlocks;

impl DraftSignatureChecks for WithoutBlocks {}

impl AdoptedBlockExecution for WithoutBlocks {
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
