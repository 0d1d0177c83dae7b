//! One of four validators lies whenever it proposes: the three others, real processes, go on and show it.

use std::{
    collections::BTreeMap,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::{B256, U256};
use anyhow::ensure;
use axolotl_client::{
    accounts::{DEV_SECRETS, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_common::{
    KeyPair, Member, NodeId, PublicKey, VolumeId,
    genesis::{AxolotlGenesis, GenesisDocument, dev_genesis},
};
use axolotl_ledger::{
    AccountRole, TransactionError,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
};
use axolotl_tests::{
    Cluster, HandNode, Load, Options, binaries, checks,
    liar::{Liar, Lie, UNLISTED_ACCOUNT},
    load::FEES,
    monitoring::Monitoring,
    processes, wait,
};
use serde_json::{Map, Value, json};

const HONEST: u64 = 3;
/// The turn passes on every few blocks, so that the liar proposes often.
const TERM: u64 = 2;
/// As much as chains of earlier releases allow: seconds of hashing in one block.
const GAS_LIMIT: u64 = 300_000_000;
/// Timeout for each of the honest to have seen each lie.
const SHOWN: Duration = Duration::from_mins(2);
/// Timeout for further transfers while the liar goes on.
const FINAL: Duration = Duration::from_mins(1);
const MORE_TRANSFERS: usize = 30;
/// What no node's memory may pass, kB.
const MEMORY_KB: u64 = 300_000;
/// Accounts that honest transfers come from.
const SENDERS: usize = 3;
/// Timeout for a JSON-RPC call.
const CALL: Duration = Duration::from_secs(5);

/// Makes a node's data directory, and gives it as the genesis names it.
fn member(node: &HandNode, number: u64) -> anyhow::Result<Member> {
    let node_id = NodeId::numbered(number);
    let output = Command::new(binaries::axolotl()?)
        .args(["keys", "init", "--json", "--node-id", node_id.as_str()])
        .env("DATA_DIR", &node.data)
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let shown: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    Ok(Member {
        node_id,
        public_key: serde_json::from_value(shown["public_key"].clone())?,
        volume_id: serde_json::from_value(shown["volume_id"].clone())?,
    })
}

/// The contract in which each development account but one has a role.
fn permissions() -> Value {
    let listed = (0..DEV_SECRETS.len()).filter(|index| *index != UNLISTED_ACCOUNT);
    let roles = listed.map(|index| {
        let role = match index {
            0 => AccountRole::Administrator,
            _ => AccountRole::Deployer,
        };
        let slot = SigningAccount::dev(index).address().into_word().to_string();
        (slot, json!(B256::with_last_byte(role as u8)))
    });
    json!({
        "balance": "0x0",
        "nonce": "0x1",
        "code": permissions_code(),
        "storage": roles.collect::<Map<_, _>>(),
    })
}

/// A genesis in which the liar, who is named first, proposes the first block.
fn genesis(validators: &[Member]) -> anyhow::Result<Value> {
    let axolotl =
        json!({ "validators": validators, "leaderTermBlocks": TERM, "permissions": true });
    let axolotl: AxolotlGenesis = serde_json::from_value(axolotl)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let mut value = dev_genesis(&axolotl, now);
    value["gasLimit"] = format!("{GAS_LIMIT:#x}").into();
    value["alloc"][PERMISSIONS_ADDRESS.to_string().to_lowercase()] = permissions();
    Ok(value)
}

/// A node refuses who has no role: in the block of the liar, then in its pool.
async fn refuses_the_unlisted(node: &HandNode, rpc: &JsonRpcClient) -> anyhow::Result<()> {
    let account = SigningAccount::dev(UNLISTED_ACCOUNT);
    let sender = account.address();
    let why = TransactionError::SenderNotPermitted { sender }.to_string();
    let log = node.data.with_extension("log");
    let what = format!("{} to refuse the liar's block", log.display());
    wait::until(&what, SHOWN, async || {
        let is_refused = std::fs::read_to_string(&log)?.contains(&why);
        ensure!(is_refused, "no {why:?} in its log");
        Ok(())
    })
    .await?;
    let transfer = account.transfer(rpc.chain_id().await?, 0, sender, U256::from(1), FEES);
    let refused = rpc.send_raw(&transfer.raw).await;
    ensure!(
        matches!(&refused, Err(RpcError::Refused { reason: Some(code), .. }) if code == "sender_not_permitted"),
        "{refused:?}"
    );
    let sent = rpc.nonce(sender).await?;
    ensure!(sent == 0, "{sent} transactions of {sender} are in blocks");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_honest_validators_continue_and_report_a_proposer_that_lies() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let liar_key = KeyPair::from_seed(&[7; 32]);
    let mut validators = vec![Member {
        node_id: NodeId::numbered(HONEST + 1),
        public_key: liar_key.public(),
        volume_id: VolumeId([7; 16]),
    }];
    let mut nodes = Vec::new();
    let mut addresses = BTreeMap::<PublicKey, Vec<String>>::new();
    for number in 1..=HONEST {
        let mut node = cluster.hand(&format!("node{number}"))?;
        let member = member(&node, number)?;
        let address = format!("/ip4/127.0.0.1/tcp/{}", node.p2p);
        addresses.insert(member.public_key, vec![address]);
        node.env = vec![("NODE_ID".to_owned(), member.node_id.to_string())];
        validators.push(member);
        nodes.push(node);
    }
    let genesis = genesis(&validators)?;
    let path = cluster.home().join("genesis.json");
    std::fs::write(&path, genesis.to_string())?;
    let with_ids = |(key, known): (&PublicKey, &Vec<String>)| {
        let known = known.first()?;
        Some(format!("{known}/p2p/{}", key.peer_id()))
    };
    let bootstrap: Vec<String> = addresses.iter().filter_map(with_ids).collect();
    let mut pids = Vec::new();
    for node in &mut nodes {
        let more = [
            ("GENESIS_FILE", path.display().to_string()),
            ("BOOTSTRAP_PEERS", bootstrap.join(",")),
        ];
        node.env
            .extend(more.map(|(name, value)| (name.to_owned(), value)));
        pids.push(cluster.start_hand(node)?);
    }
    let rpc = |node: &HandNode| JsonRpcClient::new(&format!("http://127.0.0.1:{}", node.rpc), CALL);
    let rpcs: Vec<JsonRpcClient> = nodes.iter().map(rpc).collect::<Result<_, _>>()?;
    for rpc in &rpcs {
        let what = format!("an answer of {}", rpc.url());
        wait::until(&what, FINAL, async || Ok(rpc.block_number().await?)).await?;
    }

    let document = GenesisDocument::from_value(genesis)?;
    let liar = Liar::start(liar_key.clone(), document, addresses, rpcs[0].clone()).await?;
    let lies = liar.lies();
    let lying = tokio::spawn(liar.run());
    let load = Load::start(&rpcs, SENDERS).await?;
    load.unthrottle();

    let liar_key = liar_key.public();
    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(CALL)
        .build()?;
    for node in &nodes {
        let url = format!("http://127.0.0.1:{}/status", node.http);
        wait::until(&format!("the liar at {url}"), SHOWN, async || {
            let lies = lies.lock().clone();
            ensure!(!lying.is_finished(), "the liar has ended");
            let status = cluster.own_status_at(&url).await?;
            let mut reports = status.block_proposal_faults.iter();
            let faults = reports.find(|report| report.validator == liar_key);
            let shown = faults.is_some_and(|faults| {
                faults.invalid_blocks > 0 && faults.blocks_not_executed_in_time > 0
            });
            ensure!(
                shown && status.equivocators == [liar_key] && lies.len() == Lie::ALL.len(),
                "lies {lies:?}; {status:?}"
            );
            Ok(())
        })
        .await?;
        let url = format!("http://127.0.0.1:{}/metrics", node.http);
        let metrics = http.get(&url).send().await?.text().await?;
        for fault in ["invalid", "not_in_time"] {
            let line = format!(
                "axolotl_consensus_proposal_faults_total{{validator=\"{liar_key}\",fault=\"{fault}\"}} "
            );
            ensure!(metrics.contains(&line), "no {line:?} in {metrics}");
        }
        let missed = format!("axolotl_consensus_missed_rounds_total{{validator=\"{liar_key}\"}} ");
        ensure!(metrics.contains(&missed), "no {missed:?} in {metrics}");
    }
    for (node, rpc) in nodes.iter().zip(&rpcs) {
        refuses_the_unlisted(node, rpc).await?;
    }
    let ports = nodes.iter().map(|node| format!("127.0.0.1:{}", node.http));
    let monitoring = Monitoring::of_nodes(&ports.collect::<Vec<_>>()).await?;
    monitoring.fired(&["AxolotlMisbehavingValidator"]).await?;
    load.wait_for_more(MORE_TRANSFERS, FINAL).await?;
    ensure!(!lying.is_finished(), "the liar has ended");
    lying.abort();
    let acknowledged = load.stop().await?;
    checks::all_present(&rpcs, &acknowledged).await?;
    checks::same_chain(&rpcs).await?;
    for (node, pid) in nodes.iter().zip(pids) {
        let kb = processes::memory(pid, "VmHWM:")? / 1_024;
        println!("{}: {kb} kB at most", node.data.display());
        ensure!(kb < MEMORY_KB, "{} took {kb} kB", node.data.display());
    }
    println!("lies {:?}", lies.lock());
    cluster.finish().await
}
