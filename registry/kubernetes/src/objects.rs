//! Pure functions that build the objects that are sent to the API server. `objects/*.json` has an
//! example of each. Pods comply with the `restricted` profile of the Pod Security Standards.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{NodeId, Zone};
use axolotl_registry_core::instance::SpawnSpec;
use axolotl_registry_runtime::{BlockReaderSpec, node_settings};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{KubernetesOptions, backup::BackupFiles, settings::FileContents};

/// Label of everything that belongs to a chain, and its value.
const NAME: (&str, &str) = ("app.kubernetes.io/name", "axolotl");
/// Label that distinguishes the pods of nodes, and its value.
const COMPONENT: (&str, &str) = ("app.kubernetes.io/component", "node");
/// Label with the network: the prefix of all names.
const NETWORK: &str = "network";
/// Label with the node of a pod or claim.
pub(super) const NODE: &str = "node";
/// Label with the store of the registry that made an object.
pub(super) const STORE: &str = "store";
/// Label with the spawn attempt for which a pod was created.
pub(super) const GENERATION: &str = "generation";
/// Annotation with the image that a pod was made with, if it is not that of the settings.
pub(super) const RELEASE: &str = "release";
/// Label with the role of a pod's node: see [`PodRoleLabel`].
pub(super) const ROLE: &str = "role";
/// Label with the epoch in force when the role was written.
const EPOCH: &str = "epoch";
/// Annotation with the digest of the settings that a pod was created with.
pub(super) const SETTINGS: &str = "settings";
/// Labels that a pod template may not set.
pub(super) const OWN_LABELS: [&str; 8] = [
    NAME.0,
    COMPONENT.0,
    NETWORK,
    NODE,
    STORE,
    GENERATION,
    ROLE,
    EPOCH,
];
/// Annotations that a pod template may not set.
pub(super) const OWN_ANNOTATIONS: [&str; 2] = [RELEASE, SETTINGS];

/// Name of the node's container; admission webhooks may add others.
pub(super) const CONTAINER: &str = "node";
/// Ports inside a pod.
const P2P_PORT: u16 = 50_051;
pub(super) const HTTP_PORT: u16 = 8_080;
const RPC_PORT: u16 = 8_545;
/// User and group of the images.
const USER_ID: u32 = 65_532;
/// The CPU request of a pod. An idle node uses less.
const REQUESTED_MILLICPUS: u32 = 100;
/// Time that a process has to end after SIGTERM: twice what a node takes at most.
pub(super) const GRACE_S: u32 = 15;
/// Key of the token in its Secret, and name of its file.
const TOKEN: &str = "join_token";
/// Where a pod mounts its Secret.
const SECRET_DIR: &str = "/join";

/// The value of a pod's `role` label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodRoleLabel {
    /// The node votes: the disruption budget counts it.
    Validator,
    /// The node has no seat.
    Follower,
    /// The registry removed the node while its machine was unreachable, and leaves the pod alone.
    Retired,
}

impl PodRoleLabel {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Validator => "validator",
            Self::Follower => "follower",
            Self::Retired => "retired",
        }
    }
}

/// Returns an environment variable whose value comes from a Secret. Credentials stay out of the
/// pod's specification, because far more people may read pods than Secrets.
fn from_secret(name: &str, secret: &str, key: &str) -> Value {
    json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": secret, "key": key } } })
}

impl KubernetesOptions {
    fn network(&self) -> &str {
        match self.name_prefix.trim_end_matches('-') {
            "" => NAME.1,
            network => network,
        }
    }

    /// Returns the selector of everything of this network.
    pub(super) fn selector(&self) -> String {
        format!("{}={},{NETWORK}={}", NAME.0, NAME.1, self.network())
    }

    /// Returns the selector of all pods of nodes.
    pub(super) fn pod_selector(&self) -> String {
        format!("{},{}={}", self.selector(), COMPONENT.0, COMPONENT.1)
    }

    /// Returns the name of the ConfigMap that owns the pods.
    pub(super) fn owner_name(&self) -> String {
        format!("axolotl-{}", self.registry_store_id)
    }

    /// Returns the name of the lease: one for each network, whatever the store.
    pub(super) fn lease_name(&self) -> String {
        format!("{}registry", self.name_prefix)
    }

    /// Returns the name of the disruption budget.
    pub(super) fn budget_name(&self) -> String {
        format!("{}validators", self.name_prefix)
    }

    /// Returns the name of a node's claim.
    pub(super) fn claim_name(&self, node: &NodeId) -> String {
        format!("{}{node}-data", self.name_prefix)
    }

