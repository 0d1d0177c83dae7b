//! The lease of the registry: an object that every start replaces by compare-and-swap.
//!
//! Clocks of machines are not compared: a holder has lost the lease when its record has not changed for the lease's
//! duration, by the monotonic clock of the one who waits. The holder itself acts only for half of that time after it sent
//! a renewal that was accepted.
//!
//! An annotation names the newest ballot of the registry that acted last, also while nobody holds the lease. By it the
//! next start sees whether its store is the newest.

use std::time::Duration;

use axolotl_common::recovery::{Ballot, RegistryStart};
use axolotl_registry_core::types::text::rfc3339;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    KubernetesRuntime,
    cluster::{Cluster, ClusterError, LEASES},
};

/// Duration of the lease: as long as a node may be silent before it is replaced.
const DURATION: Duration = Duration::from_secs(15);
const _: () = assert!(Lease::INTERVAL.as_millis() * 3 < Lease::TRUSTED.as_millis());
/// Annotation with a ballot.
const BALLOT: &str = "ballot";

/// Returns the name of a start as a holder of the lease.
fn identity(start: RegistryStart) -> String {
    format!("{}-{}", start.start_number, hex::encode(start.id.0))
}

/// Returns a time as leases have it: with six digits of the second.
fn micro_time(ms: u64) -> String {
    let seconds = rfc3339(ms / 1_000 * 1_000);
    format!("{}.{:03}000Z", seconds.trim_end_matches('Z'), ms % 1_000)
}

/// Returns a lease that nobody holds.
pub(super) fn vacant(name: &str) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": name },
        "spec": {},
    })
}

/// Returns the lease as this start writes it over `found`; `None` while another holder may be alive. `unchanged` is for
/// how long the lease has looked like this.
pub(super) fn written(
    found: &Value,
    me: RegistryStart,
    unchanged: Duration,
    now_ms: u64,
) -> Option<Value> {
    let spec = &found["spec"];
    let (holder, own) = (
        spec["holderIdentity"].as_str().unwrap_or_default(),
        identity(me),
    );
    let is_mine = holder == own;
    if !is_mine && !holder.is_empty() && unchanged < DURATION {
        return None;
    }
    let mut lease = found.clone();
    let now = micro_time(now_ms);
    let terms = spec["leaseTransitions"].as_u64().unwrap_or_default();
    let spec = &mut lease["spec"];
    spec["renewTime"] = json!(now);
    if !is_mine {
        spec["holderIdentity"] = json!(own);
        spec["leaseDurationSeconds"] = json!(DURATION.as_secs());
        spec["acquireTime"] = json!(now);
        // The term is the counter of the start, unless an older store counts from below.
        let term = me
            .start_number
            .max(terms + 1)
            .min(i32::MAX.unsigned_abs().into());
        spec["leaseTransitions"] = json!(term);
    }
    Some(lease)
}

