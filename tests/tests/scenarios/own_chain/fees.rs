//! Fees and estimates, as an application meets them at the gateway.

use alloy_primitives::{TxKind, U128, hex};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::Eip1559Fees, fees, json_rpc::quantity};
use axolotl_tests::{application::Application, cluster::START, wait};
use serde_json::{Value, json};

use super::Machine;

const GWEI: u128 = 1_000_000_000;
/// Creation code that uses all its gas at once.
const BURNS: &[u8] = &hex!("fe");
/// Three quarters of a block.
const MUCH_GAS: u64 = 15_600_000;

/// Starts a chain whose head moves only with transactions.
async fn start(flags: &str) -> anyhow::Result<(Machine, Application)> {
    let machine = Machine::prepare()?;
    machine.type_in(&format!("genesis template --chain-id 4242 --dev --empty-block-interval 60s --out chain.json {flags}")).await?;
    let (_, gateway) = machine
        .up(&["--nodes", "1", "--genesis", "chain.json"])
        .await?;
    Ok((machine, Application::funded(&gateway).await?))
}

async fn set(machine: &Machine, values: &str) -> anyhow::Result<String> {
    machine
        .type_in(&format!("params set {values} --data-dir chain/registry"))
        .await
}

fn wei(value: &Value) -> anyhow::Result<u128> {
    Ok(serde_json::from_value::<U128>(value.clone())?.to())
}

/// Returns the base fee after so many large transactions.
async fn fill(app: &Application, blocks: usize) -> anyhow::Result<u128> {
    for _ in 0..blocks {
        app.send(TxKind::Create, BURNS, MUCH_GAS).await?;
    }
    Ok(app.rpc.next_base_fee().await?)
}

/// Uses each quoted price for calls and estimates, and the lowest for the next block.
async fn use_quotes(app: &Application) -> anyhow::Result<()> {
    let (rpc, own) = (&app.rpc, app.account.address());
    let head = rpc.block_number().await?;
    let history = rpc.call("eth_feeHistory", json!([1, "latest", []])).await?;
    let filled = rpc
        .call("eth_fillTransaction", json!([app.call_to(own)]))
        .await?;
    let lowest = &history["baseFeePerGas"][1];
    for price in [
        lowest,
        &rpc.call("eth_gasPrice", json!([])).await?,
        &filled["tx"]["maxFeePerGas"],
    ] {
        ensure!(wei(price)? >= wei(lowest)?, "{price} is below {lowest}");
        for method in [
            "eth_call",
            "eth_estimateGas",
            "eth_createAccessList",
            "debug_traceCall",
        ] {
            for (field, block) in [
                ("gasPrice", json!("latest")),
                ("maxFeePerGas", json!(format!("{head:#x}"))),
            ] {
                let call = json!([{ "from": own, "to": own, field: price }, block]);
                rpc.call(method, call.clone())
                    .await
                    .with_context(|| format!("{method} {call}"))?;
            }
        }
    }
    let fees = Eip1559Fees {
        max_fee_per_gas: wei(lowest)?,
        max_priority_fee_per_gas: 0,
    };
    let receipt = app
        .finalise(&app.transfer(rpc.nonce(own).await?, fees))
        .await?;
    ensure!(
        quantity(&receipt["blockNumber"]) == Some(head + 1),
        "quoted at {head}: {receipt}"
    );
    Ok(())
}

