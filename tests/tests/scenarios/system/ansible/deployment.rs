//! `site.yml` on bare machines.

use anyhow::{Context, ensure};
use reqwest::StatusCode;
use serde_json::json;

use super::{eventually, secrets, site::Site};
use crate::system::neighbour::{Exposure, OPEN_FILES_OF_PLAYBOOKS};

const TAKE_PORT: &str =
    "systemd-run --unit=squatter --socket-property=ListenStream=0.0.0.0:8545 sleep infinity";
/// Containers share the kernel's clock, so only login sessions get another time.
const SKEW_CLOCK: &str = r"apt-get install --yes libfaketime
printf 'LD_PRELOAD=%s\nFAKETIME=+1h\n' /usr/lib/*/faketime/libfaketime.so.1 >/etc/environment";
const CHANGED_FILES: &str =
    "find /etc /usr /opt /var/lib -cnewer /run/unchanged ! -path '*/__pycache__*'";
/// The ports of docs/production.md that other machines reach, on a replica with two nodes.
const PORTS: [u16; 10] = [2379, 2380, 8080, 8081, 8545, 8546, 8547, 9443, 50051, 50052];

async fn refuses_without_change(site: &Site<'_>, reason: &str) -> anyhow::Result<()> {
    for machine in 1..=3 {
        site.bed.run(machine, "touch /run/unchanged").await?;
    }
    site.refuses("site.yml", reason).await?;
    for machine in 1..=3 {
        let changed = site.bed.run(machine, CHANGED_FILES).await?;
        ensure!(
            changed.is_empty(),
            "{reason}: changed on m{machine}: {changed}"
        );
    }
    let has_files = site.bed.directory().join("hosts.site").exists();
    ensure!(!has_files, "{reason}: hosts.site was created");
    Ok(())
}

/// Makes one mistake at a time. One on a single machine must stop the others too.
pub(super) async fn refusals(site: &Site<'_>) -> anyhow::Result<()> {
    let mut wrong = site.clone();
    wrong.set("axolotl_genesis", "missing.json");
    refuses_without_change(&wrong, "genesis template").await?;

    let mut wrong = site.clone();
    wrong.machines = vec![1, 2];
    refuses_without_change(&wrong, "at least three machines").await?;
    wrong.machines = vec![1, 2, 9];
    refuses_without_change(&wrong, "m9 is unreachable").await?;

    site.bed.run(2, TAKE_PORT).await?;
    refuses_without_change(site, "port 8545").await?;
    site.bed.run(2, "systemctl stop 'squatter.*'").await?;

    site.bed.run(3, SKEW_CLOCK).await?;
    refuses_without_change(site, "clock").await?;
    site.bed.run(3, ": >/etc/environment").await.map(drop)
}

async fn calls_need_tokens(site: &Site<'_>) -> anyhow::Result<()> {
    let stranger = site.http(None)?;
    let registry = eventually("an active replica", || site.registry()).await?;
    let nodes = eventually("the status", || site.status()).await?.nodes;
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber", "params": []});
    let mut requests = vec![stranger.get(format!("{registry}/status"))];
    for gateway in site.gateways()? {
        requests.push(stranger.post(gateway.url()).json(&call));
    }
    for node in nodes.values() {
        requests.push(stranger.post(&node.rpc_url).json(&call));
    }
    for request in requests {
        let response = eventually("an answer", async || {
            let request = request.try_clone().context("a streamed body")?;
            let response = request.send().await?;
            ensure!(!response.status().is_server_error(), "{response:?}");
            Ok(response)
        })
        .await?;
        let (url, status) = (response.url(), response.status());
        ensure!(
            url.scheme() == "https" && status == StatusCode::UNAUTHORIZED,
            "{url} answers {status} without a token"
        );
    }
    Ok(())
}

/// Runs the probes of `system::neighbour` on the machines of the first active replica and of a
/// standby. The operator's computer is the neighbour, and uses none of its credentials.
pub(super) async fn gives_strangers_only_what_is_listed(site: &Site<'_>) -> anyhow::Result<()> {
    let in_bash = |script: String| {
        let quoted = script.replace('\'', r"'\''");
        format!("exec bash -euo pipefail -c '{quoted}'")
    };

    for machine in [1, 2] {
        let exposure = Exposure {
            machine,
            ports: &PORTS,
            directories: "/etc/axolotl /var/lib/axolotl",
            open_files: OPEN_FILES_OF_PLAYBOOKS,
        };
        let as_root = async |script: String| site.bed.run(machine, &in_bash(script)).await;
        let as_neighbour = async |script: String| site.bed.operator(&in_bash(script)).await;
        let checked = exposure.check(as_root, as_neighbour).await;
        checked.with_context(|| format!("on m{machine}"))?;
    }
    Ok(())
}

/// Deploys the site, which must be usable as soon as the playbook ends, and runs the playbook again.
pub(super) async fn deploy(site: &Site<'_>) -> anyhow::Result<()> {
    site.play("site.yml").await?;
    site.axolotl("send --dev 1 0x000000000000000000000000000000000000dEaD 1ether")
        .await?;
    // The playbook saw it healthy, but one late probe of etcd fails the strict check until the next.
    eventually("a healthy site", || site.is_healthy()).await?;
    calls_need_tokens(site).await?;
    let genesis = "axolotl genesis show --json hosts.site/genesis.json | jq -r .genesis_hash";
    let (kept, running) = (site.bed.operator(genesis).await?, site.status().await?);
    ensure!(
        json!(kept) == json!(running.genesis_hash),
        "the site directory has the genesis {kept}"
    );
    secrets::are_separated(site).await?;
    let plain = "axolotl block 2>&1 | grep -F -- '--config /etc/axolotl/site/axolotl.toml'";
    site.on_each(plain).await?;
    site.is_converged().await
}
