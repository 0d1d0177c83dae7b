//! Keeps the node registered: registers, sends heartbeats, and registers again when the registry
//! has lost the node.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    Epoch, FrontierProofs, NodeId,
    genesis::GenesisDocument,
    registry_api::{
        FrontierRequest, FrontierResponse, HealthResponse, Heartbeat, RegisterRequest,
        RegisterResponse, SignedStopOrNoVoteOrder,
    },
};
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{CallError, ObeyedAuthority, RegistryClient};

/// Back-off after the first failure.
const BACKOFF_FIRST: Duration = Duration::from_millis(200);
/// Longest back-off; it doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Longest back-off where the registry has replicas: an election takes seconds, and a longer pause would add to each failover.
const BACKOFF_MAX_WITH_REPLICAS: Duration = Duration::from_secs(1);
/// Interval of registrations while the genesis forms.
const FORMING_INTERVAL: Duration = Duration::from_millis(500);
/// A rebuilt machine may be back before its earlier key counts as failed, which takes up to 25 s by default.
const LABEL_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of retries after a permanent refusal.
const REFUSED_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which a process gives up when another one has its key. A dead process counts as alive for 10 s at
/// most, and only while its connection was not seen to end.
const OTHER_PROCESS_TIMEOUT: Duration = Duration::from_secs(15);
/// Shortest pause between heartbeats, whatever the registry asks for and however often something
/// changes.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Longest pause between heartbeats, whatever the registry asks for.
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Delays between attempts: they double up to a limit, and half of each is random, so that nodes do not all
/// come back at once.
#[derive(Debug)]
pub struct Backoff {
    delays: ExponentialBackoff,
    max: Duration,
}

impl Backoff {
    /// Creates a back-off at its shortest delay.
    pub fn new() -> Self {
        Self::up_to(BACKOFF_MAX)
    }

    /// Creates the back-off for calls that must resume soon after a failover.
    pub(super) fn of(client: &RegistryClient) -> Self {
        match client.urls().is_list() {
            true => Self::up_to(BACKOFF_MAX_WITH_REPLICAS),
            false => Self::new(),
        }
    }

    fn up_to(max: Duration) -> Self {
        // The library adds up to as much again to each delay.
        let delays = ExponentialBuilder::new()
            .with_min_delay(BACKOFF_FIRST / 2)
            .with_max_delay(max / 2)
            .without_max_times()
            .with_jitter()
            .build();
        Self { delays, max }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().unwrap_or(self.max)
    }

    /// Resets the back-off after a success.
    pub fn reset(&mut self) {
        *self = Self::up_to(self.max);
    }
}

impl Default for Backoff {
    fn default() -> Self {
        Self::new()
    }
}

/// A registration after which the chain is known.
#[derive(Clone, Debug)]
pub struct RegisterOutcome {
    /// The registry's answer.
    pub response: RegisterResponse,
    /// The genesis.
    pub genesis: GenesisDocument,
}

/// Registers again and again until the genesis is known.
///
/// `progress` receives a text about the reason for waiting, without consecutive repetitions. `None`
/// when `shutdown` came first.
///
/// # Errors
/// A permanent refusal.
pub async fn register_until_genesis(
    client: &RegistryClient,
    mut request: RegisterRequest,
    mut progress: impl FnMut(&str) + Send,
    shutdown: &CancellationToken,
) -> Result<Option<RegisterOutcome>, CallError> {
    let mut backoff = Backoff::of(client);
    let mut last_text = String::new();
    let mut taken_since = None;
    loop {
        let answer = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(None),
            answer = client.register(&request) => answer,
        };
        let (text, pause) = match answer {
            Ok(response) => {
                backoff.reset();
                // The label is the node's from now on.
                request.node_id = Some(response.node_id.clone());
                if let Some(value) = &response.genesis {
                    let read = match response.genesis_hash {
                        None => GenesisDocument::from_value(value.clone()),
                        Some(hash) => GenesisDocument::without_alloc(value.clone(), hash),
                    };
                    let genesis = read.map_err(|e| CallError::unreadable(&e))?;
                    return Ok(Some(RegisterOutcome { response, genesis }));
                }
                let text = format!("{}: {}", response.node_id, response.message);
                (text, FORMING_INTERVAL)
            }
            Err(error)
                if error.label_taken()
                    && taken_since.get_or_insert_with(Instant::now).elapsed() < LABEL_TIMEOUT =>
            {
                (error.to_string(), backoff.next_delay())
            }
            Err(error) if !error.retryable() => return Err(error),
            Err(error) => (error.to_string(), backoff.next_delay()),
        };
        if text != last_text {
            progress(&text);
            last_text = text;
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(None),
            () = sleep(pause) => {}
        }
    }
}

