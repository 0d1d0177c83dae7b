//! What the objects of the API server say about nodes and their processes: pure functions.
//!
//! A *node* has ended as soon as any part of Kubernetes says so. Its *process* has ended only when
//! the kubelet reports the container as `terminated`, or when the pod is gone, which the API server
//! confirms only after the kubelet has. The pod's phase is no proof: a controller that has lost
//! contact with the machine for minutes may set it while the process still writes to its volume.
//!
//! | the API server shows | node | process |
//! |---|---|---|
//! | nothing yet, or a container that waits for its first start | runs | may begin at any moment |
//! | container running | runs | runs |
//! | container running or unknown, phase `Failed` or `Succeeded` | ended | may run |
//! | container terminated, and the kubelet starts it again | ended | may begin at any moment |
//! | container terminated for good | ended | ended |
//! | no status of a container, phase `Failed` or `Succeeded` | ended | may run |
//! | the same without a machine, or a deletion without one | ended | never ran |
//! | the kubelet rejected the pod, or terminated it before its first start | ended | never ran |

use std::cmp::Reverse;

use axolotl_common::{
    NodeId,
    registry_api::{Notice, RuntimeInfo},
};
use axolotl_registry_core::instance::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, RuntimeChange,
};
use axolotl_registry_runtime::crash_of;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStatus, PersistentVolumeClaim, Pod,
};

use super::objects::{CONTAINER, GENERATION, NODE, PodRoleLabel, RELEASE, ROLE, SETTINGS, STORE};

/// Exit code of a node whose settings are invalid. Its pod is recreated with the current settings.
const EXIT_INVALID_SETTINGS: i32 = 2;
/// Values of a pod's `status.reason` that only the kubelet writes, besides `OutOf<resource>`.
const KUBELET_REASONS: [&str; 6] = [
    "Evicted",
    "NodeAffinity",
    "NodeShutdown",
    "Shutdown",
    "Terminated",
    "UnexpectedAdmissionError",
];

/// State of a pod's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PodProcessState {
    /// The process has not started, because the pod waits for a machine, an image or a volume.
    Awaited,
    /// The process is running.
    Running,
    /// The process has ended, and the kubelet will restart it.
    Restarting {
        exit: InstanceExit,
        /// Whether waiting for the restart is pointless: the kubelet is backing off, or would use
        /// the same invalid settings.
        is_futile: bool,
    },
    /// The process has ended for good, or never ran.
    Ended(InstanceExit),
    /// The pod counts as ended, but the kubelet has not confirmed that the process has.
    Unknown,
}

impl PodProcessState {
    /// Returns whether the process may be using the node's volume, or may start to by itself.
    pub(super) fn may_run(&self) -> bool {
        !matches!(self, Self::Ended(_))
    }

    /// Returns how the node ended; `None` while it runs.
    pub(super) fn ended(&self) -> Option<InstanceExit> {
        match self {
            Self::Awaited | Self::Running => None,
            Self::Restarting { exit, .. } | Self::Ended(exit) => Some(exit.clone()),
            Self::Unknown => Some(InstanceExit::Crash(CrashCause::ExitStatusUnknown)),
        }
    }
}

/// Returns a label of a pod.
pub(super) fn label<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(name).map(String::as_str)
}

/// Returns the node of a pod.
pub(super) fn node_of_pod(pod: &Pod) -> Option<NodeId> {
    label(pod, NODE)?.parse().ok()
}

/// Returns the spawn attempt for which a pod was created.
pub(super) fn generation(pod: &Pod) -> u64 {
    let label = label(pod, GENERATION);
    label.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns the image of the upgrade that a pod was made for.
fn release(pod: &Pod) -> Option<&str> {
    let annotations = pod.metadata.annotations.as_ref()?;
    annotations.get(RELEASE).map(String::as_str)
}

/// Returns whether a pod runs a node with settings other than those of `digest`. A pod that records
/// no digest is not stale.
pub(super) fn is_stale(pod: &Pod, digest: &str) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    let recorded = annotations.and_then(|all| all.get(SETTINGS));
    let is_running =
        process_state(pod) == PodProcessState::Running && !is_retired(pod) && !is_deleted(pod);
    is_running && recorded.is_some_and(|recorded| recorded != digest)
}

pub(super) fn pod_name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the name and the uid of a pod.
pub(super) fn name_and_uid(pod: &Pod) -> (&str, &str) {
    (
        pod_name(pod),
        pod.metadata.uid.as_deref().unwrap_or_default(),
    )
}

