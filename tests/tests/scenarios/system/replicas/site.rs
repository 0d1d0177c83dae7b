//! Three machines with etcd and a replica each, a fourth one that receives alerts, nodes on any of them, and a steady load.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Timers, binaries,
    document::steps,
    machines::Machines,
    processes::{self, Signal},
    wait,
};

pub(super) const REPLICAS: [u8; 3] = [1, 2, 3];
/// Timeout for anything to start or heal.
pub(super) const HEALED: Duration = Duration::from_secs(150);
/// Each look runs `curl` or `axolotl`.
const POLL: Duration = Duration::from_millis(150);

/// Appends each alert to a file.
const RECEIVER: &str = r#"exec python3 -c '
import http.server
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("alerts", "ab") as file:
            file.write(self.rfile.read(int(self.headers["content-length"])) + b"\n")
        self.send_response(204)
        self.end_headers()
import socketserver
socketserver.TCPServer(("10.0.0.4", 9000), Receiver).serve_forever()'"#;
/// Sends transfers through the gateway, and lists those with a receipt.
const LOAD: &str = "while sleep 0.3; do
    if axolotl send --dev 0 0x000000000000000000000000000000000000dEaD 1wei --json >receipt; then
        jq -c . receipt >>receipts
    fi
done";

pub(super) struct Site {
    pub(super) machines: Machines,
    /// The recipe's commands for `etcd` and `registry`.
    services: BTreeMap<String, String>,
}

impl Site {
    /// Follows the recipe, and starts a node on each of these machines: four validators, then standbys. The gateway and the load run
    /// on the last one.
    pub(super) async fn start(nodes: &[u8]) -> anyhow::Result<Self> {
        let mut site = Self {
            machines: Machines::connect(&[1, 2, 3, 4]).await?,
            services: BTreeMap::new(),
        };
        site.machines.launch(4, "receiver", RECEIVER)?;
        let page = fs::read_to_string(binaries::repository().join("tests/recipes/replicas.md"))?;
        let steps = steps(&page);
        for step in steps.iter().filter(|step| step.mark.is_some()) {
            let mark = step.mark.as_deref().unwrap_or_default();
            let (service, machines) = mark.split_once("machines ").context("no machines")?;
            for machine in machines.split_whitespace() {
                let machine = machine.parse()?;
                match service.strip_suffix(" on ") {
                    Some(service) => site.first_launch(machine, service, &step.text).await?,
                    // etcd may still be electing its leader.
                    None => drop(site.machines.until(machine, &step.text, HEALED).await?),
                }
            }
        }
        let urls = steps
            .iter()
            .find(|step| step.text.starts_with("REGISTRY_URL="));
        let urls = urls.context("no REGISTRY_URL")?.text.trim();
        site.start_nodes(nodes, urls).await?;
        Ok(site)
    }

    async fn first_launch(
        &mut self,
        machine: u8,
        service: &str,
        script: &str,
    ) -> anyhow::Result<()> {
        let (name, value) = Timers::Short.variable();
        let script =
            format!("export {name}={value} ALERT_WEBHOOK_URL=http://10.0.0.4:9000\n{script}");
        self.services.insert(service.to_owned(), script);
        self.launch(machine, service)?;
        if service == "registry" {
            let ready = "test -s axolotl/registry-data/join_token";
            self.machines.until(machine, ready, HEALED).await?;
        }
        Ok(())
    }

    async fn start_nodes(&self, nodes: &[u8], urls: &str) -> anyhow::Result<()> {
        for (machine, number) in nodes.iter().zip(1_u16..) {
            let token = "test -f join_token || scp 10.0.0.3:axolotl/registry-data/join_token .";
            self.machines.run(*machine, token).await?;
            let ports = [("PORT", 50_050), ("HTTP_PORT", 8_080), ("RPC_PORT", 8_545)];
            let ports = ports.map(|(name, base)| format!("{name}={}", base + number));
            let node = format!(
                "{urls} {} NODE_ID=node{number} DATA_DIR=node{number} BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.$K \
                 JOIN_TOKEN_FILE=join_token axolotl node",
                ports.join(" ")
            );
            self.machines
                .launch(*machine, &format!("node{number}"), &node)?;
        }
        for number in 1..=nodes.len() {
            // Through a standby.
            let approve = format!("cd axolotl && axolotl nodes approve node{number} --no-wait");
            self.machines.until(3, &approve, HEALED).await?;
        }
        let healthy = format!(
            "curl -sf localhost:9090/status | jq -e '.healthy_nodes == {} and .consensus_possible'",
            nodes.len()
        );
        self.machines.until(2, &healthy, HEALED).await?;
        let client = *nodes.last().context("no nodes")?;
        let gateway = format!("{urls} CA_FILE=join_token axolotl gateway");
        self.machines.launch(client, "gateway", &gateway)?;
        self.machines.launch(client, "load", LOAD)?;
        self.await_receipt(client).await
    }

