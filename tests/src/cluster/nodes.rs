//! Looks up the nodes of a cluster, and injects faults into them.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Context, anyhow, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, builder_of};
use axolotl_common::{
    PublicKey,
    registry_api::{MembershipResponse, NodeSelfStatus, NodeStatus, RuntimeInfo, StatusResponse},
};

use super::{CALL, Cluster, START};
use crate::{
    Load, calls, checks, membership,
    processes::{self, Process, Signal},
    wait,
};

impl Cluster {
    fn last_status(&self) -> anyhow::Result<&StatusResponse> {
        self.last_status
            .as_ref()
            .context("the registry's status was not read yet")
    }

    /// Returns the labels of all nodes that the registry knew when it was asked last, by number.
    ///
    /// # Errors
    /// When it was not asked yet.
    pub fn labels(&self) -> anyhow::Result<Vec<String>> {
        let mut nodes: Vec<_> = self.last_status()?.nodes.keys().collect();
        nodes.sort_by_key(|id| id.number());
        Ok(nodes.iter().map(ToString::to_string).collect())
    }

    /// Returns what the registry said last about a node.
    ///
    /// # Errors
    /// When it does not know the node.
    pub fn node(&self, label: &str) -> anyhow::Result<&NodeStatus> {
        let nodes = &self.last_status()?.nodes;
        let node = nodes.values().find(|node| node.id.as_str() == label);
        node.with_context(|| format!("the registry knows no {label}"))
    }

    /// Returns a JSON-RPC client of a node.
    ///
    /// # Errors
    /// When the registry does not know the node.
    pub fn rpc(&self, label: &str) -> anyhow::Result<JsonRpcClient> {
        let node = self.node(label)?;
        let url = node.public_rpc_url.as_ref().unwrap_or(&node.rpc_url);
        JsonRpcClient::new(url, CALL)
    }

    /// Returns JSON-RPC clients of all nodes, by number.
    ///
    /// # Errors
    /// When the registry was not asked yet.
    pub fn rpcs(&self) -> anyhow::Result<Vec<JsonRpcClient>> {
        self.labels()?.iter().map(|label| self.rpc(label)).collect()
    }

    /// Returns the labels of the validators of the epoch in force, in list order.
    ///
    /// # Errors
    /// When the registry does not answer, or there is no epoch yet.
    pub async fn validators(&self) -> anyhow::Result<Vec<String>> {
        membership::validators(self.get::<MembershipResponse>("/membership").await?)
    }

    /// Returns JSON-RPC clients of the validators of the epoch in force, in list order.
    ///
    /// # Errors
    /// As [`Self::validators`].
    pub async fn voters(&mut self) -> anyhow::Result<Vec<JsonRpcClient>> {
        self.refresh().await?;
        let labels = self.validators().await?;
        labels.iter().map(|label| self.rpc(label)).collect()
    }

    /// Stops the load, and checks that every validator has all acknowledged transfers and the same
    /// chain.
    ///
    /// # Errors
    /// With what is missing.
    pub async fn nothing_lost(&mut self, load: Load) -> anyhow::Result<()> {
        let acknowledged = load.stop().await?;
        let clients = self.voters().await?;
        checks::all_present(&clients, &acknowledged).await?;
        let height = checks::same_chain(&clients).await?;
        println!(
            "{} acknowledged transfers are in one chain of {height} blocks",
            acknowledged.len()
        );
        Ok(())
    }

