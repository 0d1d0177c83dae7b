//! A chain of processes or containers whose successors use state sync, and backfill one block a second.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient, registry::rpc_url_of};
use axolotl_common::{
    Height,
    registry_api::{
        HealthCondition, NodeStatus, RuntimeInfo, StatusCheckStrictness, StatusResponse,
    },
};
use axolotl_tests::{
    Cluster, DockerCluster, Options, binaries,
    cluster::{CALL, START},
    docker::{self, docker},
    old_history::OldHistory,
    processes::{self, Signal},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

/// Old blocks. Their backfill takes longer than four replacements.
const BLOCKS: u64 = 60;
const NODE_ENV: (&str, &str) = ("NODE_ENV", "SYNC=snapshot,BACKFILL_RATE=1");

/// How a validator goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Stop,
    Drain,
    /// It is stopped, and its disk is destroyed.
    Disk,
}

enum Runtime {
    Processes(Box<Cluster>),
    Containers(Box<DockerCluster>),
}

pub(super) struct Site {
    runtime: Runtime,
    pub(super) gateway: JsonRpcClient,
    pub(super) history: OldHistory,
    _backup: TempDir,
}

/// Returns the variables of a registry, and the directory of its backup.
fn settings(is_archived: bool) -> anyhow::Result<(Vec<(&'static str, String)>, TempDir)> {
    let directory = tempfile::tempdir()?;
    let mut variables = vec![(NODE_ENV.0, NODE_ENV.1.to_owned())];
    if is_archived {
        let (archive, password) = (
            directory.path().join("archive"),
            directory.path().join("password"),
        );
        fs::create_dir(&archive)?;
        fs::write(&password, "a password for the archive\n")?;
        let files = [
            ("BACKUP_URL", &archive),
            ("AXOLOTL_BACKUP_DIR", &archive),
            ("BACKUP_PASSWORD_FILE", &password),
        ];
        variables.extend(files.map(|(name, path)| (name, path.display().to_string())));
    }
    Ok((variables, directory))
}

impl Site {
    pub(super) async fn processes(is_archived: bool) -> anyhow::Result<Self> {
        let (mut variables, backup) = settings(is_archived)?;
        variables.retain(|(name, _)| *name != "AXOLOTL_BACKUP_DIR");
        let mut cluster = Cluster::prepare(Options {
            registry_env: variables
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            ..Options::default()
        })?;
        cluster.start_registry()?;
        cluster.wait_healthy(4, START).await?;
        let gateway = cluster.start_gateway().await?;
        Self::with_history(Runtime::Processes(cluster.into()), gateway, backup).await
    }

    pub(super) async fn containers(is_archived: bool) -> anyhow::Result<Self> {
        let (variables, backup) = settings(is_archived)?;
        let variables = Vec::from_iter(
            variables
                .iter()
                .map(|(name, value)| (*name, value.as_str())),
        );
        let cluster = DockerCluster::prepare(&variables).await?;
        cluster.up(&[]).await?;
        cluster.wait_healthy(4, START).await?;
        let gateway = cluster.gateway()?;
        Self::with_history(Runtime::Containers(cluster.into()), gateway, backup).await
    }

    async fn with_history(
        runtime: Runtime,
        gateway: JsonRpcClient,
        backup: TempDir,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            history: OldHistory::write(&gateway, &SigningAccount::dev(0), BLOCKS).await?,
            runtime,
            gateway,
            _backup: backup,
        })
    }

    pub(super) async fn status(&self) -> anyhow::Result<StatusResponse> {
        match &self.runtime {
            Runtime::Processes(cluster) => cluster.get("/status").await,
            Runtime::Containers(cluster) => cluster.status().await,
        }
    }

    /// Returns the conditions that fail a check.
    pub(super) async fn failed(
        &self,
        level: StatusCheckStrictness,
    ) -> anyhow::Result<Vec<HealthCondition>> {
        let conditions = self.status().await?.health_conditions.into_iter();
        Ok(conditions
            .filter(|condition| condition.fails(level))
            .collect())
    }

    async fn voting(&self) -> anyhow::Result<Vec<NodeStatus>> {
        let nodes = self.status().await?.nodes.into_values();
        Ok(nodes
            .filter(|node| node.is_voting && node.is_healthy)
            .collect())
    }

    pub(super) async fn voters(&self) -> anyhow::Result<Vec<JsonRpcClient>> {
        let nodes = self.voting().await?;
        nodes
            .iter()
            .map(|node| JsonRpcClient::new(rpc_url_of(node), CALL))
            .collect()
    }

    /// Takes each of the first validators away, as soon as the last one has a successor.
    pub(super) async fn replace_all(&self, loss: Loss) -> anyhow::Result<()> {
        let first = wait::until("four voters", START, async || {
            let voting = self.voting().await?;
            ensure!(voting.len() == 4, "{} vote", voting.len());
            Ok(voting)
        });
        for node in first.await? {
            self.replace(&node, loss).await?;
        }
        // A successor executes every block if it comes before the first checkpoint of a young chain.
        for node in self.voting().await? {
            if loss != Loss::Drain && node.oldest_held_block <= Height(1) {
                self.replace(&node, loss).await?;
            }
        }
        Ok(())
    }

    async fn replace(&self, node: &NodeStatus, loss: Loss) -> anyhow::Result<()> {
        self.take_away(node, loss).await?;
        wait::until(&format!("a successor of {}", node.id), START, async || {
            let voting = Vec::from_iter(self.voting().await?.into_iter().map(|node| node.id));
            ensure!(
                voting.len() == 4 && !voting.contains(&node.id),
                "{voting:?} vote"
            );
            Ok(())
        })
        .await
    }

    async fn take_away(&self, node: &NodeStatus, loss: Loss) -> anyhow::Result<()> {
        let (label, drain) = (node.id.as_str(), format!("/nodes/{}/drain", node.id));
        match (&self.runtime, loss) {
            (Runtime::Processes(cluster), Loss::Drain) => {
                drop(cluster.post::<Value>(&drain, &json!({})).await?);
            }
            (Runtime::Containers(cluster), Loss::Drain) => {
                let (status, text) = cluster.post(&drain, &json!({})).await?;
                ensure!(status < 300, "{text}");
            }
            (Runtime::Processes(cluster), _) => {
                let Some(RuntimeInfo::Process { pid }) = node.runtime else {
                    anyhow::bail!("{label} is no process");
                };
                processes::signal(pid, Signal::TERM)?;
                processes::wait_gone(pid).await?;
                if loss == Loss::Disk {
                    fs::remove_dir_all(cluster.node_data(label))?;
                }
            }
            (Runtime::Containers(cluster), _) => {
                cluster.do_to(&["stop"], label).await?;
                if loss == Loss::Disk {
                    cluster.do_to(&["rm"], label).await?;
                    docker(&[
                        "volume",
                        "rm",
                        &format!("axolotl_{}_data", cluster.container(label)),
                    ])
                    .await?;
                }
            }
        }
        Ok(())
    }

    /// Kills a validator that backfills, and removes the file with its oldest block. Does nothing
    /// to containers.
    pub(super) async fn lose_oldest_file(&self) -> anyhow::Result<()> {
        let Runtime::Processes(cluster) = &self.runtime else {
            return Ok(());
        };
        let node = self.voting().await?.pop().context("nobody votes")?;
        let Some(RuntimeInfo::Process { pid }) = node.runtime else {
            anyhow::bail!("{} is no process", node.id);
        };

        // A running node would write the file again.
        processes::signal(pid, Signal::STOP)?;
        fs::remove_file(cluster.node_data(node.id.as_str()).join("blocks/oldest"))?;
        processes::kill(pid).await
    }

    pub(super) async fn accept_loss(&self) -> anyhow::Result<()> {
        let mut command = Command::new(binaries::axolotl()?);
        command.args(["recover", "--accept-lost-history", "--yes"]);
        match &self.runtime {
            Runtime::Processes(cluster) => command.arg("--data-dir").arg(cluster.registry_data()),
            Runtime::Containers(cluster) => command
                .arg("--docker")
                .envs(cluster.environment().iter().cloned()),
        };
        docker::run(&mut command).await.map(drop)
    }

    /// Waits until no reader is left.
    pub(super) async fn readers_end(&self) -> anyhow::Result<()> {
        wait::until("the readers to end", Duration::from_secs(20), async || {
            let left = match &self.runtime {
                Runtime::Processes(cluster) => {
                    let reads =
                        |process: &&processes::Process| process.variable("READER_TOKEN").is_some();
                    processes::naming(cluster.home())
                        .iter()
                        .filter(reads)
                        .count()
                }
                Runtime::Containers(cluster) => {
                    let name = format!("name={}", cluster.container("net-.*-reader"));
                    docker(&["ps", "--all", "--quiet", "--filter", &name])
                        .await?
                        .lines()
                        .count()
                }
            };
            (left == 0)
                .then_some(())
                .with_context(|| format!("{left} are left"))
        })
        .await
    }

    pub(super) async fn finish(self) -> anyhow::Result<()> {
        match self.runtime {
            Runtime::Processes(cluster) => cluster.finish().await,
            Runtime::Containers(cluster) => cluster.finish().await,
        }
    }
}
