//! Owners that each run a validator and a spare, on machines of their own. Owner K has the machines
//! K and 10 + K, and its key on both.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{GovernanceProposalStatus, StatusResponse};
use axolotl_tests::{machines::Machines, processes::Signal, unraised, wait};
use serde_json::{Value, json};

use super::consortium::{REGISTRY, TIMEOUT};

const POLL: Duration = Duration::from_millis(300);
const SPARE_OFFSET: u8 = 10;
pub(super) const REGISTRY_URL: &str = "http://10.0.0.9:9090";

const FOUND_NODE: &str = r#"axolotl keys init --node-id node$K --data-dir data --json >key.json
printf '%s\n' NODE_ID=node$K DATA_DIR=data BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.$K RPC_PORT=8546 \
    REGISTRY_URL=http://10.0.0.9:9090 >node.env"#;
const INTRODUCE: &str = r#"key=$(axolotl owner new-key owner.key --json | jq -r .public_key)
echo "--owner org$K,$key,$(jq -r .public_key key.json)" >$MACHINES/machine9/org$K.txt
cp owner.key $MACHINES/machine1$K"#;
const ENDORSE: &str = r#"axolotl owner endorse $(jq -r '"\(.node_id),\(.public_key),\(.volume_id)"' key.json) --key owner.key \
    --genesis $MACHINES/machine1/data/genesis.json --registry http://10.0.0.9:9090"#;

pub(super) struct Owners {
    pub(super) machines: Machines,
    count: u8,
}

/// Returns the machines of an owner: that of its first validator, then that of its first spare.
pub(super) fn machines_of(owner: u8) -> [u8; 2] {
    [owner, owner + SPARE_OFFSET]
}

impl Owners {
    /// Founds a chain of up to seven owners. `fields` are added to the template's `axolotl` object.
    pub(super) async fn start(count: u8, fields: Value) -> anyhow::Result<Self> {
        let this = Self::prepare(count, fields).await?;
        this.start_chain().await?;
        Ok(this)
    }

    /// Founds a chain that has no oldest release.
    pub(super) async fn start_unraised(count: u8) -> anyhow::Result<Self> {
        // Development mode needs an oldest release.
        let this = Self::prepare(count, json!({ "developmentMode": false })).await?;

        let disk_of = |owner| this.machines.home_of(owner).join("data");
        let validators =
            Vec::from_iter((1..=count).map(|owner| (format!("node{owner}"), disk_of(owner))));
        let home = this.machines.home_of(REGISTRY);
        unraised::found(
            &home.join("chain.json"),
            &validators,
            &home.join("registry-data"),
        )
        .await?;

        this.start_chain().await?;
        Ok(this)
    }

    /// Creates the machines with their keys, and the template.
    async fn prepare(count: u8, fields: Value) -> anyhow::Result<Self> {
        let nodes: Vec<u8> = (1..=count).flat_map(machines_of).collect();
        let machines = Machines::connect(&[&nodes[..], &[REGISTRY]].concat())
            .await?
            .public();
        for node in &nodes {
            machines.run(*node, FOUND_NODE).await?;
        }
        for owner in 1..=count {
            machines.run(owner, INTRODUCE).await?;
        }

        let found = "axolotl genesis template --chain-id 4242 --dev --fault-model crash --out chain.json $(printf -- '--owner %s ' org*.txt)";
        machines.run(REGISTRY, found).await?;
        let file = machines.home_of(REGISTRY).join("chain.json");
        let mut template: Value = serde_json::from_slice(&fs::read(&file)?)?;
        template["axolotl"]["timing"] = json!({ "emptyBlockIntervalMs": 1_000 });
        for (name, value) in fields.as_object().context("no object")? {
            template["axolotl"][name] = value.clone();
        }
        fs::write(&file, template.to_string())?;
        Ok(Self { machines, count })
    }

    async fn start_chain(&self) -> anyhow::Result<()> {
        self.start_registry("GENESIS_TEMPLATE_FILE=chain.json")?;
        for owner in 1..=self.count {
            self.supervise(owner)?;
        }
        for node in (1..=self.count).flat_map(machines_of) {
            self.machines.until(node, ENDORSE, TIMEOUT).await?;
            if node > SPARE_OFFSET {
                self.supervise(node)?;
            }
        }
        self.wait_whole(1..=self.count).await
    }

    pub(super) fn start_registry(&self, settings: &str) -> anyhow::Result<()> {
        let serve = format!(
            "BIND_ADDR=0.0.0.0 INSECURE_HTTP=true RUNTIME=none {settings} exec axolotl registry serve"
        );
        self.machines.launch(REGISTRY, "registry", &serve)
    }

    /// Runs a node, and starts it again whenever it exits, as a reboot would.
    pub(super) fn supervise(&self, machine: u8) -> anyhow::Result<()> {
        let script = "while true; do axolotl node --config node.env || true; sleep 1; done";
        self.machines.launch(machine, "node", script)
    }