    /// Returns what a node reports about itself.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn own_status(&self, label: &str) -> anyhow::Result<NodeSelfStatus> {
        let url = format!("{}/status", self.node(label)?.http_url);
        self.own_status_at(&url).await
    }

    /// Returns what the node at this address reports about itself.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn own_status_at(&self, url: &str) -> anyhow::Result<NodeSelfStatus> {
        calls::get(&self.http, url).await
    }

    /// Returns the value of a metric without labels at the node with this HTTP address.
    ///
    /// # Errors
    /// When it does not answer, or has no such metric.
    pub async fn metric_at(&self, url: &str, name: &str) -> anyhow::Result<u64> {
        let answer = self.http.get(format!("{url}/metrics")).send().await?;
        let text = answer.error_for_status()?.text().await?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value
            .with_context(|| format!("no {name} in {text}"))?
            .parse()?)
    }

    /// Returns the label of the node that built the head block, from what a node says.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn leader(&self) -> anyhow::Result<String> {
        let mut last_error = anyhow!("there are no nodes");
        for client in self.rpcs()? {
            match tokio::try_join!(client.latest_block(), client.origin()) {
                Ok((block, origin)) => {
                    let key = builder_of(block.number, &block.extra_data, origin)
                        .context("only the genesis is there")?;
                    return self.label_of(&key);
                }
                Err(error) => last_error = error.into(),
            }
        }
        Err(last_error)
    }

    /// Returns the label of the node with this key.
    ///
    /// # Errors
    /// When there is none.
    pub fn label_of(&self, key: &PublicKey) -> anyhow::Result<String> {
        let peer_id = key.peer_id();
        let nodes = &self.last_status()?.nodes;
        let node = nodes.values().find(|node| node.peer_id == peer_id);
        node.map(|node| node.id.to_string())
            .with_context(|| format!("no node has the key {key}"))
    }

    /// Returns the key of a node.
    ///
    /// # Errors
    /// When there is no such node.
    pub fn key_of(&self, label: &str) -> anyhow::Result<PublicKey> {
        Ok(PublicKey::from_peer_id(&self.node(label)?.peer_id)?)
    }

    /// Checks that the node with this key votes, according to a heartbeat that the registry
    /// accepted. Its incarnation (the start count of its data directory) must be at least `start`.
    ///
    /// # Errors
    /// While it does not.
    pub async fn votes(&self, key: &PublicKey, start: u64) -> anyhow::Result<()> {
        let status: StatusResponse = self.get("/status").await?;
        let node = status
            .nodes
            .values()
            .find(|node| node.peer_id == key.peer_id());
        let node = node.with_context(|| format!("the registry knows no {key}"))?;
        ensure!(
            node.is_voting && node.node_start_count >= start,
            "{} is {:?} in its start {}; votes: {}",
            node.id,
            node.state,
            node.node_start_count,
            node.is_voting
        );
        Ok(())
    }

    /// Kills a validator (-9), and waits until it votes again.
    ///
    /// # Errors
    /// When it does not.
    pub async fn crash(&mut self, label: &str) -> anyhow::Result<()> {
        self.refresh().await?;
        let key = self.key_of(label)?;
        let next_start = self.node(label)?.node_start_count + 1;
        self.kill(label).await?;
        let this = &*self;
        wait::until(&format!("{label} to vote again"), START, async || {
            this.votes(&key, next_start).await
        })
        .await
    }

    /// Returns all living processes of the cluster.
    pub fn processes(&self) -> Vec<Process> {
        processes::naming(self.home())
    }

    /// Returns the living node processes by label; one without a label by its data directory's
    /// name.
    pub fn node_processes(&self) -> BTreeMap<String, Process> {
        self.processes()
            .into_iter()
            .filter(|process| process.program == "axolotl")
            .filter_map(|process| {
                let data = PathBuf::from(process.variable("DATA_DIR")?);
                let label = match process.variable("NODE_ID") {
                    Some(label) => label.to_owned(),
                    None => data.file_name()?.to_string_lossy().into_owned(),
                };
                Some((label, process))
            })
            .collect()
    }

    /// Returns the process id of a node: as the registry said last, or of one that the test started
    /// under this label.
    ///
    /// # Errors
    /// When there is none.
    pub fn pid(&self, label: &str) -> anyhow::Result<u32> {
        match &self.node(label)?.runtime {
            Some(RuntimeInfo::Process { pid }) => Ok(*pid),
            None => {
                let process = self.node_processes().remove(label);
                Ok(process
                    .with_context(|| format!("{label} does not run"))?
                    .pid)
            }
            other => Err(anyhow!("{label} is no process: {other:?}")),
        }
    }

    /// Kills a node (-9). The registry starts it again.
    ///
    /// # Errors
    /// When it does not run.
    pub async fn kill(&mut self, label: &str) -> anyhow::Result<()> {
        if self.registry.is_some() {
            self.status().await?;
        }
        let pid = self.pid(label)?;
        processes::kill(pid).await
    }

    /// Shuts a validator down, and waits until another node votes in its place.
    ///
    /// # Errors
    /// When it does not run, or gets no successor.
    pub async fn replace_validator(&mut self, label: &str) -> anyhow::Result<()> {
        let count = self.validators().await?.len();
        processes::signal(self.pid(label)?, Signal::TERM)?;

        let cluster = &*self;
        wait::until(&format!("a successor of {label}"), START, async || {
            let validators = cluster.validators().await?;
            let has_seat = validators.iter().any(|validator| validator == label);
            ensure!(validators.len() == count && !has_seat, "{validators:?}");
            Ok(())
        })
        .await?;
        self.wait_healthy(count, START).await.map(drop)
    }

    /// Stops a node (SIGSTOP): it answers nothing until [`Self::resume`].
    ///
    /// # Errors
    /// When it does not run.
    pub fn pause(&self, label: &str) -> anyhow::Result<()> {
        processes::signal(self.pid(label)?, Signal::STOP)
    }

    /// Ends a [`Self::pause`].
    ///
    /// # Errors
    /// When the node does not run.
    pub fn resume(&self, label: &str) -> anyhow::Result<()> {
        processes::signal(self.pid(label)?, Signal::CONT)
    }

    /// Returns the data directory of a node that the registry started.
    pub fn node_data(&self, label: &str) -> PathBuf {
        self.registry_data().join("nodes").join(label).join("data")
    }

    /// Deletes a node's data directory.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn wipe(&self, label: &str) -> anyhow::Result<()> {
        let directory = self.node_data(label);
        match std::fs::remove_dir_all(&directory) {
            // The registry has already removed the directory.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            other => other.with_context(|| format!("removing {}", directory.display())),
        }
    }
}