#[tokio::test]
async fn the_base_fee_of_a_new_chain_is_fixed_until_max_base_fee_multiple_is_raised()
-> anyhow::Result<()> {
    let (machine, app) = start("--min-block-interval 0s").await?;
    let before = app.rpc.balance(app.account.address()).await?;
    assert_eq!(fill(&app, 30).await?, GWEI);
    let spent = before - app.rpc.balance(app.account.address()).await?;
    assert_eq!(spent.to::<u128>(), 30 * u128::from(MUCH_GAS) * (GWEI + 1));

    set(&machine, "max-base-fee-multiple=2").await?;
    assert_eq!(fill(&app, 15).await?, 2 * GWEI);
    set(&machine, "max-base-fee-multiple=none").await?;
    ensure!(fill(&app, 10).await? > 3 * GWEI);
    // Rising, then falling.
    use_quotes(&app).await?;
    ensure!(app.rpc.next_base_fee().await? < app.rpc.latest_block().await?.base_fee_per_gas);
    use_quotes(&app).await?;
    let cheap = json!([{ "from": app.account.address(), "gasPrice": U128::from(GWEI) }]);
    let refusal = app
        .rpc
        .call("eth_call", cheap)
        .await
        .err()
        .context("a price below both fees was accepted")?;
    ensure!(
        refusal.to_string().contains("less than block base fee"),
        "{refusal}"
    );
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

#[tokio::test]
async fn commands_and_wallets_can_send_right_after_the_minimum_base_fee_is_raised_sharply()
-> anyhow::Result<()> {
    // The pause keeps the old fee at the head while the command runs.
    let (machine, app) = start("--min-block-interval 1500ms").await?;
    set(&machine, "base-fee-floor=50gwei").await?;
    machine
        .type_in(&format!(
            "send --dev 0 {} 1 --rpc {}",
            app.account.address(),
            app.rpc.url()
        ))
        .await?;
    set(
        &machine,
        "base-fee-floor=200gwei min-block-interval=0 --no-wait",
    )
    .await?;
    wait::until(
        "a head with the new fee, long before an empty block is due",
        std::time::Duration::from_secs(30),
        async || {
            ensure!(app.rpc.latest_block().await?.base_fee_per_gas == 200 * GWEI);
            Ok(())
        },
    )
    .await?;
    use_quotes(&app).await?;
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

#[tokio::test]
async fn the_suggested_tip_outbids_a_backlog() -> anyhow::Result<()> {
    const SPAM: u64 = 500;
    let (machine, app) = start("--min-block-interval 200ms").await?;
    let spammer = Application::funded(&app.rpc).await?;
    // The first nonce comes last, so that all become executable at once.
    for nonce in (0..SPAM).rev() {
        let spam = spammer.sign(
            nonce,
            TxKind::Create,
            BURNS,
            MUCH_GAS,
            Eip1559Fees {
                max_fee_per_gas: 2 * GWEI,
                max_priority_fee_per_gas: 5,
            },
        );
        app.rpc.send_raw(&spam.raw).await?;
    }
    wait::until("a tip above that of the backlog", START, async || {
        ensure!(fees::suggest(&app.rpc).await?.max_priority_fee_per_gas == 6);
        Ok(())
    })
    .await?;
    // It shares no block with the spam.
    let receipt = app.send(TxKind::Create, BURNS, MUCH_GAS).await?;
    assert_eq!(wei(&receipt["effectiveGasPrice"])?, GWEI + 6);
    ensure!(app.rpc.nonce(spammer.account.address()).await? < SPAM / 2);
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

#[tokio::test]
async fn an_estimate_holds_whether_or_not_the_timestamp_repeats() -> anyhow::Result<()> {
    let (machine, app) = start("--min-block-interval 0s").await?;
    // require(block.timestamp > last); last = block.timestamp;
    let once_a_second = app.deploy(&hex!("5f544211600a575f5ffd5b425f55")).await?;
    for _ in 0..3 {
        let estimate = wait::until("the next second", START, async || {
            Ok(app
                .rpc
                .call("eth_estimateGas", json!([app.call_to(once_a_second)]))
                .await?)
        })
        .await?;
        let receipt = app
            .send(
                once_a_second.into(),
                &[],
                quantity(&estimate).context("no gas")?,
            )
            .await?;
        ensure!(receipt["status"] == "0x1", "{receipt}");
    }
    // seen[block.timestamp] = 1, which is cheap only within the same second.
    let diary = app.deploy(&hex!("60014255")).await?;
    for _ in 0..3 {
        app.send(diary.into(), &[], 100_000).await?;
        let estimate = app
            .rpc
            .call("eth_estimateGas", json!([app.call_to(diary)]))
            .await?;
        ensure!(quantity(&estimate) > Some(21_000 + 22_100), "{estimate}");
    }
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}