/// Returns whether a pod was left alone when its node was removed.
pub(super) fn is_retired(pod: &Pod) -> bool {
    label(pod, ROLE) == Some(PodRoleLabel::Retired.as_str())
}

pub(super) fn is_deleted(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    statuses.iter().find(|status| status.name == CONTAINER)
}

/// Returns whether the container exited with code 0.
pub(super) fn has_succeeded(pod: &Pod) -> bool {
    let state = container(pod).and_then(|status| status.state.as_ref());
    let end = state.and_then(|state| state.terminated.as_ref());
    end.is_some_and(|end| end.exit_code == 0)
}

/// Returns the node of a claim that is not being deleted.
pub(super) fn node_of_claim(claim: &PersistentVolumeClaim) -> Option<NodeId> {
    let node = claim.metadata.labels.as_ref()?.get(NODE)?.parse().ok();
    node.filter(|_| claim.metadata.deletion_timestamp.is_none())
}

/// Returns what Kubernetes says about a pod that does not start.
pub(super) fn start_fault(code: &str, pod: &Pod, reason: &str, message: Option<&str>) -> Notice {
    let name = pod_name(pod);
    let message = message.unwrap_or("no details");
    Notice::new(code, format!("pod {name}: {reason}: {message}"))
}

/// Returns the process state of a pod in a final phase whose container was never seen running.
///
/// Only the kubelet can know that the process never ran, so the pod's `reason` must be one that the
/// kubelet writes. A kubelet that is shutting down, for example, rejects pods scheduled to it.
fn state_without_start(pod: &Pod) -> PodProcessState {
    let status = pod.status.as_ref();
    match status.and_then(|status| status.reason.as_deref()) {
        Some(code) if KUBELET_REASONS.contains(&code) || code.starts_with("OutOf") => {
            let message = status.and_then(|status| status.message.as_deref());
            let fault = start_fault("kubernetes_pod_rejected", pod, code, message);
            PodProcessState::Ended(InstanceExit::Crash(CrashCause::StartFailed { fault }))
        }
        _ => PodProcessState::Unknown,
    }
}

