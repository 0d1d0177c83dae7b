//! Scaling: observers by load or on request (`load`, [`autoscaler`], `observers`), and spares
//! ([`spares`], `spare_reports`, `stalls`). The kernel decides the number of validators.

pub mod autoscaler;
pub(crate) mod load;
pub(crate) mod observers;
pub(crate) mod spare_reports;
pub mod spares;
pub(crate) mod stalls;
pub mod types;

use self::types::ObserverEvent;
use crate::{
    Now,
    cluster::Cluster,
    kernel::planner::{desired::DesiredCluster, observed::ObservedCluster},
    types::{call::CallError, effect::EffectCollector, refusal::CallRefusal, stored::StoreWrite},
};

/// Adapts the number of observers to the load. Returns the decision, if there is one.
pub(crate) fn review_observers(cluster: &mut Cluster, now: Now) -> Option<ObserverEvent> {
    let rules = cluster.kernel.rules.observers;
    let can_start =
        cluster.kernel.membership.chain().is_some() && cluster.kernel.managed_nodes.runs_nodes();
    let target = rules.load_target.filter(|_| can_start)?;
    let Some(load) = load::load(&cluster.kernel, target, now) else {
        // No node reports, so the load cannot be said to have stayed high or low.
        cluster.observer_scaling.interrupt();
        return None;
    };

    let before = cluster.observer_scaling.wanted(&rules);
    cluster.observer_scaling.review(&rules, load, now);
    let wanted = cluster.observer_scaling.wanted(&rules);
    (wanted != before).then_some(ObserverEvent::ObserversScaled {
        before,
        wanted,
        load,
        target,
    })
}

/// Sets the minimum number of observers, as an operator requests.
pub(crate) fn request_observers(
    cluster: &mut Cluster,
    requested: usize,
    out: &mut EffectCollector,
) -> Result<ObserverEvent, CallError> {
    if cluster.kernel.membership.chain().is_none() {
        return Err(CallRefusal::StillForming.into());
    }
    let rules = cluster.kernel.rules.observers;
    if !(rules.min_observers..=rules.max_observers).contains(&requested) {
        let refusal = CallRefusal::ObserverLimits {
            target: requested,
            min: rules.min_observers,
            max: rules.max_observers,
        };
        return Err(refusal.into());
    }

    out.persist(StoreWrite::Observers(requested));
    cluster.observer_scaling.requested_observers = requested;

    let fleet = load::observers(
        cluster,
        &cluster
            .kernel
            .liveness_verdicts(out.input_time.monotonic_now),
    );
    Ok(ObserverEvent::ObserversRequested {
        have: fleet.observers.len(),
        requested,
        wanted: fleet.desired_count,
    })
}

/// Remembers which nodes are the spares, and follows their progress.
pub(crate) fn review_spares(
    cluster: &mut Cluster,
    desired: &DesiredCluster,
    observed: &ObservedCluster,
    now: Now,
) {
    if cluster.kernel.rules.spare_node_count == 0 {
        return;
    }

    let kept = spares::kept(desired, observed);
    cluster
        .spares
        .keep(kept.map(|spare| spare.label.clone()).collect());

    let reports = spare_reports::reports(&cluster.kernel, &observed.candidates, now);
    // Long enough for two restarts with their back-off.
    let timeout = 2 * cluster.kernel.rules.timings.unhealthy_after_silence;
    cluster.spares.review(reports, timeout, now);
}
