//! The trivial ledger, as used for placing records.

use std::{cell::RefCell, collections::BTreeMap, convert::Infallible};

use axolotl_common::{
    ChainRef, EpochRecord, Hash, SignedRecord, ValidatorSet,
    recovery::{
        AdoptedBlockExecution, AdoptedBlockFault, ChainView, DraftSignatureChecks,
        ExecutedAdoptedBlock, RecordValidationError, RecoveryAssessment, RecoveryDraftError,
        ValidatorSets, check_acknowledgements, check_draft,
    },
};
use bytes::Bytes;

use super::ledger::{self, Block, Chain, authorities, chain_ref};

/// Cached results of the pure checks, which many nodes request with the same arguments.
#[derive(Debug, Default)]
pub(crate) struct Judged {
    drafts: RefCell<BTreeMap<Hash, Result<RecoveryAssessment, RecoveryDraftError>>>,
    acknowledged: RefCell<BTreeMap<Hash, Result<(), RecoveryDraftError>>>,
}

/// Executes the adopted block of a record on the head of a simulated chain.
pub(crate) struct Execution<'a> {
    pub(crate) chain: &'a Chain,
    pub(crate) judged: &'a Judged,
}

impl AdoptedBlockExecution for Execution<'_> {
    type Executed = Bytes;
    type Error = Infallible;

    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault> {
        Ok(ledger::hash(block))
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<Bytes>, RecordValidationError<Infallible>> {
        let decoded = Block::decode(block).ok_or_else(|| AdoptedBlockFault::Undecodable {
            detail: "no block".into(),
        })?;
        let valid = self.chain.check(&decoded);
        valid.map_err(|detail| AdoptedBlockFault::Invalid { detail })?;
        let set = |record: &EpochRecord| ValidatorSet::new(&chain_ref(), record, self.chain.rule);
        Ok(ExecutedAdoptedBlock {
            execution_result: Bytes::copy_from_slice(block),
            validators_of_record_in_block: decoded
                .record
                .as_ref()
                .map(|signed| set(&signed.record)),
        })
    }
}

impl DraftSignatureChecks for Execution<'_> {
    fn check_draft(
        &self,
        chain: &ChainRef,
        draft: &EpochRecord,
        sets: &ValidatorSets,
    ) -> Result<RecoveryAssessment, RecoveryDraftError> {
        let mut asked = borsh::to_vec(draft).unwrap();
        for set in sets.values() {
            asked.extend(set.record_hash().0);
        }
        let mut known = self.judged.drafts.borrow_mut();
        let judge = || check_draft(chain, draft, sets);
        known
            .entry(Hash::sha256(&asked))
            .or_insert_with(judge)
            .clone()
    }

    fn check_acknowledgements(
        &self,
        chain: &ChainRef,
        signed: &SignedRecord,
        old: &ValidatorSet,
    ) -> Result<(), RecoveryDraftError> {
        let mut asked = borsh::to_vec(signed).unwrap();
        asked.extend(old.record_hash().0);
        let mut known = self.judged.acknowledged.borrow_mut();
        let judge = || check_acknowledgements(chain, signed, old);
        known
            .entry(Hash::sha256(&asked))
            .or_insert_with(judge)
            .clone()
    }
}

impl Chain {
    /// Returns the view of the chain for placing records.
    pub(crate) fn with_view<T>(&self, look: impl FnOnce(&ChainView<'_>) -> T) -> T {
        look(&ChainView {
            chain: &chain_ref(),
            authorities: authorities(),
            head_height: self.height(),
            head_hash: self.head(),
            validators: &self.set,
            previous_validators: self.previous.as_deref(),
            recent_validator_sets: &self.sets,
            block_hash_at: &|height| self.at(height).map(|stored| stored.hash),
        })
    }
}
