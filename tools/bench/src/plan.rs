//! The load of a run: new accounts with what they need, and their signed transactions.

use std::{collections::HashMap, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256};
use anyhow::Context;
use axolotl_client::accounts::{Account, Fees, Signed};
use serde_json::json;

use super::{
    treasury::{Action, Treasury},
    workload::Scene,
};

/// Threads that sign.
const MAX_SIGNING_THREADS: usize = 8;

/// One signed transaction. Transaction `i` is from sender `i % senders`, in the order of nonces.
pub(super) struct Planned {
    pub(super) hash: B256,
    /// The request that sends it, without brackets around it; its id is the transaction's index.
    pub(super) request: Bytes,
}

/// All transactions of a run.
pub(super) struct Plan {
    pub(super) transactions: Vec<Planned>,
    pub(super) by_hash: HashMap<B256, usize>,
    pub(super) senders: Vec<Address>,
}

struct Signing {
    accounts: Vec<Account>,
    senders: Vec<Address>,
    scene: Scene,
    chain_id: u64,
    fees: Fees,
}

impl Signing {
    fn sign(&self, index: usize) -> Planned {
        let account = &self.accounts[index % self.accounts.len()];
        let nonce = (index / self.accounts.len()) as u64;
        let action = self.scene.action(&self.senders, index);
        let Signed { hash, raw } = action.sign(account, self.chain_id, nonce, self.fees);
        let request = json!({
            "jsonrpc": "2.0", "id": index, "method": "eth_sendRawTransaction", "params": [raw],
        });
        Planned {
            hash,
            request: request.to_string().into_bytes().into(),
        }
    }
}

impl Plan {
    /// Creates and funds `senders` accounts and signs `count` transactions; the senders take turns.
    ///
    /// # Errors
    /// As [`Treasury::send`].
    pub(super) async fn prepare(
        treasury: &mut Treasury,
        scene: &Scene,
        senders: usize,
        count: usize,
        progress: &dyn Fn(String),
    ) -> anyhow::Result<Self> {
        let accounts: Vec<Account> = (0..senders).map(|_| Account::random()).collect();
        let senders: Vec<Address> = accounts.iter().map(Account::address).collect();
        if count > 0 {
            progress(format!("funding {} senders", senders.len()));
            let each = scene.action(&senders, 0).max_cost(treasury.fees);
            let need = each * U256::from(count.div_ceil(senders.len()));
            let fund = |sender: &Address| Action::transfer(*sender, need);
            treasury.send(senders.iter().map(fund).collect()).await?;
            treasury.send(scene.equipment(&senders)).await?;
        }
        progress(format!("signing {count} transactions"));
        let signing = Signing {
            accounts,
            senders,
            scene: scene.clone(),
            chain_id: treasury.chain_id,
            fees: treasury.fees,
        };
        let signing = Arc::new(signing);
        let transactions = sign_all(&signing, count).await?;
        let hashes = transactions.iter().map(|planned| planned.hash);
        Ok(Self {
            by_hash: hashes.zip(0..).collect(),
            transactions,
            senders: signing.senders.clone(),
        })
    }
}

async fn sign_all(signing: &Arc<Signing>, count: usize) -> anyhow::Result<Vec<Planned>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = count.div_ceil(threads.min(MAX_SIGNING_THREADS)).max(1);
    let parts: Vec<_> = (0..count)
        .step_by(share)
        .map(|from| {
            let signing = Arc::clone(signing);
            let until = (from + share).min(count);
            tokio::task::spawn_blocking(move || {
                let range = from..until;
                range.map(|index| signing.sign(index)).collect::<Vec<_>>()
            })
        })
        .collect();
    let mut signed = Vec::with_capacity(count);
    for part in parts {
        signed.extend(part.await.context("a signing thread exited")?);
    }
    Ok(signed)
}
