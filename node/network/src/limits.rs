//! Every bound of the network, in one place. Each one documents what happens when it is reached.

use std::time::Duration;

use axolotl_common::limits::{
    MAX_MAX_BLOCK_BYTES, MAX_MESSAGE_OVERHEAD, MAX_RECORDS_AHEAD_BYTES, RLP_HEAD_BYTES,
};
pub use axolotl_common::{limits::MAX_PROOF_BYTES, membership::MAX_RECORD_BYTES};

/// Room in a consensus message beside the block: signatures, certificates and an epoch record of
/// up to 1 MiB, which lies outside the block limit.
pub const MAX_CONSENSUS_OVERHEAD_BYTES: usize = (1 << 20) + (128 << 10);
/// Longest message with transactions, whether gossiped or sent to one peer. Senders split larger
/// batches; a longer message from a peer is a fault.
pub const MAX_TRANSACTIONS_MESSAGE_BYTES: usize = 512 << 10;
/// Most transactions in one message. Senders split larger batches; more from a peer is a fault.
pub const MAX_TRANSACTIONS_PER_MESSAGE: usize = 4_096;
/// Longest gossip message with a record. A longer one from a peer is a fault.
pub const MAX_RECORD_MESSAGE_BYTES: usize = MAX_RECORD_BYTES + 64;
/// How much longer than the longest message a gossip frame may be. An oversized message within this
/// slack is read and charged to its sender, while a still longer one only ends the stream.
pub const GOSSIP_FRAME_SLACK_BYTES: usize = 256 << 10;
/// Most gossip messages in one frame.
pub const MAX_MESSAGES_PER_FRAME: usize = 64;
/// Most gossip frames that wait for one peer. When the queue is full, the newest frame is dropped.
pub const GOSSIP_QUEUE_PER_PEER: usize = 2_048;
/// A gossip message that could not be sent to a peer within this time is dropped for that peer.
pub const GOSSIP_SEND_TIMEOUT: Duration = Duration::from_secs(4);
/// Message size above which the receiver asks its other peers not to send it the same message
/// (IDONTWANT). Batches of transactions should stay below it: nobody relays them at once, so asking
/// would only add two messages for each batch. The blocks of a busy chain are above it.
pub const GOSSIP_UNWANTED_BYTES: usize = 4 << 10;
/// Most bytes that a node sends in total when it relays a message of the direct topic, which goes
/// to every peer and not only to the mesh. A longer proposal uses the relayed topic. Otherwise one
/// vote for nil would make every node send the block to all its peers.
pub const MAX_DIRECT_RELAY_BYTES: usize = 128 << 10;
/// Most message IDs that a node announces to a peer at once (IHAVE), in case the peer lacks a
/// message. They take 12 KB. The library closes a stream with more than 16 KB of such control data,
/// yet by default sends up to seven times as much. A busy chain has a thousand votes a second;
/// votes that an announcement leaves out are sent again by their authors.
pub const GOSSIP_LISTED_MESSAGES: usize = 512;
/// Interval of gossipsub's own heartbeat, which maintains the mesh and announces recent messages.
pub const GOSSIP_HEARTBEAT: Duration = Duration::from_millis(500);
/// How long gossip remembers a message. Identical bytes are neither relayed nor published again
/// within this time.
pub const GOSSIP_DUPLICATE_TIME: Duration = Duration::from_secs(5);

/// Largest request of `/axolotl/sync/1`, which asks for 64 contract codes by their hashes.
pub const MAX_SYNC_REQUEST_BYTES: usize = 4 << 10;
/// Most blocks that one sync request may ask for.
pub const MAX_SYNC_BLOCKS: usize = 512;
/// Size up to which a sync answer is filled with blocks. The first block is sent whatever its size.
pub const SYNC_ANSWER_TARGET_BYTES: usize = 2 << 20;
/// Largest answer of `/axolotl/sync/1`: the largest block of any chain with the record that it
/// carries, the record that is its proof, and the records ahead of it.
pub const MAX_SYNC_RESPONSE_BYTES: usize = 13 << 20;
/// Largest item that is asked for by itself, such as the receipts of a block.
pub const MAX_SYNC_ITEM_BYTES: usize = MAX_SYNC_RESPONSE_BYTES - SYNC_FRAME_BYTES;
/// Most epoch records that a sync answer carries ahead of one block.
pub const MAX_SYNC_RECORDS: usize = 64;

