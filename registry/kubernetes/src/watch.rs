//! Follows the pods of the network, and lists them again after a gap.

use std::{pin::pin, sync::Arc, time::Duration};

use axolotl_registry_core::instance::RuntimeChange;
use backon::{BackoffBuilder, ExponentialBuilder};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, WatchEvent, WatchParams};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    KubernetesRuntimeState, blocked,
    cluster::{KubernetesApiError, Listed, PODS, RbacVerb},
    observe,
};

/// The pauses before the API server is asked again.
const RETRY_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(5))
    .without_max_times();
/// The API server ends a watch after this time; the next one continues where it ended.
const WATCH_TIMEOUT_S: u32 = 30;
/// Time after which a watch that the API server has not ended counts as broken.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(WATCH_TIMEOUT_S as u64 + 5);

/// Reports changes of pods until the receiver of `changes` is dropped.
pub(super) async fn run(inner: Arc<KubernetesRuntimeState>, changes: mpsc::Sender<RuntimeChange>) {
    let follow_with_retries = async {
        let mut backoff = RETRY_BACKOFF.build();
        loop {
            let mut version = None;
            let error = follow(&inner, &changes, &mut version).await;

            // A version shows that the listing succeeded, so the back-off starts over.
            if version.is_some() {
                backoff = RETRY_BACKOFF.build();
            }

            let pause = backoff.next().expect("the back-off has no end");
            tracing::debug!(%error, "the API server is asked again in {pause:?}");
            sleep(pause).await;
        }
    };
    tokio::select! {
        () = changes.closed() => {}
        () = follow_with_retries => {}
    }
}

/// Lists the pods, then follows them from that version on, until something fails.
async fn follow(
    inner: &KubernetesRuntimeState,
    changes: &mpsc::Sender<RuntimeChange>,
    version: &mut Option<String>,
) -> KubernetesApiError {
    let listed: Result<Listed<Pod>, _> = inner
        .api_client
        .list(PODS, &inner.options.pod_selector())
        .await;
    let listed = match listed {
        Ok(listed) => listed,
        Err(error) => return error,
    };

    let pods_by_name = listed
        .items
        .into_iter()
        .filter_map(|pod| Some((pod.metadata.name.clone()?, pod)));
    *inner.pods_by_name.lock() = pods_by_name.collect();

    // Changes from before this listing were not reported, so the reconciler must list again too.
    send_all(changes, [RuntimeChange::Relist]).await;

    let mut resume_version = listed.metadata.resource_version;
    loop {
        *version = Some(resume_version.clone());
        if let Err(error) = watch(inner, changes, &mut resume_version).await {
            return error;
        }
    }
}

async fn send_all(
    changes: &mpsc::Sender<RuntimeChange>,
    news: impl IntoIterator<Item = RuntimeChange>,
) {
    for change in news {
        // The receiver is gone when the registry is ending.
        let _ = changes.send(change).await;
    }
}

/// Follows the pods from a version on, until the API server ends the watch.
async fn watch(
    inner: &KubernetesRuntimeState,
    changes: &mpsc::Sender<RuntimeChange>,
    version: &mut String,
) -> Result<(), KubernetesApiError> {
    let cluster = &inner.api_client;
    let explain = |error: &kube::Error| cluster.explain(RbacVerb::Watch, PODS, "", error);
    let pods: Api<Pod> = Api::namespaced(cluster.client(), cluster.namespace());

    let params = WatchParams::default()
        .labels(&inner.options.pod_selector())
        .timeout(WATCH_TIMEOUT_S);
    let events = timeout(SILENCE_TIMEOUT, pods.watch(&params, version)).await;
    let events = events.map_err(|_| KubernetesApiError::Silent)?;
    let mut events = pin!(events.map_err(|error| explain(&error))?);

    loop {
        let event = timeout(SILENCE_TIMEOUT, events.next()).await;
        let event = match event.map_err(|_| KubernetesApiError::Silent)? {
            None => return Ok(()),
            Some(event) => event.map_err(|error| explain(&error))?,
        };
        let (pod, is_gone) = match event {
            WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, false),
            WatchEvent::Deleted(pod) => (pod, true),
            WatchEvent::Bookmark(bookmark) => {
                *version = bookmark.metadata.resource_version;
                continue;
            }
            WatchEvent::Error(status) => return Err(explain(&kube::Error::Api(status))),
        };

        if let Some(pod_version) = &pod.metadata.resource_version {
            version.clone_from(pod_version);
        }

        let name = pod.metadata.name.clone().unwrap_or_default();
        let before = if is_gone {
            inner.pods_by_name.lock().remove(&name)
        } else {
            inner.pods_by_name.lock().insert(name, pod.clone())
        };

        let store = &inner.options.registry_store_id;
        let mut news = observe::changes(before.as_ref(), &pod, store);
        for change in &mut news {
            if let RuntimeChange::Started(found) = change {
                inner.locate(found, std::slice::from_ref(&pod));
            }
        }
        if is_gone {
            news.extend(observe::gone(&pod));
        } else {
            news.extend(blocked::change_on_update(before.as_ref(), &pod));
        }

        tracing::debug!(?news, "a pod changed");
        send_all(changes, news).await;
    }
}
