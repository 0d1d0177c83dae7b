//! A deployment that runs, as its operator sees it.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, http::client_with_token, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::{NodeStatus, Role, StatusResponse};
use axolotl_service::http_client::TlsTrust;
use axolotl_tests::{old_history::OldHistory, posts, processes, wait};
use serde_json::Value;
use tokio::sync::watch;

use super::{
    checks,
    client::Client,
    deployment::{Deployment, HISTORIAN, TOKEN, VALIDATORS, registry_dir},
    shell::{Kind, Shell, Unit},
};

/// The program, with the settings of a remote client.
pub(super) const REMOTE: &str = "env $(<client.env) axolotl";
const DEADLINE: Duration = Duration::from_secs(90);
/// Blocks with logs and reverts that precede the first step.
const OLD_BLOCKS: u64 = 20;
const POLL: Duration = Duration::from_millis(400);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn eventually<T, F: Future<Output = anyhow::Result<T>>>(
    what: &str,
    condition: impl FnMut() -> F,
) -> anyhow::Result<T> {
    wait::until_polling(what, DEADLINE, POLL, condition).await
}

pub(super) fn validators(status: &StatusResponse) -> Vec<&NodeStatus> {
    status
        .nodes
        .values()
        .filter(|node| node.role == Role::Validator)
        .collect()
}

pub(super) fn warns(status: &StatusResponse, code: &str) -> bool {
    status.warnings.iter().any(|warning| warning.code == code)
}

pub(super) struct Site {
    /// Whether a step has damaged disks, which alerts for an hour.
    pub(super) has_bad_disks: bool,
    pub(super) deployment: Deployment,
    pub(super) units: Vec<Unit>,
    pub(super) client: Client,
    /// The first blocks, once they are written.
    pub(super) history: Option<OldHistory>,
    /// Code and node of each alert that has fired, and is not resolved.
    pub(super) alerts: watch::Sender<BTreeSet<(String, String)>>,
    pub(super) http: reqwest::Client,
    pub(super) shell: Shell,
}

impl Site {
    pub(super) async fn start(deployment: Deployment) -> anyhow::Result<Self> {
        let shell = Shell::new()?;
        shell.note(&format!("{deployment:?}"));
        let alerts = watch::Sender::new(BTreeSet::new());
        let open = alerts.clone();
        let webhook = posts::receive(move |alert| {
            let field = |name: &str| alert[name].as_str().unwrap_or_default().to_owned();
            let subject = (field("code"), field("node"));
            open.send_if_modified(|open| match alert["status"].as_str() {
                Some("firing") => open.insert(subject),
                Some("resolved") => open.remove(&subject),
                _ => false,
            });
            Ok(())
        });
        let units = deployment.install(&shell, &webhook.await?).await?;
        let http = client_with_token(TlsTrust::Everybody, Some(&TOKEN.parse()?), CALL_TIMEOUT)?;
        let client = Client::start(JsonRpcClient::with_http_client(
            http.clone(),
            &units.last().context("no gateway")?.url,
        )?);
        let mut site = Self {
            has_bad_disks: false,
            deployment,
            units,
            client,
            history: None,
            alerts,
            http,
            shell,
        };
        site.start_registries().await?;
        site.start_stopped()?;
        for unit in site.all(Kind::Node) {
            site.admit(unit).await?;
        }
        checks::settled(&site).await?;
        let gateway = JsonRpcClient::with_http_client(
            site.http.clone(),
            &site.units[site.all(Kind::Gateway)[0]].url,
        )?;
        site.history =
            Some(OldHistory::write(&gateway, &SigningAccount::dev(HISTORIAN), OLD_BLOCKS).await?);
        Ok(site)
    }

    pub(super) async fn start_registries(&mut self) -> anyhow::Result<()> {
        let registries = self.all(Kind::Registry);
        let first = registry_dir(&self.units[registries[0]].name);
        if self.deployment.etcd {
            for member in self.all(Kind::Etcd) {
                self.units[member].start(&self.shell)?;
            }
            self.shell
                .run(&format!(
                    "until {} endpoint health; do :; done",
                    self.etcdctl()
                ))
                .await?;
            self.shell
                .run(&format!(
                    "env $(<registry1.env) axolotl registry store init --data-dir {first}"
                ))
                .await?;
            for other in ["registry2", "registry3"].map(registry_dir) {
                self.shell
                    .run(&format!(
                        "install -Dm600 -t {other} {first}/authority_key {first}/admin_token"
                    ))
                    .await?;
            }
        }
        for registry in registries {
            self.units[registry].start(&self.shell)?;
        }
        let cas = if self.deployment.secure {
            format!("&& cat cert.pem {first}/ca.pem >cas.pem")
        } else {
            String::new()
        };
        self.shell
            .run(&format!(
                "until cp {first}/join_token . {cas}; do sleep 0.2; done"
            ))
            .await
            .map(drop)
    }

    pub(super) async fn cut_power(&mut self) -> anyhow::Result<()> {
        self.shell.note("kill -9 every process");
        processes::kill_all_naming(self.shell.path());
        for unit in &mut self.units {
            unit.exited().await?;
        }
        Ok(())
    }

    /// Starts every unit that was stopped.
    pub(super) fn start_stopped(&mut self) -> anyhow::Result<()> {
        let mut stopped = self.units.iter_mut().filter(|unit| !unit.is_started());
        stopped.try_for_each(|unit| unit.start(&self.shell))
    }

