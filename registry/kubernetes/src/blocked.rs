//! Detects pods that exist but cannot start, for a reason that would block a replacement too. This
//! module does no I/O.

use axolotl_common::registry_api::Notice;
use axolotl_registry_core::instance::RuntimeChange;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    jiff::{SignedDuration, Timestamp},
};

use super::observe::{
    PodProcessState, generation, instance, is_deleted, is_retired, node_of_claim, node_of_pod,
    process_state, start_fault,
};

const CODE: &str = "kubernetes_pod_blocked";
/// The reasons for which a container waits that do not occur in an ordinary start.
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
/// The age from which an unschedulable pod counts as blocked. Every new pod is unschedulable while
/// its volume is being provisioned.
const SCHEDULING_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// Returns why a pod does not start.
pub(super) fn blocking_fault(
    pod: &Pod,
    claims: &[PersistentVolumeClaim],
    now: Timestamp,
) -> Option<Notice> {
    waiting_fault(pod).or_else(|| scheduling_fault(pod, claims, now))
}

/// Returns the report of a pod's fault, or of its absence.
pub(super) fn blocked_report(pod: &Pod, fault: Option<Notice>) -> Option<RuntimeChange> {
    let node = node_of_pod(pod).filter(|_| !is_retired(pod) && !is_deleted(pod))?;
    let runtime_handle = instance(pod, node.clone()).runtime_handle;
    Some(RuntimeChange::Blocked {
        node,
        runtime_handle,
        fault,
    })
}

/// Returns the change to report for an update of a starting pod. Unschedulable pods are left to
/// listings, because judging them takes their volume claims.
pub(super) fn change_on_update(before: Option<&Pod>, pod: &Pod) -> Option<RuntimeChange> {
    let is_scheduled = pod.spec.as_ref()?.node_name.is_some();
    let was_starting =
        before.is_none_or(|before| process_state(before) == PodProcessState::Awaited);
    blocked_report(pod, waiting_fault(pod)).filter(|_| is_scheduled && was_starting)
}

/// Returns the fault of a container that waits for one of the [`WAITING_REASONS`]. Injected
/// containers count too, because they may have to start before the node's container.
fn waiting_fault(pod: &Pod) -> Option<Notice> {
    let status = pod
        .status
        .as_ref()
        .filter(|_| process_state(pod) == PodProcessState::Awaited)?;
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

/// Returns the fault of a pod that is still unschedulable after [`SCHEDULING_TIMEOUT`].
fn scheduling_fault(pod: &Pod, claims: &[PersistentVolumeClaim], now: Timestamp) -> Option<Notice> {
    let condition = pod
        .status
        .as_ref()?
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
    let created_at = pod.metadata.creation_timestamp.as_ref()?.0;
    let claim = claims
        .iter()
        .find(|claim| node_of_claim(claim) == node_of_pod(pod))?;

    // The volume of an earlier pod may be tied to a drained machine, and then a replacement does
    // help.
    let is_bound = claim
        .spec
        .as_ref()
        .is_some_and(|spec| spec.volume_name.is_some());
    let reuses_volume = is_bound && generation(pod) > 1;
    if reuses_volume || now.duration_since(created_at) < SCHEDULING_TIMEOUT {
        return None;
    }

    let reason = condition.reason.as_deref().unwrap_or("Unschedulable");
    Some(start_fault(CODE, pod, reason, condition.message.as_deref()))
}