    /// Returns the name of the Secret with a node's token.
    pub(super) fn secret_name(&self, node: &NodeId) -> String {
        format!("{}{node}-token", self.name_prefix)
    }

    /// Returns the name of the Secret with the registry's backup: one for each network, whatever
    /// the store.
    pub(super) fn backup_name(&self) -> String {
        format!("{}registry-backup", self.name_prefix)
    }

    fn labels(&self) -> Value {
        json!({ NAME.0: NAME.1, NETWORK: self.network(), STORE: self.registry_store_id })
    }

    fn labels_of(&self, node: &NodeId) -> Value {
        let mut labels = self.labels();
        labels[NODE] = json!(node);
        labels
    }

    /// Returns the ConfigMap that owns the pods: `kubectl drain` refuses pods without a controller.
    pub(super) fn owner(&self) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": self.owner_name(), "labels": self.labels() },
            "data": { "about": "Owns the pods of the nodes; deleted, they end. Their volumes stay." },
        })
    }

    fn owned_by(&self, uid: &str) -> Value {
        json!([{
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "name": self.owner_name(),
            "uid": uid,
            "controller": true,
        }])
    }

    /// Returns the claim of a node's volume. The claim has no owner, so the data survives the
    /// deletion of any other object.
    pub(super) fn claim(&self, node: &NodeId) -> Value {
        let mut spec = json!({
            "accessModes": [self.volume_access_mode],
            "resources": { "requests": { "storage": self.volume_size } },
        });
        if let Some(class) = &self.storage_class {
            spec["storageClassName"] = json!(class);
        }
        json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": self.claim_name(node), "labels": self.labels_of(node) },
            "spec": spec,
        })
    }

    /// Returns the Secret with the token that admits a node, and the files that its settings name.
    pub(super) fn secret(
        &self,
        node: &NodeId,
        token: &str,
        owner: &str,
        files: &FileContents,
    ) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {
                "name": self.secret_name(node),
                "labels": self.labels_of(node),
                "ownerReferences": self.owned_by(owner),
            },
            "type": "Opaque",
            "stringData": { TOKEN: token },
            "data": files,
        })
    }

    /// Returns the Secret with the registry's backup. The Secret has no owner, because it must
    /// outlive the objects that it describes.
    pub(super) fn backup(&self, files: &BackupFiles) -> Value {
        let encode = |text: &String| ByteString(text.clone().into_bytes());
        let data: BTreeMap<&String, ByteString> = files
            .iter()
            .map(|(name, text)| (name, encode(text)))
            .collect();
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": { "name": self.backup_name(), "labels": self.labels() },
            "type": "Opaque",
            "data": data,
        })
    }

    /// Returns the environment variables of a node's container.
    fn container_environment(&self, spec: &SpawnSpec) -> Vec<Value> {
        let node = &spec.node;

        // Do not listen on `::`, where libp2p accepts only IPv6. A dual-stack pod may advertise its
        // IPv4 address.
        let listen = if self.may_use_ipv6 {
            "$(POD_IP)"
        } else {
            "0.0.0.0"
        };
        let mut environment = vec![
            json!({
                "name": "POD_IP",
                "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } },
            }),
            json!({ "name": "ADVERTISE_ADDR", "value": "$(POD_IP)" }),
            json!({ "name": "BIND_ADDR", "value": listen }),
        ];

        let runtime_settings = [
            ("NODE_ID", node.to_string()),
            ("IS_LEADER", spec.is_first_genesis_validator.to_string()),
            ("ROLE", spec.role().to_owned()),
            ("REGISTRY_URL", self.registry_url.clone()),
            ("JOIN_TOKEN_FILE", format!("{SECRET_DIR}/{TOKEN}")),
            ("PORT", P2P_PORT.to_string()),
            ("HTTP_PORT", HTTP_PORT.to_string()),
            ("RPC_PORT", RPC_PORT.to_string()),
            ("DATA_DIR", "/data".to_owned()),
            ("END_MESSAGE_FILE", "/dev/termination-log".to_owned()),
        ]
        .map(|(name, value)| (name.to_owned(), value));
        let file_settings = self.node_files.iter().map(|file| {
            let path = format!("{SECRET_DIR}/{}", file.name());
            (file.environment_variable_name.clone(), path)
        });
        let settings = runtime_settings
            .into_iter()
            .chain(node_settings(spec, &self.extra_node_environment))
            .chain(file_settings);

        for (name, value) in settings {
            if self.secret_variable_names.contains(&name) {
                environment.push(from_secret(&name, &self.secret_name(node), &name));
                continue;
            }

            // Escape `$`, because the kubelet expands `$(NAME)` and reduces `$$` to `$`.
            let value = value.replace('$', "$$");
            environment.push(json!({ "name": name, "value": value }));
        }
        environment
    }

    /// Returns the pod for one start of a node. `owner` is the uid of the owning ConfigMap, and
    /// `digest` is the digest of the settings.
    pub(super) fn pod(&self, spec: &SpawnSpec, owner: &str, digest: &str) -> Value {
        let node = &spec.node;
        let mut labels = self.labels_of(node);
        labels[COMPONENT.0] = json!(COMPONENT.1);
        labels[GENERATION] = json!(spec.spawn_attempt.to_string());
        labels[ROLE] = json!(PodRoleLabel::Follower.as_str());

        let environment = self.container_environment(spec);
        let spread = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"].map(|key| {
            json!({
                "maxSkew": 1,
                "topologyKey": key,
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": {
                    "matchLabels": { COMPONENT.0: COMPONENT.1, NETWORK: self.network() },
                },
            })
        });

        // These tolerations keep Kubernetes from evicting a pod whose machine is gone. When the
        // machine returns, the node's data may be needed.
        let tolerations = ["not-ready", "unreachable"].map(|taint| {
            json!({
                "key": format!("node.kubernetes.io/{taint}"),
                "operator": "Exists",
                "effect": "NoExecute",
            })
        });

        let mut object = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": format!("{}{node}-g{}", self.name_prefix, spec.spawn_attempt),
                "labels": labels,
                "annotations": { SETTINGS: digest },
                "ownerReferences": self.owned_by(owner),
            },
            "spec": self.base_pod_spec(&self.claim_name(node)),
        });

        let pod = &mut object["spec"];
        pod["topologySpreadConstraints"] = json!(spread);
        pod["tolerations"] = json!(tolerations);
        let secret = json!({ "secretName": self.secret_name(node), "defaultMode": 0o440 });
        if let Some(volumes) = pod["volumes"].as_array_mut() {
            volumes.push(json!({ "name": "join", "secret": secret }));
        }

        let container = &mut pod["containers"][0];
        if let Some(image) = &spec.program_path_or_image {
            container["image"] = json!(image);
        }
        container["args"] = json!(["node"]);
        container["env"] = json!(environment);
        container["ports"] = json!([
            { "name": "p2p", "containerPort": P2P_PORT },
            { "name": "http", "containerPort": HTTP_PORT },
            { "name": "rpc", "containerPort": RPC_PORT },
        ]);
        // There is no liveness probe: a long replay of blocks is not a failure, and the registry
        // replaces a node that hangs.
        container["readinessProbe"] = json!({
            "httpGet": { "path": "/readyz", "port": HTTP_PORT },
            "periodSeconds": 2,
        });
        if let Some(mounts) = container["volumeMounts"].as_array_mut() {
            mounts.push(json!({ "name": "join", "mountPath": SECRET_DIR, "readOnly": true }));
        }

        if let Some(image) = &spec.program_path_or_image {
            object["metadata"]["annotations"][RELEASE] = json!(image);
        }
        self.pod_template.apply(&mut object);
        object
    }

    /// Returns the pod that destroys the key in the volume of a removed node, which only a pod can
    /// access.
    pub(super) fn key_pod(&self, node: &NodeId, owner: &str) -> Value {
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": self.key_pod_name(node),
                "labels": self.labels_of(node),
                "ownerReferences": self.owned_by(owner),
            },
            "spec": self.base_pod_spec(&self.claim_name(node)),
        });

        let args = ["registry", "kubernetes", "destroy-key", "/data"];
        object["spec"]["containers"][0]["args"] = json!(args);
        self.pod_template.apply(&mut object);
        object
    }

    /// Returns the pod that offers the blocks in the volume of a stopped node.
    pub(super) fn reader_pod(&self, spec: &BlockReaderSpec, owner: &str) -> Value {
        let node = &spec.node;
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": self.reader_pod_name(node),
                "labels": self.labels_of(node),
                "ownerReferences": self.owned_by(owner),
            },
            "spec": self.base_pod_spec(&self.claim_name(node)),
        });

        // A reader is not restarted, because the next registry process requires a different token.
        object["spec"]["restartPolicy"] = json!("Never");

        let container = &mut object["spec"]["containers"][0];
        let secret = self.reader_pod_name(node);
        let variable = |(name, value): (&str, String)| match name {
            BlockReaderSpec::TOKEN_VARIABLE => from_secret(name, &secret, TOKEN),
            _ => json!({ "name": name, "value": value.replace('$', "$$") }),
        };
        container["args"] = json!(spec.arguments("/data"));
        container["env"] = json!(spec.environment(&self.registry_url).map(variable));
        container["volumeMounts"][0]["readOnly"] = json!(true);
        if let Some(image) = &spec.program_or_image {
            container["image"] = json!(image);
        }
        self.pod_template.apply(&mut object);
        object
    }

    /// Returns the Secret with the token of [`Self::reader_pod`], whose name it shares.
    pub(super) fn reader_secret(&self, spec: &BlockReaderSpec, owner: &str) -> Value {
        let mut secret = self.secret(
            &spec.node,
            &spec.block_offer_token.reveal(),
            owner,
            &FileContents::new(),
        );
        secret["metadata"]["name"] = json!(self.reader_pod_name(&spec.node));
        secret
    }

    /// Returns the name of [`Self::reader_pod`].
    pub(super) fn reader_pod_name(&self, node: &NodeId) -> String {
        format!("{}{node}-reader", self.name_prefix)
    }

    /// Returns the name of [`Self::key_pod`].
    pub(super) fn key_pod_name(&self, node: &NodeId) -> String {
        format!("{}{node}-key", self.name_prefix)
    }

    /// Returns the specification that all kinds of pod start from: the settings that the
    /// `restricted` profile requires, one container, and the node's volume.
    fn base_pod_spec(&self, claim: &str) -> Value {
        let mut limits = json!({ "memory": self.pod_memory_size });
        let mut requested_millicpus = REQUESTED_MILLICPUS;
        if let Some(cpus) = self.cpu_limit_cores {
            let max_millicpus = (cpus * 1e3) as u32;
            limits["cpu"] = json!(format!("{max_millicpus}m"));
            // No pod may request more than its limit.
            requested_millicpus = requested_millicpus.min(max_millicpus);
        }

        let mut security = json!({
            "runAsNonRoot": true,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": { "type": "RuntimeDefault" },
        });
        // A cluster that assigns ids refuses those outside the namespace's range.
        if !self.has_cluster_assigned_user_ids {
            for field in ["runAsUser", "runAsGroup", "fsGroup"] {
                security[field] = json!(USER_ID);
            }
        }

        json!({
            "restartPolicy": "OnFailure",
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": GRACE_S,
            "securityContext": security,
            "containers": [{
                "name": CONTAINER,
                "image": self.node_image,
                "imagePullPolicy": "IfNotPresent",
                "resources": {
                    "requests": { "cpu": format!("{requested_millicpus}m"), "memory": self.pod_memory_size },
                    "limits": limits,
                },
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": { "drop": ["ALL"] },
                },
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
            }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
        })
    }

    /// Returns the disruption budget over the pods of validators, for a version of the API.
    pub(super) fn budget(&self, version: &str, min_available: usize) -> Value {
        let selected = json!({
            COMPONENT.0: COMPONENT.1,
            NETWORK: self.network(),
            ROLE: PodRoleLabel::Validator.as_str(),
        });
        json!({
            "apiVersion": format!("policy/{version}"),
            "kind": "PodDisruptionBudget",
            "metadata": { "name": self.budget_name(), "labels": self.labels() },
            "spec": {
                "minAvailable": min_available,
                "selector": { "matchLabels": selected },
            },
        })
    }

    /// Returns an event about a pod, with the code of an event of the registry as its reason.
    pub(super) fn event(
        &self,
        pod: (&str, &str),
        namespace: &str,
        details: &RegistryEventDetails<'_>,
    ) -> Value {
        let (name, uid) = pod;
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {
                "name": format!("{name}.{:x}", details.id),
                "labels": self.labels(),
            },
            "involvedObject": {
                "apiVersion": "v1",
                "kind": "Pod",
                "name": name,
                "namespace": namespace,
                "uid": uid,
            },
            "reason": camel_case(details.code),
            "message": details.message,
            "type": if details.is_warning { "Warning" } else { "Normal" },
            "count": 1,
            "firstTimestamp": details.timestamp,
            "lastTimestamp": details.timestamp,
            "source": { "component": "axolotl-registry" },
        })
    }
}

