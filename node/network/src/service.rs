//! The task that owns the libp2p swarm. It runs the commands of the [`super::Network`] handles,
//! turns swarm events into events for the node, and checks the timers of all peers.

use std::{collections::HashMap, path::PathBuf, pin::pin, sync::Arc, time::Instant};

use axolotl_common::{ChainRef, PublicKey};
use futures::StreamExt;
use libp2p::{
    Multiaddr, PeerId, Swarm, gossipsub, identify, kad,
    metrics::Recorder,
    ping, request_response as rr,
    swarm::{
        DialError, SwarmEvent,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::sleep_until,
};
use tokio_util::sync::CancellationToken;

use super::{
    GossipMessageToken, NetworkError, NetworkEvent, PeerFault, PeerInfo, PeerStatus, RequestError,
    StatusSource,
    behaviour::{Behaviour, BehaviourEvent, GossipTopics, chain_label},
    codec::{SyncResponse, decode_transactions},
    events::EventSender,
    guard::GuardedEvent,
    handle::{GossipValidation, NetworkCommand},
    identity::{is_loopback, peer_id, public_key},
    limits::{
        BOOK_INTERVAL, MAX_RECORD_MESSAGE_BYTES, MAX_TRANSACTIONS_MESSAGE_BYTES,
        MAX_TRANSACTIONS_PER_MESSAGE, QUIET_BEFORE_CLOSE,
    },
    metrics::NetworkMetrics,
    peers::{PeerChange, Peers, TrafficKind},
    pings::PingEvent,
};

type Event = SwarmEvent<BehaviourEvent>;
pub(crate) type StatusReply = oneshot::Sender<Result<PeerStatus, RequestError>>;
pub(crate) type BlocksAnswer = oneshot::Sender<Result<SyncResponse, RequestError>>;

/// Creates a swarm that is not listening yet.
pub(crate) type MakeSwarm = Box<dyn Fn() -> Result<Swarm<Behaviour>, NetworkError> + Send>;

/// The settings, channels and components from which the service is built.
pub(crate) struct NetworkServiceParts {
    pub(crate) swarm: Swarm<Behaviour>,
    /// Creates another swarm with the same settings, for a restart of the network.
    pub(crate) make_swarm: MakeSwarm,
    /// The port is never 0, so a restarted swarm listens on the same port.
    pub(crate) listen_address: Multiaddr,
    pub(crate) topics: GossipTopics,
    pub(crate) chain: ChainRef,
    pub(crate) max_consensus_message_bytes: usize,
    pub(crate) advertised_addresses: Vec<Multiaddr>,
    pub(crate) commands: mpsc::Receiver<NetworkCommand>,
    pub(crate) command_sender: mpsc::WeakSender<NetworkCommand>,
    /// Commands that send transactions. They have their own queue, so that they do not delay votes.
    pub(crate) transaction_commands: mpsc::Receiver<NetworkCommand>,
    /// Validation results for gossip messages that cause nothing to be sent. The queue is drained
    /// but never awaited, because each result would otherwise wake this thread.
    pub(crate) gossip_verdict_commands: mpsc::Receiver<NetworkCommand>,
    pub(crate) events: EventSender,
    pub(crate) peers: Peers,
    pub(crate) peers_sender: watch::Sender<Arc<Vec<PeerInfo>>>,
    pub(crate) addresses_sender: watch::Sender<Vec<String>>,
    pub(crate) peer_book_path: Option<PathBuf>,
    pub(crate) status_source: StatusSource,
    pub(crate) metrics: NetworkMetrics,
    pub(crate) libp2p_metrics: libp2p::metrics::Metrics,
    pub(crate) shutdown: CancellationToken,
    pub(crate) first_bound_address: Multiaddr,
}

/// The task's state.
pub(crate) struct NetworkService {
    pub(super) parts: NetworkServiceParts,
    pub(super) bound_addresses: Vec<Multiaddr>,
    /// Status requests that this node sent, with the callers that wait for the answers.
    pub(super) open_status_requests:
        HashMap<rr::OutboundRequestId, (PublicKey, Option<StatusReply>)>,
    /// Sync requests that this node sent, with the callers that wait for the answers.
    pub(super) open_sync_requests: HashMap<rr::OutboundRequestId, (PublicKey, BlocksAnswer)>,
    /// The number of open requests that carry transactions to a peer.
    pub(super) open_transaction_request_count: usize,
    banned_peers: Vec<PublicKey>,
    /// Whether a heartbeat has postponed a deadline since the timer was set.
    has_new_heartbeat: bool,
    /// The time of the last event of a request for blocks, state or transactions.
    last_request_event_at: Instant,
    book_written_at: Instant,
}

impl NetworkService {
    pub(crate) fn new(parts: NetworkServiceParts) -> Self {
        Self {
            bound_addresses: vec![parts.first_bound_address.clone()],
            parts,
            open_status_requests: HashMap::new(),
            open_sync_requests: HashMap::new(),
            open_transaction_request_count: 0,
            banned_peers: Vec::new(),
            has_new_heartbeat: false,
            last_request_event_at: Instant::now(),
            book_written_at: Instant::now(),
        }
    }

    /// Runs until [`super::Network::shutdown`], or until no handle is left.
    pub(crate) async fn run(mut self) {
        let mut last_check = Instant::now();
        let mut timer = pin!(sleep_until(last_check.into()));
        let shutdown = self.parts.shutdown.clone();

        loop {
            // The select is unbiased on purpose: a burst of commands must not starve incoming
            // messages, nor the other way round.
            tokio::select! {
                () = shutdown.cancelled() => break,
                command = self.parts.commands.recv() => match command {
                    Some(command) => self.on_command(command),
                    None => break,
                },
                Some(command) = self.parts.transaction_commands.recv() => self.on_command(command),
                event = self.parts.swarm.select_next_some() => self.on_event(event),
                () = &mut timer => {
                    // Take the verdicts before the tick, because an accepted heartbeat saves a
                    // ping.
                    self.take_verdicts();
                    last_check = Instant::now();
                    self.on_tick(last_check);
                    timer.as_mut().reset(self.parts.peers.next_check(last_check).into());
                }
            }

            self.take_verdicts();
            let have_peers_changed = self.publish_peers();
            let has_new_heartbeat = std::mem::take(&mut self.has_new_heartbeat);

            // Leave an expired timer alone. Under a flood of changes, resetting it would postpone
            // the check again and again.
            let may_deadlines_have_moved = have_peers_changed || has_new_heartbeat;
            if may_deadlines_have_moved && Instant::now() < timer.deadline().into_std() {
                let next_check = self.parts.peers.next_check(last_check);
                timer.as_mut().reset(next_check.into());
            }
        }

        if let Some(path) = &self.parts.peer_book_path
            && let Err(error) = self.parts.peers.book().write(path)
        {
            tracing::warn!(path = %path.display(), %error, "the peer book was not written");
        }
    }

    fn take_verdicts(&mut self) {
        while let Ok(verdict) = self.parts.gossip_verdict_commands.try_recv() {
            self.on_command(verdict);
        }
    }

    fn on_command(&mut self, command: NetworkCommand) {
        match command {
            NetworkCommand::PublishConsensus(bytes) => {
                let topic = self.parts.topics.consensus.hash();
                self.publish(topic, bytes, "consensus");
            }
            NetworkCommand::PublishDirectly(bytes) => self.publish_directly(bytes),
            NetworkCommand::PublishHeartbeat(bytes) => self.publish_heartbeat(bytes),
            NetworkCommand::PublishTransactions(bytes) => self.publish_transactions(bytes),
            NetworkCommand::PublishRecord(bytes) => {
                let topic = self.parts.topics.epoch_records.hash();
                self.publish(topic, bytes, "records");
            }
            NetworkCommand::SendTransactions(to, batch) => self.send_transactions(to, batch),
            NetworkCommand::Judge(token, verdict) => self.judge(&token, verdict),
            NetworkCommand::AcceptHeartbeat(token) => self.accept_heartbeat(&token),
            NetworkCommand::RequestBlocks {
                peer,
                request,
                transfer,
                reply,
            } => self.request_blocks(peer, request, transfer, reply),
            NetworkCommand::RequestStatus { peer, reply } => self.request_status(peer, Some(reply)),
            NetworkCommand::AskStatuses => {
                let now = Instant::now();
                self.parts.peers.ask_all(now);
                self.ask_due_statuses(now);
            }
            NetworkCommand::Blocks {
                peer,
                channel,
                response,
            } => self.send_blocks(&peer, channel, response),
            NetworkCommand::SetAllowed(list) => self.set_allowed(&list),
            NetworkCommand::SetOptional(keys) => self.parts.peers.set_optional(&keys),
            NetworkCommand::SetValidators(keys) => self.parts.peers.set_validators(keys),
            NetworkCommand::Dial(address) => self.dial(DialOpts::from(address), None),
            NetworkCommand::Report(peer, fault) => self.charge(&peer, fault),
            NetworkCommand::Announce(peer) => self.announce(&peer),
            NetworkCommand::Reconnect(peer) => self.reconnect(&peer),
            NetworkCommand::Restart => self.restart(),
        }
    }

    pub(super) fn behaviour(&mut self) -> &mut Behaviour {
        self.parts.swarm.behaviour_mut()
    }

    /// Passes the validation result of a message to gossip, and charges the sender if the message
    /// is rejected.
    fn judge(&mut self, token: &GossipMessageToken, verdict: GossipValidation) {
        let acceptance = match verdict {
            GossipValidation::Accept => gossipsub::MessageAcceptance::Accept,
            GossipValidation::Ignore => gossipsub::MessageAcceptance::Ignore,
            GossipValidation::Reject => gossipsub::MessageAcceptance::Reject,
        };
        // The ignored result is `false` if the verdict came too late for the message to be relayed.
        self.behaviour()
            .gossip
            .inner
            .report_message_validation_result(&token.id, &token.source, acceptance);

        if verdict == GossipValidation::Reject
            && let Some(key) = public_key(&token.source)
        {
            self.charge(&key, PeerFault::InvalidMessage);
        }
    }

    fn accept_heartbeat(&mut self, token: &GossipMessageToken) {
        let Some(from) = public_key(&token.source) else {
            return;
        };
        self.parts.peers.heartbeat(token.read_at, &from);
        self.has_new_heartbeat = true;

        // Gossip announces only accepted messages to other peers. A direct heartbeat needs no
        // announcement: its sender switches to the relayed topic when a connection is in doubt.
        let verdict = if token.is_from_direct_topic {
            GossipValidation::Ignore
        } else {
            GossipValidation::Accept
        };
        self.judge(token, verdict);

        self.close_duplicates(Instant::now());
    }

    /// Closes the second connection between peers that dialled each other at the same moment.
    ///
    /// Messages in flight on that connection are lost. This therefore runs only after a heartbeat,
    /// because heartbeats are sent only while no blocks are being decided.
    fn close_duplicates(&mut self, now: Instant) {
        let has_open_requests =
            !self.open_sync_requests.is_empty() || !self.open_status_requests.is_empty();
        if has_open_requests || now < self.last_request_event_at + QUIET_BEFORE_CLOSE {
            return;
        }

        for connection in self.parts.peers.take_duplicates(now) {
            tracing::debug!(%connection, "closing a duplicate connection");
            self.parts.swarm.close_connection(connection);
        }
    }

    pub(super) fn is_connected(&self, key: &PublicKey) -> bool {
        self.parts.swarm.is_connected(&peer_id(key))
    }

    fn set_allowed(&mut self, list: &std::collections::BTreeMap<PublicKey, Vec<String>>) {
        let now = Instant::now();
        let (added, removed) = self.parts.peers.set_allowed(now, list);

        for key in removed {
            let peer = peer_id(&key);
            self.behaviour().allowed.disallow_peer(peer);
            self.behaviour().kad.remove_peer(&peer);
            self.banned_peers.retain(|banned| *banned != key);
        }
        for key in added {
            if self.parts.peers.is_admitted(now, &key) {
                self.behaviour().allowed.allow_peer(peer_id(&key));
            } else {
                // The peer is still banned. A tick admits it once the ban has expired.
                self.banned_peers.push(key);
            }
        }

        self.dial_due(now);
    }

    fn dial(&mut self, options: DialOpts, key: Option<&PublicKey>) {
        self.parts.metrics.dials.inc();
        if let Err(error) = self.parts.swarm.dial(options) {
            tracing::debug!(%error, "not dialled");
            if let Some(key) = key {
                self.parts.peers.dial_failed(Instant::now(), key);
            }
        }
    }

    pub(super) fn dial_due(&mut self, now: Instant) {
        for (key, addresses) in self.parts.peers.take_due_dials(now) {
            let options = DialOpts::peer_id(peer_id(&key))
                .addresses(addresses)
                // Do not also require that the peer is disconnected: a dead connection may still
                // be closing.
                .condition(PeerCondition::NotDialing)
                .build();
            self.dial(options, Some(&key));
        }
    }

    fn on_tick(&mut self, now: Instant) {
        self.lift_expired_bans(now);

        self.parts.peers.note_transfers(now);
        for connection in self.parts.peers.take_overdue(now) {
            tracing::debug!(%connection, "no sign of life; the connection is closed");
            self.parts.swarm.close_connection(connection);
        }
        for (key, connection) in self.parts.peers.take_due_pings(now) {
            self.behaviour().ping.send(peer_id(&key), connection);
        }

        self.dial_due(now);
        self.ask_due_statuses(now);
        self.announce_changes(now);
        self.write_book_if_due(now);
    }

    fn lift_expired_bans(&mut self, now: Instant) {
        let peers = &self.parts.peers;
        let readmitted: Vec<_> = self
            .banned_peers
            .iter()
            .filter(|key| peers.is_admitted(now, key))
            .copied()
            .collect();

        self.banned_peers.retain(|key| !readmitted.contains(key));
        for key in readmitted {
            self.behaviour().allowed.allow_peer(peer_id(&key));
        }
    }

    /// Writes the peer book in the background if it has changed, at most once per
    /// [`BOOK_INTERVAL`].
    fn write_book_if_due(&mut self, now: Instant) {
        if now - self.book_written_at >= BOOK_INTERVAL
            && let Some(path) = &self.parts.peer_book_path
            && let Some(book) = self.parts.peers.take_book()
        {
            self.book_written_at = now;
            let path = path.clone();
            // Nothing waits for the write. At worst a crash loses it, and the book is written again
            // with the next change.
            drop(tokio::task::spawn_blocking(move || {
                if let Err(error) = book.write(&path) {
                    tracing::warn!(path = %path.display(), %error, "the peer book was not written");
                }
            }));
        }
    }

    fn ask_due_statuses(&mut self, now: Instant) {
        for peer in self
            .parts
            .peers
            .take_due_statuses(now, &*self.parts.status_source)
        {
            self.request_status(peer, None);
        }
    }

    /// Notifies the node of the peers that have connected or disconnected since the last call.
    pub(super) fn announce_changes(&mut self, now: Instant) {
        for change in self.parts.peers.take_changes(now) {
            match change {
                PeerChange::Connected(key) => {
                    tracing::info!(peer = %key, "peer connected");
                    self.parts.metrics.peers.inc();
                    self.parts.events.offer(NetworkEvent::Connected(key));
                }
                PeerChange::Disconnected(key) => {
                    tracing::info!(peer = %key, "peer disconnected");
                    self.parts.metrics.peers.dec();
                    self.parts.events.offer(NetworkEvent::Disconnected(key));
                }
            }
        }
    }

    /// Charges a fault to a peer, and disconnects the peer if that leads to a ban.
    pub(super) fn charge(&mut self, key: &PublicKey, fault: PeerFault) {
        self.parts.metrics.fault(fault.label());
        let ban = self.parts.peers.charge(Instant::now(), key, fault);
        tracing::debug!(peer = %key, fault = fault.label(), "fault of a peer");

        if let Some(ban_duration) = ban {
            self.parts.metrics.bans.inc();
            tracing::warn!(
                peer = %key,
                fault = fault.label(),
                for_s = ban_duration.as_secs(),
                "peer cut off for its faults; look at its log, or take it from the membership"
            );
            self.behaviour().allowed.disallow_peer(peer_id(key));
            if !self.banned_peers.contains(key) {
                self.banned_peers.push(*key);
            }
        }
    }

    /// Sends the information about peers to the handles if it has changed. Returns whether it has.
    fn publish_peers(&mut self) -> bool {
        let Some(infos) = self.parts.peers.take_infos(Instant::now()) else {
            return false;
        };
        self.parts.peers_sender.send_replace(Arc::new(infos));
        true
    }

    pub(super) fn publish_addresses(&self) {
        let own_id = *self.parts.swarm.local_peer_id();
        let addresses = self
            .parts
            .advertised_addresses
            .iter()
            .chain(&self.bound_addresses)
            .map(|address| format!("{address}/p2p/{own_id}"))
            .collect();
        self.parts.addresses_sender.send_replace(addresses);
    }

    fn on_event(&mut self, event: Event) {
        self.parts.libp2p_metrics.record(&event);
        let now = Instant::now();
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(now, event),
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                num_established,
                ..
            } => {
                if let Some(key) = public_key(&peer_id) {
                    let dialled_address = endpoint
                        .is_dialer()
                        .then(|| endpoint.get_remote_address().clone());
                    self.parts
                        .peers
                        .connected(now, &key, connection_id, dialled_address);

                    if self.parts.peers.must_withdraw_push(&key) {
                        // A new status withdraws the promise to push. Consecutive requests use the
                        // connections in turn, so this sends one on each connection.
                        for _ in 0..num_established.get() {
                            self.request_status(key, None);
                        }
                    }
                    self.ask_due_statuses(now);
                }
            }
            SwarmEvent::ConnectionClosed {
                peer_id,
                connection_id,
                cause,
                ..
            } => {
                if let Some(key) = public_key(&peer_id) {
                    tracing::debug!(peer = %key, ?cause, "connection closed");
                    // `cause` is `None` if this node closed the connection.
                    match cause {
                        Some(_) => self.parts.peers.closed_by_peer(now, &key, connection_id),
                        None => self.parts.peers.disconnected(now, &key, connection_id),
                    }
                    self.announce_changes(now);
                }
            }
            SwarmEvent::OutgoingConnectionError {
                peer_id: Some(peer),
                error,
                ..
            } => {
                if let Some(key) = public_key(&peer) {
                    match &error {
                        DialError::WrongPeerId { obtained, address } => tracing::warn!(
                            "another peer id answers at {address}: {obtained}, not {peer}; check BOOTSTRAP_PEERS if it names \
                             this address"
                        ),
                        _ => tracing::debug!(peer = %key, %error, "dial failed"),
                    }
                    self.parts.peers.dial_failed(now, &key);
                }
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                if !self.bound_addresses.contains(&address) {
                    self.bound_addresses.push(address);
                }
                self.publish_addresses();
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.bound_addresses.retain(|other| *other != address);
                self.publish_addresses();
            }
            SwarmEvent::ListenerClosed { reason, .. } => {
                tracing::error!(
                    ?reason,
                    "the listener closed; nobody can connect to this node"
                );
            }
            SwarmEvent::ListenerError { error, .. } => {
                tracing::warn!(%error, "an inbound connection failed");
            }
            _ => {}
        }
    }

    fn on_behaviour(&mut self, now: Instant, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Gossip(GuardedEvent::Inner(event)) => self.on_gossip(now, event),
            BehaviourEvent::Gossip(GuardedEvent::Reopened(peer)) => {
                if let Some(key) = public_key(&peer) {
                    self.charge(&key, PeerFault::StreamReset);
                }
            }
            BehaviourEvent::Status(event) => self.on_status(now, event),
            BehaviourEvent::Sync(event) => {
                self.last_request_event_at = now;
                self.on_sync(now, event);
            }
            BehaviourEvent::Transactions(event) => {
                self.last_request_event_at = now;
                self.on_transactions(now, event);
            }
            BehaviourEvent::Identify(event) => self.on_identify(event),
            BehaviourEvent::Kad(event) => self.on_kad(event),
            BehaviourEvent::Ping(PingEvent::Ended(event)) => self.on_ping(now, event),
            BehaviourEvent::Ping(PingEvent::ProcessIdentified(peer, connection, process)) => {
                if let Some(key) = public_key(&peer) {
                    self.parts.peers.set_process(&key, connection, process);
                }
            }
            BehaviourEvent::Allowed(event) => match event {},
            BehaviourEvent::Limits(event) => match event {},
            BehaviourEvent::Handshakes(event) => match event {},
        }
    }

    fn on_subscription(
        &mut self,
        peer: &PeerId,
        topic: &gossipsub::TopicHash,
        is_subscribed: bool,
    ) {
        if *topic == self.parts.topics.consensus.hash()
            && let Some(key) = public_key(peer)
        {
            self.parts.peers.set_subscribed(&key, is_subscribed);
        }
    }

    fn on_gossip(&mut self, now: Instant, event: gossipsub::Event) {
        self.parts.libp2p_metrics.record(&event);
        let (source, id, message) = match event {
            gossipsub::Event::Message {
                propagation_source,
                message_id,
                message,
            } => (propagation_source, message_id, message),
            gossipsub::Event::Subscribed { peer_id, topic } => {
                return self.on_subscription(&peer_id, &topic, true);
            }
            gossipsub::Event::Unsubscribed { peer_id, topic } => {
                return self.on_subscription(&peer_id, &topic, false);
            }
            gossipsub::Event::SlowPeer {
                peer_id,
                failed_messages,
            } => {
                self.parts.metrics.dropped("slow_peer");
                tracing::debug!(peer = %peer_id, ?failed_messages, "a peer does not take messages in time");
                return;
            }
            _ => return,
        };
        let Some(from) = public_key(&source) else {
            return;
        };

        let topics = &self.parts.topics;
        let token = GossipMessageToken {
            id,
            source,
            is_from_direct_topic: topics.direct().iter().any(|t| t.hash() == message.topic),
            read_at: now,
        };
        let is_consensus = [&topics.consensus, &topics.consensus_direct]
            .iter()
            .any(|topic| topic.hash() == message.topic);
        let is_record = message.topic == topics.epoch_records.hash();

        // Check the length and the rate before anything is decoded.
        let length = message.data.len();
        let (max_bytes, traffic) = if is_consensus {
            (
                self.parts.max_consensus_message_bytes,
                TrafficKind::Consensus,
            )
        } else if is_record {
            (MAX_RECORD_MESSAGE_BYTES, TrafficKind::Records)
        } else {
            (MAX_TRANSACTIONS_MESSAGE_BYTES, TrafficKind::Transactions)
        };
        let fault = if length > max_bytes {
            Some(PeerFault::Oversized)
        } else if !self.parts.peers.take_allowance(now, &from, traffic, length) {
            self.parts.metrics.dropped("rate");
            Some(PeerFault::Flood)
        } else {
            None
        };
        if let Some(fault) = fault {
            self.judge(&token, GossipValidation::Ignore);
            self.charge(&from, fault);
            return;
        }

        if is_consensus {
            self.parts.events.offer(NetworkEvent::Consensus {
                from,
                bytes: message.data.into(),
                token,
            });
            return;
        }

        if is_record {
            let event = NetworkEvent::Record {
                from,
                bytes: message.data.into(),
                token: token.clone(),
            };
            if !self.parts.events.offer(event) {
                self.judge(&token, GossipValidation::Ignore);
            }
            return;
        }

        // The remaining topics carry transactions.
        let decoded = decode_transactions(
            &message.data,
            MAX_TRANSACTIONS_MESSAGE_BYTES,
            MAX_TRANSACTIONS_PER_MESSAGE,
        );
        match decoded {
            Ok(transactions) => {
                self.parts.events.offer(NetworkEvent::Transactions {
                    from,
                    transactions,
                    token: Some(token),
                });
            }
            Err(error) => {
                tracing::debug!(peer = %from, %error, "malformed transactions");
                self.judge(&token, GossipValidation::Ignore);
                self.charge(&from, PeerFault::Garbage);
            }
        }
    }

    fn on_identify(&mut self, event: identify::Event) {
        self.parts.libp2p_metrics.record(&event);
        let identify::Event::Received { peer_id, info, .. } = event else {
            return;
        };
        let Some(key) = public_key(&peer_id) else {
            return;
        };
        if info.protocol_version != chain_label(&self.parts.chain) {
            self.charge(&key, PeerFault::WrongChain);
            return;
        }

        // A peer's loopback address is useful only between nodes on the same machine.
        let is_loopback_only = self.bound_addresses.iter().all(is_loopback);
        let addresses: Vec<_> = info
            .listen_addrs
            .into_iter()
            .filter(|address| is_loopback_only || !is_loopback(address))
            .take(super::limits::MAX_ADDRESSES_PER_PEER)
            .collect();

        if self.parts.peers.is_admitted(Instant::now(), &key) {
            for address in &addresses {
                self.behaviour().kad.add_address(&peer_id, address.clone());
            }
        }
        self.parts.peers.learn(&key, addresses.into_iter());
    }

    fn on_kad(&mut self, event: kad::Event) {
        self.parts.libp2p_metrics.record(&event);
        let kad::Event::RoutablePeer { peer, address } = event else {
            return;
        };
        if let Some(key) = public_key(&peer) {
            self.parts.peers.learn_second_hand(&key, address);
        }
    }

    fn on_ping(&mut self, now: Instant, event: ping::Event) {
        self.parts.libp2p_metrics.record(&event);
        let Some(key) = public_key(&event.peer) else {
            return;
        };
        match event.result {
            Ok(rtt) => {
                self.parts.peers.pong(now, &key, event.connection, rtt);
                self.announce_changes(now);
            }
            Err(ping::Failure::Unsupported) => {
                tracing::debug!(peer = %key, "pings are not supported; the connection is closed");
                self.parts.swarm.close_connection(event.connection);
            }
            // Keep the connection. If the peer has exited, closing the connection from this side
            // would hide the evidence, which is that the peer closed it.
            Err(error) => {
                tracing::debug!(peer = %key, %error, "a ping failed");
                self.parts.peers.ping_failed(now, &key, event.connection);
            }
        }
    }
}
