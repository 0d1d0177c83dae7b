//! The chain on a real Kubernetes: machines as `tests/kubernetes/cluster.sh` makes them, and the manifests of
//! `deploy/kubernetes`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{MembershipResponse, StatusResponse};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::process::Command;

use crate::{
    Load, binaries, calls, checks,
    cluster::CALL,
    docker::{docker, images, run},
    membership, processes, python,
    setup::states,
    soak, wait,
};

/// The image of the nodes.
pub const RELEASE: &str = "axolotl-node:test";
/// The same under another name, for upgrades.
pub const NEXT_RELEASE: &str = "axolotl-node:test-next";
/// Timeout for installing Kubernetes, which downloads it on the first run.
const INSTALL: Duration = Duration::from_secs(10 * 60);
/// Timeout for the cluster to start.
const UP: Duration = Duration::from_mins(4);
/// Timeout for Helm, which waits for its hooks.
const HELM_TIMEOUT: Duration = Duration::from_mins(3);
const POLL: Duration = Duration::from_millis(250);
/// Timeout for a validator to go on in another pod.
const MOVED: Duration = Duration::from_mins(2);
/// Namespace of the manifests.
const NAMESPACE: &str = "axolotl";
/// Name of the Helm release.
const CHART_RELEASE: &str = "axolotl";
/// Read-only proxy for the lists of pods and volume claims, started by `control-plane.sh`.
const LIST_PROXY: &str = "http://10.213.8.250:8001";
/// Timeout for a list request; generous, because the API server competes with other tests for the CPU.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// Volumes for registry and nodes, those of replaced ones included: none is used twice. A long run has more faults.
fn volumes() -> &'static str {
    if soak() { "99" } else { "47" }
}

/// A pod of the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    /// What no other pod has, of the same name neither.
    pub uid: String,
    pub address: String,
    /// The machine that it runs on.
    pub machine: String,
    /// Whether it is the registry's.
    pub is_registry: bool,
}

impl Pod {
    /// Reads a pod that has an address and is not being removed.
    fn read(object: &Value) -> Option<Self> {
        let text = |place: &str| object.pointer(place)?.as_str().map(str::to_owned);
        if object.pointer("/metadata/deletionTimestamp").is_some() {
            return None;
        }
        let component = text("/metadata/labels/app.kubernetes.io~1component");
        Some(Self {
            name: text("/metadata/name")?,
            uid: text("/metadata/uid")?,
            address: text("/status/podIP")?,
            machine: text("/spec/nodeName")?,
            is_registry: component.as_deref() == Some("registry"),
        })
    }
}

/// Machines that a fault is to hit.
#[derive(Clone, Debug)]
pub struct Target {
    /// Their names.
    pub machines: Vec<String>,
    /// Labels of the validators on them.
    pub validators: Vec<String>,
}

/// A cluster of machines with Kubernetes.
pub struct KubernetesCluster {
    http: reqwest::Client,
    /// Where the registry was found last.
    registry: Mutex<Option<String>>,
    finished: bool,
}

/// A label of an object; empty when it has none.
fn label(object: &Value, name: &str) -> String {
    let label = object["metadata"]["labels"][name].as_str();
    label.unwrap_or_default().to_owned()
}

fn script(name: &str) -> PathBuf {
    python::kubernetes().join(name)
}

impl KubernetesCluster {
    /// Starts a cluster without a chain, installing Kubernetes if necessary. A host can run one cluster at a time.
    ///
    /// # Errors
    /// When Kubernetes cannot be installed or does not start.
    pub async fn start(machines: usize) -> anyhow::Result<Self> {
        let mut install = Command::new(script("install.sh"));
        python::run("installing Kubernetes", &mut install, INSTALL).await?;
        images().await?;
        docker(&["tag", RELEASE, NEXT_RELEASE]).await?;
        let http = axolotl_service::http_client::builder()
            .no_proxy()
            .timeout(CALL)
            .build()?;
        let cluster = Self {
            http,
            registry: Mutex::new(None),
            finished: false,
        };
        let mut up = Command::new(script("cluster.sh"));
        up.args(["up", &machines.to_string()]).args([
            RELEASE,
            "axolotl-registry:test",
            NEXT_RELEASE,
        ]);
        python::run("starting the cluster", &mut up, UP).await?;
        cluster.command(&["volumes", volumes()]).await?;
        Ok(cluster)
    }