/// Returns the ballot that a lease names.
fn ballot(lease: &Value) -> Option<Ballot> {
    let text = lease["metadata"]["annotations"][BALLOT].as_str()?;
    serde_json::from_str(text).ok()
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Renewal {
    /// Whether this start holds the lease now.
    pub is_held: bool,
    /// The ballot that the lease names, while it is held.
    pub ballot: Option<Ballot>,
}

/// The lease as it was last seen.
struct Seen {
    lease: Value,
    since: Instant,
}

/// Takes and renews the lease for one start of the registry.
pub struct Lease {
    cluster: Cluster,
    name: String,
    me: RegistryStart,
    seen: Option<Seen>,
    /// Holders that need not be waited for.
    fenced: Vec<String>,
}

impl KubernetesRuntime {
    /// Returns the lease for a start of the registry, which does not hold it yet.
    pub fn lease(&self, me: RegistryStart) -> Lease {
        Lease {
            cluster: self.inner.cluster.clone(),
            name: self.inner.options.lease_name(),
            me,
            seen: None,
            fenced: Vec::new(),
        }
    }
}

impl Lease {
    /// The holder acts for this long after it sent a renewal that was accepted.
    pub const TRUSTED: Duration = Duration::from_millis(DURATION.as_millis() as u64 / 2);
    /// Interval between renewals: two may be lost.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Takes the lease at once from these starts, which a shared store has fenced.
    pub fn succeed(&mut self, starts: &[RegistryStart]) {
        self.fenced = starts.iter().copied().map(identity).collect();
    }

    /// Returns the name of the lease.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes or renews the lease. `named` is the ballot that a renewal writes into it; a start that takes the lease has
    /// to see first which ballot is there.
    pub fn renew(
        &mut self,
        now_ms: u64,
        named: Option<Ballot>,
    ) -> BoxFuture<'_, Result<Renewal, RuntimeFault>> {
        async move {
            let renewed = self.attempt(now_ms, named).await;
            renewed.map_err(RuntimeFault::from)
        }
        .boxed()
    }

    /// Gives the lease back, so that the next start need not wait.
    pub fn release(&self) -> BoxFuture<'_, Result<(), RuntimeFault>> {
        async move { self.give_back().await.map_err(RuntimeFault::from) }.boxed()
    }

    async fn attempt(
        &mut self,
        now_ms: u64,
        named: Option<Ballot>,
    ) -> Result<Renewal, ClusterError> {
        let is_mine = |seen: &&Seen| seen.lease["spec"]["holderIdentity"] == identity(self.me);
        let lease = match self.seen.as_ref().filter(is_mine) {
            // Another start that took it meanwhile has changed its version.
            Some(seen) => seen.lease.clone(),
            None => self.read().await?,
        };
        let mut unchanged = self.look(&lease);
        let holder = &lease["spec"]["holderIdentity"];
        if self.fenced.iter().any(|start| holder == start) {
            unchanged = DURATION;
        }
        let was_held = lease["spec"]["holderIdentity"] == identity(self.me);
        let Some(mut lease) = written(&lease, self.me, unchanged, now_ms) else {
            return Ok(Renewal::default());
        };
        if let Some(ballot) = named.filter(|_| was_held) {
            lease["metadata"]["annotations"][BALLOT] = json!(json!(ballot).to_string());
        }
        match self.cluster.update(LEASES, &self.name, &lease).await {
            Ok(lease) => {
                self.look(&lease);
                Ok(Renewal {
                    is_held: true,
                    ballot: ballot(&lease),
                })
            }
            Err(ClusterError::Conflict { .. }) => {
                let lease = self.read().await?;
                self.look(&lease);
                Ok(Renewal::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns for how long the lease has looked like this.
    fn look(&mut self, lease: &Value) -> Duration {
        let known = self.seen.as_ref();
        let since = match known.filter(|seen| seen.lease["spec"] == lease["spec"]) {
            Some(seen) => seen.since,
            None => Instant::now(),
        };
        let lease = lease.clone();
        self.seen = Some(Seen { lease, since });
        since.elapsed()
    }

    async fn read(&self) -> Result<Value, ClusterError> {
        match self.cluster.get(LEASES, &self.name).await {
            Err(error) if error.is_missing() => {
                match self.cluster.create(LEASES, &vacant(&self.name)).await {
                    Err(error) if error.is_taken() => self.cluster.get(LEASES, &self.name).await,
                    made => made,
                }
            }
            found => found,
        }
    }

    async fn give_back(&self) -> Result<(), ClusterError> {
        let Some(seen) = &self.seen else {
            return Ok(());
        };
        if seen.lease["spec"]["holderIdentity"] != identity(self.me) {
            return Ok(());
        }
        let mut lease = seen.lease.clone();
        lease["spec"]["holderIdentity"] = json!("");
        let released = self.cluster.update(LEASES, &self.name, &lease);
        released.await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::recovery::StartId;

    use super::*;

    #[test]
    fn a_lease_is_taken_when_its_holder_is_silent() {
        let start = |counter, id| RegistryStart {
            start_number: counter,
            id: StartId([id; 16]),
        };
        let (old, new) = (start(7, 1), start(8, 2));
        let free = json!({ "metadata": { "resourceVersion": "5" }, "spec": {} });
        let zero = Duration::ZERO;
        let taken = written(&free, old, zero, 1_500).unwrap();
        assert_eq!(taken["metadata"], free["metadata"], "a compare-and-swap");
        assert_eq!(taken["spec"]["renewTime"], "1970-01-01T00:00:01.500000Z");
        assert_eq!(taken["spec"]["leaseTransitions"], 7);
        let renewed = written(&taken, old, zero, 3_000).unwrap();
        assert_eq!(renewed["spec"]["acquireTime"], taken["spec"]["acquireTime"]);
        assert_eq!(renewed["spec"]["leaseTransitions"], 7);
        let almost = DURATION.saturating_sub(Duration::from_millis(1));
        assert_eq!(written(&renewed, new, almost, 0), None);
        let next = written(&renewed, new, DURATION, 0).unwrap();
        assert_eq!(next["spec"]["leaseTransitions"], 8);
        // A restored store counts from below; nodes refuse it by its counter.
        let older = written(&next, start(2, 3), DURATION, 0).unwrap();
        assert_eq!(older["spec"]["leaseTransitions"], 9);
    }
}
