//! Two replicas on etcd change their authority key under load. Nodes and the gateway, which use TLS, keep running.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_common::registry_api::{NodeState, StatusResponse};
use axolotl_tests::{
    Cluster, Load, Options, Timers, cluster::START, etcd::EtcdCluster, ports::free_port, wait,
};

use super::{
    offline_keys::{axolotl, new_key, wait_validators},
    receipt_proofs::prove,
    store_in_etcd::{self, refused, registry},
};

const APPOINT: &str = "store appoint --authority-key new.key --appointment new.json";

struct Site {
    /// The replica whose home also holds the nodes and the gateway.
    first: Cluster,
    second: Cluster,
    urls: String,
}

impl Site {
    /// Starts the replicas and four validators.
    async fn start(etcd: &EtcdCluster) -> anyhow::Result<Self> {
        let ports = [free_port()?, free_port()?];
        let url = |port: u16| format!("https://127.0.0.1:{port}");
        let [first, second] = ports.map(|port| {
            let settings = [
                ("STORE_URL", etcd.url("chain")),
                ("RUNTIME", "none".to_owned()),
                ("TLS_BIND_ADDR", "127.0.0.1".to_owned()),
                ("TLS_PORT", port.to_string()),
                ("REPLICA_URL", url(port)),
                ("GENESIS_TEMPLATE_FILE", "chain.json".to_owned()),
            ];
            let mut registry_env = vec![Timers::Short.variable()];
            registry_env.extend(settings.map(|(name, value)| (name.to_owned(), value)));
            Cluster::prepare(Options {
                nodes: 4,
                registry_env,
            })
        });
        let mut site = Self {
            first: first?,
            second: second?,
            urls: ports.map(url).join(","),
        };
        let (key, account) = (
            new_key(&site.first, "offline.key").await?,
            SigningAccount::dev(0).address(),
        );
        site.run(&format!("genesis template --chain-id 4242 --out chain.json --offline-key {key} --fund {account}=1000ether")).await?;
        site.operate("store init").await?;
        fs::create_dir(site.second.registry_data())?;
        site.share(&[
            "chain.json",
            "registry/authority_key",
            "registry/admin_token",
        ])?;
        site.first.restart_registry().await?;
        site.second.restart_registry().await?;
        for number in 1..=4 {
            site.add(&format!("node{number}")).await?;
        }
        site.first.wait_healthy(4, START).await?;
        site.first.wait_rpc(4, START).await?;
        Ok(site)
    }