/// The parts of a registry event that go into a Kubernetes event.
#[derive(Clone, Copy, Debug)]
pub(super) struct RegistryEventDetails<'a> {
    pub(super) id: u64,
    pub(super) code: &'a str,
    pub(super) message: &'a str,
    pub(super) is_warning: bool,
    /// RFC 3339, whole seconds.
    pub(super) timestamp: &'a str,
}

/// Converts a code to the style of Kubernetes reasons: `crash_loop` becomes `CrashLoop`.
fn camel_case(code: &str) -> String {
    let capital = |part: &str| {
        let mut letters = part.chars();
        let first = letters.next().map(|c| c.to_ascii_uppercase());
        first.into_iter().chain(letters).collect::<String>()
    };
    code.split('_').map(capital).collect()
}

/// Returns the eviction of a pod. The uid keeps it from affecting a later pod of the same name.
pub(super) fn eviction(version: &str, pod: &str, uid: &str) -> Value {
    json!({
        "apiVersion": format!("policy/{version}"),
        "kind": "Eviction",
        "metadata": { "name": pod },
        "deleteOptions": deletion(uid, GRACE_S),
    })
}

/// Returns whether a claim is bound to a volume, or the scheduler has chosen the volume's machine.
pub(super) fn is_placed(claim: &Value) -> bool {
    let machine = &claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"];
    claim["spec"]["volumeName"].is_string() || machine.is_string()
}

