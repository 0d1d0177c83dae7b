//! What the objects of the API server say about nodes and their processes: pure functions.
//!
//! A *node* has ended as soon as anybody says so. Its *process* has ended only when the kubelet says that the container
//! `terminated`, or when the pod is gone, which the API server confirms after the kubelet did. A phase may be set by a
//! controller that has not heard the machine for minutes, while the process writes into its volume.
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

use super::objects::{CONTAINER, GENERATION, NODE, RELEASE, ROLE, Role, SETTINGS, STORE};

/// Exit code for wrong settings: the pod is made again with the present ones.
const EXIT_SETTINGS: i32 = 2;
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
pub(super) enum Process {
    /// It has not started: a machine, an image or a volume is awaited.
    Awaited,
    /// It runs.
    Runs,
    /// It ended, and the kubelet starts it again.
    Restarts {
        exit: InstanceExit,
        /// Whether the kubelet waits before that, or would start it with the same wrong settings.
        in_vain: bool,
    },
    /// It ended for good, or never ran.
    Ended(InstanceExit),
    /// The pod counts as ended, and the kubelet has not said that its process did.
    Unknown,
}

impl Process {
    /// Whether the process may use the node's volume, now or without any further order.
    pub(super) fn may_run(&self) -> bool {
        !matches!(self, Self::Ended(_))
    }

    /// Returns how the node ended; `None` while it runs.
    pub(super) fn ended(&self) -> Option<InstanceExit> {
        match self {
            Self::Awaited | Self::Runs => None,
            Self::Restarts { exit, .. } | Self::Ended(exit) => Some(exit.clone()),
            Self::Unknown => Some(InstanceExit::Crash(CrashCause::ExitStatusUnknown)),
        }
    }
}

/// Returns a label of a pod.
pub(super) fn label<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(name).map(String::as_str)
}

/// Returns the node of a pod.
pub(super) fn node(pod: &Pod) -> Option<NodeId> {
    label(pod, NODE)?.parse().ok()
}

/// Returns the number of the start for which a pod was made.
pub(super) fn generation(pod: &Pod) -> u64 {
    let label = label(pod, GENERATION);
    label.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns the image of the upgrade that a pod was made for.
fn release(pod: &Pod) -> Option<&str> {
    let annotations = pod.metadata.annotations.as_ref()?;
    annotations.get(RELEASE).map(String::as_str)
}

/// Whether a pod runs a node with other settings than those of `digest`. A pod that records none does not.
pub(super) fn is_stale(pod: &Pod, digest: &str) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    let recorded = annotations.and_then(|all| all.get(SETTINGS));
    let is_running = process(pod) == Process::Runs && !is_retired(pod) && !is_deleted(pod);
    is_running && recorded.is_some_and(|recorded| recorded != digest)
}

/// Returns name and uid of a pod.
pub(super) fn identity(pod: &Pod) -> (&str, &str) {
    (
        pod.metadata.name.as_deref().unwrap_or_default(),
        pod.metadata.uid.as_deref().unwrap_or_default(),
    )
}

/// Whether a pod was left alone when its node was removed.
pub(super) fn is_retired(pod: &Pod) -> bool {
    label(pod, ROLE) == Some(Role::Retired.as_str())
}

pub(super) fn is_deleted(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    statuses.iter().find(|status| status.name == CONTAINER)
}

/// Whether the container exited with code 0.
pub(super) fn has_succeeded(pod: &Pod) -> bool {
    let state = container(pod).and_then(|status| status.state.as_ref());
    let end = state.and_then(|state| state.terminated.as_ref());
    end.is_some_and(|end| end.exit_code == 0)
}

/// Returns the node of a claim that is not being deleted.
pub(super) fn claimant(claim: &PersistentVolumeClaim) -> Option<NodeId> {
    let node = claim.metadata.labels.as_ref()?.get(NODE)?.parse().ok();
    node.filter(|_| claim.metadata.deletion_timestamp.is_none())
}

/// Returns what Kubernetes says about a pod that does not start.
pub(super) fn start_fault(code: &str, pod: &Pod, reason: &str, message: Option<&str>) -> Notice {
    let (name, message) = (identity(pod).0, message.unwrap_or("no details"));
    Notice::new(code, format!("pod {name}: {reason}: {message}"))
}

/// Returns the state of a pod that is over although its container was never seen running. Only the kubelet knows that it
/// never ran: one that is shutting down, for example, rejects the pods that are still scheduled to it.
fn unstarted(pod: &Pod) -> Process {
    let status = pod.status.as_ref();
    match status.and_then(|status| status.reason.as_deref()) {
        Some(code) if KUBELET_REASONS.contains(&code) || code.starts_with("OutOf") => {
            let message = status.and_then(|status| status.message.as_deref());
            let fault = start_fault("kubernetes_pod_rejected", pod, code, message);
            Process::Ended(InstanceExit::Crash(CrashCause::StartFailed { fault }))
        }
        _ => Process::Unknown,
    }
}