    async fn run(&self, line: &str) -> anyhow::Result<String> {
        axolotl(&self.first, &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn operate(&self, words: &str) -> anyhow::Result<String> {
        registry(&self.first, words, &Vec::new()).await
    }

    async fn change_node(&self, verb: &str, label: &str) -> anyhow::Result<String> {
        let words = format!("nodes {verb} {label} --yes --no-wait");
        store_in_etcd::axolotl(&self.first, &words, &Vec::new()).await
    }

    /// Copies files to the second replica's home.
    fn share(&self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            fs::copy(self.first.home().join(name), self.second.home().join(name))?;
        }
        Ok(())
    }

    /// Atomically replaces a file in the home by one of the registry.
    fn distribute(&self, name: &str, to: &str) -> anyhow::Result<()> {
        let part = self.first.home().join("part");
        fs::copy(self.first.registry_data().join(name), &part)?;
        Ok(fs::rename(part, self.first.home().join(to))?)
    }

    /// Starts a node that may become a validator.
    async fn add(&mut self, label: &str) -> anyhow::Result<()> {
        let (mut node, token) = (self.first.hand(label)?, format!("{label}.token"));
        self.distribute("join_token", &token)?;
        let settings = [
            ("NODE_ID", label),
            ("REGISTRY_URL", &self.urls),
            ("JOIN_TOKEN_FILE", &token),
        ];
        node.env = settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        self.first.start_hand(&node)?;
        self.wait_for(label, |_| true).await?;
        self.change_node("approve", label).await.map(drop)
    }

    async fn wait_for(&self, label: &str, wanted: fn(NodeState) -> bool) -> anyhow::Result<()> {
        wait::until(&format!("the state of {label}"), START, async || {
            let status: StatusResponse = self.first.get("/status").await?;
            let node = status.nodes.values().find(|node| node.id.as_str() == label);
            ensure!(node.is_some_and(|node| wanted(node.state)), "{node:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a node's stored list bars a key, signed under this generation.
    async fn wait_barred(&self, label: &str, key: &str, generation: u64) -> anyhow::Result<()> {
        wait::until(&format!("the bars of {label}"), START, async || {
            let text = fs::read(self.first.home().join(label).join("records").join("bars"))?;
            let text = String::from_utf8_lossy(&text);
            let is_current =
                generation == 0 || text.contains(&format!("\"generation\":{generation}"));
            ensure!(is_current && text.contains(key), "{text}");
            Ok(())
        })
        .await
    }

    /// Gives both replicas a new key and its appointment. Returns the public key.
    async fn nominate(&self) -> anyhow::Result<String> {
        let key = new_key(&self.first, "new.key").await?;
        self.run(&format!("authority appoint {key} --generation 1 --genesis node1/genesis.json --key offline.key --file new.json")).await?;
        self.share(&["new.key", "new.json"])?;
        Ok(key)
    }

    /// Changes the key on both replicas, and starts them again.
    async fn rotate(&mut self) -> anyhow::Result<()> {
        let (key, none, appoint) = (self.nominate().await?, Vec::new(), APPOINT);
        self.second.kill_registry().await?;
        refused(&self.second, appoint, &none, "stop all replicas").await?;
        self.first.kill_registry().await?;
        self.operate(appoint).await?;
        refused(&self.second, "serve", &none, "belongs to authority").await?;
        for replica in [&self.second, &self.first] {
            let said = registry(replica, appoint, &none).await?;
            ensure!(said.contains("already belongs"), "{said}");
        }
        // As on a replica that is added later.
        fs::remove_file(self.first.registry_data().join("appointment.json"))?;
        self.first.restart_registry().await?;
        self.second.restart_registry().await?;
        let shown = self
            .second
            .status()
            .await?
            .authority
            .context("no authority")?;
        ensure!(
            shown.generation == 1 && shown.key.to_string() == key,
            "{shown:?}"
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_replicas_rotate_the_authority_key_under_load_and_keep_node_bans_and_healing()
-> anyhow::Result<()> {
    let etcd = EtcdCluster::start()?;
    let mut site = Site::start(&etcd).await?;
    site.distribute("ca.pem", "ca.pem")?;
    let settings = [("REGISTRY_URL", site.urls.as_str()), ("CA_FILE", "ca.pem")];
    let gateway = site
        .first
        .start_gateway_with(free_port()?, &settings)
        .await?;
    let load = Load::start(&[gateway], 1).await?;
    site.add("node5").await?;
    site.add("node6").await?;
    let epoch = site.first.wait_healthy(6, START).await?.epoch;
    let barred = site.first.key_of("node6")?.to_string();
    let outcast = site
        .first
        .node_processes()
        .remove("node6")
        .context("no node6")?;
    site.first.kill("node6").await?;
    site.change_node("revoke", "node6").await?;
    site.change_node("remove", "node6").await?;
    site.wait_barred("node1", &barred, 0).await?;

    site.rotate().await?;
    // The tokens come late, and first to the spare, which could take a seat.
    site.wait_for("node1", |state| state == NodeState::Failed)
        .await?;
    for label in ["node5", "node1", "node2", "node3", "node4"] {
        load.wait_for_more(3, START).await?;
        site.distribute("join_token", &format!("{label}.token"))?;
        site.wait_for(label, |state| state == NodeState::Healthy)
            .await?;
        site.wait_barred(label, &barred, 1).await?;
    }
    site.distribute("ca.pem", "ca.pem")?;
    let status = site.first.status().await?;
    ensure!(status.epoch == epoch, "{status:?}");

    site.distribute("join_token", "node6.token")?;
    site.first.start_again(&outcast)?;
    wait::until("the refusal of node6", START, async || {
        let log = site.first.log("node6-again")?;
        ensure!(log.contains("is barred"), "{log}");
        Ok(())
    })
    .await?;

    site.first.kill("node2").await?;
    wait_validators(&site.first, 4, "node2").await?;
    site.add("node7").await?;
    site.wait_for("node7", |state| state == NodeState::Healthy)
        .await?;
    load.wait_for_more(3, START).await?;
    let node = site.first.voters().await?.remove(0);
    let hash = wait::until("a block with a transfer", START, async || {
        node.latest_block()
            .await?
            .transaction_hashes
            .pop()
            .context("the head is empty")
    })
    .await?;
    site.first.nothing_lost(load).await?;
    let flags = format!("--rpc {}", node.url());
    let verdict = prove(&status, hash, &flags, async |line| site.run(line).await).await?;
    ensure!(
        verdict["finality"]["epoch"].as_u64() > Some(epoch.0),
        "{verdict}"
    );
    site.second.kill_registry().await?;
    site.second.finish().await?;
    site.first.finish().await
}

/// The nodes keep their old join tokens throughout, as when the operator's run ends with the lost machine.
#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_lost_during_an_authority_key_rotation_is_recovered() -> anyhow::Result<()> {
    let etcd = EtcdCluster::start()?;
    let mut site = Site::start(&etcd).await?;
    site.add("node5").await?;
    site.add("node6").await?;
    site.first.wait_healthy(6, START).await?;
    let survivors = [site.first.rpc("node3")?, site.first.rpc("node4")?];
    let load = Load::start(&survivors, 1).await?;
    let key = site.nominate().await?;
    let ca = site.run("authority ca --key new.key").await?;
    fs::write(site.first.home().join("next-ca.pem"), ca)?;

    site.second.kill_registry().await?;
    site.first.kill_registry().await?;
    site.first.kill("node1").await?;
    site.first.kill("node2").await?;
    site.operate(APPOINT).await?;
    site.first.restart_registry().await?;
    wait_validators(&site.first, 4, "node1").await?;
    load.wait_for_more(3, START).await?;

    // The replica that missed the change catches up while the other runs.
    registry(&site.second, APPOINT, &Vec::new()).await?;
    site.second.restart_registry().await?;
    let shown = site.second.status().await?.authority;
    ensure!(
        shown
            .as_ref()
            .is_some_and(|shown| shown.key.to_string() == key),
        "{shown:?}"
    );
    site.first.nothing_lost(load).await?;
    site.second.kill_registry().await?;
    site.second.finish().await?;
    site.first.finish().await
}