/// Deepest nesting in a CBOR message. Unknown fields are skipped recursively, so this bounds the
/// stack.
pub(crate) const MAX_CBOR_DEPTH: usize = 256;
/// Room for the CBOR around one block and its records.
const SYNC_FRAME_BYTES: usize = 16 << 10;
/// Largest block of any chain, with the record that it carries.
const MAX_ANY_BLOCK_BYTES: usize = MAX_MAX_BLOCK_BYTES as usize + MAX_RECORD_BYTES + RLP_HEAD_BYTES;
const _: () = assert!(
    MAX_CONSENSUS_OVERHEAD_BYTES >= MAX_RECORD_BYTES + RLP_HEAD_BYTES + MAX_MESSAGE_OVERHEAD,
    "a proposal of the largest block can be gossiped"
);
const _: () = assert!(
    MAX_SYNC_RESPONSE_BYTES
        >= MAX_ANY_BLOCK_BYTES + MAX_PROOF_BYTES + MAX_RECORDS_AHEAD_BYTES + SYNC_FRAME_BYTES,
    "the largest block can be synced, with its proof and the records ahead of it"
);
/// A sync request fails if its answer stays below the [minimum
/// speed](super::speed::MinSpeed::floor) for this long.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout of a request for a block that is not final. Another peer that holds the block is then
/// asked.
pub const LOCKED_TIMEOUT: Duration = Duration::from_secs(2);
/// Replaces [`SYNC_TIMEOUT`] for the serving side, which sees progress only when the peer grants
/// the next 128 KiB. At the floor of speed, that happens every 32 s.
pub const SYNC_WRITE_TIMEOUT: Duration = Duration::from_secs(64);
/// Longest life of the stream of a sync request, on both sides. Even at the minimum speed, the
/// largest answer takes less.
pub const SYNC_STREAM_TIMEOUT: Duration = Duration::from_mins(90);
/// Most concurrent sync requests to and from one peer; more are refused.
pub const MAX_SYNC_STREAMS: usize = 8;

/// Largest message of `/axolotl/status/1`, either way.
pub const MAX_STATUS_BYTES: usize = 4 << 10;
/// Longest version text in a status.
pub const MAX_VERSION_LEN: usize = 64;
/// Largest vote in a status.
pub const MAX_VOTE_BYTES: usize = 1 << 10;
/// Largest signed note of a seal in a status.
pub const MAX_SEAL_BYTES: usize = 128;
/// Timeout of a status request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The status of a peer is exchanged this often, unless both sides know that it is unchanged.
pub const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged status is exchanged again after this time, in case the node's event queue was full
/// and dropped it.
pub const STATUS_TTL: Duration = Duration::from_secs(10);
/// Time for which the accepting side of a connection waits for the dialling side's status before it
/// asks.
pub const STATUS_DELAY: Duration = Duration::from_millis(300);
/// Most concurrent status requests of one peer; more are refused.
pub const MAX_STATUS_STREAMS: usize = 8;

/// Timeout of a request that sends transactions to one peer.
pub const TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// Most concurrent requests with transactions for one peer; more are refused.
pub const MAX_TRANSACTIONS_STREAMS: usize = 32;
/// Outbound requests of all kinds that may be open; more are refused with [`Busy`].
///
/// [`Busy`]: super::RequestError::Busy
pub const MAX_OPEN_REQUESTS: usize = 1_024;