    pub(super) fn launch(&self, machine: u8, service: &str) -> anyhow::Result<()> {
        let script = self.services.get(service).context("no such service")?;
        self.machines.launch(machine, service, script)
    }

    /// Kills the services of a machine whose names begin with `prefix`.
    pub(super) async fn kill(&self, machine: u8, prefix: &str) -> anyhow::Result<()> {
        for pid in self.machines.signal(machine, prefix, Signal::KILL)? {
            processes::wait_gone(pid).await?;
        }
        Ok(())
    }

    async fn await_status(
        &self,
        machine: u8,
        what: &str,
        holds: impl Fn(&StatusResponse) -> bool,
    ) -> anyhow::Result<StatusResponse> {
        wait::until_polling(what, HEALED, POLL, async || {
            let status = "curl -sS --fail-with-body --max-time 1 localhost:9090/status";
            let status = serde_json::from_str(&self.machines.run(machine, status).await?)?;
            ensure!(holds(&status), "{status:?}");
            Ok(status)
        })
        .await
    }

    /// Waits until all replicas run and can vouch for the store. Returns the machine of the active one.
    pub(super) async fn await_replicas(&self) -> anyhow::Result<u8> {
        for machine in REPLICAS {
            let watching = "curl -sf localhost:9090/readyz
                jq -e .saw_write axolotl/registry-data/store_witness.json";
            self.machines.until(machine, watching, HEALED).await?;
        }
        let status = self.await_status(1, "three replicas", |status| {
            status.registry_replicas.len() == 3
        });
        active(&status.await?).context("no active replica")
    }

    /// Waits until another replica is active, and has stored an operator's request.
    pub(super) async fn await_successor_of(&self, old: u8) -> anyhow::Result<()> {
        let other = old % 3 + 1;
        let is_replaced = |status: &StatusResponse| active(status).is_some_and(|new| new != old);
        self.await_status(other, "a successor", is_replaced).await?;
        let write = "cd axolotl && axolotl registry tokens create";
        self.machines.until(other, write, HEALED).await.map(drop)
    }

    /// Waits until a machine's replica shows four healthy nodes.
    pub(super) async fn await_healthy(&self, machine: u8) -> anyhow::Result<StatusResponse> {
        let is_healthy = |status: &StatusResponse| {
            status.healthy_nodes == 4
                && status.is_consensus_possible
                && status.registry_replicas.len() > 1
        };
        self.await_status(machine, "healthy nodes", is_healthy)
            .await
    }

    fn receipts(&self, client: u8) -> Vec<serde_json::Value> {
        let text = fs::read_to_string(self.machines.home_of(client).join("receipts"));
        let text = text.unwrap_or_default();
        text.lines().flat_map(serde_json::from_str).collect()
    }

    /// Waits until the load gets another receipt.
    pub(super) async fn await_receipt(&self, client: u8) -> anyhow::Result<()> {
        let before = self.receipts(client).len();
        wait::until("a receipt", HEALED, async || {
            ensure!(self.receipts(client).len() > before, "still {before}");
            Ok(())
        })
        .await
    }

    /// Checks that every transfer with a receipt is still in its block.
    pub(super) async fn finish(self, client: u8) -> anyhow::Result<()> {
        self.await_receipt(client).await?;
        self.kill(client, "load").await?;
        for sent in self.receipts(client) {
            let receipt = &sent["receipt"];
            let (hash, block) = (&receipt["transactionHash"], &receipt["blockHash"]);
            ensure!(block.is_string(), "{sent}");
            let call = format!(
                r#"curl -s localhost:8545 -H 'content-type: application/json' \
                    -d '{{"jsonrpc":"2.0","id":1,"method":"eth_getTransactionReceipt","params":[{hash}]}}' |
                    grep '"blockHash":{block}'"#
            );
            self.machines.until(client, &call, HEALED).await?;
        }
        self.machines.finish().await
    }
}

/// Returns the machine of the active replica.
fn active(status: &StatusResponse) -> Option<u8> {
    let active = status
        .registry_replicas
        .iter()
        .find(|replica| replica.is_active)?;
    let is_at = |machine: &u8| active.url.contains(&format!("10.0.0.{machine}:"));
    REPLICAS.into_iter().find(is_at)
}