/// How long a starting validator waits for a registry that does not accept it.
const REGISTRY_START_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a registry that is reading its archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which it asks meanwhile.
const CERTIFICATE_INTERVAL: Duration = Duration::from_millis(300);

/// A node may act under its key.
#[derive(Debug, Default)]
pub struct Clearance {
    /// The registry's proofs of the frontier, if it has answered.
    pub proofs: FrontierProofs,
    /// Whether the authority holds this validator as an old copy.
    pub is_held: bool,
}

/// Registers until no other process has this node's key, before the node does anything in its name.
///
/// `progress` receives a text about the reason for waiting. Returns `None` when `shutdown` came first. Only a
/// refusal signed by the authority starts the wait, no other answer and no silence: a node that knows its
/// chain needs no registry. After such a refusal, only an accepted registration ends the wait.
///
/// A validator also waits a few seconds for the highest certificate, since the registry may be starting with the same machine.
/// A node that is refused for any other reason asks for the proofs separately.
///
/// # Errors
/// The refusal, after [`OTHER_PROCESS_TIMEOUT`].
pub async fn register_until_alone(
    client: &RegistryClient,
    authority: &ObeyedAuthority,
    request: &RegisterRequest,
    is_validator: bool,
    progress: impl Fn(&CallError) + Send,
    shutdown: &CancellationToken,
) -> Result<Option<Clearance>, CallError> {
    let mut backoff = Backoff::new();
    let begun = Instant::now();
    let mut refusal = None::<CallError>;
    let mut clearance = Clearance::default();

    let clearance_of =
        |proofs: FrontierProofs, certificate, hold: Option<Box<SignedStopOrNoVoteOrder>>| {
            let is_held = is_validator
                && hold.is_some_and(|hold| authority.holds(client.public_key(), request, &hold));
            Clearance {
                proofs: proofs.with_highest(certificate),
                is_held,
            }
        };

    loop {
        let Some(answer) = shutdown.run_until_cancelled(client.register(request)).await else {
            return Ok(None);
        };
        let mut limit = Duration::ZERO;
        match answer {
            Ok(response) => {
                refusal = None;
                clearance = clearance_of(
                    response.frontier_proofs,
                    response.highest_certificate,
                    response.order_not_to_vote,
                );
                if response.is_registry_reading_backup {
                    limit = ARCHIVE_TIMEOUT;
                }
            }
            Err(error) if authority.refuses(client.public_key(), request, &error) => {
                progress(&error);
                refusal = Some(error);
            }
            Err(error) => {
                limit = REGISTRY_START_TIMEOUT;

                let question = FrontierRequest {
                    epoch: request.epoch.unwrap_or_default(),
                    starting_process_id: Some(request.process_id),
                };
                let asking = client.frontier_after(&error, question);
                if let Some(Some(frontier)) = shutdown.run_until_cancelled(asking).await {
                    clearance = clearance_of(
                        frontier.frontier_proofs,
                        frontier.highest_certificate,
                        frontier.order_not_to_vote,
                    );
                    if frontier.is_registry_reading_backup {
                        limit = ARCHIVE_TIMEOUT;
                    }
                }
            }
        }
        let pause = match &refusal {
            None if is_validator && begun.elapsed() < limit => CERTIFICATE_INTERVAL,
            None => return Ok(Some(clearance)),
            Some(error) if begun.elapsed() >= OTHER_PROCESS_TIMEOUT => return Err(error.clone()),
            Some(_) => backoff.next_delay(),
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(None),
            () = sleep(pause) => {}
        }
    }
}

/// News from the registry.
#[derive(Clone, Debug)]
pub enum PresenceUpdate {
    /// The node is registered, for the first time or again.
    Registered(Box<RegisterResponse>),
    /// The registry's newest epoch is above the node's: it missed a record.
    NewerEpoch(Epoch),
    /// The answer to a heartbeat.
    Answered(Box<HealthResponse>),
    /// The frontier, which the registry shows although it has refused a call.
    Frontier(Box<FrontierResponse>),
    /// The registry refuses the node permanently.
    Refused(CallError),
}

