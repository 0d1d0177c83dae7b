//! A standby: follows the election, witnesses the store, and forwards calls until it becomes active.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axolotl_registry::{
    etcd::EtcdError,
    http::{
        control_socket_router,
        standby::{self, StandbyForwarder},
    },
    replica::{
        Leadership,
        election::{Candidacy, LEASE_TTL, LiveReplica, POLL_INTERVAL, ReplicaRoster},
        secret,
    },
    service::wall_ms,
    store::{Store, StoreError, shared::SharedTables},
};
use axolotl_registry_core::kernel::failover::{Revision, StoreRollbackWitness};
use axolotl_service::{
    control_socket,
    http_client::{self, TlsTrust, is_loopback},
};
use reqwest::{Url, redirect};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{Replica, files};
use crate::app::{AccessTokens, Listeners};

/// Timeout for connecting to the active replica.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader key with this replica's URL may be a leftover of its previous run. After that,
/// another replica must be announcing the same URL.
const DUPLICATE_URL_TIMEOUT: Duration = LEASE_TTL.saturating_mul(5);

/// Returns a client for other replicas.
pub(super) fn client(replica: &Replica) -> reqwest::Result<reqwest::Client> {
    let ca = replica.derived_keys.ca.hash();
    http_client::trusting(TlsTrust::Registry(Arc::new(move || Some(ca))))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(redirect::Policy::none())
        .no_proxy()
        .build()
}

/// Stands by until this replica wins the election. Returns its candidacy and the etcd revision at
/// which its term starts, or `None` once `stop` is cancelled.
pub(super) async fn run(
    replica: &Arc<Replica>,
    min_campaign_delay: Duration,
    stop: &CancellationToken,
) -> anyhow::Result<Option<(Candidacy, Revision)>> {
    let http = client(replica)?;
    let router = standby::router(StandbyForwarder {
        http: http.clone(),
        leadership: replica.leadership.subscribe(),
        chain_halt: replica.chain_halt.subscribe(),
        metrics: replica.metrics.clone(),
        admin_token: replica.access_tokens.admin.clone(),
        read_token: replica.access_tokens.read.clone(),
        anonymous_readers: replica.config.anonymous_readers.clone(),
        replica_secret: secret(&replica.derived_keys.token_key),
    });

    let mut tasks = JoinSet::new();
    let closing = CancellationToken::new();
    let control_router = control_socket_router(&replica.access_tokens.admin, router.clone());
    tasks.spawn(control_socket::serve(
        replica.config.data_dir.clone(),
        control_router,
        closing.clone(),
    ));
    Listeners::bind(&replica.config, &replica.derived_keys.ca)?.serve(&mut tasks, router, &closing);

    let changes = watch::Sender::new(0);
    tasks.spawn(files::follow(
        Arc::clone(replica),
        http,
        changes.subscribe(),
    ));

    let mut standby = StandbyReplica {
        replica,
        candidacy: None,
        leaderless_since: None,
        leader_has_same_url_since: None,
        min_campaign_delay,
        is_store_authority_verified: false,
        store_change_count: changes,
    };
    let elected = stop.run_until_cancelled(standby.await_election()).await;

    closing.cancel();
    // Frees the ports for the term.
    tasks.shutdown().await;
    if let Some(candidacy) = standby.candidacy {
        let _ = tokio::time::timeout(LEASE_TTL, candidacy.resign()).await;
    }
    elected.transpose()
}

struct StandbyReplica<'a> {
    replica: &'a Replica,
    candidacy: Option<Candidacy>,
    /// Since when this replica has seen no leader.
    leaderless_since: Option<Instant>,
    /// Since when the leader has had this replica's URL, in every poll.
    leader_has_same_url_since: Option<Instant>,
    /// How long the leader key must be vacant before this replica campaigns, at least.
    min_campaign_delay: Duration,
    /// Whether the store is known to belong to this replica's key.
    is_store_authority_verified: bool,
    /// The store's count of changes, as seen while another replica was active.
    store_change_count: watch::Sender<u64>,
}