/// Adds a node affinity that keeps `pod` off `machines`.
pub(super) fn avoiding_machines(pod: Value, machines: &BTreeSet<&str>) -> Value {
    // A requirement on a field takes only one value, so each machine gets its own requirement. All
    // requirements of a term must hold.
    let not_on = |name| json!({ "key": "metadata.name", "operator": "NotIn", "values": [name] });
    let fields: Vec<Value> = machines.iter().map(not_on).collect();
    with_node_affinity(pod, "matchFields", &fields)
}

/// Adds a node affinity that keeps `pod` out of `zone`.
pub(super) fn avoiding_zone(pod: Value, zone: Option<&Zone>) -> Value {
    let not_in = zone
        .map(|zone| json!({ "key": super::zones::LABEL, "operator": "NotIn", "values": [zone] }));
    with_node_affinity(pod, "matchExpressions", not_in.as_slice())
}

/// Adds `requirements` to the node affinity of `pod`, as `matchFields` or `matchExpressions`.
fn with_node_affinity(mut pod: Value, kind: &str, requirements: &[Value]) -> Value {
    if requirements.is_empty() {
        return pod;
    }

    let affinity = &mut pod["spec"]["affinity"]["nodeAffinity"];
    let required = &mut affinity["requiredDuringSchedulingIgnoredDuringExecution"];

    // Terms are alternatives, so the requirements must be added to each term of the pod template.
    let existing_terms = required["nodeSelectorTerms"].as_array().cloned();
    let mut terms = existing_terms.unwrap_or_else(|| vec![json!({})]);
    for term in &mut terms {
        let mut combined = term[kind].as_array().cloned().unwrap_or_default();
        combined.extend_from_slice(requirements);
        term[kind] = json!(combined);
    }

    required["nodeSelectorTerms"] = json!(terms);
    pod
}

