//! The disruption budget over the pods of validators, and the labels by which it selects them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use axolotl_common::NodeId;
use axolotl_registry_core::kernel::membership::disruption::DisruptionBudget;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use tokio::time::Instant;

use super::{
    Inner, KubernetesRuntime,
    cluster::{BUDGETS, ClusterError, PODS, Resource},
    objects::{ROLE, Role, due_roles, role},
    observe::{label, node},
};

/// Time after which a budget is written again that seems to be in place: somebody may have changed it.
const REFRESH: Duration = Duration::from_secs(60);

/// The disruption budget of a chain.
pub struct PodBudget {
    inner: Arc<Inner>,
    /// The budget that the API server took last, and when.
    written: Option<(usize, Instant)>,
}

impl KubernetesRuntime {
    /// Returns the disruption budget, which has not been written yet.
    pub fn budget(&self) -> PodBudget {
        PodBudget {
            inner: Arc::clone(&self.inner),
            written: None,
        }
    }
}

impl PodBudget {
    /// Writes budget and roles where they changed; returns the instances whose pods count as validators now.
    pub fn apply<'a>(
        &'a mut self,
        wanted: &'a DisruptionBudget,
    ) -> BoxFuture<'a, Result<BTreeSet<NodeId>, RuntimeFault>> {
        async move {
            let applied = self.inner.apply(wanted, &mut self.written).await;
            let applied = applied.inspect_err(|error| self.inner.note(error));
            applied.map_err(RuntimeFault::from)
        }
        .boxed()
    }
}

impl Inner {
    /// Writes budget and roles where they changed; returns the instances whose pods count as validators now. `written` is
    /// the budget that the API server took last, and when.
    async fn apply(
        &self,
        wanted: &DisruptionBudget,
        written: &mut Option<(usize, Instant)>,
    ) -> Result<BTreeSet<NodeId>, ClusterError> {
        let min_available = wanted.min_available;
        let known = written.filter(|(_, at)| at.elapsed() < REFRESH);
        let is_lower = known.is_some_and(|(before, _)| min_available < before);
        let is_due = known.is_none_or(|(before, _)| min_available != before);
        // Raised before the roles change, lowered afterwards.
        if is_due && !is_lower {
            self.put_budget(min_available).await?;
            *written = Some((min_available, Instant::now()));
        }
        let pods = self.pods.lock().clone();
        let named = |(name, pod): (&String, _)| Some((name.clone(), node(pod)?, label(pod, ROLE)));
        let named: Vec<_> = pods.iter().filter_map(named).collect();
        let all = named
            .iter()
            .map(|(name, node, role)| (name.as_str(), node, *role));
        let due = due_roles(all, &wanted.validators, &wanted.non_validators);
        for (pod, new) in &due {
            let change = role(*new, Some(wanted.epoch.0));
            match self.cluster.patch(PODS, pod, &change).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        if is_lower {
            self.put_budget(min_available).await?;
            *written = Some((min_available, Instant::now()));
        }
        let due: BTreeMap<&str, Role> = due.iter().map(|(pod, new)| (pod.as_str(), *new)).collect();
        let counts = |(name, _, has): &&(String, NodeId, Option<&str>)| match due.get(&**name) {
            Some(new) => *new == Role::Validator,
            None => *has == Some(Role::Validator.as_str()),
        };
        let labelled = named.iter().filter(counts);
        Ok(labelled.map(|(_, node, _)| node.clone()).collect())
    }

    /// Writes the disruption budget. A cluster without the API has none, which `kubernetes check` says.
    async fn put_budget(&self, min_available: usize) -> Result<(), ClusterError> {
        let Some(version) = self.policy().await? else {
            return Ok(());
        };
        let budgets = Resource { version, ..BUDGETS };
        let budget = self.options.budget(version, min_available);
        let name = self.options.budget_name();
        match self.cluster.patch(budgets, &name, &budget).await {
            Err(error) if error.is_missing() && min_available == 0 => Ok(()),
            Err(error) if error.is_missing() => {
                self.cluster.create(budgets, &budget).await.map(drop)
            }
            written => written.map(drop),
        }
    }
}
