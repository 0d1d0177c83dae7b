//! What the registry does in a Kubernetes cluster besides starting nodes.
//!
//! It maintains its lease, the disruption budget and a backup of itself. It also labels pods with
//! the roles of their nodes, and reports its events to Kubernetes.

use std::{sync::Arc, time::Duration};

use axolotl_registry::service::{Registry, ServiceError, wall_ms};
use axolotl_registry_core::kernel::membership::disruption::DisruptionBudget;
use axolotl_registry_kubernetes::{
    BackupFiles, KubernetesLease, KubernetesRuntime, LeaseRenewalOutcome,
};
use tokio::time::sleep;

use crate::cluster_backup::AuthorityIdentityFiles;

/// Interval at which the budget and roles are reconciled even if no change was announced, and at
/// which the renewal of tokens is retried.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// Shortest pause between two reconciliations: control streams change in bursts.
const RECONCILE_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which the backup is checked even without an event: the last write may have failed.
const BACKUP_INTERVAL: Duration = Duration::from_secs(30);
/// Shortest pause between two backups: each reads the whole store, and events come in bursts.
const BACKUP_PAUSE: Duration = Duration::from_secs(2);

/// Performs the duties until the registry ends.
pub(crate) async fn perform(
    runtime: Arc<KubernetesRuntime>,
    registry: Registry,
    identity_files: AuthorityIdentityFiles,
    is_replica: bool,
) {
    let ended = tokio::try_join!(
        keep_lease(&runtime, &registry, is_replica),
        renew_tokens(&runtime, &registry),
        keep_budget(&runtime, &registry),
        report_events(&runtime, &registry),
        keep_backup(&runtime, &registry, &identity_files)
    );
    if let Err(error) = ended {
        tracing::debug!(%error, "the duties in the cluster end with the registry");
    }
}

/// Renews the lease until the registry ends. If the API server does not answer, the lease lapses.
async fn keep_lease(
    runtime: &KubernetesRuntime,
    registry: &Registry,
    is_replica: bool,
) -> Result<(), ServiceError> {
    let Some(own_start) = registry.with_core(|core, _| core.registry_start()).await? else {
        return Ok(());
    };

    let mut lease = runtime.lease(own_start);
    if is_replica {
        // The shared store has fenced earlier starts, so their lease can be taken at once.
        lease.set_fenced_holders(
            &registry
                .with_core(|core, _| core.recovery().durable().registry_starts.clone())
                .await?,
        );
    }

    let mut was_held = None;
    let mut ballot_to_write = None;
    while !registry.shutdown_token().is_cancelled() {
        let sent_at = registry.now();
        // Offer each ballot only once. After a failed renewal another registry may have acted, so
        // the core must decide again.
        match lease.renew(wall_ms(), ballot_to_write.take()).await {
            Ok(LeaseRenewalOutcome { is_held, ballot }) => {
                let until = if is_held {
                    sent_at + KubernetesLease::TRUSTED
                } else {
                    sent_at
                };
                ballot_to_write = registry
                    .call(move |core, at| core.lease().hold(at, until, ballot))
                    .await?;
                if was_held.replace(is_held) != Some(is_held) {
                    tracing::info!(lease = lease.name(), is_held, "the registry's lease");
                }
            }
            Err(error) => tracing::debug!(%error, "the lease was not renewed; tried again"),
        }
        tokio::select! {
            () = registry.shutdown_token().cancelled() => {}
            () = sleep(KubernetesLease::INTERVAL) => {}
        }
    }

    if let Err(error) = lease.release().await {
        tracing::info!(%error, "cannot release the lease: the next start waits until it expires");
    }
    Ok(())
}

/// Rewrites the nodes' tokens once, because the previous registry may have had another authority
/// key. Waits for the lease first: without it, this registry may be the one that was replaced.
async fn renew_tokens(
    runtime: &KubernetesRuntime,
    registry: &Registry,
) -> Result<(), ServiceError> {
    while !registry.shutdown_token().is_cancelled() {
        if registry.holds_lease().await? {
            match runtime.renew_tokens().await {
                Ok(()) => break,
                Err(error) => {
                    tracing::debug!(%error, "the nodes' tokens were not renewed; tried again");
                }
            }
        }
        tokio::select! {
            () = registry.shutdown_token().cancelled() => {}
            () = sleep(RECONCILE_INTERVAL) => {}
        }
    }
    Ok(())
}

