//! How the service sends and answers requests: status, sync, and transactions for a single peer.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use alloy_primitives::Bytes;
use axolotl_common::{Hash, PublicKey};
use libp2p::{PeerId, request_response as rr};

use super::{
    NetworkEvent, PeerFault, PeerStatus, RequestError, SyncReplyChannel,
    codec::{
        InboundRequest, SyncRequest, SyncResponse, TransactionsRequest, TransactionsResponse,
        WireBytes, WireStatus,
    },
    identity::{peer_id, public_key},
    limits::{MAX_OPEN_REQUESTS, MAX_SYNC_BLOCKS},
    peers::TrafficKind,
    service::{BlocksAnswer, NetworkService, StatusReply},
    sync_codec::{SyncTransfer, WithTransfer},
};

impl NetworkService {
    /// Sends a sync request to a peer. The response, or the error, is delivered to `reply`.
    pub(super) fn request_blocks(
        &mut self,
        peer: PublicKey,
        request: SyncRequest,
        mut transfer: SyncTransfer,
        reply: BlocksAnswer,
    ) {
        let refused = if !self.is_connected(&peer) {
            Some(RequestError::NotConnected)
        } else if self.open_sync_requests.len() >= MAX_OPEN_REQUESTS {
            Some(RequestError::Busy)
        } else {
            None
        };
        if let Some(error) = refused {
            // Sending a reply fails only if the caller has stopped waiting, so this file ignores
            // all such failures.
            let _ = reply.send(Err(error));
            return;
        }

        transfer
            .answer_byte_counters
            .extend(self.parts.peers.sync_bytes(&peer));
        let id = self
            .behaviour()
            .sync
            .send_request(&peer_id(&peer), (InboundRequest::Good(request), transfer));
        self.open_sync_requests.insert(id, (peer, reply));
    }

    /// Sends the response to a peer's sync request.
    pub(super) fn send_blocks(
        &mut self,
        peer: &PublicKey,
        channel: rr::ResponseChannel<WithTransfer<SyncResponse>>,
        response: SyncResponse,
    ) {
        let mut transfer = SyncTransfer::default();
        transfer
            .answer_byte_counters
            .extend(self.parts.peers.sync_bytes(peer));

        // An error means that the peer no longer waits.
        let sync = &mut self.behaviour().sync;
        let _ = sync.send_response(channel, (response, transfer));
    }

    /// Starts a status exchange with a peer. The result is delivered to `reply`, if there is one.
    pub(super) fn request_status(&mut self, peer: PublicKey, reply: Option<StatusReply>) {
        let refused = if !self.is_connected(&peer) {
            Some(RequestError::NotConnected)
        } else if self.open_status_requests.len() >= MAX_OPEN_REQUESTS {
            Some(RequestError::Busy)
        } else {
            None
        };
        if let Some(error) = refused {
            self.parts.peers.status_request_ended(Instant::now(), &peer);
            if let Some(reply) = reply {
                let _ = reply.send(Err(error));
            }
            return;
        }

        let status = self.own_status(&peer);
        let id = self
            .behaviour()
            .status
            .send_request(&peer_id(&peer), InboundRequest::Good(status));
        self.open_status_requests.insert(id, (peer, reply));
    }

    /// Returns this node's status for a peer, and records it as sent.
    fn own_status(&mut self, peer: &PublicKey) -> WireStatus {
        let status = (self.parts.status_source)(peer);
        let mut wire = WireStatus::from(status.clone());
        wire.promises_to_push_changes = self.parts.peers.can_push(peer);

        // An open request to the peer carries an older status, which may arrive after this status.
        // A node that pushes changes then cannot rely on the peer holding the newer status, so it
        // does not record that status as sent.
        let may_overtake = self
            .open_status_requests
            .values()
            .any(|(asked, _)| asked == peer);
        if !wire.promises_to_push_changes || !may_overtake {
            self.parts.peers.status_sent(peer, status);
        }
        wire
    }

    /// Sends transactions to one peer. Drops them if the peer is not connected, or if too many
    /// requests are open.
    pub(super) fn send_transactions(&mut self, to: PublicKey, batch: Vec<Bytes>) {
        if !self.is_connected(&to) || self.open_transaction_request_count >= MAX_OPEN_REQUESTS {
            self.parts.metrics.dropped("transactions_out");
            return;
        }

        let transactions = batch.into_iter().map(WireBytes).collect();
        let request = TransactionsRequest { transactions };
        self.behaviour()
            .transactions
            .send_request(&peer_id(&to), InboundRequest::Good(request));
        self.open_transaction_request_count += 1;
    }