/// Keeps a node registered that knows its chain.
pub struct Presence<R, H> {
    /// Calls the registry.
    pub client: RegistryClient,
    /// The authority that may refuse this process because another one has its key.
    pub authority: Option<ObeyedAuthority>,
    /// Creates the request of each registration.
    pub request: R,
    /// Creates the heartbeat with this `seq`.
    pub heartbeat: H,
    /// Receives news from the registry. When the channel is full, an update is dropped: each one is
    /// only a hint.
    pub updates: mpsc::Sender<PresenceUpdate>,
    /// Interval of heartbeats; `None`: as the registry asks.
    pub interval: Option<Duration>,
    /// The node's label, as of the last registration: a registry that lost its store may choose another one.
    pub label: watch::Sender<NodeId>,
    /// Asks for a heartbeat before its time: something changed that the registry acts on.
    pub prompt: Arc<Notify>,
    /// Set to true once the registry has accepted this process.
    pub admitted: watch::Sender<bool>,
}

impl<R, H> Presence<R, H>
where
    R: FnMut() -> RegisterRequest + Send,
    H: FnMut(u64) -> Heartbeat + Send,
{
    /// Runs until `shutdown`. Failures are retried for ever: the node does not need the registry.
    ///
    /// # Errors
    /// The refusal, when another process has had this node's key for [`OTHER_PROCESS_TIMEOUT`]: of two,
    /// one must end. A validator under offline keys runs on, since a thief would take its seat (decision 16).
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), CallError> {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Ok(()),
            error = self.work() => Err(error),
        }
    }

    async fn work(&mut self) -> CallError {
        let mut backoff = Backoff::of(&self.client);
        let mut seq = 0;
        loop {
            match self.register(&mut backoff).await {
                Ok(interval) => self.beat(&mut backoff, &mut seq, interval).await,
                Err(error) => return error,
            }
        }
    }

    /// Registers; returns the pause between heartbeats.
    async fn register(&mut self, backoff: &mut Backoff) -> Result<Duration, CallError> {
        let mut logged = LoggedCause::default();
        let mut refused_since = None;
        loop {
            let request = (self.request)();
            let answer = self.client.register(&request).await;
            if let (Err(error), Some(epoch)) = (&answer, request.epoch) {
                self.ask_frontier(error, epoch).await;
            }

            let (authority, key) = (self.authority.as_ref(), self.client.public_key());
            let is_refused = |error: &CallError| {
                authority.is_some_and(|authority| authority.refuses(key, &request, error))
            };
            match answer {
                Ok(response) => {
                    backoff.reset();
                    let requested = Duration::from_millis(response.heartbeat_interval_ms)
                        .clamp(MIN_HEARTBEAT_INTERVAL, MAX_HEARTBEAT_INTERVAL);
                    tracing::info!(node = %response.node_id, "registered: {}", response.message);
                    self.admitted.send_replace(true);
                    self.label.send_replace(response.node_id.clone());
                    self.tell(PresenceUpdate::Registered(Box::new(response)));
                    return Ok(self.interval.unwrap_or(requested));
                }
                Err(error) if is_refused(&error) => {
                    let since = *refused_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= OTHER_PROCESS_TIMEOUT {
                        if !authority.is_some_and(|authority| authority.cannot_stop(&key)) {
                            return Err(error);
                        }
                        tracing::error!(
                            "this validator keeps running although the registry refuses it: stop the other process with its \
                             key; if there is none, the authority's key is stolen"
                        );
                    }
                    tracing::warn!(%error, "the registry rejected this node: {error}");
                    sleep(backoff.next_delay()).await;
                }
                Err(error) if error.retryable() => {
                    refused_since = None;
                    if logged.is_new(&error) {
                        tracing::warn!(%error, "registration failed, retrying; block production is unaffected");
                    }
                    sleep(backoff.next_delay()).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "the registry rejected this node: {error}");
                    self.tell(PresenceUpdate::Refused(error));
                    sleep(REFUSED_INTERVAL).await;
                }
            }
        }
    }

    /// Sends heartbeats until the node must register again.
    async fn beat(&mut self, backoff: &mut Backoff, seq: &mut u64, interval: Duration) {
        let mut logged = LoggedCause::default();
        loop {
            *seq += 1;
            let beat = (self.heartbeat)(*seq);
            match self.client.heartbeat(&beat).await {
                Ok(health) => {
                    if logged.0.take().is_some() {
                        tracing::info!("heartbeats reach the registry again");
                    }
                    backoff.reset();
                    if health.epoch > beat.epoch {
                        self.tell(PresenceUpdate::NewerEpoch(health.epoch));
                    }
                    let pause = pause_before(interval, health.heartbeat_interval_ms);
                    self.tell(PresenceUpdate::Answered(Box::new(health)));
                    sleep(pause.min(MIN_HEARTBEAT_INTERVAL)).await;
                    tokio::select! {
                        () = sleep(pause.saturating_sub(MIN_HEARTBEAT_INTERVAL)) => {}
                        () = self.prompt.notified() => {}
                    }
                }
                Err(error) => {
                    if logged.is_new(&error) {
                        tracing::warn!(%error, "heartbeat failed, retrying; block production is unaffected");
                    }
                    self.ask_frontier(&error, beat.epoch).await;
                    sleep(backoff.next_delay().min(interval)).await;
                    if error.unknown_node() || !error.retryable() {
                        return;
                    }
                }
            }
        }
    }

    /// Passes on the proofs that the failed call would have brought.
    async fn ask_frontier(&mut self, error: &CallError, epoch: Epoch) {
        let question = FrontierRequest {
            epoch,
            starting_process_id: None,
        };
        if let Some(frontier) = self.client.frontier_after(error, question).await {
            self.tell(PresenceUpdate::Frontier(Box::new(frontier)));
        }
    }

    fn tell(&self, update: PresenceUpdate) {
        if self.updates.try_send(update).is_err() {
            tracing::debug!("an update from the registry was dropped: its queue is full");
        }
    }
}

