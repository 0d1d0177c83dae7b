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
    KubernetesRuntime, KubernetesRuntimeState,
    cluster::{ApiResourceType, BUDGETS, KubernetesApiError, PODS},
    objects::{PodRoleLabel, ROLE, role_changes, role_patch},
    observe::{label, node_of_pod},
};

/// Interval at which an unchanged budget is written again, because somebody may have edited it.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// The disruption budget of a chain.
pub struct DisruptionBudgetWriter {
    runtime_state: Arc<KubernetesRuntimeState>,
    last_write: Option<AcceptedBudgetWrite>,
}

/// A write of the budget that the API server accepted.
#[derive(Clone, Copy)]
struct AcceptedBudgetWrite {
    min_available_validators: usize,
    accepted_at: Instant,
}

impl KubernetesRuntime {
    /// Returns the disruption budget, which has not been written yet.
    pub fn budget(&self) -> DisruptionBudgetWriter {
        DisruptionBudgetWriter {
            runtime_state: Arc::clone(&self.inner),
            last_write: None,
        }
    }
}

impl DisruptionBudgetWriter {
    /// Writes the budget and the pods' `role` labels where they differ from `wanted`. Returns the
    /// nodes whose pods are then labelled as validators.
    pub fn apply<'a>(
        &'a mut self,
        wanted: &'a DisruptionBudget,
    ) -> BoxFuture<'a, Result<BTreeSet<NodeId>, RuntimeFault>> {
        async move {
            self.runtime_state
                .apply_budget(wanted, &mut self.last_write)
                .await
                .inspect_err(|error| self.runtime_state.recheck_rights_if_forbidden(error))
                .map_err(RuntimeFault::from)
        }
        .boxed()
    }
}

impl KubernetesRuntimeState {
    /// Implements [`DisruptionBudgetWriter::apply`].
    async fn apply_budget(
        &self,
        wanted: &DisruptionBudget,
        last_write: &mut Option<AcceptedBudgetWrite>,
    ) -> Result<BTreeSet<NodeId>, KubernetesApiError> {
        let min_available = wanted.min_available_validators;
        let recent_write =
            last_write.filter(|write| write.accepted_at.elapsed() < REFRESH_INTERVAL);
        let is_lowered =
            recent_write.is_some_and(|write| min_available < write.min_available_validators);
        let is_write_due =
            recent_write.is_none_or(|write| min_available != write.min_available_validators);

        // The budget is raised before the roles change and lowered afterwards, so the stricter of
        // the two values applies in between.
        if is_write_due && !is_lowered {
            self.put_budget(min_available).await?;
            *last_write = Some(AcceptedBudgetWrite {
                min_available_validators: min_available,
                accepted_at: Instant::now(),
            });
        }

        let pods = self.pods_by_name.lock().clone();
        let pod_roles: Vec<_> = pods
            .iter()
            .filter_map(|(name, pod)| Some((name.clone(), node_of_pod(pod)?, label(pod, ROLE))))
            .collect();
        let changes = role_changes(
            pod_roles
                .iter()
                .map(|(name, node, role)| (name.as_str(), node, *role)),
            &wanted.validators,
            &wanted.non_validators,
        );
        for (pod, new_role) in &changes {
            let patch = role_patch(*new_role, Some(wanted.epoch.0));
            match self.api_client.patch(PODS, pod, &patch).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }

        if is_lowered {
            self.put_budget(min_available).await?;
            *last_write = Some(AcceptedBudgetWrite {
                min_available_validators: min_available,
                accepted_at: Instant::now(),
            });
        }

        // `pod_roles` was read before the patches, so a new role takes precedence.
        let new_roles: BTreeMap<&str, PodRoleLabel> = changes
            .iter()
            .map(|(pod, role)| (pod.as_str(), *role))
            .collect();
        let validators = pod_roles
            .iter()
            .filter(|(name, _, old_role)| match new_roles.get(name.as_str()) {
                Some(new_role) => *new_role == PodRoleLabel::Validator,
                None => *old_role == Some(PodRoleLabel::Validator.as_str()),
            })
            .map(|(_, node, _)| node.clone())
            .collect();
        Ok(validators)
    }

    /// Writes the disruption budget. Does nothing in a cluster without the policy API, which
    /// `kubernetes check` reports.
    async fn put_budget(&self, min_available: usize) -> Result<(), KubernetesApiError> {
        let Some(version) = self.policy().await? else {
            return Ok(());
        };

        let budgets = ApiResourceType { version, ..BUDGETS };
        let budget = self.options.budget(version, min_available);
        let name = self.options.budget_name();
        match self.api_client.patch(budgets, &name, &budget).await {
            Err(error) if error.is_missing() && min_available == 0 => Ok(()),
            Err(error) if error.is_missing() => {
                self.api_client.create(budgets, &budget).await.map(drop)
            }
            written => written.map(drop),
        }
    }
}
