use std::collections::BTreeMap;

use axolotl_common::Height;

use super::{Invariant, Traces};
use crate::sim::ledger::{Chain, Stored};

/// A transaction whose receipt was seen is in every chain at the end, in the block of the receipt. A node that took over
/// a state may lack the block, but not all of them do. A receipt can be seen as soon as one honest node has made the
/// block durable.
#[derive(Default)]
pub(crate) struct Acknowledged {
    receipts: BTreeMap<u64, Height>,
}

impl Invariant for Acknowledged {
    fn name(&self) -> &'static str {
        "acknowledged"
    }

    fn erased(&mut self, left: &Traces) {
        self.receipts.retain(|_, height| *height <= left.height);
    }

    fn stored(&mut self, _: usize, _: &Chain, block: &Stored) -> Result<(), String> {
        for transaction in &block.block.transactions {
            self.receipts
                .entry(*transaction)
                .or_insert(block.block.height);
        }
        Ok(())
    }

    fn end(&mut self, chains: &[(usize, &Chain)]) -> Result<(), String> {
        for (transaction, height) in &self.receipts {
            let has_block = |(_, chain): &(usize, &Chain)| chain.at(*height).is_some();
            let reaches = |(_, chain): &(usize, &Chain)| chain.height() >= *height;
            if chains.iter().any(reaches) && !chains.iter().any(has_block) {
                return Err(format!(
                    "the block of transaction {transaction}, acknowledged at {height}, is on no node"
                ));
            }
            for (node, chain) in chains {
                let there = match chain.at(*height) {
                    Some(stored) => stored.block.transactions.contains(transaction),
                    None => chain.height() < *height || chain.included.contains(transaction),
                };
                if !there {
                    return Err(format!(
                        "transaction {transaction}, acknowledged at {height}, is not on node {node}"
                    ));
                }
            }
        }
        Ok(())
    }
}
