//! A standby: follows the election, witnesses the store, and forwards calls until it becomes active.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axolotl_registry::{
    etcd::EtcdError,
    http::{
        operators_router,
        standby::{self, Forwarder},
    },
    replica::{
        Leadership,
        election::{Candidacy, LEASE_TTL, Member, POLL_INTERVAL, Roster},
        secret,
    },
    service::wall_ms,
    store::{Store, StoreError, shared::SharedTables},
};
use axolotl_registry_core::kernel::failover::{Revision, StoreRollbackWitness};
use axolotl_service::{
    control_socket,
    http_client::{self, Trust, is_loopback},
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

/// A leader key with this replica's URL that lasts longer is not a leftover.
const NAMESAKE_TIMEOUT: Duration = LEASE_TTL.saturating_mul(5);

/// Returns a client for other replicas.
pub(super) fn client(replica: &Replica) -> reqwest::Result<reqwest::Client> {
    let ca = replica.derived.ca.hash();
    http_client::trusting(Trust::Registry(Arc::new(move || Some(ca))))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(redirect::Policy::none())
        .no_proxy()
        .build()
}

/// Stands by until this replica wins the election. Returns its lease and the start of its term; `None` after `stop`.
pub(super) async fn run(
    replica: &Arc<Replica>,
    handicap: Duration,
    stop: &CancellationToken,
) -> anyhow::Result<Option<(Candidacy, Revision)>> {
    let http = client(replica)?;
    let router = standby::router(Forwarder {
        http: http.clone(),
        leadership: replica.leadership.subscribe(),
        halt: replica.halt.subscribe(),
        metrics: replica.metrics.clone(),
        admin_token: replica.tokens.admin.clone(),
        read_token: replica.tokens.read.clone(),
        secret: secret(&replica.derived.tokens),
    });
    let (mut tasks, closing) = (JoinSet::new(), CancellationToken::new());
    let own = operators_router(&replica.tokens.admin, router.clone());
    tasks.spawn(control_socket::serve(
        replica.config.data_dir.clone(),
        own,
        closing.clone(),
    ));
    Listeners::bind(&replica.config, &replica.derived.ca)?.serve(&mut tasks, router, &closing);
    let changes = watch::Sender::new(0);
    tasks.spawn(files::follow(
        Arc::clone(replica),
        http,
        changes.subscribe(),
    ));
    let mut standby = Standby {
        replica,
        candidacy: None,
        vacant_since: None,
        namesake_since: None,
        handicap,
        is_checked: false,
        changes,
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

struct Standby<'a> {
    replica: &'a Replica,
    candidacy: Option<Candidacy>,
    /// Since when this replica has seen no leader.
    vacant_since: Option<Instant>,
    /// Since when the leader has had this replica's URL, in every poll.
    namesake_since: Option<Instant>,
    /// How long the leader key must be vacant before this replica campaigns, at least.
    handicap: Duration,
    /// Whether the store is known to belong to this replica's key.
    is_checked: bool,
    /// The store's count of changes, as seen while another replica was active.
    changes: watch::Sender<u64>,
}

impl Standby<'_> {
    async fn await_election(&mut self) -> anyhow::Result<(Candidacy, Revision)> {
        loop {
            match self.poll().await {
                Ok(Some(elected)) => return Ok(elected),
                Ok(None) => {}
                Err(error) => match etcd_error(&error) {
                    // A replica that has never reached the store more likely has a wrong address or certificate.
                    Some(cause) if self.has_seen_store() => {
                        self.namesake_since = None;
                        self.replica.publish(Leadership::Unknown(cause.clone()));
                    }
                    _ => return Err(error),
                },
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn has_seen_store(&self) -> bool {
        self.replica.witness.get() != StoreRollbackWitness::default()
    }

    async fn poll(&mut self) -> anyhow::Result<Option<(Candidacy, Revision)>> {
        let replica = self.replica;
        let asked_ms = wall_ms();
        let roster = Roster::read(&replica.etcd).await?;
        roster.head.check(&replica.etcd)?;
        if !self.is_checked {
            // Before the witness takes it for this chain's store.
            replica.check_store(&Store::shared(SharedTables::load(&replica.etcd).await?))?;
            self.is_checked = true;
        }
        // Before the announcement: the write with which the active replica answers it must come later.
        replica.witness.observe(roster.position, asked_ms)?;
        let own = self.candidacy.as_ref().map(Candidacy::lease);
        let other = roster.leader.filter(|leader| Some(leader.lease) != own);
        if other
            .as_ref()
            .is_none_or(|leader| leader.announcement.url != replica.own.url)
        {
            self.namesake_since = None;
        }
        // Published only after the writes: while etcd refuses those, the replica must not seem to recover at every poll.
        let mut leadership = Leadership::Vacant;
        if let Some(leader) = &other {
            leadership = self.follow(leader)?;
            let seen = roster.head.changes;
            self.changes
                .send_if_modified(|known| std::mem::replace(known, seen) != seen);
        }
        let candidacy = match &self.candidacy {
            Some(candidacy) if candidacy.renew().await? => candidacy.clone(),
            _ => Candidacy::announce(&replica.etcd, &replica.own).await?,
        };
        self.candidacy = Some(candidacy.clone());
        self.vacant_since = other
            .is_none()
            .then(|| self.vacant_since.unwrap_or_else(Instant::now));
        let delay = self.handicap.max(replica.witness.get().campaign_delay());
        let mut elected = None;
        if self
            .vacant_since
            .is_some_and(|since| since.elapsed() >= delay)
        {
            elected = candidacy.campaign().await?.map(|since| (candidacy, since));
        }
        replica.publish(leadership);
        self.candidacy.take_if(|_| elected.is_some());
        Ok(elected)
    }

    /// Checks that this replica could take the active one's place. Returns where calls are forwarded.
    fn follow(&mut self, leader: &Member) -> anyhow::Result<Leadership> {
        let (own, other) = (&self.replica.own, &leader.announcement);
        // A command of the operator; or this replica before a restart or a reboot, until that lease expires.
        if other.url.is_empty() || other.url == own.url {
            let since = self.namesake_since.get_or_insert_with(Instant::now);
            ensure!(
                other.url.is_empty() || since.elapsed() < NAMESAKE_TIMEOUT,
                "the active replica announces {} too; give each one its own REPLICA_URL",
                own.url
            );
            return Ok(Leadership::Vacant);
        }
        let url = Url::parse(&other.url).context("the REPLICA_URL of the active replica")?;
        let following = Leadership::Other(url.clone(), leader.since);
        if *self.replica.leadership.borrow() == following {
            return Ok(following);
        }
        ensure!(
            own.runtime == other.runtime,
            "replicas must manage the same nodes, but this one has RUNTIME {} and the active one, {url}, has {}; use none, \
             kubernetes or DOCKER_HOSTS on all",
            own.runtime,
            other.runtime
        );
        ensure!(
            own.machine == other.machine || !is_loopback(url.as_str()),
            "the active replica is on another machine, but announces {url}; set TLS_PORT and REPLICA_URL on every replica"
        );
        if own.tokens != other.tokens {
            tokio::spawn(check_tokens(
                client(self.replica)?,
                url,
                self.replica.tokens.clone(),
            ));
        }
        Ok(following)
    }
}

/// Warns if the active replica refuses this one's tokens. Announcements tell only what the files held at each start.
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
        if request
            .send()
            .await
            .is_ok_and(|response| response.status() == reqwest::StatusCode::UNAUTHORIZED)
        {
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