/// Keeps the disruption budget and the role labels as the core wants them.
///
/// Acts only while holding the lease. Without it, this registry may be an old copy, and must not
/// overwrite the budget of the active registry.
async fn keep_budget(runtime: &KubernetesRuntime, registry: &Registry) -> Result<(), ServiceError> {
    let mut changed = registry.streams_changed();
    let mut budget = runtime.budget();
    let mut last_applied = None;

    while !registry.shutdown_token().is_cancelled() {
        changed.mark_unchanged();
        if registry.holds_lease().await? {
            let wanted = registry
                .with_core(|core, _| core.views().disruption_budget())
                .await?;
            match budget.apply(&wanted).await {
                Ok(validators) => {
                    let applied = DisruptionBudget {
                        validators,
                        ..wanted
                    };
                    if last_applied.as_ref() != Some(&applied) {
                        let budget = applied.clone();
                        registry
                            .input(move |core, at| {
                                core.runtime().disruption_budget_applied(at, budget)
                            })
                            .await?;
                        last_applied = Some(applied);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "the disruption budget is not in place; tried again");
                }
            }
        }
        tokio::select! {
            () = registry.shutdown_token().cancelled() => {}
            _ = changed.changed() => sleep(RECONCILE_PAUSE).await,
            () = sleep(RECONCILE_INTERVAL) => {}
        }
    }
    Ok(())
}

/// Reports new events to Kubernetes. An event that the API server does not accept is not retried,
/// but remains in the registry's own list.
async fn report_events(
    runtime: &KubernetesRuntime,
    registry: &Registry,
) -> Result<(), ServiceError> {
    let mut newest = registry.newest_event();
    let mut last_event_id = *newest.borrow_and_update();

    loop {
        tokio::select! {
            () = registry.shutdown_token().cancelled() => return Ok(()),
            changed = newest.changed() => if changed.is_err() { return Ok(()) },
        }
        newest.mark_unchanged();

        loop {
            let events = registry.events_after(last_event_id).await?;
            let Some(event) = events.last() else {
                break;
            };
            last_event_id = event.id;
            for event in &events {
                if let Err(error) = runtime.report(event, wall_ms()).await {
                    tracing::debug!(%error, code = event.code, "an event is not shown by kubectl");
                }
            }
        }
    }
}

/// Keeps a backup of the registry in the cluster, once there is a chain.
///
/// Acts only while holding the lease. Without it, this registry may be an old copy, and must not
/// overwrite the backup of the active registry.
async fn keep_backup(
    runtime: &KubernetesRuntime,
    registry: &Registry,
    identity_files: &AuthorityIdentityFiles,
) -> Result<(), ServiceError> {
    // Every change that is worth a backup produces an event.
    let mut newest = registry.newest_event();
    let mut last_backup = BackupFiles::new();

    while !registry.shutdown_token().is_cancelled() {
        newest.mark_unchanged();
        let has_chain = registry.membership().await?.genesis_hash.is_some();
        if has_chain && registry.holds_lease().await? {
            match identity_files.backup_with(registry.copied_store().await?) {
                Ok(files) if files == last_backup => {}
                Ok(files) => {
                    let bytes = files.values().map(String::len).sum();
                    registry
                        .note(move |core| core.monitoring().set_registry_backup_size(bytes))
                        .await;
                    match runtime.back_up(&files).await {
                        Ok(()) => last_backup = files,
                        Err(error) => {
                            tracing::warn!(%error, "the registry's in-cluster backup is out of date; retrying");
                        }
                    }
                }
                Err(error) => tracing::warn!(%error, "the registry's files cannot be backed up"),
            }
        }

        let next_backup_due = async {
            tokio::select! {
                _ = newest.changed() => {}
                () = sleep(BACKUP_INTERVAL) => {}
            }
            sleep(BACKUP_PAUSE).await;
        };
        tokio::select! {
            () = registry.shutdown_token().cancelled() => {}
            () = next_backup_due => {}
        }
    }
    Ok(())
}