impl StandbyReplica<'_> {
    async fn await_election(&mut self) -> anyhow::Result<(Candidacy, Revision)> {
        loop {
            match self.poll().await {
                Ok(Some(elected)) => return Ok(elected),
                Ok(None) => {}
                Err(error) => match etcd_error(&error) {
                    // Wait out an etcd failure only if this replica has reached the store before.
                    // Otherwise a wrong address or certificate is the more likely cause.
                    Some(cause) if self.has_seen_store() => {
                        self.leader_has_same_url_since = None;
                        self.replica.publish(Leadership::Unknown(cause.clone()));
                    }
                    _ => return Err(error),
                },
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn has_seen_store(&self) -> bool {
        self.replica.witness_file.get() != StoreRollbackWitness::default()
    }

    /// Reads the state of the election, renews the candidacy, and campaigns if the leader key has
    /// been vacant for long enough. Returns the candidacy and the start of its term if it won.
    async fn poll(&mut self) -> anyhow::Result<Option<(Candidacy, Revision)>> {
        let replica = self.replica;
        let asked_ms = wall_ms();
        let roster = ReplicaRoster::read(&replica.etcd).await?;
        roster.store_head.check(&replica.etcd)?;
        if !self.is_store_authority_verified {
            // Check the store before the witness records it as this chain's store.
            replica.check_store(&Store::shared(SharedTables::load(&replica.etcd).await?))?;
            self.is_store_authority_verified = true;
        }

        // Observe the store before announcing this replica: the write with which the active replica
        // answers the announcement must come after the observation.
        replica
            .witness_file
            .observe(roster.store_position, asked_ms)?;

        let own_lease = self.candidacy.as_ref().map(Candidacy::lease);
        let other_leader = roster
            .leader
            .filter(|leader| Some(leader.lease) != own_lease);
        let leader_has_own_url = other_leader
            .as_ref()
            .is_some_and(|leader| leader.announcement.url == replica.announcement.url);
        if !leader_has_own_url {
            self.leader_has_same_url_since = None;
        }

        // Publish the leadership only after the writes below. While etcd refuses writes, the
        // replica would otherwise seem to recover at every poll.
        let mut leadership = Leadership::Vacant;
        if let Some(leader) = &other_leader {
            leadership = self.follow(leader)?;
            let seen = roster.store_head.change_batch_count;
            self.store_change_count
                .send_if_modified(|known| std::mem::replace(known, seen) != seen);
        }

        let candidacy = match &self.candidacy {
            Some(candidacy) if candidacy.renew().await? => candidacy.clone(),
            _ => Candidacy::announce(&replica.etcd, &replica.announcement).await?,
        };
        self.candidacy = Some(candidacy.clone());

        self.leaderless_since = other_leader
            .is_none()
            .then(|| self.leaderless_since.unwrap_or_else(Instant::now));
        let delay = self
            .min_campaign_delay
            .max(replica.witness_file.get().campaign_delay());
        let may_campaign = self
            .leaderless_since
            .is_some_and(|since| since.elapsed() >= delay);
        let mut elected = None;
        if may_campaign {
            elected = candidacy.campaign().await?.map(|since| (candidacy, since));
        }

        replica.publish(leadership);
        // A winning candidacy passes to the term. Left here, it would be resigned by `run`.
        self.candidacy.take_if(|_| elected.is_some());
        Ok(elected)
    }

    /// Checks that this replica could take the active one's place. Returns the leadership, which
    /// says where calls are forwarded.
    fn follow(&mut self, leader: &LiveReplica) -> anyhow::Result<Leadership> {
        let own = &self.replica.announcement;
        let other = &leader.announcement;

        // A leader without a URL is an operator's command. A leader with this replica's URL is this
        // replica before a restart or reboot, until the old lease expires.
        if other.url.is_empty() || other.url == own.url {
            let since = self
                .leader_has_same_url_since
                .get_or_insert_with(Instant::now);
            ensure!(
                other.url.is_empty() || since.elapsed() < DUPLICATE_URL_TIMEOUT,
                "the active replica announces {} too; give each one its own REPLICA_URL",
                own.url
            );
            return Ok(Leadership::Vacant);
        }

        let url = Url::parse(&other.url).context("the REPLICA_URL of the active replica")?;
        let following = Leadership::Other(url.clone(), leader.created_at_revision);
        if *self.replica.leadership.borrow() == following {
            return Ok(following);
        }

        // The leader has changed, so compare its settings with this replica's.
        ensure!(
            own.node_runtime_name == other.node_runtime_name,
            "replicas must manage the same nodes, but this one has RUNTIME {} and the active one, {url}, has {}; use none, \
             kubernetes or DOCKER_HOSTS on all",
            own.node_runtime_name,
            other.node_runtime_name
        );
        ensure!(
            own.machine_id == other.machine_id || !is_loopback(url.as_str()),
            "the active replica is on another machine, but announces {url}; set TLS_PORT and REPLICA_URL on every replica"
        );
        if own.access_tokens_digest != other.access_tokens_digest {
            tokio::spawn(check_tokens(
                client(self.replica)?,
                url,
                self.replica.access_tokens.clone(),
            ));
        }
        Ok(following)
    }
}

/// Warns if the active replica refuses this replica's tokens. Different digests prove nothing,
/// because an announcement reflects only what the token files held when its replica started.
async fn check_tokens(http: reqwest::Client, active: Url, tokens: AccessTokens) {
    // A replica that was just elected does not listen yet.
    sleep(LEASE_TTL).await;

    for (path, file) in [("/tokens", Some(tokens.admin)), ("/status", tokens.read)] {
        let mut url = active.clone();
        url.set_path(path);
        let mut request = http.get(url).timeout(CONNECT_TIMEOUT);
        if let Some(token) = file.and_then(|file| file.outgoing()) {
            request = request.bearer_auth(token.reveal());
        }

        let is_refused = request
            .send()
            .await
            .is_ok_and(|response| response.status() == reqwest::StatusCode::UNAUTHORIZED);
        if is_refused {
            tracing::warn!(
                "the admin or read token differs from that of {active}, so calls will fail after a failover; copy the token files"
            );
            return;
        }
    }
}

fn etcd_error(error: &anyhow::Error) -> Option<&EtcdError> {
    match error.downcast_ref() {
        Some(StoreError::Etcd(cause)) => Some(cause),
        _ => error.downcast_ref(),
    }
}
