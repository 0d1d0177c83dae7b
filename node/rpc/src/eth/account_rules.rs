//! Asks the chain's account rules before a client's transaction enters the pool.
//!
//! Nobody pays for the check of a transaction that is then refused, and a rule may burn all its
//! gas. So that gas is limited for each sender. Where gas is free, new senders cost nothing either,
//! so it is also limited for each client, as long as its senders are new to the chain.

use std::{
    collections::HashMap,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::Address;
use axolotl_jsonrpc::reasons::TOO_MANY_REFUSALS;
use axolotl_ledger::{Role, Transaction, execution::MAX_RULE_GAS};
use axolotl_shares::ClientPath;
use axolotl_txpool::SenderState;

use super::send::refused;
use crate::{call::RpcCall, error::RpcError};

/// Time after which unpaid gas is forgotten. That also bounds the memory for it.
const WINDOW: Duration = Duration::from_secs(1);

/// Unpaid gas of a sender in a window: three refusals by the slowest rule, and dozens by a usual one.
const MAX_GAS_OF_SENDER: u64 = 3 * MAX_RULE_GAS;

/// The same for a client.
const MAX_GAS_OF_CLIENT: u64 = 20 * MAX_RULE_GAS;

/// The same for all clients behind one connection's address, which can make up any number of them.
const MAX_GAS_OF_ADDRESS: u64 = 100 * MAX_RULE_GAS;

/// What a check costs beside the rule's own gas: about as much time as this much gas buys.
const OVERHEAD_GAS: u64 = 10_000;

/// Whose transactions have caused checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Origin {
    Sender(Address),
    Client(ClientPath),
    /// All clients behind the first hop of this path.
    Address(ClientPath),
}

/// The gas of the checks of refused transactions in the current window.
#[derive(Debug, Default)]
pub(crate) struct UnpaidGas {
    window_ends_at: Option<Instant>,
    by_origin: HashMap<Origin, u64>,
}

impl UnpaidGas {
    fn add(&mut self, now: Instant, sender: Address, client: ClientPath, gas: u64) {
        if !self.is_current(now) {
            self.window_ends_at = Some(now + WINDOW);
            self.by_origin.clear();
        }

        let address = Origin::Address(client.prefix(1));
        for origin in [Origin::Sender(sender), Origin::Client(client), address] {
            *self.by_origin.entry(origin).or_default() += gas + OVERHEAD_GAS;
        }
    }

    /// Returns whether the next transaction of a sender must wait for the next window.
    fn is_over_limit(
        &self,
        now: Instant,
        sender: Address,
        is_new: bool,
        client: ClientPath,
    ) -> bool {
        let has_used = |origin, limit| self.by_origin.get(&origin).is_some_and(|gas| *gas >= limit);
        let is_client_over = has_used(Origin::Client(client), MAX_GAS_OF_CLIENT)
            || has_used(Origin::Address(client.prefix(1)), MAX_GAS_OF_ADDRESS);

        self.is_current(now)
            && (has_used(Origin::Sender(sender), MAX_GAS_OF_SENDER) || (is_new && is_client_over))
    }

    fn is_current(&self, now: Instant) -> bool {
        self.window_ends_at.is_some_and(|end| now < end)
    }
}

/// Checks a transaction against the account rules, and returns the gas that this took. One that
/// the pool is going to refuse anyway passes without a check.
///
/// # Errors
/// When the rules refuse it, or too many before it.
pub(super) fn check(
    rpc: &RpcCall,
    tx: &Transaction,
    sender: SenderState,
) -> Result<Option<u64>, RpcError> {
    let txpool = &rpc.context.txpool;
    if !txpool.has_account_rules() || !txpool.passes_first_checks(tx, sender) {
        return Ok(None);
    }

    let is_new = sender.nonce == 0 && sender.balance.is_zero();
    let is_exempt = sender.role == Role::Administrator;
    let unpaid = rpc.unpaid_rule_gas.lock();
    if !is_exempt && unpaid.is_over_limit(Instant::now(), tx.sender(), is_new, rpc.caller.client) {
        txpool.count_refusal(TOO_MANY_REFUSALS);
        let message = "the account rules have refused too many transactions of this sender or client; retry in a second";
        return Err(RpcError::limit(message.to_owned()).because(TOO_MANY_REFUSALS));
    }
    drop(unpaid);

    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_s = now.map_or(0, |since| since.as_secs());
    let Some(check) = rpc.chain().check_account_rules(tx, now_s) else {
        return Ok(None);
    };
    if let Err(refusal) = check.verdict {
        note_unpaid(rpc, tx.sender(), Some(check.gas_used));
        txpool.count_refusal(refusal.code());
        return Err(refused(refusal));
    }
    Ok(Some(check.gas_used))
}

/// Records the gas of a check, if there was one, whose transaction did not enter the pool.
pub(super) fn note_unpaid(rpc: &RpcCall, sender: Address, gas: Option<u64>) {
    if let Some(gas) = gas {
        let mut unpaid = rpc.unpaid_rule_gas.lock();
        unpaid.add(Instant::now(), sender, rpc.caller.client, gas);
    }
}

#[cfg(test)]
mod tests;