    /// Handles the status of a peer, whichever side started the exchange.
    fn on_peer_status(
        &mut self,
        now: Instant,
        peer: PublicKey,
        wire: WireStatus,
    ) -> Result<PeerStatus, RequestError> {
        let peer_pushes_changes = wire.promises_to_push_changes;
        let status = PeerStatus::try_from(wire).map_err(|error| {
            self.charge(&peer, PeerFault::Garbage);
            RequestError::from(error)
        })?;
        if status.chain != self.parts.chain {
            self.charge(&peer, PeerFault::WrongChain);
            return Err(RequestError::OtherChain(status.chain));
        }

        let now_s = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or(Duration::ZERO)
            .as_secs();
        self.parts
            .peers
            .status_received(now, now_s, &peer, status.clone());
        self.announce_changes(now);

        // Rely on the peer's promise to push changes only if the node gets this status. If the
        // event is dropped, the status has to be requested again.
        let is_queued = self.parts.events.offer(NetworkEvent::StatusOf {
            peer,
            status: status.clone(),
        });
        self.parts
            .peers
            .set_promised_to_push(&peer, peer_pushes_changes && is_queued);
        Ok(status)
    }

    /// Handles an event of the status protocol.
    pub(super) fn on_status(
        &mut self,
        now: Instant,
        event: rr::Event<InboundRequest<WireStatus>, WireStatus>,
    ) {
        match event {
            rr::Event::Message { peer, message, .. } => match message {
                rr::Message::Request {
                    request, channel, ..
                } => {
                    let Some((from, request)) = self.admit_request(now, &peer, request) else {
                        return;
                    };

                    // Answer before checking the peer's status, so that a peer of another chain
                    // learns why it is disconnected.
                    let own_status = self.own_status(&from);
                    let _ = self.behaviour().status.send_response(channel, own_status);
                    let _ = self.on_peer_status(now, from, request);
                }
                rr::Message::Response {
                    request_id,
                    response,
                } => {
                    if let Some((from, reply)) = self.open_status_requests.remove(&request_id) {
                        self.parts.peers.status_request_ended(now, &from);
                        let status = self.on_peer_status(now, from, response);
                        if let Some(reply) = reply {
                            let _ = reply.send(status);
                        }
                    }
                }
            },
            rr::Event::OutboundFailure {
                request_id, error, ..
            } => {
                if let Some((from, reply)) = self.open_status_requests.remove(&request_id) {
                    self.parts.peers.status_request_ended(now, &from);
                    let error = self.on_request_failure(&from, error);
                    if let Some(reply) = reply {
                        let _ = reply.send(Err(error));
                    }
                }
            }
            // The peer gave up, or was declined.
            rr::Event::InboundFailure { .. } | rr::Event::ResponseSent { .. } => {}
        }
    }

    /// Handles an event of the sync protocol.
    pub(super) fn on_sync(
        &mut self,
        now: Instant,
        event: rr::Event<WithTransfer<InboundRequest<SyncRequest>>, WithTransfer<SyncResponse>>,
    ) {
        match event {
            rr::Event::Message { peer, message, .. } => match message {
                rr::Message::Request {
                    request: (request, _),
                    channel,
                    ..
                } => {
                    let Some((from, request)) = self.admit_request(now, &peer, request) else {
                        return;
                    };
                    let Some(commands) = self.parts.command_sender.upgrade() else {
                        return;
                    };
                    if request.block_count as usize > MAX_SYNC_BLOCKS {
                        self.charge(&from, PeerFault::Oversized);
                        return;
                    }

                    let reply = SyncReplyChannel {
                        peer: from,
                        channel,
                        commands,
                    };
                    self.parts
                        .events
                        .offer(sync_request_event(from, request, reply));
                }
                rr::Message::Response {
                    request_id,
                    response: (response, _),
                } => {
                    if let Some((_, reply)) = self.open_sync_requests.remove(&request_id) {
                        let _ = reply.send(Ok(response));
                    }
                }
            },
            rr::Event::OutboundFailure {
                request_id, error, ..
            } => {
                if let Some((from, reply)) = self.open_sync_requests.remove(&request_id) {
                    let error = self.on_request_failure(&from, error);
                    let _ = reply.send(Err(error));
                }
            }
            // The peer gave up, or was declined.
            rr::Event::InboundFailure { .. } | rr::Event::ResponseSent { .. } => {}
        }
    }