    /// Returns the label of a hand-started node's present key, once it has registered.
    pub(super) async fn label(&self, unit: usize) -> anyhow::Result<String> {
        eventually("a registration", async || {
            let (key, status) = (self.key(unit).await?, self.status().await?);
            let mut nodes = status.nodes.values();
            Ok(nodes
                .find(|node| key["peer_id"] == node.peer_id)
                .context("there is none")?
                .id
                .to_string())
        })
        .await
    }

    pub(super) async fn key(&self, unit: usize) -> anyhow::Result<Value> {
        let line = format!(
            "axolotl keys show --json --node-id {0} --data-dir {0}/node",
            self.units[unit].name
        );
        Ok(serde_json::from_slice(
            &self.shell.poll(&line).await?.stdout,
        )?)
    }

    /// Gives a hand-started node the right to a seat.
    pub(super) async fn admit(&self, unit: usize) -> anyhow::Result<()> {
        let label = self.label(unit).await?;
        if !self.deployment.owners {
            return self.operate(&format!("nodes approve {label}")).await;
        }
        self.until("the genesis", |status| status.genesis_hash.is_some())
            .await?;
        let (key, registry) = (self.key(unit).await?, &self.units[self.registry()].url);
        let owner = (unit - self.all(Kind::Node)[0]) % VALIDATORS + 1;
        let line = format!(
            "curl -fsS --oauth2-bearer $(<token) {registry}/genesis >genesis.json && \
             {REMOTE} owner endorse {label},{},{} --key org{owner}.key --genesis genesis.json",
            key["public_key"], key["volume_id"]
        );
        self.shell.run(&line).await.map(drop)
    }

    pub(super) fn all(&self, kind: Kind) -> Vec<usize> {
        (0..self.units.len())
            .filter(|unit| self.units[*unit].kind == kind)
            .collect()
    }

    /// Returns the unit that runs a hand-started node.
    pub(super) fn unit_of(&self, node: &NodeStatus) -> Option<usize> {
        self.units.iter().position(|unit| unit.url == node.http_url)
    }

    /// Returns a registry that runs, whether active or not.
    pub(super) fn registry(&self) -> usize {
        let runs = |unit: &Unit| unit.kind == Kind::Registry && unit.is_started();
        self.units
            .iter()
            .rposition(runs)
            .expect("no step stops every registry")
    }

    pub(super) async fn active_registry(&self) -> anyhow::Result<usize> {
        let status = self
            .until("a status", |status| {
                status.registry_replicas.is_empty() != self.deployment.etcd
            })
            .await?;
        let Some(active) = status
            .registry_replicas
            .iter()
            .find(|replica| replica.is_active)
        else {
            return Ok(self.registry());
        };
        let is_there =
            |unit: &usize| self.units[*unit].url.split(':').nth(1) == active.url.split(':').nth(1);
        self.all(Kind::Registry)
            .into_iter()
            .find(is_there)
            .context("an unknown replica")
    }

    pub(super) fn etcdctl(&self) -> String {
        let members = self
            .units
            .iter()
            .filter(|unit| unit.kind == Kind::Etcd && unit.is_started());
        format!(
            "etcdctl --endpoints {}",
            Vec::from_iter(members.map(|unit| unit.url.as_str())).join(",")
        )
    }

    /// Returns an operator's command, as it is typed on a registry's machine. It returns once the
    /// registry has decided, so that the test can disturb what follows.
    pub(super) fn command_at(&self, registry: usize, words: &str) -> String {
        let name = &self.units[registry].name;
        let command = match words.split(' ').next() {
            Some("nodes" | "params" | "scale" | "upgrade") => format!("{words} --yes --no-wait"),
            _ => format!("registry {words}"),
        };
        format!(
            "env $(<{name}.env) axolotl {command} --data-dir {}",
            registry_dir(name)
        )
    }

    pub(super) async fn operate(&self, words: &str) -> anyhow::Result<()> {
        self.shell
            .run(&self.command_at(self.registry(), words))
            .await
            .map(drop)
    }

    /// Returns the command `status --check`.
    pub(super) fn check_command(&self) -> String {
        format!(
            "{REMOTE} status --gateway {} --check",
            self.units[self.all(Kind::Gateway)[0]].url
        )
    }

    pub(super) async fn get<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
    ) -> anyhow::Result<T> {
        let url = format!("{}{path}", self.units[self.registry()].url);
        Ok(self
            .http
            .get(url)
            .send()
            .await?
            .error_for_status()?
            .json()
            .await?)
    }

    pub(super) async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.get("/status").await
    }

    /// Waits for a status.
    pub(super) async fn until(
        &self,
        what: &str,
        holds: impl Fn(&StatusResponse) -> bool,
    ) -> anyhow::Result<StatusResponse> {
        eventually(what, async || {
            let status = self.status().await?;
            let states = Vec::from_iter(
                status
                    .nodes
                    .values()
                    .map(|node| (&node.id, node.role, node.state)),
            );
            ensure!(
                holds(&status),
                "{states:?}; plan: {:?}; warnings: {:?}",
                status.planned_work,
                status.warnings
            );
            Ok(status)
        })
        .await
    }

    /// Waits until an alert with one of these codes is open.
    pub(super) async fn alerted(&self, codes: &[&str]) -> anyhow::Result<()> {
        eventually(&format!("an alert {codes:?}"), async || {
            let open = self.alerts.borrow();
            ensure!(
                open.iter().any(|(code, _)| codes.contains(&code.as_str())),
                "open are {:?}",
                *open
            );
            Ok(())
        })
        .await
    }
}
