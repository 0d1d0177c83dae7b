//! Events of the registry, as `kubectl describe` shows them.

use axolotl_common::registry_api::{Event, EventKind};
use axolotl_registry_core::types::text::rfc3339;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};

use super::{
    Inner, KubernetesRuntime,
    cluster::{ClusterError, EVENTS},
    objects::EventText,
    observe::{identity, node},
};

impl KubernetesRuntime {
    /// Reports an event of the registry about the pod of its node, if it has one.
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

impl Inner {
    /// Reports an event of the registry about the pod of its node.
    async fn report(&self, event: &Event, now_ms: u64) -> Result<(), ClusterError> {
        let Some(subject) = &event.node else {
            return Ok(());
        };
        let found = {
            let pods = self.pods.lock();
            let mut of_node = pods
                .values()
                .filter(|pod| node(pod).as_ref() == Some(subject));
            of_node.next_back().map(|pod| {
                let (name, uid) = identity(pod);
                (name.to_owned(), uid.to_owned())
            })
        };
        let Some((name, uid)) = found else {
            return Ok(());
        };
        let at = rfc3339(now_ms / 1_000 * 1_000);
        let text = EventText {
            id: event.id,
            code: &event.code,
            message: &event.message,
            is_warning: matches!(
                event.kind,
                EventKind::Unhealthy | EventKind::Failure | EventKind::Warning
            ),
            at: &at,
        };
        let namespace = self.cluster.namespace();
        let object = self.options.event((&name, &uid), namespace, &text);
        self.cluster.create(EVENTS, &object).await.map(drop)
    }
}
