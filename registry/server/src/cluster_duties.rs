//! What the registry does in a Kubernetes cluster beside starting nodes: it keeps the lease, the disruption budget and a
//! back-up of itself, labels pods with the roles of their nodes, and reports its events about them.

use std::{sync::Arc, time::Duration};

use axolotl_registry::service::{Registry, ServiceError, wall_ms};
use axolotl_registry_core::kernel::membership::disruption::DisruptionBudget;
use axolotl_registry_kubernetes::{BackupFiles, KubernetesRuntime, Lease, Renewal};
use tokio::time::sleep;

use crate::cluster_backup::OwnFiles;

/// Interval at which roles are compared although nothing was announced.
const INTERVAL: Duration = Duration::from_secs(2);
/// Shortest pause between two comparisons: control streams change in bursts.
const PAUSE: Duration = Duration::from_millis(50);
/// Interval at which a back-up is compared although nothing was reported: the last one may have failed.
const BACKUP_INTERVAL: Duration = Duration::from_secs(30);
/// Shortest pause between two back-ups: each reads the whole store, and events come in bursts.
const BACKUP_PAUSE: Duration = Duration::from_secs(2);

/// Performs the duties until the registry ends.
pub(crate) async fn perform(
    runtime: Arc<KubernetesRuntime>,
    registry: Registry,
    own: OwnFiles,
    is_replica: bool,
) {
    let ended = tokio::try_join!(
        keep_lease(&runtime, &registry, is_replica),
        renew_tokens(&runtime, &registry),
        keep_budget(&runtime, &registry),
        report_events(&runtime, &registry),
        keep_backup(&runtime, &registry, &own)
    );
    if let Err(error) = ended {
        tracing::debug!(%error, "the duties in the cluster end with the registry");
    }
}

/// Keeps the lease until the registry ends. While the API server does not answer, it lapses by itself.
async fn keep_lease(
    runtime: &KubernetesRuntime,
    registry: &Registry,
    is_replica: bool,
) -> Result<(), ServiceError> {
    let Some(me) = registry.with_core(|core, _| core.registry_start()).await? else {
        return Ok(());
    };
    let mut lease = runtime.lease(me);
    if is_replica {
        lease.succeed(
            &registry
                .with_core(|core, _| core.recovery().durable().registry_starts.clone())
                .await?,
        );
    }
    let (mut was_held, mut named) = (None, None);
    while !registry.ending().is_cancelled() {
        let sent = registry.now();
        // After a failure another start may have acted: the core decides again.
        match lease.renew(wall_ms(), named.take()).await {
            Ok(Renewal { is_held, ballot }) => {
                let until = if is_held { sent + Lease::TRUSTED } else { sent };
                named = registry
                    .call(move |core, at| core.lease().hold(at, until, ballot))
                    .await?;
                if was_held.replace(is_held) != Some(is_held) {
                    tracing::info!(lease = lease.name(), is_held, "the registry's lease");
                }
            }
            Err(error) => tracing::debug!(%error, "the lease was not renewed; tried again"),
        }
        tokio::select! {
            () = registry.ending().cancelled() => {}
            () = sleep(Lease::INTERVAL) => {}
        }
    }
    if let Err(error) = lease.release().await {
        tracing::info!(%error, "cannot release the lease: the next start waits until it expires");
    }
    Ok(())
}

/// Writes the nodes' tokens once: the last registry may have had another authority key. Without the lease this may be the
/// one that was replaced.
async fn renew_tokens(
    runtime: &KubernetesRuntime,
    registry: &Registry,
) -> Result<(), ServiceError> {
    while !registry.ending().is_cancelled() {
        if registry.holds_lease().await? {
            match runtime.renew_tokens().await {
                Ok(()) => break,
                Err(error) => {
                    tracing::debug!(%error, "the nodes' tokens were not renewed; tried again");
                }
            }
        }
        tokio::select! {
            () = registry.ending().cancelled() => {}
            () = sleep(INTERVAL) => {}
        }
    }
    Ok(())
}

/// Keeps budget and roles as the rules want them. Without the lease this may be an older copy beside the registry that acts,
/// whose budget must stay.
async fn keep_budget(runtime: &KubernetesRuntime, registry: &Registry) -> Result<(), ServiceError> {
    let mut changed = registry.streams_changed();
    let mut budget = runtime.budget();
    let mut in_place = None;
    while !registry.ending().is_cancelled() {
        changed.mark_unchanged();
        if registry.holds_lease().await? {
            let wanted = registry
                .with_core(|core, _| core.views().disruption_budget())
                .await?;
            match budget.apply(&wanted).await {
                Ok(validators) => {
                    let now = DisruptionBudget {
                        validators,
                        ..wanted
                    };
                    if in_place.as_ref() != Some(&now) {
                        let budget = now.clone();
                        registry
                            .input(move |core, at| {
                                core.runtime().disruption_budget_applied(at, budget)
                            })
                            .await?;
                        in_place = Some(now);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "the disruption budget is not in place; tried again");
                }
            }
        }
        tokio::select! {
            () = registry.ending().cancelled() => {}
            _ = changed.changed() => sleep(PAUSE).await,
            () = sleep(INTERVAL) => {}
        }
    }
    Ok(())
}

/// Reports new events. One that the API server does not take is in the registry's own list, and not tried again.
async fn report_events(
    runtime: &KubernetesRuntime,
    registry: &Registry,
) -> Result<(), ServiceError> {
    let mut newest = registry.newest_event();
    let mut last = *newest.borrow_and_update();
    loop {
        tokio::select! {
            () = registry.ending().cancelled() => return Ok(()),
            changed = newest.changed() => if changed.is_err() { return Ok(()) },
        }
        newest.mark_unchanged();
        loop {
            let events = registry.events_after(last).await?;
            let Some(event) = events.last() else {
                break;
            };
            last = event.id;
            for event in &events {
                if let Err(error) = runtime.report(event, wall_ms()).await {
                    tracing::debug!(%error, code = event.code, "an event is not shown by kubectl");
                }
            }
        }
    }
}

/// Keeps a back-up of the registry in the cluster, once there is a chain. Without the lease this may be an older copy beside
/// the registry that acts, whose back-up must stay.
async fn keep_backup(
    runtime: &KubernetesRuntime,
    registry: &Registry,
    own: &OwnFiles,
) -> Result<(), ServiceError> {
    // What is worth a back-up is reported as an event.
    let mut newest = registry.newest_event();
    let mut kept = BackupFiles::new();
    while !registry.ending().is_cancelled() {
        newest.mark_unchanged();
        let has_chain = registry.membership().await?.genesis_hash.is_some();
        if has_chain && registry.holds_lease().await? {
            match own.with(registry.copied_store().await?) {
                Ok(files) if files == kept => {}
                Ok(files) => {
                    let bytes = files.values().map(String::len).sum();
                    registry
                        .note(move |core| core.monitoring().set_registry_backup_size(bytes))
                        .await;
                    match runtime.back_up(&files).await {
                        Ok(()) => kept = files,
                        Err(error) => {
                            tracing::warn!(%error, "the registry's in-cluster backup is out of date; retrying");
                        }
                    }
                }
                Err(error) => tracing::warn!(%error, "the registry's files cannot be backed up"),
            }
        }
        let due = async {
            tokio::select! {
                _ = newest.changed() => {}
                () = sleep(BACKUP_INTERVAL) => {}
            }
            sleep(BACKUP_PAUSE).await;
        };
        tokio::select! {
            () = registry.ending().cancelled() => {}
            () = due => {}
        }
    }
    Ok(())
}