/// Pause between a pong and the next ping, unless a heartbeat arrives.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between a heartbeat and the next ping. Consensus sends a heartbeat every second while no
/// block is decided.
pub const HEARTBEAT_LATE: Duration = Duration::from_millis(1_200);
/// Time without a sign of life after which a connection is in doubt. The peer may not be receiving
/// this node's heartbeats, so they are sent on the relayed topic.
pub const DOUBTED_AFTER: Duration = Duration::from_millis(1_500);
/// Longest pause between a pong and the next ping. Heartbeats cannot replace pings for ever: they
/// measure no round trip, and prove only one direction.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time without a sign of life after which a connection is closed. Until then, if the peer has
/// reconnected, half of what is sent to it goes into the dead connection.
pub const PONG_OVERDUE: Duration = Duration::from_secs(5);
const _: () = assert!(2 * HEARTBEAT_LATE.as_millis() < PONG_BEFORE_CLOSE.as_millis());
/// A connection fails if the peer's machine acknowledges no sent data for this long. TCP
/// retransmits after 0.2 s, then after twice as long each time, and four losses in a row are not a
/// coincidence.
pub const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time without a sign of life for a connection whose pong may be queued behind answers of
/// sync, because those are still moving.
pub const PONG_OVERDUE_IN_TRANSFER: Duration = Duration::from_secs(30);
/// Limit on the unsent bytes that the kernel queues for a connection. Votes and pings wait behind
/// them, and without a limit they grow to megabytes: many seconds of a slow line.
pub const MAX_UNSENT_BYTES: u32 = 32 << 10;
/// A peer counts as connected while its last sign of life is at most this old.
pub const PONG_FRESH: Duration = Duration::from_secs(5);

/// A connection that ends counts as closed by its peer only if the last sign of life is at most
/// this old. Otherwise the connection may have timed out.
pub const PONG_BEFORE_CLOSE: Duration = Duration::from_secs(3);
const _: () = assert!(PONG_BEFORE_CLOSE.as_millis() < UNACKNOWLEDGED_TIMEOUT.as_millis());

/// Shortest interval at which the service checks its timers. The service uses this interval while
/// an allowed peer has no connection.
pub const TICK: Duration = Duration::from_millis(100);
/// Number of redials without a growing back-off when a peer closes the connection before it sends
/// its status. Such a peer has most likely not admitted this node yet.
pub const FLAT_DIALS: u32 = 25;
/// First pause before a peer is dialled again.
pub const DIAL_BACKOFF_MIN: Duration = Duration::from_millis(200);
/// Longest pause before a peer is dialled again.
pub const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Most dials that are started in one tick; the others wait for the next tick.
pub const MAX_DIALS_PER_TICK: usize = 16;

/// Most peers on the allow list; further ones are left out with a warning.
pub const MAX_ALLOWED_PEERS: usize = 1_024;
/// Most addresses that are kept for one peer from one source; further ones are left out.
pub const MAX_ADDRESSES_PER_PEER: usize = 8;
/// Longest address in its binary form; longer ones are left out.
pub const MAX_ADDRESS_BYTES: usize = 256;
/// Most peers in the peer book, the file that keeps addresses across restarts. The peers that were
/// least recently connected are left out.
pub const MAX_BOOK_PEERS: usize = 256;
/// Largest peer book file that is read.
pub const MAX_BOOK_BYTES: u64 = 1 << 20;
/// The peer book is written at most this often.
pub const BOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Most connections to one peer; more are refused. Both sides may dial at once, and a dead
/// connection may linger until its ping times out.
pub const MAX_CONNECTIONS_PER_PEER: u32 = 4;
/// A duplicate connection is closed only after this long without a request for blocks, state or
/// transactions, because closing it would make such a request fail.
pub const QUIET_BEFORE_CLOSE: Duration = Duration::from_secs(2);
/// Most established connections; more are refused.
pub const MAX_CONNECTIONS: u32 = 640;
/// Most established connections that peers opened. The rest of [`MAX_CONNECTIONS`] is for peers
/// that this node dials. A registry admits up to 256 keys that may not vote. If they take all
/// inbound slots, and are all dialled as well, 128 slots are left for validators to reconnect.
pub const MAX_CONNECTIONS_FROM_PEERS: u32 = 256;
/// Most inbound connections in their handshake; more are refused.
pub const MAX_PENDING_INCOMING: u32 = 64;
/// Most inbound handshakes from one address. Nodes on one machine dial each other all at once when
/// they start.
pub const MAX_PENDING_PER_ADDRESS: usize = 16;
/// Most inbound handshakes from addresses from which no admitted peer was ever connected.
pub const MAX_PENDING_STRANGERS: usize = 40;
/// Most dials in progress; more are refused.
pub const MAX_PENDING_OUTGOING: u32 = 64;
/// Most streams of one connection that are being negotiated; more are refused.
pub const MAX_NEGOTIATING_STREAMS: usize = 64;

