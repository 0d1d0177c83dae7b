//! On a gas-free chain, a flood from one address shuts out no other.
//!
//! `followers::parity` runs the flood of countless accounts at gateways and followers.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, U256};
use anyhow::{Context, bail, ensure};
use axolotl_client::{
    accounts::{Eip1559Fees, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_common::limits::TRANSACTION_GAS_CAP;
use axolotl_test_ledger::hostile::{self, Row};
use axolotl_tests::{Cluster, Timers, wait};
use serde_json::{Value, json};

use super::DEADLINE;

const FREE: Eip1559Fees = Eip1559Fees {
    max_fee_per_gas: 0,
    max_priority_fee_per_gas: 0,
};
const OTHER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
const SEND: &str = "eth_sendRawTransaction";
const BATCH: usize = 200;
/// Has code that loops until its gas is used up: JUMPDEST PUSH0 JUMP.
const SPINNER: Address = Address::repeat_byte(0x51);
/// Gas of each call of it. Blocks then take fewer than two cores can admit, so the pool stays full.
const SPIN_GAS: u64 = 500_000;

pub(crate) fn spin() -> TxEip1559 {
    TxEip1559 {
        gas_limit: SPIN_GAS,
        to: SPINNER.into(),
        ..TxEip1559::default()
    }
}

/// Returns a call that takes longer to execute than an ordinary block may.
fn heavy_row() -> anyhow::Result<Row> {
    let mut rows = hostile::rows(TRANSACTION_GAS_CAP).into_iter();
    rows.find(|row| row.name == "P-256 verification")
        .context("no such row")
}

/// Sends batches of `call` for ever, each from `accounts` in turn, or with a new account for each transaction if there are none.
async fn flood(
    target: &JsonRpcClient,
    call: &TxEip1559,
    accounts: &[SigningAccount],
    refused: &AtomicUsize,
) -> anyhow::Result<()> {
    let chain_id = target.chain_id().await?;
    let signed = |account: &SigningAccount, nonce| {
        let call = TxEip1559 {
            chain_id,
            nonce,
            ..call.clone()
        };
        json!([account.sign(call).raw])
    };
    let (mut nonces, mut turn) = (vec![0; accounts.len()], 0);
    loop {
        let sender = turn % accounts.len().max(1);
        let sign = |step| match accounts.get(sender) {
            Some(account) => signed(account, nonces[sender] + step),
            None => signed(&SigningAccount::random(), 0),
        };
        let calls: Vec<Value> = (0..BATCH as u64).map(sign).collect();
        let answers = target.batch(SEND, &calls).await?;
        refused.fetch_add(
            answers.iter().filter(|answer| is_full(answer)).count(),
            Relaxed,
        );
        if let Some(nonce) = nonces.get_mut(sender) {
            *nonce += answers.iter().take_while(|answer| !is_full(answer)).count() as u64;
        }
        turn += 1;
    }
}

fn is_full(answer: &Result<Value, RpcError>) -> bool {
    matches!(answer, Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "full")
}

/// Sends a hundred transfers from another address while the flood is refused. Returns their sender.
async fn newcomer(url: &str, refused: &AtomicUsize) -> anyhow::Result<SigningAccount> {
    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .local_address(OTHER_ADDRESS);
    let target = JsonRpcClient::with_http_client(http.build()?, url)?;
    let (account, chain_id) = (SigningAccount::random(), target.chain_id().await?);
    for tens in 0..10 {
        let before = refused.load(Relaxed);
        wait::until("the flood to be refused", DEADLINE, async || {
            ensure!(refused.load(Relaxed) > before + 2 * BATCH, "not yet");
            Ok(())
        })
        .await?;
        for nonce in 10 * tens..10 * (tens + 1) {
            let signed = account.transfer(chain_id, nonce, account.address(), U256::ZERO, FREE);
            target.send_raw(&signed.raw).await?;
        }
    }
    Ok(account)
}

/// Starts a gas-free chain with the contracts that floods call.
pub(crate) async fn start_free_chain() -> anyhow::Result<Cluster> {
    let heavy = hostile::alloc(&[heavy_row()?], 1);
    Cluster::start_with_template(1, Timers::Production, |template| {
        let timing = json!({ "minBlockIntervalMs": 250 });
        template["axolotl"] = json!({ "baseFeeFloor": 0, "timing": timing, "development": true });
        template["alloc"][SPINNER.to_string()] = json!({ "balance": "0x0", "code": "0x5b5f56" });
        for (address, account) in heavy {
            template["alloc"][address] = account;
        }
    })
    .await
}

/// Checks that a newcomer's transfers become final, although a [`flood`] goes to the same URL.
pub(crate) async fn others_get_in_at(
    url: &str,
    call: &TxEip1559,
    accounts: &[SigningAccount],
) -> anyhow::Result<()> {
    let target = JsonRpcClient::new(url, DEADLINE)?;
    let refused = AtomicUsize::new(0);
    let account = tokio::select! {
        ended = flood(&target, call, accounts, &refused) => bail!("the flood ended: {ended:?}"),
        account = newcomer(url, &refused) => account?,
    };

    wait::until("the transfers to be mined", DEADLINE, async || {
        let mined = target.nonce(account.address()).await?;
        ensure!(mined == 100, "{mined} of 100");
        Ok(())
    })
    .await
}

async fn others_get_in(
    call: TxEip1559,
    accounts: &[SigningAccount],
    through_gateway: bool,
) -> anyhow::Result<()> {
    let mut cluster = start_free_chain().await?;
    let target = if through_gateway {
        cluster.start_gateway().await?
    } else {
        cluster.rpc("node1")?
    };

    others_get_in_at(target.url(), &call, accounts).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_from_two_accounts_at_the_gateway_does_not_block_other_clients()
-> anyhow::Result<()> {
    others_get_in(
        spin(),
        &[SigningAccount::random(), SigningAccount::random()],
        true,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_from_ever_new_accounts_at_a_node_does_not_block_other_clients()
-> anyhow::Result<()> {
    others_get_in(spin(), &[], false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_slow_to_execute_transactions_does_not_block_other_clients() -> anyhow::Result<()>
{
    let row = heavy_row()?;
    let call = TxEip1559 {
        gas_limit: row.gas,
        to: row.address().into(),
        input: row.input.into(),
        ..TxEip1559::default()
    };
    others_get_in(
        call,
        &[SigningAccount::random(), SigningAccount::random()],
        true,
    )
    .await
}