/// The cause of the last failed call. Each new one is logged, or an outage of the registry would hide the refusal that follows it.
#[derive(Default)]
struct LoggedCause(Option<String>);

impl LoggedCause {
    fn is_new(&mut self, error: &CallError) -> bool {
        self.0.replace(error.cause()) != self.0
    }
}

/// The pause before the next heartbeat: the node's own, or a shorter one that the registry asks for.
fn pause_before(own: Duration, requested_ms: u64) -> Duration {
    match requested_ms {
        0 => own,
        requested => own.min(Duration::from_millis(requested).max(MIN_HEARTBEAT_INTERVAL)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_may_ask_for_heartbeats_sooner_but_not_later_nor_without_end() {
        let ms = Duration::from_millis;
        let table = [
            (ms(5_000), 0, ms(5_000)),
            (ms(5_000), 200, ms(200)),
            (ms(5_000), 1, MIN_HEARTBEAT_INTERVAL),
            (ms(5_000), 60_000, ms(5_000)),
            (ms(20), 200, ms(20)),
        ];
        for (own, requested, expected) in table {
            assert_eq!(
                pause_before(own, requested),
                expected,
                "{own:?}, {requested}"
            );
        }
    }

    #[test]
    fn delays_grow_to_their_bound_and_differ_between_nodes() {
        let delays = || {
            let mut backoff = Backoff::new();
            (0..12).map(|_| backoff.next_delay()).collect::<Vec<_>>()
        };
        let (one, two) = (delays(), delays());
        assert!(one[0] <= BACKOFF_FIRST, "{one:?}");
        assert!(
            one[11] >= BACKOFF_MAX / 2 && one[11] <= BACKOFF_MAX,
            "{one:?}"
        );
        assert_ne!(one, two);
    }

    #[test]
    fn with_replicas_delays_stay_short_after_a_reset_too() {
        let key = axolotl_common::KeyPair::from_seed(&[1; 32]);
        let client = RegistryClient::new("http://a,http://b", key, None).unwrap();
        let mut backoff = Backoff::of(&client);
        backoff.reset();
        let longest = (0..12).map(|_| backoff.next_delay()).max().unwrap();
        assert!(longest <= BACKOFF_MAX_WITH_REPLICAS, "{longest:?}");
    }
}
