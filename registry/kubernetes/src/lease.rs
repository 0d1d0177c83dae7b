//! The registry's lease: an object that each start (run) of the registry updates by
//! compare-and-swap.
//!
//! The clocks of different machines are never compared. A holder has lost the lease once the object
//! has not changed for the lease's duration, measured on the monotonic clock of the waiting
//! registry. The holder acts for only half that time after sending a renewal that was accepted.
//!
//! An annotation records the newest ballot of the registry that acted last, and stays while nobody
//! holds the lease. It shows the next start whether its store is up to date.

use std::time::Duration;

use axolotl_common::recovery::{Ballot, RegistryStart};
use axolotl_registry_core::types::text::rfc3339;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    KubernetesRuntime,
    cluster::{KubernetesApiError, KubernetesClient, LEASES},
};

/// Duration of the lease: as long as a node may be silent before it is replaced.
const DURATION: Duration = Duration::from_secs(15);
const _: () =
    assert!(KubernetesLease::INTERVAL.as_millis() * 3 < KubernetesLease::TRUSTED.as_millis());
/// The annotation with the newest ballot of the registry that acted last.
const BALLOT: &str = "ballot";

/// Returns the `holderIdentity` under which a start of the registry holds the lease.
fn holder_identity(start: RegistryStart) -> String {
    format!("{}-{}", start.start_number, hex::encode(start.id.0))
}

/// Formats a time as the `MicroTime` of Kubernetes, which has six fractional digits.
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

/// Returns `current` as taken or renewed by `own_start`, or `None` while another holder may be
/// alive. `unchanged_for` is the time since `current` was first seen in this state.
pub(super) fn acquire_or_renew(
    current: &Value,
    own_start: RegistryStart,
    unchanged_for: Duration,
    now_ms: u64,
) -> Option<Value> {
    let spec = &current["spec"];
    let holder = spec["holderIdentity"].as_str().unwrap_or_default();
    let own_identity = holder_identity(own_start);
    let is_mine = holder == own_identity;
    let is_held_by_other = !is_mine && !holder.is_empty();
    if is_held_by_other && unchanged_for < DURATION {
        return None;
    }

    let mut lease = current.clone();
    let now = micro_time(now_ms);
    let previous_term = spec["leaseTransitions"].as_u64().unwrap_or_default();
    let spec = &mut lease["spec"];
    spec["renewTime"] = json!(now);

    if !is_mine {
        spec["holderIdentity"] = json!(own_identity);
        spec["leaseDurationSeconds"] = json!(DURATION.as_secs());
        spec["acquireTime"] = json!(now);

        // The term is normally the start number. An older copy of the store has a lower start
        // number, but the term must still increase.
        let term = own_start
            .start_number
            .max(previous_term + 1)
            .min(i32::MAX.unsigned_abs().into());
        spec["leaseTransitions"] = json!(term);
    }
    Some(lease)
}

