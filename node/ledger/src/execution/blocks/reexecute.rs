//! Executes a final block again, to learn its receipts, or the addresses and slots behind the
//! hashed keys that it adds to the state.

use std::collections::BTreeSet;

use super::{
    compare_headers,
    run::{Key, Run},
};
use crate::{
    block::Block,
    execution::{
        ExecutionError, InvalidBlock, RequestFault, Unlimited, evm::EvmRejection,
        schedules::Schedules,
    },
    genesis::ChainSpec,
    receipts::Receipt,
    state::{FlatState, StateDiff},
};

/// The result of [`reexecute_block`].
#[derive(Debug)]
pub struct Reexecuted {
    /// The block's changes, with stale storage roots.
    pub diff: StateDiff,
    /// At least the accounts and slots that the block creates.
    pub created: BTreeSet<Key>,
    /// Its receipts, not yet compared with the header.
    pub receipts: Vec<Receipt>,
}

/// Executes a final block on its parent's state. No trie is read or updated, and the block's record
/// is not verified again.
///
/// # Errors
/// When the state cannot be read, a transaction is invalid, or the gas used differs from the
/// header.
pub fn reexecute_block(
    spec: &ChainSpec,
    block: &Block,
    state: &dyn FlatState,
) -> Result<Reexecuted, ExecutionError> {
    let header = &block.header;
    let schedules = Schedules::read(spec, state)?;
    let rules = schedules.rules_of(spec, header)?;
    let writes = schedules
        .writes(spec, header.number, &block.requests)
        .map_err(|fault| InvalidBlock::from(RequestFault::from(fault)))?;

    let mut run = Run::start(spec, (header, rules), state, &Unlimited)?;
    for (index, tx) in block.transactions.iter().enumerate() {
        // If a transaction is left out because of its logs, the check of the gas used fails below.
        run.transact(tx).map_err(|refusal| match refusal {
            EvmRejection::Transaction(why) => {
                let hash = tx.hash();
                let why = Box::new(why);
                ExecutionError::Invalid(InvalidBlock::Transaction { index, hash, why })
            }
            EvmRejection::State(error) => ExecutionError::State(error),
            EvmRejection::Interrupted => ExecutionError::Interrupted,
        })?;
    }

    let run = run.suspend().pay_miner(state, header.beneficiary)?;
    let mut expected = header.clone();
    expected.gas_used = run.gas_used;
    compare_headers(header, &expected)?;

    let mut diff = run.state.diff();
    let mut created = run.state.created();
    for write in writes {
        created.extend(write.keys());
        write.apply(state, &mut diff)?;
    }
    Ok(Reexecuted {
        diff,
        created,
        receipts: run.receipts,
    })
}