    /// Runs a command of `cluster.sh`.
    ///
    /// # Errors
    /// When it fails, with what it printed.
    pub async fn command(&self, arguments: &[&str]) -> anyhow::Result<String> {
        run(Command::new(script("cluster.sh")).args(arguments)).await
    }

    /// Runs `kubectl` in the chain's namespace.
    ///
    /// # Errors
    /// As [`Self::command`].
    pub async fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let base = ["kubectl", "--namespace", NAMESPACE];
        self.command(&[&base, arguments].concat()).await
    }

    /// Applies or deletes a kustomization.
    async fn manifests(&self, verb: &str, directory: &str) -> anyhow::Result<()> {
        let directory = script(directory);
        let path = directory.to_str().context("a path is text")?;
        println!("{}", self.kubectl(&[verb, "-k", path]).await?);
        Ok(())
    }

    /// `kubectl apply -k`, as docs/kubernetes.md says.
    ///
    /// # Errors
    /// When the cluster refuses an object.
    pub async fn apply(&self) -> anyhow::Result<()> {
        self.manifests("apply", "overlay/data").await?;
        self.manifests("apply", "overlay").await
    }

    /// `kubectl delete -k` of everything but the data.
    ///
    /// # Errors
    /// When an object stays.
    pub async fn delete(&self) -> anyhow::Result<()> {
        self.manifests("delete", "overlay").await
    }

    /// Creates the chain's namespace, which enforces the restricted profile.
    ///
    /// # Errors
    /// When it exists.
    pub async fn create_namespace(&self) -> anyhow::Result<()> {
        let file = binaries::repository().join("deploy/kubernetes/data/namespace.yaml");
        let path = file.to_str().context("a path is text")?;
        self.kubectl(&["create", "-f", path]).await.map(drop)
    }

    /// Deletes the namespace with its chain, and waits until it is gone.
    ///
    /// # Errors
    /// After the deadline.
    pub async fn delete_namespace(&self, deadline: Duration) -> anyhow::Result<()> {
        *self.registry.lock() = None;
        let delete = [
            "delete",
            "namespace",
            NAMESPACE,
            "--ignore-not-found",
            "--timeout=50s",
        ];
        wait::until_polling("the namespace to go", deadline, POLL, async || {
            self.kubectl(&delete).await.map(drop)
        })
        .await
    }

    /// Runs `helm` in the chain's namespace.
    async fn helm(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut helm = Command::new(script("cluster.sh"));
        helm.args(["helm", "--namespace", NAMESPACE])
            .args(arguments);
        python::run("helm", &mut helm, HELM_TIMEOUT).await
    }

    /// `helm install` with `tests/kubernetes/helm-values.yaml`.
    ///
    /// # Errors
    /// When Helm or the cluster refuses the chart.
    pub async fn install_chart(&self) -> anyhow::Result<()> {
        self.deploy_chart("install", "helm-values.yaml", &[]).await
    }

    /// `helm install` or `helm upgrade` with a values file of `tests/kubernetes`.
    ///
    /// # Errors
    /// When Helm or the cluster refuses the chart, or a hook fails.
    pub async fn deploy_chart(
        &self,
        verb: &str,
        values: &str,
        flags: &[&str],
    ) -> anyhow::Result<()> {
        let chart = binaries::repository().join("deploy/helm/axolotl");
        let chart = chart.to_str().context("a path is text")?;
        let values = format!("--values={}", script(values).display());
        let base = [verb, CHART_RELEASE, chart, &values];
        self.helm(&[&base, flags].concat()).await
    }

    /// `helm uninstall`.
    ///
    /// # Errors
    /// When an object stays.
    pub async fn uninstall_chart(&self) -> anyhow::Result<()> {
        self.helm(&["uninstall", CHART_RELEASE]).await
    }

    /// Runs a command of the operator in the registry's pod.
    ///
    /// # Errors
    /// When the registry refuses it.
    pub async fn operate(&self, arguments: &[&str]) -> anyhow::Result<String> {
        // Not by the name of the deployment, which a pod on a machine that is off has, too.
        let pod = self.registry_pod().await?.name;
        let exec = ["exec", &pod, "--", "axolotl"];
        self.kubectl(&[&exec, arguments].concat()).await
    }

    /// Lists pods or volume claims without the cost of starting `kubectl`. `resource` may include a query.
    async fn list(&self, resource: &str) -> anyhow::Result<Vec<Value>> {
        let url = format!("{LIST_PROXY}/api/v1/namespaces/{NAMESPACE}/{resource}");
        let response = self.http.get(url).timeout(LIST_TIMEOUT).send().await?;
        let list: Value = serde_json::from_slice(&response.error_for_status()?.bytes().await?)?;
        Ok(list["items"].as_array().context("no list")?.clone())
    }

    /// Objects of one kind that belong to nodes.
    async fn of_nodes(&self, kind: &str) -> anyhow::Result<Vec<Value>> {
        self.list(&format!("{kind}?labelSelector=node")).await
    }

    /// Labels of nodes that have several processes, or several pods whose process may run: they would write into one volume.
    ///
    /// # Errors
    /// When the API server does not answer.
    pub async fn doubles(&self) -> anyhow::Result<Vec<String>> {
        let may_run = |pod: &Value| {
            let state = &pod["status"]["containerStatuses"][0]["state"];
            // Once it has removed the container of a deleted pod, the kubelet shows it as waiting again.
            let is_deleted = !pod["metadata"]["deletionTimestamp"].is_null();
            let is_removed = is_deleted && !state["waiting"].is_null();
            state["terminated"].is_null() && !is_removed
        };
        let pods = self.of_nodes("pods").await?.into_iter().filter(may_run);
        let by_pods: Vec<String> = pods.map(|pod| label(&pod, "node")).collect();
        // The name of a pod is the host name in the environment of its processes.
        let running = processes::naming(Path::new("HOSTNAME=axolotl-node")).into_iter();
        let by_processes = running.filter_map(|it| Some(it.variable("NODE_ID")?.to_owned()));
        let mut several = Vec::new();
        for mut nodes in [by_pods, by_processes.collect()] {
            nodes.sort();
            let same = nodes.windows(2).filter(|pair| pair[0] == pair[1]);
            several.extend(same.map(|pair| pair[0].clone()));
        }
        Ok(several)
    }

    /// Counts the pods that the disruption budget counts: those of validators that are not being stopped.
    ///
    /// # Errors
    /// When the API server does not answer.
    pub async fn protected(&self) -> anyhow::Result<usize> {
        let pods = self.of_nodes("pods").await?;
        let stays = |pod: &&Value| {
            label(pod, "role") == "validator" && pod["metadata"]["deletionTimestamp"].is_null()
        };
        Ok(pods.iter().filter(stays).count())
    }

    /// Waits until no volume is left but those of validators, and those that the registry keeps on purpose.
    ///
    /// # Errors
    /// After the deadline, with the volumes.
    pub async fn nothing_left_over(&self, deadline: Duration) -> anyhow::Result<()> {
        wait::until_polling(
            "volumes without a purpose to go",
            deadline,
            POLL,
            async || {
                let mut known = membership::validators(self.membership().await?)?;
                let kept = self.status().await?.removed_nodes_kept_data.into_iter();
                known.extend(kept.map(|kept| kept.node.to_string()));
                let claims = self.of_nodes("persistentvolumeclaims").await?;
                let mut volumes = claims.iter().map(|claim| label(claim, "node"));
                let unknown = volumes.find(|node| !known.contains(node));
                ensure!(unknown.is_none(), "{unknown:?} beside {known:?}");
                Ok(())
            },
        )
        .await
    }

    /// The pods that have an address, on machines that are off too.
    ///
    /// # Errors
    /// When the API server does not answer.
    pub async fn pods(&self) -> anyhow::Result<Vec<Pod>> {
        let items = self.list("pods").await?;
        Ok(items.iter().filter_map(Pod::read).collect())
    }

    /// The pod of the registry.
    ///
    /// # Errors
    /// When there is none.
    pub async fn registry_pod(&self) -> anyhow::Result<Pod> {
        let mut pods = self.pods().await?.into_iter();
        let pod = pods.find(|pod| pod.is_registry);
        pod.context("the registry has no pod with an address")
    }

    /// `GET` of the registry, wherever it runs now.
    async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let known = self.registry.lock().clone();
        let addresses = match known {
            Some(address) => vec![address],
            None => {
                let pods = self.pods().await?.into_iter().filter(|pod| pod.is_registry);
                pods.map(|pod| pod.address).collect()
            }
        };
        // One that does not answer may have moved, or be a replica on a machine that is off.
        *self.registry.lock() = None;
        let mut answer = Err(anyhow::anyhow!("the registry has no pod with an address"));
        for address in addresses {
            answer = calls::get(&self.http, &format!("http://{address}:9090{path}")).await;
            if answer.is_ok() {
                *self.registry.lock() = Some(address);
                break;
            }
        }
        answer
    }

    /// The registry's status.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.get("/status").await
    }

    /// All epochs.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn membership(&self) -> anyhow::Result<MembershipResponse> {
        self.get("/membership").await
    }

    /// Waits until the validators are as they should be and all vote.
    ///
    /// # Errors
    /// After the deadline, with what was seen.
    pub async fn settled(
        &self,
        what: &str,
        deadline: Duration,
        holds: impl Fn(&[String]) -> bool,
    ) -> anyhow::Result<Vec<String>> {
        wait::until_polling(what, deadline, POLL, async || {
            let labels = membership::validators(self.membership().await?)?;
            let status = self.status().await?;
            let voting = status.nodes.values().filter(|node| node.is_voting).count();
            ensure!(
                holds(&labels) && voting == labels.len(),
                "{labels:?}, {voting} vote: {}, plan {:?}",
                states(&status),
                status.planned_work
            );
            Ok(labels)
        })
        .await
    }

    /// JSON-RPC of each validator, by its label.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn voters(&self) -> anyhow::Result<BTreeMap<String, JsonRpcClient>> {
        let labels = membership::validators(self.membership().await?)?;
        let status = self.status().await?;
        let nodes = status.nodes.values();
        nodes
            .filter(|node| labels.iter().any(|label| label == node.id.as_str()))
            .map(|node| {
                Ok((
                    node.id.to_string(),
                    JsonRpcClient::new(&node.rpc_url, CALL)?,
                ))
            })
            .collect()
    }

    /// The pod of each validator, by its label. Waits, because a node may vote before its kubelet has reported the pod's address.
    ///
    /// # Errors
    /// When one has none after the deadline.
    pub async fn validator_pods(&self) -> anyhow::Result<BTreeMap<String, Pod>> {
        wait::until_polling("the validators' pods", LIST_TIMEOUT, POLL, async || {
            self.reported_validator_pods().await
        })
        .await
    }

    async fn reported_validator_pods(&self) -> anyhow::Result<BTreeMap<String, Pod>> {
        let pods = self.pods().await?;
        let voters = self.voters().await?;
        let pod_of = |(label, client): (String, JsonRpcClient)| {
            let at = |pod: &&Pod| client.url().contains(&format!("//{}:", pod.address));
            let pod = pods.iter().find(at);
            let pod = pod.with_context(|| format!("{label} at {}: {pods:?}", client.url()))?;
            anyhow::Ok((label, pod.clone()))
        };
        voters.into_iter().map(pod_of).collect()
    }

    /// Returns the pods of the validators once the registry has nothing left to do. That all of them vote is not enough: one
    /// whose starts failed three times in an earlier fault is replaced although it votes again.
    ///
    /// # Errors
    /// After the deadline, with the registry's plan.
    pub async fn pods_at_rest(&self) -> anyhow::Result<BTreeMap<String, Pod>> {
        wait::until_polling("the registry to be at rest", MOVED, POLL, async || {
            let plan = self.status().await?.planned_work;
            ensure!(plan.is_empty(), "{plan:?}");
            self.reported_validator_pods().await
        })
        .await
    }

    /// The registry's machine, and the validators on it.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn machine_of_registry(&self) -> anyhow::Result<Target> {
        let machine = self.registry_pod().await?.machine;
        let pods = self.validator_pods().await?.into_iter();
        let here = pods.filter(|(_, pod)| pod.machine == machine);
        Ok(Target {
            validators: here.map(|(label, _)| label).collect(),
            machines: vec![machine],
        })
    }

    /// Moves validators until no two share a machine.
    async fn spread(&self) -> anyhow::Result<()> {
        loop {
            self.settled("all to vote", MOVED, |_| true).await?;
            let pods = self.pods_at_rest().await?;
            let mut homes: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
            for pod in pods.values() {
                homes.entry(&pod.machine).or_default().push(pod);
            }
            let Some(shared) = homes.values().find(|pods| pods.len() > 1) else {
                return Ok(());
            };
            println!("{} leaves {}", shared[0].name, shared[0].machine);
            let machines: Vec<&str> = homes.keys().copied().collect();
            let with_machines = |verb| {
                let mut command = vec![verb];
                command.extend(&machines);
                command
            };
            self.kubectl(&with_machines("cordon")).await?;
            let delete = ["delete", "pod", &shared[0].name, "--wait=false"];
            self.kubectl(&delete).await?;
            // A standby that is already on a cordoned machine may take the seat; then the next round moves that one.
            wait::until_polling("another pod in its seat", MOVED, POLL, async || {
                let pods = self.validator_pods().await?;
                let is_deleted = |pod: &Pod| pod.uid == shared[0].uid;
                ensure!(!pods.values().any(is_deleted), "{pods:?}");
                Ok(())
            })
            .await?;
            self.kubectl(&with_machines("uncordon")).await?;
        }
    }

    /// Machines of so many validators, one on each, with that of the registry or without it.
    ///
    /// # Errors
    /// When the validators cannot be spread like that.
    pub async fn machines_with(
        &self,
        validators: usize,
        with_registry: bool,
    ) -> anyhow::Result<Target> {
        self.spread().await?;
        let registry = self.registry_pod().await?.machine;
        let mut pods: Vec<_> = self.validator_pods().await?.into_iter().collect();
        // What is wanted comes first.
        pods.sort_by_key(|(_, pod)| (pod.machine == registry) != with_registry);
        pods.truncate(validators);
        let pods = pods.into_iter().map(|(label, pod)| (pod.machine, label));
        let (machines, validators) = pods.unzip();
        Ok(Target {
            machines,
            validators,
        })
    }

    /// `off`, `on`, `cut` or `heal` machines.
    ///
    /// # Errors
    /// As [`Self::command`].
    pub async fn do_to(&self, verb: &str, machines: &[String]) -> anyhow::Result<()> {
        for machine in machines {
            let number = machine.trim_start_matches(|c: char| !c.is_ascii_digit());
            self.command(&[verb, number]).await?;
        }
        Ok(())
    }

    /// Hands transfers to the present validators from now on.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn follow(&self, load: &Load) -> anyhow::Result<()> {
        load.follow(self.voters().await?.into_values().collect());
        Ok(())
    }

    /// Ends the load; everything acknowledged is on every validator, and all hold one chain.
    ///
    /// # Errors
    /// With what is missing.
    pub async fn nothing_lost(&self, load: Load) -> anyhow::Result<()> {
        let acknowledged = load.stop().await?;
        println!("{} transfers were acknowledged", acknowledged.len());
        let clients: Vec<JsonRpcClient> = self.voters().await?.into_values().collect();
        checks::all_present(&clients, &acknowledged).await?;
        checks::same_chain(&clients).await.map(drop)
    }

    /// Ends a test that went well.
    ///
    /// # Errors
    /// When something of the cluster stays.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.finished = true;
        self.command(&["down"]).await.map(drop)
    }

    /// Prints what a command of `cluster.sh` answers. For `Drop`, so it uses the blocking way.
    fn show(arguments: &[&str]) {
        let output = std::process::Command::new(script("cluster.sh"))
            .args(arguments)
            .output();
        if let Ok(output) = output {
            eprintln!(
                "---- {}\n{}{}",
                arguments.join(" "),
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
    }
}

impl Drop for KubernetesCluster {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        eprintln!("the test did not end well; what the cluster says:");
        let timeout = "--request-timeout=10s";
        let ask = |arguments: &[&str]| {
            let base = ["kubectl", "--namespace", NAMESPACE, timeout];
            Self::show(&[&base, arguments].concat());
        };
        ask(&["get", "nodes,pods,persistentvolumeclaims", "-o", "wide"]);
        ask(&["get", "events", "--sort-by=.lastTimestamp"]);
        ask(&[
            "logs",
            "--tail=60",
            "--prefix",
            "--ignore-errors",
            "--selector=app.kubernetes.io/component=registry",
        ]);
        ask(&["logs", "--tail=60", "--selector=job-name"]);
        Self::show(&["down"]);
    }
}
