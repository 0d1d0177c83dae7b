//! The term of the active replica: one start of the registry, for as long as the replica holds the
//! leader key in etcd.

use std::{sync::Arc, time::Duration};

use axolotl_common::registry_api::ReplicaStatus;
use axolotl_registry::{
    etcd::{self, LeaseId},
    replica::{
        Leadership,
        election::{Candidacy, LEASE_TTL, LiveReplica, POLL_INTERVAL, ReplicaRoster},
    },
    service::{Registry, ServiceError, wall_ms},
    store::{
        Store, StoreError,
        shared::{EtcdTermWriter, SharedTables},
    },
};
use axolotl_registry_core::{
    kernel::failover::{Revision, WRITE_INTERVAL},
    types::replicas::{ControlPlane, EtcdMember, EtcdMemberHealth},
};
use tokio::{
    runtime::Handle,
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::Replica;
use crate::{app::App, process};

/// A replica steps down when it has not renewed its lease for this long. That is more than the
/// lease's time to live, which etcd extends during its own elections. Waiting is safe, because a
/// replica that was replaced meanwhile cannot write.
const STEP_DOWN_AFTER: Duration = LEASE_TTL.saturating_add(Duration::from_secs(2));
/// A registry that takes no input for this long is hung, and makes room for a standby.
const HUNG_AFTER: Duration = Duration::from_mins(1);
/// Interval at which the members of etcd are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time for blocking work to end after the term.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// When a probe of etcd started, and what it found.
type StoreProbe = (Instant, Vec<EtcdMember>);

/// Runs the registry until the term is lost or `stop` is cancelled.
///
/// # Errors
/// When the registry fails for a reason that another term would meet again.
pub(super) async fn run(
    replica: &Arc<Replica>,
    candidacy: &Candidacy,
    since: Revision,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let ended = CancellationToken::new();
    let members = watch::Sender::new(Vec::new());
    let last_input_at = watch::Sender::new(Instant::now());
    let etcd_probe = watch::Sender::new((Instant::now(), Vec::new()));
    let term = ActiveReplicaTerm {
        etcd_probe: etcd_probe.subscribe(),
        replica: Arc::clone(replica),
        lease_id: candidacy.lease(),
        term_ended: ended.clone(),
        shutdown: stop.clone(),
        replicas: members.subscribe(),
        last_registry_input_at: last_input_at.clone(),
    };

    let holding = async {
        let held = hold_lease(replica, candidacy, since, &members, &last_input_at);
        if let Some(why) = ended.run_until_cancelled(held).await {
            tracing::warn!("this replica is no longer the active registry: {why}");
            ended.cancel();
        }
        std::future::pending().await
    };
    let outcome = tokio::select! {
        outcome = term.serve(since) => outcome,
        never = holding => never,
        never = probe_store(replica, &etcd_probe) => never,
    };

    // If the term was lost, the error is not fatal: the replica becomes a standby again.
    match outcome {
        Err(error) if ended.is_cancelled() => {
            tracing::warn!("this replica is no longer the active registry: {error:#}");
            Ok(())
        }
        outcome => outcome,
    }
}

/// Renews the lease and publishes the replicas. Returns why the term is over.
async fn hold_lease(
    replica: &Replica,
    candidacy: &Candidacy,
    since: Revision,
    members: &watch::Sender<Vec<LiveReplica>>,
    last_input_at: &watch::Sender<Instant>,
) -> &'static str {
    let is_own = |leader: &LiveReplica| {
        (leader.created_at_revision, leader.lease) == (since, candidacy.lease())
    };
    let mut deadline = Instant::now() + STEP_DOWN_AFTER;

    loop {
        let sent_at = Instant::now();
        let renewal = async {
            let is_renewed = candidacy.renew().await?;
            Ok::<_, StoreError>((is_renewed, ReplicaRoster::read(&replica.etcd).await?))
        };
        match timeout_at(deadline, renewal).await {
            Err(_) => return "its lease was not renewed in time",
            Ok(Err(error)) => tracing::debug!(%error, "the lease was not renewed; retrying"),
            Ok(Ok((true, roster))) if roster.leader.as_ref().is_some_and(is_own) => {
                deadline = sent_at + STEP_DOWN_AFTER;
                members.send_replace(roster.replicas);
            }
            Ok(Ok(_)) => return "its lease expired",
        }

        if last_input_at.borrow().elapsed() > HUNG_AFTER {
            return "the registry hangs";
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Publishes the health of etcd's members, and logs each change.
async fn probe_store(replica: &Replica, members: &watch::Sender<StoreProbe>) -> ! {
    loop {
        let started = Instant::now();
        // A failed probe needs no report: if no member responds, the term ends anyway.
        if let Ok(found) = etcd::members::probe(&replica.etcd).await {
            let (_, before) = members.send_replace((started, found.clone()));
            for EtcdMember { name, health, .. } in found {
                let was_down = before.iter().any(|old| old.name == name && old.is_down());
                match health {
                    EtcdMemberHealth::Down { cause } if !was_down => {
                        tracing::warn!("etcd member {name} is down: {cause}");
                    }
                    EtcdMemberHealth::Up if was_down => {
                        tracing::info!("etcd member {name} is back");
                    }
                    _ => {}
                }
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

struct ActiveReplicaTerm {
    replica: Arc<Replica>,
    lease_id: LeaseId,
    term_ended: CancellationToken,
    shutdown: CancellationToken,
    replicas: watch::Receiver<Vec<LiveReplica>>,
    etcd_probe: watch::Receiver<StoreProbe>,
    /// When the registry last took an input.
    last_registry_input_at: watch::Sender<Instant>,
}

impl ActiveReplicaTerm {
    /// Runs the registry on a separate Tokio runtime, so that none of its tasks outlives the term.
    async fn serve(self, since: Revision) -> anyhow::Result<()> {
        let replica = &self.replica;
        let asked_ms = wall_ms();
        let loading = self
            .term_ended
            .run_until_cancelled(SharedTables::load(&replica.etcd));
        let Some(tables) = loading.await else {
            return Ok(());
        };
        // A failure of etcd ends only the term, not the replica.
        let tables = tables.inspect_err(|error| {
            if matches!(error, StoreError::Etcd(_)) {
                self.term_ended.cancel();
            }
        })?;
        replica.witness_file.observe(tables.position(), asked_ms)?;

        let store = Store::shared(tables.written_by(EtcdTermWriter {
            term_start_revision: since,
            lease: self.lease_id,
            term_ended: self.term_ended.clone(),
            witness: Some(replica.witness_file.clone()),
            tokio_runtime: Handle::current(),
        }));
        replica.check_store(&store)?;
        replica.publish(Leadership::Own);

        spawn_blocking(move || {
            let runtime = process::runtime()?;
            let outcome = runtime.block_on(self.term_ended.run_until_cancelled(self.run_on(store)));
            runtime.shutdown_timeout(END_TIMEOUT);
            outcome.unwrap_or(Ok(()))
        })
        .await?
    }

    async fn run_on(&self, mut store: Store) -> anyhow::Result<()> {
        store.drop_unwitnessed(&self.replica.witness_file.get())?;
        let app = App::start_on(
            self.replica.config.clone(),
            store,
            self.replica.access_tokens.clone(),
        )
        .await?;
        let registry = app.registry().clone();
        registry.metrics().add_replica(&self.replica.metrics);

        let reporting = async {
            // Reporting fails only when the registry is ending, which reports the cause.
            let _ = self.report_replicas(&registry).await;
            std::future::pending().await
        };
        tokio::select! {
            outcome = app.run_until(self.shutdown.cancelled()) => outcome,
            never = reporting => never,
        }
    }

    /// Shows the replicas in the status. Also writes to the store at intervals and whenever a
    /// replica joins, because a standby's witness trusts only a store that it sees being written.
    async fn report_replicas(&self, registry: &Registry) -> Result<(), ServiceError> {
        let mut known_members = Vec::new();
        let mut next_write_at = Instant::now();
        let mut members = self.replicas.clone();
        while members.changed().await.is_ok() {
            let members = members.borrow_and_update().clone();
            let has_new_member = members.iter().any(|member| !known_members.contains(member));
            if Instant::now() >= next_write_at || has_new_member {
                next_write_at = Instant::now() + WRITE_INTERVAL - 2 * POLL_INTERVAL;
                registry.touch_store().await?;
            }

            let statuses = members.iter().map(|member| ReplicaStatus {
                url: member.announcement.url.clone(),
                is_active: member.lease == self.lease_id,
            });
            let (probed, etcd_members) = self.etcd_probe.borrow().clone();
            let control = ControlPlane {
                replicas: statuses.collect(),
                etcd_members,
                probed_at: registry.now().saturating_sub(probed.elapsed()),
            };
            registry
                .note(move |core| core.monitoring().set_control_plane(control))
                .await;

            self.last_registry_input_at.send_replace(Instant::now());
            known_members = members;
        }
        Ok(())
    }
}
