//! Probes which machines are reachable.
//!
//! Kubernetes takes 40 s or more to notice that a machine is gone, and schedules pods onto it until
//! then. A replacement node starts after 15 s, so the registry itself keeps it off such a machine.

use std::{collections::BTreeSet, io::ErrorKind, time::Duration};

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use tokio::{net::TcpStream, time::timeout};

use super::{
    objects::HTTP_PORT,
    observe::{PodProcessState, process_state},
};

/// Time in which a machine must answer to be eligible for a new node: more than a round trip around
/// the globe. After the loss of a machine, each replacement is delayed by this long.
const PLACEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns whether a pod's machine answers at the pod's address. A refused connection counts as an
/// answer, because only a live machine can refuse. A pod without an address counts as reachable.
pub(super) async fn answers(pod: &Pod, within: Duration) -> bool {
    let Some(ip) = pod
        .status
        .as_ref()
        .and_then(|status| status.pod_ip.as_deref())
    else {
        return true;
    };

    match timeout(within, TcpStream::connect((ip, HTTP_PORT))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

/// Returns the names of the machines on which none of `pods` answers, although Kubernetes shows
/// the pods as running.
pub(super) async fn unreachable(pods: &[Pod]) -> BTreeSet<&str> {
    let mut probes = Vec::new();
    for pod in pods
        .iter()
        .filter(|pod| process_state(pod) == PodProcessState::Running)
    {
        if let Some(machine) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) {
            probes.push(async move { (machine, answers(pod, PLACEMENT_TIMEOUT).await) });
        }
    }
    silent(&join_all(probes).await)
}

/// Returns the machines that answered no probe, given each probe's machine and whether it answered.
/// If no machine answered, returns none, because the registry's own network is the likelier cause.
fn silent<'a>(probes: &[(&'a str, bool)]) -> BTreeSet<&'a str> {
    let machines_with_outcome = |outcome: bool| -> BTreeSet<&'a str> {
        probes
            .iter()
            .filter(|(_, has_answered)| *has_answered == outcome)
            .map(|(machine, _)| *machine)
            .collect()
    };

    let alive = machines_with_outcome(true);
    if alive.is_empty() {
        return BTreeSet::new();
    }
    &machines_with_outcome(false) - &alive
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_silent_if_no_pod_of_it_answers_and_another_machine_does() {
        let probes = [("a", false), ("b", false), ("b", true), ("c", true)];
        assert_eq!(silent(&probes), BTreeSet::from(["a"]));
        assert_eq!(silent(&probes[..2]), BTreeSet::new());
    }
}