/// Returns the options for deleting a pod. The uid protects a later pod of the same name.
pub(super) fn deletion(uid: &str, grace_s: u32) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "gracePeriodSeconds": grace_s,
        "preconditions": { "uid": uid },
    })
}

/// Returns the patch that sets a pod's `role` label and, if given, its `epoch` label.
pub(super) fn role_patch(role: PodRoleLabel, epoch: Option<u64>) -> Value {
    let mut labels = json!({ ROLE: role.as_str() });
    if let Some(epoch) = epoch {
        labels[EPOCH] = json!(epoch.to_string());
    }
    json!({ "metadata": { "labels": labels } })
}

/// Returns the name and the new role of each pod whose `role` label must change. `pods` yields the
/// name, node and current label of each pod. A pod keeps its role if it is retired, or if its node
/// is in neither set.
pub(super) fn role_changes<'a>(
    pods: impl IntoIterator<Item = (&'a str, &'a NodeId, Option<&'a str>)>,
    validators: &BTreeSet<NodeId>,
    non_validators: &BTreeSet<NodeId>,
) -> Vec<(String, PodRoleLabel)> {
    let change = |(pod, node, current): (&str, &NodeId, Option<&str>)| {
        let role = if validators.contains(node) {
            PodRoleLabel::Validator
        } else if non_validators.contains(node) {
            PodRoleLabel::Follower
        } else {
            return None;
        };

        let is_due =
            current != Some(role.as_str()) && current != Some(PodRoleLabel::Retired.as_str());
        is_due.then(|| (pod.to_owned(), role))
    };
    pods.into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests;