/// Whether somebody, not necessarily the kubelet, says that the pod has ended.
fn is_over(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Returns the state of a pod's process.
pub(super) fn process(pod: &Pod) -> Process {
    let Some(status) = container(pod) else {
        let spec = pod.spec.as_ref();
        let has_machine = spec.is_some_and(|spec| spec.node_name.is_some());
        return match has_machine {
            // The status of a container may be late, or never come from a machine that is cut off.
            true if is_over(pod) => unstarted(pod),
            false if is_over(pod) || is_deleted(pod) => {
                Process::Ended(InstanceExit::Crash(CrashCause::NeverStarted))
            }
            _ => Process::Awaited,
        };
    };
    let state = status.state.clone().unwrap_or_default();
    let last = status.last_state.as_ref();
    let last = last.and_then(|last| last.terminated.as_ref());
    match state {
        ContainerState {
            terminated: Some(end),
            ..
        } => after(pod, &end, false),
        ContainerState {
            waiting: Some(waiting),
            ..
        } => match last {
            Some(end) => after(
                pod,
                end,
                waiting.reason.as_deref() == Some("CrashLoopBackOff"),
            ),
            None if is_over(pod) => unstarted(pod),
            None => Process::Awaited,
        },
        _ if is_over(pod) => Process::Unknown,
        ContainerState {
            running: Some(_), ..
        } => Process::Runs,
        _ => Process::Awaited,
    }
}

/// Returns the state of a process whose container terminated.
fn after(pod: &Pod, end: &ContainerStateTerminated, is_delayed: bool) -> Process {
    let exit = exit(pod, end);
    // The kubelet starts a container again that failed, unless its pod is deleted or has ended.
    match end.exit_code == 0 || is_deleted(pod) || is_over(pod) {
        true => Process::Ended(exit),
        false => Process::Restarts {
            exit,
            in_vain: is_delayed || end.exit_code == EXIT_SETTINGS,
        },
    }
}

fn exit(pod: &Pod, end: &ContainerStateTerminated) -> InstanceExit {
    let crash = match (end.reason.as_deref(), end.exit_code) {
        (Some("OOMKilled"), _) => CrashCause::OutOfMemory,
        _ if is_deleted(pod) => CrashCause::Evicted,
        // The machine was started again, and the kubelet knows nothing of its container.
        (Some("ContainerStatusUnknown"), _) => CrashCause::ExitStatusUnknown,
        // A node that must not be restarted leaves a message (END_MESSAGE_FILE).
        (_, 0) if end.message.as_ref().is_some_and(|text| !text.is_empty()) => {
            return InstanceExit::Clean;
        }
        // SIGTERM: the machine shuts down or is short of resources. The pod's `reason` may come later, or never.
        (_, 0) => CrashCause::Evicted,
        (_, code @ 129..=192) => CrashCause::Signal { signal: code - 128 },
        (_, status) => crash_of(status),
    };
    InstanceExit::Crash(crash)
}

/// Returns how often the process of a pod has ended.
fn ends(pod: &Pod) -> i32 {
    let restarts = container(pod).map_or(0, |status| status.restart_count);
    match process(pod) {
        Process::Awaited | Process::Runs => restarts,
        Process::Restarts { .. } | Process::Ended(_) | Process::Unknown => restarts + 1,
    }
}

/// Returns a pod as an instance.
pub(super) fn instance(pod: &Pod, node: NodeId) -> Instance {
    let (name, uid) = identity(pod);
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

fn origin(store: Option<&str>, own: &str) -> InstanceOrigin {
    match store == Some(own) {
        true => InstanceOrigin::Registry,
        false => InstanceOrigin::External,
    }
}

fn found(pod: &Pod, node: NodeId, store: &str) -> ListedInstance {
    ListedInstance {
        instance: instance(pod, node),
        created_by: origin(label(pod, STORE), store),
        exit: process(pod).ended(),
    }
}

/// Returns one instance for each node, running or not, with those of which only the data is left. Pods that were left
/// alone when their nodes were removed are none.
pub(super) fn instances(
    pods: &[Pod],
    claims: &[PersistentVolumeClaim],
    store: &str,
) -> Vec<ListedInstance> {
    let mut pods: Vec<(NodeId, &Pod)> = pods
        .iter()
        .filter(|pod| !is_retired(pod))
        .filter_map(|pod| Some((node(pod)?, pod)))
        .collect();
    // The pod that takes over comes before the one that is being deleted.
    pods.sort_by_key(|(node, pod)| {
        let order = (is_deleted(pod), Reverse(generation(pod)));
        (node.number(), node.clone(), order)
    });
    pods.dedup_by(|(node, _), (before, _)| node == before);
    let mut all: Vec<ListedInstance> = pods
        .into_iter()
        .map(|(node, pod)| found(pod, node, store))
        .collect();
    for claim in claims {
        let labels = claim.metadata.labels.as_ref();
        let label = |name: &str| labels.and_then(|labels| labels.get(name));
        let Some(node) = label(NODE).and_then(|text| text.parse::<NodeId>().ok()) else {
            continue;
        };
        if all.iter().any(|found| found.instance.node == node) {
            continue;
        }
        all.push(ListedInstance {
            instance: Instance {
                node,
                spawn_attempt: 0,
                runtime_info: RuntimeInfo::Kubernetes { pod: String::new() },
                runtime_handle: String::new(),
                public_rpc_url: None,
                machine: None,
            },
            // The chart creates the claim of a restored validator before there is a store.
            created_by: origin(label(STORE).map(String::as_str).or(Some(store)), store),
            exit: Some(InstanceExit::Crash(CrashCause::Gone)),
        });
    }
    all
}

/// Returns what happened to a pod between two of its states; `before` is `None` for a pod that was not there.
pub(super) fn changes(before: Option<&Pod>, pod: &Pod, store: &str) -> Vec<RuntimeChange> {
    let Some(node) = node(pod).filter(|_| !is_retired(pod)) else {
        return Vec::new();
    };
    let mut changes = Vec::new();
    let token = instance(pod, node.clone()).runtime_handle;
    let new_ends = ends(pod) - before.map_or(0, ends);
    if new_ends > 0 {
        // Of several ends between two reports only the last one is known.
        let last = container(pod).and_then(|status| status.last_state.as_ref());
        let last = last.and_then(|last| last.terminated.as_ref());
        let unseen = || InstanceExit::Crash(CrashCause::ExitStatusUnknown);
        let earlier = || last.map_or_else(unseen, |end| exit(pod, end));
        let exit = process(pod).ended().unwrap_or_else(earlier);
        let node = node.clone();
        changes.push(RuntimeChange::Ended {
            node,
            runtime_handle: token,
            exit,
        });
    }
    let ran = before.is_some_and(|before| process(before) == Process::Runs);
    if process(pod) == Process::Runs && (!ran || new_ends > 0) {
        changes.push(RuntimeChange::Started(found(pod, node, store)));
    }
    changes
}

/// Returns what the disappearance of a pod means, given its last state: somebody who deletes a pod wants its node elsewhere.
pub(super) fn gone(last: &Pod) -> Option<RuntimeChange> {
    let node = node(last).filter(|_| !is_retired(last))?;
    let is_known = process(last).ended().is_some();
    (!is_known).then(|| RuntimeChange::Ended {
        runtime_handle: instance(last, node.clone()).runtime_handle,
        node,
        exit: InstanceExit::Crash(CrashCause::Evicted),
    })
}

/// What is done to start a node, given its pods.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Start<'a> {
    /// This pod runs the node, or will.
    Keep(&'a Pod),
    /// These pods use the node's volume, or may: they must end first.
    Free(Vec<&'a Pod>),
    /// A pod may still run on a machine that is not heard: another node takes the seat.
    Blocked(&'a Pod),
    /// A pod is made for this generation; these are over, and are removed.
    Make {
        generation: u64,
        remove: Vec<&'a Pod>,
    },
}

/// Returns the release with which a node is started. A pod of a later generation keeps its own: the request is the late call of a
/// paused registry, or comes from an older copy of the store.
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
pub(super) fn start<'a>(
    pods: &'a [Pod],
    generation_wanted: u64,
    release_wanted: Option<&str>,
) -> Start<'a> {
    let keeps = |pod: &&Pod| {
        let goes_on = match process(pod) {
            Process::Awaited | Process::Runs => true,
            Process::Restarts { in_vain, .. } => !in_vain,
            Process::Ended(_) | Process::Unknown => false,
        };
        goes_on && !is_deleted(pod) && release(pod) == release_wanted
    };
    if let Some(pod) = pods.iter().find(keeps) {
        return Start::Keep(pod);
    }
    if let Some(pod) = pods.iter().find(|pod| process(pod) == Process::Unknown) {
        return Start::Blocked(pod);
    }
    let busy: Vec<&Pod> = pods.iter().filter(|pod| process(pod).may_run()).collect();
    if !busy.is_empty() {
        return Start::Free(busy);
    }
    // A store that is an older copy counts from a lower number.
    let next = pods.iter().map(generation).max().map_or(0, |last| last + 1);
    Start::Make {
        generation: generation_wanted.max(next),
        remove: pods.iter().collect(),
    }
}

#[cfg(test)]
mod tests;
