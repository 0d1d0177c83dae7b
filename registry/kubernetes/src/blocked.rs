//! Pods that exist and cannot start, for a cause that a replacement would meet too. Pure.

use axolotl_common::registry_api::Notice;
use axolotl_registry_core::instance::RuntimeChange;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    jiff::{SignedDuration, Timestamp},
};

use super::observe::{
    Process, claimant, generation, instance, is_deleted, is_retired, node, process, start_fault,
};

const CODE: &str = "kubernetes_pod_blocked";
/// Reasons of a waiting container that are no step of an ordinary start.
const WAITING_REASONS: [&str; 8] = [
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImageInspectError",
    "ImagePullBackOff",
    "InvalidImageName",
    "RegistryUnavailable",
    "SignatureValidationFailed",
];
/// Every new pod is unschedulable while its volume is provisioned.
const SCHEDULING_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// Returns why a pod does not start.
pub(super) fn fault(pod: &Pod, claims: &[PersistentVolumeClaim], now: Timestamp) -> Option<Notice> {
    waiting(pod).or_else(|| unschedulable(pod, claims, now))
}

/// Returns the report of a pod's fault, or of its absence.
pub(super) fn report(pod: &Pod, fault: Option<Notice>) -> Option<RuntimeChange> {
    let node = node(pod).filter(|_| !is_retired(pod) && !is_deleted(pod))?;
    let token = instance(pod, node.clone()).runtime_handle;
    Some(RuntimeChange::Blocked {
        node,
        runtime_handle: token,
        fault,
    })
}

/// Returns what an update of a starting pod changes. Whether one is unschedulable is left to listings, which have the claims.
pub(super) fn change(before: Option<&Pod>, pod: &Pod) -> Option<RuntimeChange> {
    let is_scheduled = pod.spec.as_ref()?.node_name.is_some();
    let was_starting = before.is_none_or(|before| process(before) == Process::Awaited);
    report(pod, waiting(pod)).filter(|_| is_scheduled && was_starting)
}

/// Injected containers count too: they may have to start before the node's.
fn waiting(pod: &Pod) -> Option<Notice> {
    let status = pod
        .status
        .as_ref()
        .filter(|_| process(pod) == Process::Awaited)?;
    let containers = status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses);
    containers.flatten().find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting
            .reason
            .as_deref()
            .filter(|code| WAITING_REASONS.contains(code))?;
        Some(start_fault(CODE, pod, reason, waiting.message.as_deref()))
    })
}

fn unschedulable(pod: &Pod, claims: &[PersistentVolumeClaim], now: Timestamp) -> Option<Notice> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let condition = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False")?;
    let created = pod.metadata.creation_timestamp.as_ref()?.0;
    let claim = claims.iter().find(|claim| claimant(claim) == node(pod))?;
    // The volume of an earlier pod may be tied to a drained machine, and then a replacement does help.
    let is_bound = claim
        .spec
        .as_ref()
        .is_some_and(|spec| spec.volume_name.is_some());
    let is_tied = is_bound && generation(pod) > 1;
    let reason = condition.reason.as_deref().unwrap_or("Unschedulable");
    (!is_tied && now.duration_since(created) >= SCHEDULING_TIMEOUT)
        .then(|| start_fault(CODE, pod, reason, condition.message.as_deref()))
}
