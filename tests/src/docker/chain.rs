//! The chain of a cluster of containers: who votes, transfers under way, and that none is lost.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{
    Event, EventKind, MembershipResponse, NodeSelfStatus, NodeStatus,
};

use super::DockerCluster;
use crate::{Load, checks, events, membership, wait};

/// Timeout for the validators to be as they should.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);

impl DockerCluster {
    /// Returns the labels of the validators, in list order.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn validators(&self) -> anyhow::Result<Vec<String>> {
        membership::validators(self.membership().await?)
    }

    /// Returns the registry's records of all epochs.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn membership(&self) -> anyhow::Result<MembershipResponse> {
        self.get("/membership").await
    }

    /// Returns JSON-RPC clients of the validators.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn voters(&self) -> anyhow::Result<Vec<JsonRpcClient>> {
        let labels = self.validators().await?;
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        self.rpcs(&labels).await
    }

    /// Returns what a node reports about itself.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn self_status(&self, name: &str) -> anyhow::Result<NodeSelfStatus> {
        let url = format!("{}/status", self.http_of(name).await?);
        Ok(self.http.get(url).send().await?.json().await?)
    }

    /// Waits until `holds` accepts the validators' labels, and all validators vote. The set may be
    /// about to change: see [`membership::wait_at_rest`].
    ///
    /// # Errors
    /// After a minute.
    pub async fn settled(
        &self,
        what: &str,
        holds: impl Fn(&[String]) -> bool,
    ) -> anyhow::Result<Vec<String>> {
        wait::until(what, SETTLE_TIMEOUT, async || {
            let labels = self.validators().await?;
            let status = self.status().await?;
            let voting = status.nodes.values().filter(|node| node.is_voting).count();
            ensure!(
                holds(&labels) && voting == labels.len(),
                "{labels:?}, {voting} vote, about {:?}, recovery {:?}, decided {:?}",
                status.planned_work,
                status.recovery.map(|recovery| recovery.summary),
                status
                    .recent_decisions
                    .iter()
                    .map(|event| &event.message)
                    .collect::<Vec<_>>()
            );
            Ok(labels)
        })
        .await
    }

    /// Waits until `holds` accepts a node's status.
    ///
    /// # Errors
    /// After a minute.
    pub async fn wait_node(
        &self,
        label: &str,
        what: &str,
        holds: impl Fn(&NodeStatus) -> bool,
    ) -> anyhow::Result<()> {
        self.wait(&format!("{label} {what}"), SETTLE_TIMEOUT, |status| {
            let node = status.nodes.values().find(|node| node.id.as_str() == label);
            let node = node.with_context(|| format!("there is no {label}"))?;
            ensure!(holds(node), "{node:?}");
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Asks for another number of validators, without waiting for them.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn request_scale(&self, target: usize) -> anyhow::Result<()> {
        let request = serde_json::json!({ "target_nodes": target });
        let (status, answer) = self.post("/scale", &request).await?;
        println!("scale to {target}: {status} {answer}");
        ensure!(status == 202, "{status}: {answer}");
        Ok(())
    }

    /// Asks for another number of validators and waits until so many vote.
    ///
    /// # Errors
    /// When it is refused, or after a minute.
    pub async fn scale(&self, target: usize) -> anyhow::Result<()> {
        self.request_scale(target).await?;
        let what = format!("{target} validators");
        self.settled(&what, |now| now.len() == target)
            .await
            .map(drop)
    }

    /// Returns all events of the registry.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn events(&self) -> anyhow::Result<Vec<Event>> {
        events::read(&self.http, &self.registry_url()).await
    }

    /// Returns the registry's events of one kind.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn events_of(&self, kind: EventKind) -> anyhow::Result<Vec<Event>> {
        let mut events = self.events().await?;
        events.retain(|event| event.kind == kind);
        Ok(events)
    }

    /// Starts a load of `senders` accounts that send transfers to all validators.
    ///
    /// # Errors
    /// When none answers.
    pub async fn load(&self, senders: usize) -> anyhow::Result<Load> {
        Load::start(&self.voters().await?, senders).await
    }

    /// Redirects the load to the current validators.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn follow(&self, load: &Load) -> anyhow::Result<()> {
        load.follow(self.voters().await?);
        Ok(())
    }

    /// Stops the load, and checks that every validator has all acknowledged transfers and the same
    /// chain.
    ///
    /// # Errors
    /// With what is missing.
    pub async fn nothing_lost(&self, load: Load) -> anyhow::Result<()> {
        let acknowledged = load.stop().await?;
        println!("{} transfers were acknowledged", acknowledged.len());
        let clients = self.voters().await?;
        checks::all_present(&clients, &acknowledged).await?;
        checks::same_chain(&clients).await.map(drop)
    }
}