    /// Handles an event of the protocol that sends transactions to a single peer.
    pub(super) fn on_transactions(
        &mut self,
        now: Instant,
        event: rr::Event<InboundRequest<TransactionsRequest>, TransactionsResponse>,
    ) {
        match event {
            rr::Event::Message { peer, message, .. } => match message {
                rr::Message::Request {
                    request, channel, ..
                } => {
                    let Some((from, request)) = self.admit_request(now, &peer, request) else {
                        return;
                    };

                    let transactions: Vec<Bytes> =
                        request.transactions.into_iter().map(|tx| tx.0).collect();
                    let bytes = transactions.iter().map(|tx| tx.len()).sum();
                    let peers = &mut self.parts.peers;
                    if !peers.take_allowance(now, &from, TrafficKind::Transactions, bytes) {
                        self.parts.metrics.dropped("rate");
                        self.charge(&from, PeerFault::Flood);
                        return;
                    }

                    let count = transactions.len() as u32;
                    let is_queued = self.parts.events.offer(NetworkEvent::Transactions {
                        from,
                        transactions,
                        token: None,
                    });

                    let taken = if is_queued { count } else { 0 };
                    let response = TransactionsResponse {
                        accepted_for_checking_count: taken,
                    };
                    let _ = self
                        .behaviour()
                        .transactions
                        .send_response(channel, response);
                }
                rr::Message::Response { .. } => {
                    self.open_transaction_request_count =
                        self.open_transaction_request_count.saturating_sub(1);
                }
            },
            rr::Event::OutboundFailure { peer, error, .. } => {
                self.open_transaction_request_count =
                    self.open_transaction_request_count.saturating_sub(1);
                if let Some(key) = public_key(&peer) {
                    self.on_request_failure(&key, error);
                }
            }
            // The peer gave up, or was declined.
            rr::Event::InboundFailure { .. } | rr::Event::ResponseSent { .. } => {}
        }
    }

    /// Returns the peer's key and its request. Penalises the peer and returns `None` if the request
    /// is malformed or exceeds the rate limit.
    fn admit_request<T>(
        &mut self,
        now: Instant,
        peer: &PeerId,
        request: InboundRequest<T>,
    ) -> Option<(PublicKey, T)> {
        let key = public_key(peer)?;
        let request = match request {
            InboundRequest::Good(request) => request,
            InboundRequest::Bad(why) => {
                tracing::debug!(peer = %key, %why, "malformed request");
                self.charge(&key, PeerFault::Garbage);
                return None;
            }
        };

        let is_within_rate_limit =
            self.parts
                .peers
                .take_allowance(now, &key, TrafficKind::Request, 0);
        if !is_within_rate_limit {
            self.parts.metrics.dropped("rate");
            self.charge(&key, PeerFault::Flood);
            return None;
        }
        Some((key, request))
    }

    /// Converts the failure of an outbound request to an error, and penalises the peer if it is at
    /// fault.
    fn on_request_failure(
        &mut self,
        peer: &PublicKey,
        failure: rr::OutboundFailure,
    ) -> RequestError {
        match failure {
            rr::OutboundFailure::Timeout => {
                // Do not penalise a peer during a sync transfer: on a slow link, an honest peer's
                // short responses queue behind its long responses.
                if !self.parts.peers.is_transferring(Instant::now(), peer) {
                    self.charge(peer, PeerFault::Unanswered);
                }
                RequestError::Timeout
            }
            rr::OutboundFailure::Io(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                RequestError::Timeout
            }
            rr::OutboundFailure::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                self.charge(peer, PeerFault::Garbage);
                RequestError::Unreadable {
                    detail: error.to_string(),
                }
            }
            rr::OutboundFailure::DialFailure => RequestError::NotConnected,
            failure => RequestError::Declined {
                detail: failure.to_string(),
            },
        }
    }
}

/// Returns the event that asks the node to serve a sync request. If the request sets several of the
/// fields that select what it asks for, the first one in the order below wins.
fn sync_request_event(
    from: PublicKey,
    request: SyncRequest,
    reply: SyncReplyChannel,
) -> NetworkEvent {
    let item_count = request.items();

    if let Some(block_hash) = request.locked_block_hash {
        return NetworkEvent::LockedWanted {
            block: Hash(block_hash.into_array()),
            reply,
        };
    }

    if let Some(snapshot_request) = request.state_part_request {
        return NetworkEvent::SnapshotWanted {
            from,
            request: snapshot_request.into_vec().into(),
            reply,
        };
    }

    if let Some(pool_request) = request.txpool_page_request {
        return NetworkEvent::PoolWanted {
            request: pool_request.into_vec().into(),
            reply,
        };
    }

    if request.wants_receipts {
        return NetworkEvent::ReceiptsWanted {
            first: request.first_height,
            count: item_count,
            reply,
        };
    }

    NetworkEvent::BlocksWanted {
        from,
        first: request.first_height,
        count: request.block_count,
        unverified: request.accepts_unverified_certificates,
        reply,
    }
}
