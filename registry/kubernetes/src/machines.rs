//! Which machines answer. Kubernetes takes 40 s or more to notice a machine that is gone, and schedules pods onto it until
//! then. A replacement starts after 15 s, so the registry keeps it off such a machine itself.

use std::{collections::BTreeSet, io::ErrorKind, time::Duration};

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use tokio::{net::TcpStream, time::timeout};

use super::{
    objects::HTTP_PORT,
    observe::{Process, process},
};

/// Time in which a machine must answer to get a new node: more than a round trip around the globe. Each replacement
/// after the loss of a machine waits this long.
const PLACEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the machine of a pod answers for its address: a connection that is refused was refused by a machine that
/// lives. A pod without an address has none that could be silent.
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

/// Returns the names of the machines that answer for none of these pods, although Kubernetes shows them as running.
pub(super) async fn unreachable(pods: &[Pod]) -> BTreeSet<&str> {
    let mut probes = Vec::new();
    for pod in pods.iter().filter(|pod| process(pod) == Process::Runs) {
        if let Some(machine) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) {
            probes.push(async move { (machine, answers(pod, PLACEMENT_TIMEOUT).await) });
        }
    }
    silent(&join_all(probes).await)
}

/// Returns the machines without an answer. If none answers, the registry's own network is the likelier cause: none counts.
fn silent<'a>(probes: &[(&'a str, bool)]) -> BTreeSet<&'a str> {
    let machines = |answered: bool| -> BTreeSet<&'a str> {
        let found = probes.iter().filter(|probe| probe.1 == answered);
        found.map(|probe| probe.0).collect()
    };
    let alive = machines(true);
    match alive.is_empty() {
        true => BTreeSet::new(),
        false => &machines(false) - &alive,
    }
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
