//! The homes in `tests/releases` open with the start script, answer as before, and heal.
//!
//! A home names the default ports and the pids of its time. Each test therefore runs in network and pid namespaces of its own.
//!
//! `tests/releases/README.md` says what each file holds.

mod particular;
mod restored;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use alloy_primitives::TxKind;
use anyhow::{Context, bail, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, quantity};
use axolotl_common::{
    Height, NodeId, Origin,
    registry_api::{GovernanceProposalState, RuntimeInfo, StatusResponse},
};
use axolotl_storage::block_log::{BLOCK_LOG_OPTIONS, BlockLog};
use axolotl_tests::{
    application::Application,
    binaries,
    cluster::{CALL, START},
    docker::{run, run_within},
    isolation, load,
    loss::RECOVERED,
    processes::{self, Signal},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Validators of these chains, in which node5 has replaced node4.
pub(super) const VALIDATORS: [u64; 4] = [1, 2, 3, 5];
const REGISTRY: &str = "http://127.0.0.1:9090";
const GATEWAY: &str = "http://127.0.0.1:8545";
/// A restore first watches an archive for a minute if that does not state its block interval.
const SHELL_TIMEOUT: Duration = Duration::from_mins(3);

/// 6eadb4c reported the length of its own encoding as a block's `size`. Since c010081 it is that of Ethereum's, which ends in two
/// empty lists instead of one.
const CORRECTED_SIZES: [(&str, &str); 2] = [
    (
        "0x15e48e4b5dcc5f26dd1dba1b28c8dbdf3faf7f084e0b226b99309c6cd056a536",
        "0x288",
    ),
    (
        "0x2f04eebec8b6a543086c468c575f64c144d24b404d1182cab842985c294f51ed",
        "0x2fe",
    ),
];

/// An unpacked home.
pub(super) struct Released(TempDir);

impl Released {
    pub(super) async fn unpack(release: &str) -> anyhow::Result<Self> {
        let home = tempfile::tempdir()?;
        let releases = binaries::repository().join("tests/releases");
        let archive = ["gz", "xz"]
            .map(|compression| releases.join(format!("chain-{release}.tar.{compression}")))
            .into_iter()
            .find(|path| path.exists())
            .with_context(|| format!("tests/releases has no home of {release}"))?;

        run(Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .current_dir(&home))
        .await?;
        Ok(Self(home))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn data(&self, node: u64) -> PathBuf {
        self.path().join(format!("nodes/node{node}/data"))
    }

    /// Waits until a node answers as the release did. One that has just joined is still fetching old blocks.
    pub(super) async fn check_answers(&self, node: &JsonRpcClient) -> anyhow::Result<()> {
        let answers = fs::read(self.path().join("answers.json"))?;
        for (call, mut expected) in serde_json::from_slice::<Vec<(Vec<Value>, Value)>>(&answers)? {
            if let Some((_, size)) = CORRECTED_SIZES
                .iter()
                .find(|(hash, _)| expected["hash"] == *hash)
            {
                expected["size"] = json!(size);
            }
            // The client takes static names.
            let method: &str = call[0].as_str().context("no method")?.to_owned().leak();
            wait::until(&format!("{call:?} at {}", node.url()), START, async || {
                let found = node.call(method, json!(call[1..])).await?;
                ensure!(found == expected, "{found} instead of {expected}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn script(&self, name: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let status = Command::new(binaries::repository().join("scripts").join(name))
            .args(arguments)
            .env("AXOLOTL_BIN", binaries::directory()?)
            .env("AXOLOTL_HOME", self.path())
            .status()
            .await?;
        ensure!(status.success(), "{name}: {status}");
        Ok(())
    }

    /// Runs a shell command in the home, with this program as `axolotl`.
    async fn shell(&self, line: &str) -> anyhow::Result<()> {
        let line = format!("set -e; PATH=$0:$PATH; {line}");
        let mut bash = Command::new("bash");
        run_within(
            SHELL_TIMEOUT,
            bash.args(["-c", &line])
                .arg(binaries::directory()?)
                .current_dir(self.path()),
        )
        .await
        .map(drop)
    }

    async fn start(&self) -> anyhow::Result<JsonRpcClient> {
        self.script("start-auto-scaling.sh", &["--local"]).await?;
        JsonRpcClient::new(GATEWAY, CALL)
    }

    async fn stop(&self) -> anyhow::Result<()> {
        self.script("stop-auto-scaling.sh", &["--local"]).await
    }
}

/// Runs the calling test again in new namespaces, and there `scenario` on the home of a release.
async fn isolated(
    release: &str,
    scenario: impl AsyncFnOnce(&Released) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    isolation::run(async || {
        let home = Released::unpack(release).await?;
        let outcome = scenario(&home).await;
        outcome.inspect_err(|_| eprintln!("{}", processes::log_tails(home.path())))
    })
    .await
}

/// Starts an unrelated process under the pid that each validator had.
fn reuse_pids(home: &Released) -> anyhow::Result<Vec<Child>> {
    let mut bystanders = Vec::new();
    for node in VALIDATORS {
        let pid: u32 = fs::read_to_string(home.data(node).join("lock"))?
            .trim()
            .parse()?;
        // The counter belongs to this test's pid namespace.
        fs::write("/proc/sys/kernel/ns_last_pid", (pid - 1).to_string())?;
        let bystander = Command::new("cat").stdin(Stdio::piped()).spawn()?;
        ensure!(bystander.id() == Some(pid));
        bystanders.push(bystander);
    }
    Ok(bystanders)
}

async fn status() -> anyhow::Result<StatusResponse> {
    let http = axolotl_service::http_client::builder().no_proxy().build()?;
    Ok(http
        .get(format!("{REGISTRY}/status"))
        .send()
        .await?
        .json()
        .await?)
}

/// Waits until exactly these nodes vote, and checks the answers of each.
async fn check_validators(home: &Released, numbers: [u64; 4]) -> anyhow::Result<StatusResponse> {
    let labels = numbers.map(NodeId::numbered);
    let status = wait::until(&format!("{labels:?} to vote"), RECOVERED, async || {
        let status = status().await?;
        let voting = status.nodes.values().filter(|node| node.is_voting);
        ensure!(voting.map(|node| &node.id).eq(&labels), "{status:?}");
        Ok(status)
    })
    .await?;
    for label in &labels {
        home.check_answers(&JsonRpcClient::new(&status.nodes[label].rpc_url, CALL)?)
            .await?;
    }
    Ok(status)
}

/// Starts a node with a copy of the join token from before the upgrade: it follows the chain, and gets no seat.
async fn join_as_guest(home: &Released, token: &[u8]) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("token"), token)?;
    let mut guest = Command::new(binaries::axolotl()?)
        .arg("node")
        .envs([("NODE_ID", "guest"), ("REGISTRY_URL", REGISTRY)])
        .envs([("DATA_DIR", "data"), ("JOIN_TOKEN_FILE", "token")])
        .envs([
            ("PORT", "7001"),
            ("HTTP_PORT", "7002"),
            ("RPC_PORT", "7003"),
        ])
        .current_dir(&dir)
        .spawn()?;
    home.check_answers(&JsonRpcClient::new("http://127.0.0.1:7003", CALL)?)
        .await?;
    let node = &status().await?.nodes[&"guest".parse::<NodeId>()?];
    ensure!(!node.is_approved_for_seat && !node.is_voting, "{node:?}");
    Ok(guest.kill().await?)
}

async fn opens_and_heals(home: &Released) -> anyhow::Result<()> {
    let bystanders = reuse_pids(home)?;
    let token = fs::read(home.path().join("registry/join_token"))?;
    home.stop().await?;
    let gateway = home.start().await?;
    let status = check_validators(home, VALIDATORS).await?;
    home.check_answers(&gateway).await?;
    load::transact(&gateway, 2, START).await?;

    let Some(RuntimeInfo::Process { pid }) = status.nodes[&NodeId::numbered(2)].runtime else {
        bail!("node2 has no process: {status:?}");
    };
    processes::signal(pid, Signal::TERM)?;
    check_validators(home, [1, 3, 5, 6]).await?;

    home.stop().await?;
    let gateway = home.start().await?;
    check_validators(home, [1, 3, 5, 6]).await?;
    load::transact(&gateway, 2, START).await?;
    join_as_guest(home, &token).await?;
    home.stop().await?;
    for mut bystander in bystanders {
        ensure!(bystander.try_wait()?.is_none(), "a stale pid was signalled");
    }
    Ok(())
}

#[tokio::test]
async fn a_chain_created_by_release_6eadb4c_opens_and_heals() -> anyhow::Result<()> {
    isolated("6eadb4c", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_c010081_opens_and_heals() -> anyhow::Result<()> {
    isolated("c010081", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_d929e6dd_opens_and_heals() -> anyhow::Result<()> {
    isolated("d929e6dd", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_70c86ae8_opens_and_heals() -> anyhow::Result<()> {
    isolated("70c86ae8", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_3108214b_opens_and_heals() -> anyhow::Result<()> {
    isolated("3108214b", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_9baa8710_opens_and_heals() -> anyhow::Result<()> {
    isolated("9baa8710", opens_and_heals).await
}

#[tokio::test]
async fn a_chain_created_by_release_59c7b039_opens_and_heals() -> anyhow::Result<()> {
    isolated("59c7b039", opens_and_heals).await
}

/// Restores a backup of a release, which must answer as the chain did, and hold the block with the hash `last`.
async fn restores_and_continues(
    release: &str,
    source: &str,
    last: Option<&str>,
) -> anyhow::Result<()> {
    isolated(release, async |home| {
        let options = "--home new --password-file backup.pass --old-site-is-off --accept-data-loss";
        home.shell(&format!("axolotl restore {source} {options}"))
            .await?;
        let gateway = JsonRpcClient::new(GATEWAY, CALL)?;
        home.check_answers(&gateway).await?;
        if let Some(hash) = last {
            let block = gateway
                .call("eth_getBlockByHash", json!([hash, false]))
                .await?;
            ensure!(block["hash"] == hash, "{block}");
        }
        load::transact(&gateway, 2, START).await.map(drop)
    })
    .await
}

#[tokio::test]
async fn the_archive_of_70c86ae8_restores_to_its_last_block() -> anyhow::Result<()> {
    let last = "0x58b7f624ffa581f00532e17f7b9d6381b7689a6a99f9d28528195bbb7c87a417";
    restores_and_continues("70c86ae8", "archive", Some(last)).await
}

#[tokio::test]
async fn the_archive_of_3108214b_restores_to_its_last_block() -> anyhow::Result<()> {
    let last = "0xcf35a60ab64fbc7bfdf9771802db788a84d1c81639d328a20a12c53e80e4c5a7";
    restores_and_continues("3108214b", "archive", Some(last)).await
}

#[tokio::test]
async fn the_archive_of_9baa8710_restores_to_its_last_block() -> anyhow::Result<()> {
    let last = "0x266dcdfee24e36da25d95cbf2e89208940359d5a3a2fa558764ebafb18e962e7";
    restores_and_continues("9baa8710", "archive", Some(last)).await
}

#[tokio::test]
async fn the_archive_of_59c7b039_restores_to_its_last_block() -> anyhow::Result<()> {
    let last = "0x2c3c234e9a6b73e6cdd6aaccfa8126458b84efa7bb954369e8e231fed340a000";
    restores_and_continues("59c7b039", "archive", Some(last)).await
}

async fn archive_continues_without_an_alarm(release: &str) -> anyhow::Result<()> {
    isolated(release, async |home| {
        home.shell("BACKUP_URL=archive BACKUP_PASSWORD_FILE=backup.pass axolotl up --detach --home .").await?;
        let sent = load::transact(&JsonRpcClient::new(GATEWAY, CALL)?, 2, START).await?;
        wait::until("the scrub", START, async || {
            let archive = status().await?.backup_archive.context("no archive")?;
            ensure!(archive.last_verified_block.is_some() && archive.newest_restorable_height.is_some_and(|end| end.0 >= sent.block_number), "{archive:?}");
            Ok(())
        })
        .await?;
        home.shell("axolotl logs registry --home . >log; grep 'archiver: Following' log && ! grep 'archiver: warning' log").await?;
        home.shell("axolotl backup verify archive --password-file backup.pass").await.map(drop)
    })
    .await
}

#[tokio::test]
async fn the_archive_of_70c86ae8_continues_without_an_alarm() -> anyhow::Result<()> {
    archive_continues_without_an_alarm("70c86ae8").await
}

#[tokio::test]
async fn the_archive_of_3108214b_continues_without_an_alarm() -> anyhow::Result<()> {
    archive_continues_without_an_alarm("3108214b").await
}

#[tokio::test]
async fn the_archive_of_9baa8710_continues_without_an_alarm() -> anyhow::Result<()> {
    archive_continues_without_an_alarm("9baa8710").await
}

#[tokio::test]
async fn the_archive_of_59c7b039_continues_without_an_alarm() -> anyhow::Result<()> {
    archive_continues_without_an_alarm("59c7b039").await
}

#[tokio::test]
async fn a_backup_of_59c7b039_restores() -> anyhow::Result<()> {
    restores_and_continues("59c7b039", "backups", None).await
}

#[tokio::test]
async fn a_backup_of_9baa8710_restores() -> anyhow::Result<()> {
    restores_and_continues("9baa8710", "backups", None).await
}

#[tokio::test]
async fn a_backup_of_3108214b_restores() -> anyhow::Result<()> {
    restores_and_continues("3108214b", "backups", None).await
}

#[tokio::test]
async fn a_backup_of_70c86ae8_restores() -> anyhow::Result<()> {
    restores_and_continues("70c86ae8", "backups", None).await
}

/// That release saved no settings, so the operator must name them.
#[tokio::test]
async fn a_backup_of_release_d929e6dd_is_restored_only_once_the_operator_passes_a_config_file()
-> anyhow::Result<()> {
    isolated("d929e6dd", async |home| {
        let restore = "axolotl restore backups --home new --password-file backup.pass --old-site-is-off --accept-data-loss";
        let refusal = home.shell(restore).await.err().context("it was restored without its settings")?;
        ensure!(format!("{refusal:#}").contains("--config /dev/null"), "{refusal:#}");
        home.shell(&format!("{restore} --config /dev/null")).await?;
        check_validators(home, [1, 2, 3, 4]).await?;
        let gateway = JsonRpcClient::new(GATEWAY, CALL)?;
        home.check_answers(&gateway).await?;
        load::transact(&gateway, 2, START).await.map(drop)
    })
    .await
}

/// One account got 1 ether, then 2 on the original timeline, and instead 4 after a restart.
#[tokio::test]
async fn an_archive_of_format_1_restores_with_its_token() -> anyhow::Result<()> {
    isolation::run(async || {
let home = Released(tempfile::tempdir()?);
std::os::unix::fs::symlink(binaries::repository().join("tests/formats/archive"), home.path().join("fixture"))?;
fs::write(home.path().join("pass"), "archive format 1")?;
home.shell("cp -rL fixture archive").await?;
home.shell("axolotl restore archive --home new --password-file pass --old-site-is-off --accept-data-loss").await?;
let balance = "axolotl balance --home new 0x000000000000000000000000000000000000dEaD";
home.shell(&format!("{balance} | grep ' 5$'")).await?;
let refusal = JsonRpcClient::new(GATEWAY, CALL)?.block_number().await.err().context("it is open")?;
ensure!(refusal.to_string().contains("token"), "{refusal}");
ensure!(status().await?.epoch.0 == 576);
Ok(())
}).await
}

/// 3108214b started this archive. Block 2 has a transfer of 1 ether, and is now in a pack only.
#[tokio::test]
async fn packs_of_format_1_bring_their_receipts_back() -> anyhow::Result<()> {
    isolation::run(async || {
        let home = Released(tempfile::tempdir()?);
        let fixture = binaries::repository().join("tests/formats/packs");
        std::os::unix::fs::symlink(fixture, home.path().join("fixture"))?;
        fs::write(home.path().join("pass"), "archive with packs")?;
        home.shell("cp -rL fixture archive").await?;
        home.shell("axolotl restore archive --home new --password-file pass --old-site-is-off --accept-data-loss").await?;
        let receipts = JsonRpcClient::new(GATEWAY, CALL)?.call("eth_getBlockReceipts", json!(["0x2"])).await?;
        ensure!(receipts[0]["to"] == "0x000000000000000000000000000000000000dead", "{receipts}");
        Ok(())
    })
    .await
}

/// Its store is in etcd, node5 is org4's spare, and a new key for org1 waits for the owners.
#[tokio::test]
async fn a_consortium_chain_of_release_d929e6dd_finishes_a_proposal_adopts_a_charter_and_heals()
-> anyhow::Result<()> {
    isolated("d929e6dd-owned", async |home| {
        // An outgoing connection could otherwise take one of the nodes' fixed ports first.
        home.shell("echo 50051-50055 >/proc/sys/net/ipv4/ip_local_reserved_ports").await?;
        let start = "etcd --data-dir etcd &>etcd.log & axolotl registry serve --config registry.toml &>registry.log &
                     for k in 1 2 3 4 5; do axolotl node --config node$k.env &>node$k.log & done";
        home.shell(start).await?;
        let before = check_validators(home, [1, 2, 3, 4]).await?;
        // That release kept approvals only in the memory of nodes.
        let approve = "for k in 1 2 3; do axolotl owner approve $(<proposal.txt) --key org$k.key --rpc http://127.0.0.1:8551; done";
        wait::until("the proposal", START, || home.shell(approve)).await?;
        wait::until("the new key", START, async || {
            ensure!(status().await?.owners[0].key != before.owners[0].key);
            Ok(())
        })
        .await?;
        adopts_a_charter(home).await?;

        home.shell("kill -9 $(<node4/lock)").await?;
        check_validators(home, VALIDATORS).await.map(drop)
    })
    .await
}

#[tokio::test]
async fn the_chain_of_c010081_changes_its_gas_limit() -> anyhow::Result<()> {
    isolated("c010081", async |home: &Released| {
        let gateway = home.start().await?;
        check_validators(home, VALIDATORS).await?;
        run(Command::new(binaries::axolotl()?)
            .args(["params", "set", "gas-limit=30000000", "--data-dir"])
            .arg(home.path().join("registry")))
        .await?;
        load::transact(&gateway, 2, START).await?;
        let head = gateway
            .call("eth_getBlockByNumber", json!(["latest", false]))
            .await?;
        ensure!(head["gasLimit"] == format!("{:#x}", 30_000_000), "{head}");
        home.check_answers(&gateway).await?;
        home.stop().await
    })
    .await
}

#[tokio::test]
async fn the_chain_of_d929e6dd_replays_and_switches_to_a_fixed_fee() -> anyhow::Result<()> {
    isolated("d929e6dd", async |home: &Released| {
        // Without a state store, a node executes every block again and compares its roots.
        home.shell("rm nodes/*/data/state.redb").await?;
        let gateway = home.start().await?;
        check_validators(home, VALIDATORS).await?;
        let app = Application::funded(&gateway).await?;
        let fee_after_a_full_block = async || {
            let full = app.send(TxKind::Create, &[0xfe], 16_000_000).await?;
            let history = gateway
                .call("eth_feeHistory", json!([1, full["blockNumber"], []]))
                .await?;
            quantity(&history["baseFeePerGas"][1]).context("no fee")
        };
        ensure!(fee_after_a_full_block().await? > 1_000_000_000);
        home.shell("axolotl params set max-base-fee-multiple=1 --data-dir registry")
            .await?;
        home.stop().await?;
        home.start().await?;
        ensure!(fee_after_a_full_block().await? == 1_000_000_000);
        home.check_answers(&gateway).await?;
        home.stop().await
    })
    .await
}

/// All validators crashed after voting for the last block and before storing it. Had they forgotten their votes, they would now
/// decide a block with a later timestamp.
#[tokio::test]
async fn migrated_validators_remember_their_votes() -> anyhow::Result<()> {
    isolated("6eadb4c", async |home: &Released| {
        let mut voted = None;
        for node in VALIDATORS {
            let dir = home.data(node).join("blocks");
            let open = || BlockLog::open(&dir, BLOCK_LOG_OPTIONS, Origin::ZERO, Height(0), 0);
            let (log, _) = open()?;
            let top = log.top();
            voted = Some(log.read(top)?.context("no block")?.header()?);
            drop(log);
            let segment = dir.join("00000000000000000000.log");
            let bytes = fs::read(&segment)?;
            fs::write(segment, &bytes[..bytes.len() - 100])?;
            ensure!(open()?.0.top().next() == top, "the block is still stored");
        }
        let voted = voted.context("no validator")?;
        let gateway = home.start().await?;
        load::transact(&gateway, 2, START).await?;
        let height = format!("{:#x}", voted.number);
        let decided = gateway
            .call("eth_getBlockByNumber", json!([height, false]))
            .await?;
        ensure!(decided["hash"] == json!(voted.hash_slow()), "{decided}");
        home.stop().await
    })
    .await
}

/// Checks that the owners can appoint a registry once they have opted in, and not before.
async fn adopts_a_charter(home: &Released) -> anyhow::Result<()> {
    let has_charter = |status: &StatusResponse| {
        status
            .warnings
            .iter()
            .all(|warning| warning.code != "no_charter")
    };
    ensure!(!has_charter(&status().await?));
    let appoint = "for k in 2 3 4; do axolotl owner appoint $(<new.pub) --key org$k.key --genesis node1/genesis.json \
            --file appointment.json --rpc http://127.0.0.1:8551; done";
    home.shell("axolotl authority new-key new.key --json | jq -r .public_key >new.pub")
        .await?;
    ensure!(
        home.shell(appoint)
            .await
            .is_err_and(|error| format!("{error:#}").contains("charter"))
    );
    home.shell("axolotl registry owners set-fault-model crash --config registry.toml")
        .await?;
    let record = status().await?.governance_proposals[0].record_hash;
    let approve = format!(
        "for k in 2 3 4; do axolotl owner approve {record} --key org$k.key --rpc http://127.0.0.1:8551; done"
    );
    wait::until("the second proposal", START, || home.shell(&approve)).await?;
    wait::until("the charter", START, async || {
        let status = status().await?;
        ensure!(
            has_charter(&status)
                && status.governance_proposals[0].state == GovernanceProposalState::InForce
        );
        Ok(())
    })
    .await?;
    home.shell(appoint).await?;
    let adopt = "axolotl registry adopt --genesis node1/genesis.json --authority-key new.key \
        --appointment appointment.json --data-dir new";
    home.shell(adopt).await.map(drop)
}
