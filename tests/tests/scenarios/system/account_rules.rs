//! A contract decides who may send. It burns nearly all its gas before it answers.

use std::fs;

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, B256, U256};
use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{Eip1559Fees, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_tests::{
    cluster::{CALL, START},
    files, load, wait,
};
use futures::future::join_all;
use serde_json::json;

use super::backups::shell::Shell;

const RULES: Address = Address::repeat_byte(0x88);

/// With two words of call data, stores the second under the first. Otherwise it loops until 4,096
/// gas are left, and returns the slot of the sender in question.
const CODE: &str = "0x36604014601a575b6110005a11600757600435545f5260205ff35b6020355f355500";

const REFUSED: &str = "refused_by_account_rules";
const FREE: Eip1559Fees = Eip1559Fees {
    max_fee_per_gas: 0,
    max_priority_fee_per_gas: 0,
};

/// Starts a chain with free gas, whose rules allow the development accounts 0 and 1.
async fn start(nodes: usize) -> anyhow::Result<(Shell, JsonRpcClient)> {
    let slot = |account| {
        SigningAccount::dev(account)
            .address()
            .into_word()
            .to_string()
    };
    let mut template = files::dev_template();
    template["alloc"][RULES.to_string()] = json!({
        "balance": "0x0", "code": CODE, "storage": { slot(0): "0x1", slot(1): "0x1" },
    });
    template["axolotl"]["accountRules"] = json!(RULES);
    template["axolotl"]["baseFeeFloor"] = json!(0);

    let shell = Shell::new()?;
    fs::write(shell.path("chain.json"), template.to_string())?;
    let gateway = shell
        .up("", &format!("--nodes {nodes} --genesis chain.json"))
        .await?;
    Ok((shell, gateway))
}

async fn pay(node: &JsonRpcClient, from: &SigningAccount, nonce: u64) -> Result<B256, RpcError> {
    let chain_id = node.chain_id().await?;
    let signed = from.transfer(chain_id, nonce, Address::repeat_byte(1), U256::ZERO, FREE);
    node.send_raw(&signed.raw).await.map(|()| signed.hash)
}

fn reason_of<T>(outcome: &Result<T, RpcError>) -> Option<&str> {
    match outcome {
        Err(RpcError::Refused { reason, .. }) => reason.as_deref(),
        _ => None,
    }
}

/// Has account 0 take an account off the list.
async fn forbid(gateway: &JsonRpcClient, account: Address) -> anyhow::Result<()> {
    let owner = SigningAccount::dev(0);
    let signed = owner.sign(TxEip1559 {
        chain_id: gateway.chain_id().await?,
        nonce: gateway.nonce(owner.address()).await?,
        gas_limit: 100_000,
        to: RULES.into(),
        input: [account.into_word(), B256::ZERO].concat().into(),
        ..TxEip1559::default()
    });
    gateway
        .call("eth_sendRawTransactionSync", json!([signed.raw]))
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forbidden_sender_is_refused_at_once_and_every_node_reports_a_dropped_transaction()
-> anyhow::Result<()> {
    let (shell, gateway) = start(4).await?;
    let [member, stranger] = [1, 2].map(SigningAccount::dev);
    let refused = pay(&gateway, &stranger, 0).await;
    ensure!(reason_of(&refused) == Some(REFUSED), "{refused:?}");

    // It waits behind a gap, where no builder looks at it.
    let waiting = pay(&gateway, &member, 1).await?;
    let mut nodes = Vec::new();
    for node in shell
        .status()
        .await?
        .nodes
        .values()
        .filter(|node| node.is_voting)
    {
        let node = JsonRpcClient::new(&node.rpc_url, CALL)?;
        wait::until("the transaction to spread", START, async || {
            node.by_hash("eth_getTransactionByHash", waiting)
                .await?
                .context("not yet")
        })
        .await?;
        nodes.push(node);
    }
    forbid(&gateway, member.address()).await?;
    for node in &nodes {
        wait::until("the node to drop it", START, async || {
            let dropped = node.call("txpool_dropped", json!([waiting])).await?;
            ensure!(dropped["reason"] == "not_permitted", "{dropped}");
            Ok(())
        })
        .await?;
    }

    // A rule that refuses everyone is removed by a record, which needs no transaction.
    forbid(&gateway, SigningAccount::dev(0).address()).await?;
    let typo = format!(
        "params set account-rules={} --yes",
        Address::repeat_byte(0x99)
    );
    shell.refuses(&typo, "has no code").await?;
    shell.run("params set account-rules=none --yes").await?;
    wait::until("the stranger to be admitted", START, async || {
        Ok(pay(&gateway, &stranger, 0).await?)
    })
    .await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_refused_senders_does_not_block_other_transfers() -> anyhow::Result<()> {
    let (shell, gateway) = start(1).await?;
    let flood = join_all((0..16).map(|flooder| {
        let gateway = &gateway;
        async move {
            // Half of them have a new key each time.
            let own = SigningAccount::random();
            loop {
                let fresh = (flooder % 2 == 0).then(SigningAccount::random);
                let outcome = pay(gateway, fresh.as_ref().unwrap_or(&own), 0).await;
                assert!(outcome.is_err(), "a stranger was admitted");
            }
        }
    }));
    let transfers = async {
        for _ in 0..100 {
            load::transact(&gateway, 0, START).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        _ = flood => unreachable!("the flood has no end"),
        outcome = transfers => outcome?,
    }

    // A sender that is refused again and again meets the limit, and costs no further check.
    let status = shell.status().await?;
    let node = status
        .nodes
        .values()
        .find(|node| node.is_voting)
        .context("no validator")?;
    let node = JsonRpcClient::new(&node.rpc_url, CALL)?;
    let stranger = SigningAccount::random();
    wait::until("the limit", START, async || {
        let outcomes = join_all((0..8).map(|_| pay(&node, &stranger, 0))).await;
        ensure!(
            outcomes
                .iter()
                .any(|one| reason_of(one) == Some("too_many_refusals")),
            "{outcomes:?}"
        );
        Ok(())
    })
    .await?;
    shell.0.finish().await
}
