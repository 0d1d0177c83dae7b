//! Events of the registry, as `kubectl describe` shows them.

use axolotl_common::registry_api::{Event, EventKind};
use axolotl_registry_core::types::text::rfc3339;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};

use super::{
    KubernetesRuntime, KubernetesRuntimeState,
    cluster::{EVENTS, KubernetesApiError},
    objects::RegistryEventDetails,
    observe::{name_and_uid, node_of_pod},
};

impl KubernetesRuntime {
    /// Publishes a registry event as a Kubernetes event on the pod of the node that it concerns.
    /// Does nothing if there is no such pod.
    pub fn report<'a>(
        &'a self,
        event: &'a Event,
        now_ms: u64,
    ) -> BoxFuture<'a, Result<(), RuntimeFault>> {
        async move {
            let reported = self.inner.report(event, now_ms).await;
            reported.map_err(RuntimeFault::from)
        }
        .boxed()
    }
}

impl KubernetesRuntimeState {
    /// Implements [`KubernetesRuntime::report`].
    async fn report(&self, event: &Event, now_ms: u64) -> Result<(), KubernetesApiError> {
        let Some(subject) = &event.node else {
            return Ok(());
        };

        let last_pod = self
            .pods_by_name
            .lock()
            .values()
            .rfind(|pod| node_of_pod(pod).as_ref() == Some(subject))
            .map(|pod| {
                let (name, uid) = name_and_uid(pod);
                (name.to_owned(), uid.to_owned())
            });
        let Some((name, uid)) = last_pod else {
            return Ok(());
        };

        // Kubernetes events are stamped with whole seconds.
        let timestamp = rfc3339(now_ms / 1_000 * 1_000);
        let details = RegistryEventDetails {
            id: event.id,
            code: &event.code,
            message: &event.message,
            is_warning: matches!(
                event.kind,
                EventKind::Unhealthy | EventKind::Failure | EventKind::Warning
            ),
            timestamp: &timestamp,
        };

        let namespace = self.api_client.namespace();
        let object = self.options.event((&name, &uid), namespace, &details);
        self.api_client.create(EVENTS, &object).await.map(drop)
    }
}