    /// Replaces the spare on a machine by a new node, which joins by state sync.
    pub(super) async fn replace_spare(&self, machine: u8) -> anyhow::Result<()> {
        self.switch_off(machine)?;
        let start_over =
            "rm -r data && axolotl keys init --node-id node1$K --data-dir data --json >key.json
            sed -i s/=node$K/=node1$K/ node.env && echo SYNC=snapshot >>node.env";
        self.machines.run(machine, start_over).await?;
        self.machines.until(machine, ENDORSE, TIMEOUT).await?;
        self.supervise(machine)
    }

    pub(super) fn switch_off(&self, machine: u8) -> anyhow::Result<()> {
        self.machines.signal(machine, "", Signal::KILL).map(drop)
    }

    /// Runs a command of the registry's operator.
    pub(super) async fn operate(&self, words: &str) -> anyhow::Result<String> {
        self.machines
            .run(REGISTRY, &format!("axolotl {words} 2>&1"))
            .await
    }

    pub(super) async fn status(&self) -> anyhow::Result<StatusResponse> {
        let text = self.machines.run(REGISTRY, "axolotl status --json").await?;
        Ok(serde_json::from_str(&text)?)
    }

    pub(super) async fn wait<T>(
        &self,
        what: &str,
        find: impl Fn(&StatusResponse) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        wait::until_polling(what, TIMEOUT, POLL, async || find(&self.status().await?)).await
    }

    /// Waits until each of these owners has a validator that votes, and a spare.
    pub(super) async fn wait_whole(
        &self,
        owners: impl IntoIterator<Item = u8> + Clone,
    ) -> anyhow::Result<()> {
        self.wait("validators and spares", |status| {
            for owner in owners.clone() {
                validator_of(status, owner)?;
                let name = format!("org{owner}");
                let shown = status
                    .owners
                    .iter()
                    .find(|shown| shown.name.to_string() == name);
                ensure!(
                    shown.is_some_and(|shown| shown.spare_count == 1),
                    "{name}: {shown:?}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Waits until the newest proposal meets a condition.
    pub(super) async fn wait_proposal(
        &self,
        holds: impl Fn(&GovernanceProposalStatus) -> bool,
    ) -> anyhow::Result<GovernanceProposalStatus> {
        self.wait("the proposal", |status| {
            let newest = status.governance_proposals.first().context("no proposal")?;
            ensure!(holds(newest), "{newest}");
            Ok(newest.clone())
        })
        .await
    }

    /// Has an owner approve at the node of one of its machines, with a single command.
    pub(super) async fn approve(
        &self,
        machine: u8,
        proposal: &GovernanceProposalStatus,
    ) -> anyhow::Result<()> {
        let hash = proposal.record_hash;
        let approve =
            format!("axolotl owner approve {hash} --key owner.key --rpc http://127.0.0.1:8546");
        let said = self.machines.run(machine, &approve).await?;
        ensure!(said.contains("Approved by org"), "{said}");
        Ok(())
    }

    /// Proposes a change, and has these owners approve it. Returns once it is in force.
    pub(super) async fn decide(&self, words: &str, owners: &[u8]) -> anyhow::Result<()> {
        self.operate(words).await?;
        let proposal = self.wait_proposal(|newest| newest.state.is_open()).await?;
        for owner in owners {
            self.approve(*owner, &proposal).await?;
        }
        self.wait_proposal(|newest| !newest.state.is_open())
            .await
            .map(drop)
    }

    /// Has an owner's validator ask to leave its seat, as before a reboot. Waits until the spare votes.
    pub(super) async fn drain(&self, owner: u8) -> anyhow::Result<()> {
        self.wait_whole([owner]).await?;
        let leaving = validator_of(&self.status().await?, owner)?;
        let ask =
            "curl --silent --fail --unix-socket data/control.sock -X POST http://localhost/drain";
        self.machines.until(leaving, ask, TIMEOUT).await?;

        self.wait("the spare to vote", |status| {
            ensure!(
                validator_of(status, owner)? != leaving,
                "{:?}",
                status.planned_work
            );
            Ok(())
        })
        .await
    }

    /// Has an owner revoke a key that no node has, which takes a record.
    pub(super) async fn revoke_unused_key(&self, owner: u8) -> anyhow::Result<()> {
        let revoke = format!(
            "axolotl owner revoke $(axolotl owner new-key $(mktemp -up .) --json | jq -r .public_key) --key owner.key \
             --genesis data/genesis.json --registry {REGISTRY_URL}"
        );
        self.machines.run(owner, &revoke).await.map(drop)
    }
}

/// Returns the machine whose node votes for an owner.
pub(super) fn validator_of(status: &StatusResponse, owner: u8) -> anyhow::Result<u8> {
    let is_voting =
        |machine: &u8| super::consortium::node(status, *machine).is_ok_and(|node| node.is_voting);
    let found = machines_of(owner).into_iter().find(is_voting);
    found.with_context(|| format!("no node of org{owner} votes: {:?}", status.planned_work))
}