/// Most commands that wait for the service. When the queue is full, publishing fails and other
/// callers wait.
pub const COMMAND_QUEUE: usize = 4_096;
/// Most messages with transactions that wait for the service; more are refused. They have their own
/// queue, so that votes do not wait behind them. A node sends a hundred a second under load, and
/// some to each peer that connects.
pub const TRANSACTION_QUEUE: usize = 256;
/// Most events that wait for the node; more are dropped and counted.
pub const EVENT_QUEUE: usize = 8_192;
/// Most bytes of consensus messages that wait for the node; more are dropped and counted.
pub const MAX_QUEUED_CONSENSUS_BYTES: usize = 48 << 20;
/// Most bytes of transactions that wait for the node; more are dropped and counted. Transactions
/// may also fill only half of the event queue, so that they never displace consensus messages.
pub const MAX_QUEUED_TRANSACTION_BYTES: usize = 8 << 20;

/// Most bytes of records that wait for the node; more are dropped and counted.
pub const MAX_QUEUED_RECORD_BYTES: usize = 4 << 20;

/// Points at which a peer is banned. See [`super::PeerFault`].
pub const BAN_SCORE: u32 = 100;
/// Points that are forgiven per second.
pub const SCORE_DECAY_PER_S: f64 = 1.0;
/// Duration of the first ban of a peer; it doubles with each further one.
pub const BAN_MIN: Duration = Duration::from_secs(10);
/// Longest duration of a ban.
pub const BAN_MAX: Duration = Duration::from_mins(10);
/// After this long without a ban, a peer's next ban lasts [`BAN_MIN`] again.
pub const BAN_MEMORY: Duration = Duration::from_hours(1);

/// Consensus messages that one peer may send per second, with bursts of twice as many.
pub const CONSENSUS_MESSAGES_PER_S: f64 = 5_000.0;
/// Bytes of consensus messages that one peer may send per second, with bursts of twice as many.
pub const CONSENSUS_BYTES_PER_S: f64 = 64.0 * 1024.0 * 1024.0;
/// Messages with transactions that one peer may send per second, with bursts of twice as many.
pub const TRANSACTION_MESSAGES_PER_S: f64 = 2_000.0;
/// Bytes of transactions that one peer may send per second, with bursts of twice as many.
pub const TRANSACTION_BYTES_PER_S: f64 = 16.0 * 1024.0 * 1024.0;
/// Messages with a record that one peer may send per second, with bursts of twice as many. Each
/// costs a check of a signature.
pub const RECORD_MESSAGES_PER_S: f64 = 20.0;
/// Bytes of records that one peer may send per second, with bursts of twice as many.
pub const RECORD_BYTES_PER_S: f64 = 2.0 * 1024.0 * 1024.0;
/// Sync and status requests that one peer may send per second, with bursts of twice as many.
pub const REQUESTS_PER_S: f64 = 200.0;