/// Returns whether the pod's phase says that it has ended. Not only the kubelet sets the phase.
fn has_final_phase(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Returns the state of a pod's process.
pub(super) fn process_state(pod: &Pod) -> PodProcessState {
    let Some(status) = container(pod) else {
        let spec = pod.spec.as_ref();
        let has_machine = spec.is_some_and(|spec| spec.node_name.is_some());

        return if has_machine && has_final_phase(pod) {
            // The container's status may arrive late, or never if the machine is cut off.
            state_without_start(pod)
        } else if !has_machine && (has_final_phase(pod) || is_deleted(pod)) {
            PodProcessState::Ended(InstanceExit::Crash(CrashCause::NeverStarted))
        } else {
            PodProcessState::Awaited
        };
    };

    let state = status.state.clone().unwrap_or_default();
    match state {
        ContainerState {
            terminated: Some(end),
            ..
        } => state_after_exit(pod, &end, false),
        ContainerState {
            waiting: Some(waiting),
            ..
        } => match previous_termination(status) {
            Some(end) => {
                let is_backing_off = waiting.reason.as_deref() == Some("CrashLoopBackOff");
                state_after_exit(pod, end, is_backing_off)
            }
            None if has_final_phase(pod) => state_without_start(pod),
            None => PodProcessState::Awaited,
        },
        _ if has_final_phase(pod) => PodProcessState::Unknown,
        ContainerState {
            running: Some(_), ..
        } => PodProcessState::Running,
        _ => PodProcessState::Awaited,
    }
}

/// Returns how the previous run of a container terminated.
fn previous_termination(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.last_state.as_ref()?.terminated.as_ref()
}

/// Returns the state of a process whose container terminated.
fn state_after_exit(
    pod: &Pod,
    end: &ContainerStateTerminated,
    is_backing_off: bool,
) -> PodProcessState {
    let exit = classify_exit(pod, end);

    // The kubelet restarts a container that failed, unless its pod is deleted or has ended.
    let is_final = end.exit_code == 0 || is_deleted(pod) || has_final_phase(pod);
    if is_final {
        PodProcessState::Ended(exit)
    } else {
        PodProcessState::Restarting {
            exit,
            is_futile: is_backing_off || end.exit_code == EXIT_INVALID_SETTINGS,
        }
    }
}

/// Classifies the termination of a node's container.
fn classify_exit(pod: &Pod, end: &ContainerStateTerminated) -> InstanceExit {
    let crash = match (end.reason.as_deref(), end.exit_code) {
        (Some("OOMKilled"), _) => CrashCause::OutOfMemory,
        _ if is_deleted(pod) => CrashCause::Evicted,
        // The machine was started again, and the kubelet knows nothing of its container.
        (Some("ContainerStatusUnknown"), _) => CrashCause::ExitStatusUnknown,
        // A node that must not be restarted leaves a message (END_MESSAGE_FILE).
        (_, 0) if end.message.as_ref().is_some_and(|text| !text.is_empty()) => {
            return InstanceExit::Clean;
        }
        // Without a message, the node got SIGTERM: its machine is shutting down or is short of
        // resources. The pod's `reason` may arrive later, or never.
        (_, 0) => CrashCause::Evicted,
        (_, code @ 129..=192) => CrashCause::Signal { signal: code - 128 },
        (_, status) => crash_of(status),
    };
    InstanceExit::Crash(crash)
}

/// Returns how often the process of a pod has ended.
fn exit_count(pod: &Pod) -> i32 {
    let restarts = container(pod).map_or(0, |status| status.restart_count);
    match process_state(pod) {
        PodProcessState::Awaited | PodProcessState::Running => restarts,
        PodProcessState::Restarting { .. }
        | PodProcessState::Ended(_)
        | PodProcessState::Unknown => restarts + 1,
    }
}

/// Returns a pod as an instance.
pub(super) fn instance(pod: &Pod, node: NodeId) -> Instance {
    let (name, uid) = name_and_uid(pod);
    Instance {
        node,
        spawn_attempt: generation(pod),
        runtime_info: RuntimeInfo::Kubernetes {
            pod: name.to_owned(),
        },
        runtime_handle: format!("{name}/{uid}"),
        // Pods are reached through the Service of the gateway.
        public_rpc_url: None,
        machine: None,
    }
}

fn origin(store_label: Option<&str>, own_store: &str) -> InstanceOrigin {
    if store_label == Some(own_store) {
        InstanceOrigin::Registry
    } else {
        InstanceOrigin::External
    }
}

fn listed_instance(pod: &Pod, node: NodeId, store: &str) -> ListedInstance {
    ListedInstance {
        instance: instance(pod, node),
        created_by: origin(label(pod, STORE), store),
        exit: process_state(pod).ended(),
    }
}

/// Returns one instance for each node, running or not, including nodes of which only the volume is
/// left. Retired pods are ignored.
pub(super) fn instances(
    pods: &[Pod],
    claims: &[PersistentVolumeClaim],
    store: &str,
) -> Vec<ListedInstance> {
    let mut pods: Vec<(NodeId, &Pod)> = pods
        .iter()
        .filter(|pod| !is_retired(pod))
        .filter_map(|pod| Some((node_of_pod(pod)?, pod)))
        .collect();

    // Keep one pod for each node. Prefer a pod that is not being deleted, and then the newest.
    pods.sort_by_key(|(node, pod)| {
        let order = (is_deleted(pod), Reverse(generation(pod)));
        (node.number(), node.clone(), order)
    });
    pods.dedup_by(|(node, _), (before, _)| node == before);
    let mut listed: Vec<ListedInstance> = pods
        .into_iter()
        .map(|(node, pod)| listed_instance(pod, node, store))
        .collect();

    // Add the nodes that have a volume but no pod.
    for claim in claims {
        let labels = claim.metadata.labels.as_ref();
        let label = |name: &str| labels.and_then(|labels| labels.get(name));
        let Some(node) = label(NODE).and_then(|text| text.parse::<NodeId>().ok()) else {
            continue;
        };
        if listed.iter().any(|other| other.instance.node == node) {
            continue;
        }

        listed.push(ListedInstance {
            instance: Instance {
                node,
                spawn_attempt: 0,
                runtime_info: RuntimeInfo::Kubernetes { pod: String::new() },
                runtime_handle: String::new(),
                public_rpc_url: None,
                machine: None,
            },
            // A claim without a `store` label counts as this registry's, because the Helm chart
            // creates the claim of a restored validator before there is a store.
            created_by: origin(label(STORE).map(String::as_str).or(Some(store)), store),
            exit: Some(InstanceExit::Crash(CrashCause::Gone)),
        });
    }
    listed
}

/// Returns what happened to a pod between two of its states. `before` is `None` for a new pod.
pub(super) fn changes(before: Option<&Pod>, pod: &Pod, store: &str) -> Vec<RuntimeChange> {
    let Some(node) = node_of_pod(pod).filter(|_| !is_retired(pod)) else {
        return Vec::new();
    };
    let mut changes = Vec::new();
    let runtime_handle = instance(pod, node.clone()).runtime_handle;

    let new_exits = exit_count(pod) - before.map_or(0, exit_count);
    if new_exits > 0 {
        // If the process exited several times between two updates, only the last exit is known.
        let previous_exit = || match container(pod).and_then(previous_termination) {
            Some(end) => classify_exit(pod, end),
            None => InstanceExit::Crash(CrashCause::ExitStatusUnknown),
        };
        changes.push(RuntimeChange::Ended {
            node: node.clone(),
            runtime_handle,
            exit: process_state(pod).ended().unwrap_or_else(previous_exit),
        });
    }

    let was_running =
        before.is_some_and(|before| process_state(before) == PodProcessState::Running);
    if process_state(pod) == PodProcessState::Running && (!was_running || new_exits > 0) {
        changes.push(RuntimeChange::Started(listed_instance(pod, node, store)));
    }
    changes
}

/// Returns the change to report when a pod has disappeared, given its last state. This counts as an
/// eviction, because a pod is deleted in order to move its node elsewhere.
pub(super) fn gone(last: &Pod) -> Option<RuntimeChange> {
    let node = node_of_pod(last).filter(|_| !is_retired(last))?;
    let is_exit_reported = process_state(last).ended().is_some();
    (!is_exit_reported).then(|| RuntimeChange::Ended {
        runtime_handle: instance(last, node.clone()).runtime_handle,
        node,
        exit: InstanceExit::Crash(CrashCause::Evicted),
    })
}

/// What is done to start a node, given its pods.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum PodStartPlan<'a> {
    /// This pod runs the node, or will.
    Keep(&'a Pod),
    /// These pods use the node's volume, or may: they must end first.
    StopFirst(Vec<&'a Pod>),
    /// This pod may still run on an unreachable machine, so another node must take the seat.
    Blocked(&'a Pod),
    /// Delete the pods that have ended, and create a pod for this generation.
    Create {
        generation: u64,
        ended_pods: Vec<&'a Pod>,
    },
}

/// Returns the release with which a node is started.
///
/// If a pod of a later generation exists, its release is kept. The request is then outdated: it is
/// the late call of a paused registry, or comes from an older copy of the store.
pub(super) fn release_to_start<'a>(
    pods: &'a [Pod],
    generation_wanted: u64,
    release_wanted: Option<&'a str>,
) -> Option<&'a str> {
    let newest = pods.iter().max_by_key(|pod| generation(pod));
    newest
        .filter(|pod| generation(pod) > generation_wanted)
        .map_or(release_wanted, release)
}

/// Decides how a node is started with this release. A volume is used by one process at any time.
pub(super) fn plan_start<'a>(
    pods: &'a [Pod],
    generation_wanted: u64,
    release_wanted: Option<&str>,
) -> PodStartPlan<'a> {
    let can_keep = |pod: &&Pod| {
        let will_run = match process_state(pod) {
            PodProcessState::Awaited | PodProcessState::Running => true,
            PodProcessState::Restarting { is_futile, .. } => !is_futile,
            PodProcessState::Ended(_) | PodProcessState::Unknown => false,
        };
        will_run && !is_deleted(pod) && release(pod) == release_wanted
    };
    if let Some(pod) = pods.iter().find(can_keep) {
        return PodStartPlan::Keep(pod);
    }

    if let Some(pod) = pods
        .iter()
        .find(|pod| process_state(pod) == PodProcessState::Unknown)
    {
        return PodStartPlan::Blocked(pod);
    }

    let busy: Vec<&Pod> = pods
        .iter()
        .filter(|pod| process_state(pod).may_run())
        .collect();
    if !busy.is_empty() {
        return PodStartPlan::StopFirst(busy);
    }

    // An older copy of the store may ask for a generation that has been used already.
    let next = pods.iter().map(generation).max().map_or(0, |last| last + 1);
    PodStartPlan::Create {
        generation: generation_wanted.max(next),
        ended_pods: pods.iter().collect(),
    }
}

#[cfg(test)]
mod tests;
