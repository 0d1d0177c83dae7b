//! A site as its operator sees it: the inventory, the playbooks, and the files that they leave beside the inventory.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_client::{http::client_with_token, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::StatusResponse;
use axolotl_service::{bearer::BearerToken, http_client::TlsTrust};
use axolotl_tests::{binaries, document};

use super::bed::Bed;
use crate::system::package_on_debian::release;

pub(super) const CHAIN_ID: u64 = 4242;
/// Funds development accounts 0 and 1. `--dev` would make a development chain, which has other defaults.
const FUNDS: &str = "--fund 0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266=1000ether \
--fund 0x70997970C51812dc3A010C7d01b50e0d17dc79C8=1000ether";
const PAGE: &str = "docs/production.md";
/// The machines of the documented inventory. The tests use three, so that the loss of one can cost the quorum.
const DOCUMENTED: [u8; 4] = [1, 2, 3, 4];
const MAX_INVENTORY_LINES: usize = 15;
const PLAYBOOK_TIMEOUT: Duration = Duration::from_mins(15);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const TAIL_LINES: usize = 40;
/// Prints what must not be in a log: private keys and the site's secrets, also in base64, as `slurp` returns them.
const SECRETS: &str = r#"forms() { echo "$1"; printf %s "$1" | base64 --wrap=0 | head --bytes=-4; echo; }
forms '-----BEGIN PRIVATE KEY'
forms '-----BEGIN EC PRIVATE KEY'
for secret in $(grep -hosE '\b[0-9a-f]{64}\b' hosts.site/[anr]*_token hosts.site/*.pass hosts.site/rotation.json offline?.key | sort -u); do
    forms $secret
done
[ ! -s hosts.site/join_token ] || forms "$(cat hosts.site/join_token)""#;

const SIGNER: &str = r#"#!/bin/sh
message=$(mktemp)
cat >"$message"
openssl pkeyutl -sign -rawin -inkey "$0.pem" -in "$message" | od -An -vtx1 | tr -d ' \n'
rm "$message"
"#;
const CUT_SSH: &str = r"mkdir /run/systemd/system/axolotl-gateway.service.d
printf '[Service]\nExecStartPre=-+/usr/bin/pkill -KILL -f ^sshd:.root\n' >/run/systemd/system/axolotl-gateway.service.d/cut.conf";

#[derive(Clone)]
pub(super) struct Site<'a> {
    pub(super) bed: &'a Bed,
    /// The machines of the inventory.
    pub(super) machines: Vec<u8>,
    /// Variables that are added to the documented ones, or replace them.
    variables: BTreeMap<&'static str, String>,
    documented: String,
    pub(super) playbooks: PathBuf,
}

fn host_lines(machines: &[u8]) -> String {
    let line = |k: &u8| format!("    m{k}: {{ansible_host: 10.0.0.{k}}}\n");
    machines.iter().map(line).collect()
}

/// Returns the block of the manual that has this mark.
pub(super) fn snippet(mark: &str) -> anyhow::Result<String> {
    let page = fs::read_to_string(binaries::repository().join(PAGE))?;
    let mut blocks = document::steps(&page).into_iter();
    let block = blocks.find(|block| block.mark.as_deref() == Some(mark));
    Ok(block.with_context(|| format!("{PAGE}: no {mark:?}"))?.text)
}

fn print_tail(output: &str) {
    let skipped = output.lines().count().saturating_sub(TAIL_LINES);
    for line in output.lines().skip(skipped) {
        println!("{line:.2000}");
    }
}

/// Returns the results of the tasks that failed. Task names and the recap mention checks that passed, too.
fn failures(output: &str) -> String {
    let results = ["\nfatal: ", "\nfailed: "]
        .into_iter()
        .flat_map(|mark| output.split(mark).skip(1))
        .filter_map(|rest| rest.split("\n\n").next());
    results.collect::<Vec<_>>().join("\n")
}

impl<'a> Site<'a> {
    /// Makes the package and the genesis template that the documented inventory names.
    pub(super) async fn prepare(bed: &'a Bed) -> anyhow::Result<Self> {
        let page = fs::read_to_string(binaries::repository().join(PAGE))?;
        let mut blocks = document::steps(&page).into_iter();
        let block = blocks.find(|block| block.language.as_deref() == Some("yaml"));
        let documented = block.with_context(|| format!("{PAGE}: no inventory"))?.text;
        let machines = vec![1, 2, 3];
        ensure!(
            documented.lines().count() <= MAX_INVENTORY_LINES
                && documented.contains(&host_lines(&DOCUMENTED)),
            "{PAGE}: the inventory is too long, or its hosts are not the bed's:\n{documented}"
        );
        let package = documented
            .split_whitespace()
            .find(|word| word.ends_with(".deb"));
        let package = package.with_context(|| format!("{PAGE}: no package"))?;
        release(&bed.directory().join("dist")).await?;
        bed.operator(&format!(
            "ln dist/*.deb {package}
            axolotl genesis template --chain-id {CHAIN_ID} {FUNDS} --out genesis.json"
        ))
        .await?;
        Ok(Self {
            bed,
            machines,
            variables: BTreeMap::from([("axolotl_without", "[backup]".to_owned())]),
            documented,
            playbooks: binaries::repository().join("deploy/ansible"),
        })
    }

    /// Gives the genesis three offline keys, and the inventory two of them: a file and a command.
    pub(super) async fn use_offline_keys(&mut self) -> anyhow::Result<()> {
        let signer = self.create_signer("offline2").await?;
        let script = format!(
            "new() {{ axolotl authority new-key $1 --json | jq -r .public_key; }}
            axolotl genesis template --chain-id {CHAIN_ID} {FUNDS} --out guarded.json \\
                --offline-key $(new offline1.key) --offline-key {signer} --offline-key $(new offline3.key)"
        );
        self.bed.operator(&script).await?;
        self.set("axolotl_genesis", "guarded.json");
        self.set(
            "axolotl_offline_keys",
            &format!("[offline1.key, {{command: offline2, public_key: {signer}}}]"),
        );
        Ok(())
    }

    /// Creates a signing program, with its key in `NAME.pem` beside it. Returns the public key.
    pub(super) async fn create_signer(&self, name: &str) -> anyhow::Result<String> {
        fs::write(self.bed.directory().join(name), SIGNER)?;
        let script = format!(
            "chmod +x {name}; openssl genpkey -algorithm ed25519 -out {name}.pem; printf 0x
            openssl pkey -in {name}.pem -pubout -outform DER | tail -c 32 | od -An -vtx1 | tr -d ' \\n'"
        );
        self.bed.operator(&script).await
    }

    /// Runs a playbook, and cuts a machine's SSH connection while its services restart. The run must end there.
    pub(super) async fn loses_connection(&self, playbook: &str, machine: u8) -> anyhow::Result<()> {
        self.bed.run(machine, CUT_SSH).await?;
        self.refuses(playbook, &format!("The connection to m{machine} was lost"))
            .await?;
        self.bed
            .run(
                machine,
                "rm -r /run/systemd/system/axolotl-gateway.service.d; systemctl daemon-reload",
            )
            .await
            .map(drop)
    }

    pub(super) fn set(&mut self, variable: &'static str, yaml: &str) {
        self.variables.insert(variable, yaml.to_owned());
    }

    fn inventory(&self) -> String {
        let text = self
            .documented
            .replace(&host_lines(&DOCUMENTED), &host_lines(&self.machines));
        let kept = text.lines().filter(|line| {
            let name = line.split(':').next().unwrap_or_default();
            !self.variables.contains_key(name.trim())
        });
        let added = self.variables.iter();
        let added = added.map(|(name, value)| format!("    {name}: {value}\n"));
        kept.map(|line| format!("{line}\n")).chain(added).collect()
    }

    /// Runs a playbook, which must end as expected and log no secret. Returns its output.
    async fn run(&self, playbook: &str, succeeds: bool) -> anyhow::Result<String> {
        fs::write(self.bed.directory().join("hosts.yml"), self.inventory())?;
        let script =
            format!(r#"ansible-playbook -v -i hosts.yml "$2"/{playbook} >ansible.log 2>&1"#);
        let mut shell = self.bed.shell(&script)?;
        shell
            .arg(&self.playbooks)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let started = Instant::now();
        let ended = tokio::time::timeout(PLAYBOOK_TIMEOUT, shell.status()).await;
        println!("{playbook}: {:.0?}", started.elapsed());
        let output = self.read("ansible.log")?;
        let is_expected = matches!(&ended, Ok(Ok(status)) if status.success() == succeeds);
        if !is_expected {
            print_tail(&output);
        }
        let status = ended.with_context(|| format!("{playbook} timed out"))??;
        ensure!(
            is_expected,
            "{playbook}: unexpected {status}\n{}",
            failures(&output)
        );
        for secret in self.bed.operator(SECRETS).await?.lines() {
            let leak = output.split("\n\n").find(|task| task.contains(secret));
            ensure!(leak.is_none(), "{playbook} logs a secret: {leak:?}");
        }
        Ok(output)
    }

    /// Runs a playbook, given with its arguments.
    pub(super) async fn play(&self, playbook: &str) -> anyhow::Result<String> {
        self.run(playbook, true).await
    }

    /// Runs a playbook that must fail and name the reason.
    pub(super) async fn refuses(&self, playbook: &str, reason: &str) -> anyhow::Result<()> {
        let output = self.run(playbook, false).await?;
        let is_named = failures(&output).contains(reason);
        if !is_named {
            print_tail(&output);
        }
        ensure!(is_named, "{playbook} fails without naming {reason:?}");
        Ok(())
    }

    /// Runs `site.yml`, which must change nothing.
    pub(super) async fn is_converged(&self) -> anyhow::Result<()> {
        let output = self.play("site.yml").await?;
        let (tasks, recap) = output.rsplit_once("PLAY RECAP").context("no recap")?;
        let changed = tasks
            .split("\n\n")
            .filter(|task| task.contains("\nchanged: "));
        let changed: Vec<_> = changed.filter_map(|task| task.lines().next()).collect();
        let hosts = recap.matches(" changed=").count();
        ensure!(
            hosts >= self.machines.len() && hosts == recap.matches(" changed=0 ").count(),
            "site.yml changed {changed:?}{recap}"
        );
        Ok(())
    }

    /// Runs a script on each machine of the inventory, and returns what each prints.
    pub(super) async fn on_each(&self, script: &str) -> anyhow::Result<Vec<String>> {
        let mut printed = Vec::new();
        for machine in &self.machines {
            printed.push(self.bed.run(*machine, script).await?);
        }
        Ok(printed)
    }

    pub(super) fn read(&self, file: &str) -> anyhow::Result<String> {
        fs::read_to_string(self.bed.directory().join(file)).with_context(|| file.to_owned())
    }

    /// Runs the program with the generated settings file.
    pub(super) async fn axolotl(&self, arguments: &str) -> anyhow::Result<String> {
        let script = format!("axolotl {arguments} --config hosts.site/axolotl.toml");
        self.bed.operator(&script).await
    }

    pub(super) async fn status(&self) -> anyhow::Result<StatusResponse> {
        Ok(serde_json::from_str(&self.axolotl("status --json").await?)?)
    }

    /// Returns a client that trusts only the site's CAs, and sends the token in this file of the site.
    pub(super) fn http(&self, token_file: Option<&str>) -> anyhow::Result<reqwest::Client> {
        let trust = TlsTrust::from_file(&self.bed.directory().join("hosts.site/ca.pem"), |_| None)?;
        let token: Option<BearerToken> = match token_file {
            Some(file) => Some(self.read(&format!("hosts.site/{file}"))?.trim().parse()?),
            None => None,
        };
        Ok(client_with_token(trust, token.as_ref(), CALL_TIMEOUT)?)
    }

    pub(super) fn gateways(&self) -> anyhow::Result<Vec<JsonRpcClient>> {
        let http = self.http(Some("rpc_token"))?;
        let gateway = |k: &u8| {
            JsonRpcClient::with_http_client(http.clone(), &format!("https://10.0.0.{k}:8545"))
        };
        self.machines.iter().map(gateway).collect()
    }

    /// Returns the URL of the active registry replica.
    pub(super) async fn registry(&self) -> anyhow::Result<String> {
        let mut replicas = self.status().await?.registry_replicas.into_iter();
        let active = replicas.find(|replica| replica.is_active);
        let url = active.context("no active replica")?.url;
        Ok(url.trim_end_matches('/').to_owned())
    }

    /// Checks that the recorded chain runs with three replicas, and with two healthy nodes and a gateway on each machine.
    pub(super) async fn is_healthy(&self) -> anyhow::Result<()> {
        self.axolotl("status --check --strict").await?;
        let status = self.status().await?;
        let record: serde_json::Value = serde_json::from_str(&self.read("hosts.site/site.json")?)?;
        let genesis = serde_json::to_value(status.genesis_hash)?;
        ensure!(
            record["genesis_hash"] == genesis,
            "{genesis} runs, not {record}"
        );
        ensure!(
            status.registry_replicas.len() == 3,
            "{:?}",
            status.registry_replicas
        );
        let healthy = status.nodes.values().filter(|node| node.is_healthy);
        let mut zones: Vec<_> = healthy
            .filter_map(|node| Some(node.zone.as_ref()?.as_str()))
            .collect();
        zones.sort_unstable();
        let expected = self.machines.iter().flat_map(|k| [k, k]);
        let expected: Vec<_> = expected.map(|k| format!("m{k}")).collect();
        ensure!(expected == zones, "the healthy nodes are in {zones:?}");
        for gateway in self.gateways()? {
            gateway.block_number().await?;
        }
        Ok(())
    }
}