/// Returns the ballot in the annotation of a lease.
fn recorded_ballot(lease: &Value) -> Option<Ballot> {
    let text = lease["metadata"]["annotations"][BALLOT].as_str()?;
    serde_json::from_str(text).ok()
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseRenewalOutcome {
    /// Whether this start holds the lease now.
    pub is_held: bool,
    /// The ballot that the lease names, while it is held.
    pub ballot: Option<Ballot>,
}

/// The lease as it was last seen.
struct ObservedLease {
    lease: Value,
    unchanged_since: Instant,
}

/// Takes and renews the lease for one start of the registry.
pub struct KubernetesLease {
    api_client: KubernetesClient,
    name: String,
    own_registry_start: RegistryStart,
    last_observed: Option<ObservedLease>,
    /// Holders that can no longer act, so the lease may be taken from them before it expires.
    fenced_holders: Vec<String>,
}

impl KubernetesRuntime {
    /// Returns the lease for a start of the registry, which does not hold it yet.
    pub fn lease(&self, own_start: RegistryStart) -> KubernetesLease {
        KubernetesLease {
            api_client: self.inner.api_client.clone(),
            name: self.inner.options.lease_name(),
            own_registry_start: own_start,
            last_observed: None,
            fenced_holders: Vec::new(),
        }
    }
}

impl KubernetesLease {
    /// The holder acts for this long after it sent a renewal that was accepted.
    pub const TRUSTED: Duration = Duration::from_millis(DURATION.as_millis() as u64 / 2);
    /// Interval between renewals. Two in a row may fail before [`Self::TRUSTED`] runs out.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Lets renewals take the lease from `starts` without waiting for it to expire. A shared store
    /// has fenced these starts, so they can no longer act.
    pub fn set_fenced_holders(&mut self, starts: &[RegistryStart]) {
        self.fenced_holders = starts.iter().copied().map(holder_identity).collect();
    }

    /// Returns the name of the lease.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes or renews the lease. Only a renewal writes `own_ballot` into it, because a start that
    /// takes the lease must first see the ballot of the previous holder.
    pub fn renew(
        &mut self,
        now_ms: u64,
        own_ballot: Option<Ballot>,
    ) -> BoxFuture<'_, Result<LeaseRenewalOutcome, RuntimeFault>> {
        async move {
            let renewed = self.try_renew(now_ms, own_ballot).await;
            renewed.map_err(RuntimeFault::from)
        }
        .boxed()
    }

    /// Gives the lease back, so that the next start need not wait.
    pub fn release(&self) -> BoxFuture<'_, Result<(), RuntimeFault>> {
        async move { self.give_back().await.map_err(RuntimeFault::from) }.boxed()
    }

    async fn try_renew(
        &mut self,
        now_ms: u64,
        own_ballot: Option<Ballot>,
    ) -> Result<LeaseRenewalOutcome, KubernetesApiError> {
        let is_mine = |observed: &&ObservedLease| {
            observed.lease["spec"]["holderIdentity"] == holder_identity(self.own_registry_start)
        };
        let lease = match self.last_observed.as_ref().filter(is_mine) {
            // The holder need not read the lease. If another start has taken it in the meantime,
            // its `resourceVersion` has changed and the update below fails.
            Some(observed) => observed.lease.clone(),
            None => self.get_or_create().await?,
        };

        let mut unchanged_for = self.observe(&lease);
        let holder = &lease["spec"]["holderIdentity"];
        if self.fenced_holders.iter().any(|start| holder == start) {
            // The lease of a fenced holder counts as expired.
            unchanged_for = DURATION;
        }

        let was_held = lease["spec"]["holderIdentity"] == holder_identity(self.own_registry_start);
        let Some(mut lease) =
            acquire_or_renew(&lease, self.own_registry_start, unchanged_for, now_ms)
        else {
            return Ok(LeaseRenewalOutcome::default());
        };
        if let Some(ballot) = own_ballot.filter(|_| was_held) {
            lease["metadata"]["annotations"][BALLOT] = json!(json!(ballot).to_string());
        }

        match self.api_client.update(LEASES, &self.name, &lease).await {
            Ok(lease) => {
                self.observe(&lease);
                Ok(LeaseRenewalOutcome {
                    is_held: true,
                    ballot: recorded_ballot(&lease),
                })
            }
            Err(KubernetesApiError::Conflict { .. }) => {
                let lease = self.get_or_create().await?;
                self.observe(&lease);
                Ok(LeaseRenewalOutcome::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Remembers `lease`, and returns for how long its `spec` has been unchanged.
    fn observe(&mut self, lease: &Value) -> Duration {
        let unchanged_since = match &self.last_observed {
            Some(last) if last.lease["spec"] == lease["spec"] => last.unchanged_since,
            _ => Instant::now(),
        };

        self.last_observed = Some(ObservedLease {
            lease: lease.clone(),
            unchanged_since,
        });
        unchanged_since.elapsed()
    }

    async fn get_or_create(&self) -> Result<Value, KubernetesApiError> {
        match self.api_client.get(LEASES, &self.name).await {
            Err(error) if error.is_missing() => {
                match self.api_client.create(LEASES, &vacant(&self.name)).await {
                    Err(error) if error.is_already_exists() => {
                        self.api_client.get(LEASES, &self.name).await
                    }
                    created => created,
                }
            }
            found => found,
        }
    }

    async fn give_back(&self) -> Result<(), KubernetesApiError> {
        let Some(observed) = &self.last_observed else {
            return Ok(());
        };
        if observed.lease["spec"]["holderIdentity"] != holder_identity(self.own_registry_start) {
            return Ok(());
        }

        let mut lease = observed.lease.clone();
        lease["spec"]["holderIdentity"] = json!("");
        self.api_client
            .update(LEASES, &self.name, &lease)
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::recovery::StartId;

    use super::*;

    #[test]
    fn a_lease_is_taken_over_only_after_its_holder_fails_to_renew_it_in_time() {
        let start = |counter, id| RegistryStart {
            start_number: counter,
            id: StartId([id; 16]),
        };
        let (old, new) = (start(7, 1), start(8, 2));
        let free = json!({ "metadata": { "resourceVersion": "5" }, "spec": {} });
        let zero = Duration::ZERO;
        let taken = acquire_or_renew(&free, old, zero, 1_500).unwrap();
        assert_eq!(taken["metadata"], free["metadata"], "a compare-and-swap");
        assert_eq!(taken["spec"]["renewTime"], "1970-01-01T00:00:01.500000Z");
        assert_eq!(taken["spec"]["leaseTransitions"], 7);
        let renewed = acquire_or_renew(&taken, old, zero, 3_000).unwrap();
        assert_eq!(renewed["spec"]["acquireTime"], taken["spec"]["acquireTime"]);
        assert_eq!(renewed["spec"]["leaseTransitions"], 7);
        let almost = DURATION.saturating_sub(Duration::from_millis(1));
        assert_eq!(acquire_or_renew(&renewed, new, almost, 0), None);
        let next = acquire_or_renew(&renewed, new, DURATION, 0).unwrap();
        assert_eq!(next["spec"]["leaseTransitions"], 8);
        // A restored store counts from below; nodes refuse it by its counter.
        let older = acquire_or_renew(&next, start(2, 3), DURATION, 0).unwrap();
        assert_eq!(older["spec"]["leaseTransitions"], 9);
    }
}
