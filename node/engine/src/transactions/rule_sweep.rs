//! Drops waiting transactions that the account rules no longer allow.
//!
//! A rule may read any state, so no block shows that it has changed. The leader drops what it
//! refuses while it builds. Without this task, every other node would keep those transactions: they
//! would block their nonces, and a sender who asks there would never learn of the refusal.

use std::time::Duration;

use alloy_primitives::Address;
use axolotl_chain::Chain;
use axolotl_ledger::execution::MAX_RULE_GAS;
use axolotl_txpool::TxPool;

use crate::engine::unix_now_s;

/// Pause between two steps. On a chain without rules, a step reads one flag.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Gas after which a step ends: some milliseconds for usual rules.
const STEP_GAS: u64 = 40 * MAX_RULE_GAS;

/// Most transactions of a step.
const STEP_TRANSACTIONS: usize = 512;

/// Where the sweep is in the pool.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RuleSweep {
    /// Sender and nonce from which the next step goes on.
    next: (Address, u64),
    /// The pool's newest arrival at the last step. A later one may come from a peer that has a block
    /// which this node lacks, and is usually in a block before the next step.
    settled_arrival: u64,
}

impl RuleSweep {
    /// Checks the next transactions.
    pub(super) fn step(self, chain: &Chain, txpool: &TxPool) -> Self {
        let settled_arrival = txpool.newest_arrival();
        let waiting = txpool.waiting_since(self.settled_arrival, self.next, STEP_TRANSACTIONS + 1);

        let mut gas_used = 0;
        for (count, tx) in waiting.iter().enumerate() {
            if count == STEP_TRANSACTIONS || gas_used >= STEP_GAS {
                let next = (tx.sender(), tx.nonce());
                return Self {
                    next,
                    settled_arrival,
                };
            }

            let Some(check) = chain.check_account_rules(tx, unix_now_s()) else {
                continue;
            };
            gas_used += check.gas_used;
            if check.verdict.is_err() {
                txpool.drop_not_permitted(&tx.hash());
            }
        }

        Self {
            settled_arrival,
            ..Self::default()
        }
    }
}

/// Sweeps the pool for as long as the runtime runs.
pub(super) async fn run(chain: Chain, txpool: TxPool) {
    let mut sweep = RuleSweep::default();
    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        if !txpool.has_account_rules() || txpool.is_empty() {
            continue;
        }

        let chain = chain.clone();
        let txpool = txpool.clone();
        match tokio::task::spawn_blocking(move || sweep.step(&chain, &txpool)).await {
            Ok(advanced) => sweep = advanced,
            Err(_) => return,
        }
    }
}
