//! Every bound of the network, in one place. Each one documents what happens when it is reached.

use std::time::Duration;

use axolotl_common::limits::{
    MAX_MAX_BLOCK_BYTES, MAX_MESSAGE_OVERHEAD, MAX_RECORDS_AHEAD_BYTES, RLP_HEAD_BYTES,
};
pub use axolotl_common::{limits::MAX_PROOF_BYTES, membership::MAX_RECORD_BYTES};

/// Room in a consensus message beside the block: signatures, certificates and an epoch record of
/// up to 1 MiB, which lies outside the block limit.
pub const MAX_CONSENSUS_OVERHEAD_BYTES: usize = (1 << 20) + (128 << 10);
/// Longest gossip message with transactions, and longest direct one. Senders split; a longer one
/// from a peer is a fault.
pub const MAX_TRANSACTIONS_MESSAGE_BYTES: usize = 512 << 10;
/// Most transactions in one message. Senders split; more from a peer is a fault.
pub const MAX_TRANSACTIONS_PER_MESSAGE: usize = 4_096;
/// Longest gossip message with a record. A longer one from a peer is a fault.
pub const MAX_RECORD_MESSAGE_BYTES: usize = MAX_RECORD_BYTES + 64;
/// Gossip frames may be this much longer than the longest message: such a message is read, found
/// too long by us and charged to its sender, while a still longer one only ends the stream.
pub const GOSSIP_FRAME_SLACK_BYTES: usize = 256 << 10;
/// Most gossip messages in one frame.
pub const MAX_MESSAGES_PER_FRAME: usize = 64;
/// Gossip frames that wait for one peer; the newest is dropped when full.
pub const GOSSIP_QUEUE_PER_PEER: usize = 2_048;
/// A gossip message that could not be sent to a peer for so long is dropped for that peer.
pub const GOSSIP_SEND_TIMEOUT: Duration = Duration::from_secs(4);
/// A node that receives a longer gossip message asks its other peers not to send it, too. For a batch of transactions,
/// which nobody relays at once, that would be two messages for each one; the blocks of a busy chain are longer.
pub const GOSSIP_UNWANTED_BYTES: usize = 4 << 10;
/// Most bytes that a node sends when it relays a message of the direct topic, which goes to every peer and not only to the
/// mesh. A longer proposal uses the relayed topic: one vote for nil would otherwise make every node send the block to all.
pub const MAX_DIRECT_RELAY_BYTES: usize = 128 << 10;
/// Most messages that a node lists to a peer at once, in case it lacks one: 12 KB of identifiers. The library closes a stream
/// with more than 16 KB of such control data, and by default sends up to seven times as much. A busy chain has a thousand votes
/// a second; those that a list leaves out are sent again by their authors.
pub const GOSSIP_LISTED_MESSAGES: usize = 512;
/// Gossip heartbeat: mesh upkeep and lazy repair.
pub const GOSSIP_HEARTBEAT: Duration = Duration::from_millis(500);
/// Bytes that were seen are not passed on, nor sent again, for so long.
pub const GOSSIP_DUPLICATE_TIME: Duration = Duration::from_secs(5);

/// Largest request of `/axolotl/sync/1`: for 64 codes by their hashes.
pub const MAX_SYNC_REQUEST_BYTES: usize = 4 << 10;
/// Most blocks that one sync request may ask for.
pub const MAX_SYNC_BLOCKS: usize = 512;
/// Block bytes that an answer is filled up to; the first block is sent whatever its size.
pub const SYNC_ANSWER_TARGET_BYTES: usize = 2 << 20;
/// Largest answer of `/axolotl/sync/1`: the largest block of any chain with the record that it carries,
/// the record that is its proof, and the records ahead of it.
pub const MAX_SYNC_RESPONSE_BYTES: usize = 13 << 20;
/// Largest item that is asked for by itself, such as the receipts of a block.
pub const MAX_SYNC_ITEM_BYTES: usize = MAX_SYNC_RESPONSE_BYTES - SYNC_FRAME_BYTES;
/// Most records ahead of one block.
pub const MAX_SYNC_RECORDS: usize = 64;

/// Deepest nesting in a CBOR message. Unknown fields are skipped recursively, so this bounds the stack.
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
/// A sync request fails after this long in which its answer did not keep the
/// [floor](super::speed::MinSpeed::floor) of speed.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(8);
/// A request for a block that is not final fails after this: another holder is asked then.
pub const LOCKED_TIMEOUT: Duration = Duration::from_secs(2);
/// Replaces [`SYNC_TIMEOUT`] for the serving side, which sees progress only when the peer grants
/// the next 128 KiB. At the floor of speed, that happens every 32 s.
pub const SYNC_WRITE_TIMEOUT: Duration = Duration::from_secs(64);
/// The stream of a sync request ends after this at the latest, on both sides. The largest answer
/// needs less at the floor of speed.
pub const SYNC_STREAM_TIMEOUT: Duration = Duration::from_secs(90 * 60);
/// Sync requests of one peer served or awaited at a time; more are refused.
pub const MAX_SYNC_STREAMS: usize = 8;

/// Largest message of `/axolotl/status/1`, either way.
pub const MAX_STATUS_BYTES: usize = 4 << 10;
/// Longest version text in a status.
pub const MAX_VERSION_LEN: usize = 64;
/// Largest vote in a status.
pub const MAX_VOTE_BYTES: usize = 1 << 10;
/// Largest signed note of a seal in a status.
pub const MAX_SEAL_BYTES: usize = 128;
/// A status request fails after this.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The status of a peer is exchanged this often, unless both sides know that it is unchanged.
pub const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged status is exchanged again after this time, in case a full queue of the node dropped it.
pub const STATUS_TTL: Duration = Duration::from_secs(10);
/// Time for which the accepting side of a connection waits for the dialling side's status before it
/// asks.
pub const STATUS_DELAY: Duration = Duration::from_millis(300);
/// Status requests of one peer at a time; more are refused.
pub const MAX_STATUS_STREAMS: usize = 8;

/// A direct message with transactions fails after this.
pub const TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// Direct transaction messages of one peer at a time; more are refused.
pub const MAX_TRANSACTIONS_STREAMS: usize = 32;
/// Outbound requests of all kinds that may be open; more are refused with [`Busy`].
///
/// [`Busy`]: super::RequestError::Busy
pub const MAX_OPEN_REQUESTS: usize = 1_024;

/// Pause between a pong and the next ping, unless a heartbeat arrives.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between a heartbeat and the next ping. Consensus sends a heartbeat every second while no block is decided.
pub const HEARTBEAT_LATE: Duration = Duration::from_millis(1_200);
/// A peer without a sign of life for so long may not get this node's heartbeats, which are then relayed.
pub const DOUBTED_AFTER: Duration = Duration::from_millis(1_500);
/// Longest pause between a pong and the next ping: heartbeats measure no round trip, and prove only one direction.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// A connection without a sign of life for so long is closed. Until then, half of what is sent to a peer that came back goes
/// into its dead connection.
pub const PONG_OVERDUE: Duration = Duration::from_secs(5);
const _: () = assert!(2 * HEARTBEAT_LATE.as_millis() < PONG_BEFORE_CLOSE.as_millis());
/// A connection on which the peer's machine acknowledges nothing that was sent for so long fails. TCP sends again
/// after 0.2 s, then after twice as long each time: four losses in a row are not a coincidence.
pub const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time without a sign of life for a connection whose pong may be queued behind answers of
/// sync, because those are still moving.
pub const PONG_OVERDUE_IN_TRANSFER: Duration = Duration::from_secs(30);
/// Limit on the unsent bytes that the kernel queues for a connection. Votes and pings wait behind
/// them, and without a limit they grow to megabytes: many seconds of a slow line.
pub const MAX_UNSENT_BYTES: u32 = 32 << 10;
/// A peer counts as connected while its last sign of life is at most so old.
pub const PONG_FRESH: Duration = Duration::from_secs(5);

/// A connection that ends counts as closed by its peer only if the last sign of life is at most so old. Otherwise it may have timed out.
pub const PONG_BEFORE_CLOSE: Duration = Duration::from_secs(3);
const _: () = assert!(PONG_BEFORE_CLOSE.as_millis() < UNACKNOWLEDGED_TIMEOUT.as_millis());

/// Shortest interval at which the service checks its timers; it holds while a peer is missing.
pub const TICK: Duration = Duration::from_millis(100);
/// Dials without a growing back-off after a peer closed the connection before it sent its status:
/// it has most likely not admitted this node yet.
pub const FLAT_DIALS: u32 = 25;
/// First pause before a peer is dialled again.
pub const DIAL_BACKOFF_MIN: Duration = Duration::from_millis(200);
/// Longest pause before a peer is dialled again.
pub const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Dials started in one tick; the others wait for the next.
pub const MAX_DIALS_PER_TICK: usize = 16;

/// Peers on the allow list; further ones are left out with a warning.
pub const MAX_ALLOWED_PEERS: usize = 1_024;
/// Addresses kept of one peer from one source; further ones are left out.
pub const MAX_ADDRESSES_PER_PEER: usize = 8;
/// Longest address in its binary form; longer ones are left out.
pub const MAX_ADDRESS_BYTES: usize = 256;
/// Peers in the peer book; those not met for longest are left out.
pub const MAX_BOOK_PEERS: usize = 256;
/// Largest peer book file that is read.
pub const MAX_BOOK_BYTES: u64 = 1 << 20;
/// The peer book is written at most this often.
pub const BOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Connections of one peer; more are refused. Both sides may dial at once, and a dead connection
/// may linger until its ping times out.
pub const MAX_CONNECTIONS_PER_PEER: u32 = 4;
/// A duplicate connection is closed only after so long without a request for blocks, state or transactions, which would fail.
pub const QUIET_BEFORE_CLOSE: Duration = Duration::from_secs(2);
/// Established connections; more are refused.
pub const MAX_CONNECTIONS: u32 = 640;
/// Of these, most that peers opened. The others are for peers that this node dials. A registry admits up to 256 keys that
/// may not vote; if they take all of these places, and are all dialled as well, 128 are left for validators to come back.
pub const MAX_CONNECTIONS_FROM_PEERS: u32 = 256;
/// Inbound connections in their handshake; more are refused.
pub const MAX_PENDING_INCOMING: u32 = 64;
/// Of these, most from one address. Nodes of one machine dial each other all at once when they start.
pub const MAX_PENDING_PER_ADDRESS: usize = 16;
/// Of these, most from addresses from which no admitted peer was ever connected.
pub const MAX_PENDING_STRANGERS: usize = 40;
/// Dials under way; more are refused.
pub const MAX_PENDING_OUTGOING: u32 = 64;
/// Streams of one connection that are being negotiated; more are refused.
pub const MAX_NEGOTIATING_STREAMS: usize = 64;

/// Commands that wait for the service; a full queue refuses (publish) or makes the caller wait.
pub const COMMAND_QUEUE: usize = 4_096;
/// Messages with transactions that wait for the service, in a queue of their own, so that votes do not wait behind
/// them. A node sends a hundred a second under load, and some to a peer that connects; a full queue refuses.
pub const TRANSACTION_QUEUE: usize = 256;
/// Events that wait for the node; when full, events are dropped and counted.
pub const EVENT_QUEUE: usize = 8_192;
/// Bytes of consensus messages that wait for the node; beyond, they are dropped and counted.
pub const MAX_QUEUED_CONSENSUS_BYTES: usize = 48 << 20;
/// Bytes of transactions that wait for the node; beyond, they are dropped and counted. They may
/// also fill only half of the queue, so that they never displace consensus messages.
pub const MAX_QUEUED_TRANSACTION_BYTES: usize = 8 << 20;

/// Bytes of records that wait for the node; beyond, they are dropped and counted.
pub const MAX_QUEUED_RECORD_BYTES: usize = 4 << 20;

/// Points at which a peer is banned. See [`super::Fault`].
pub const BAN_SCORE: u32 = 100;
/// Points that are forgiven per second.
pub const SCORE_DECAY_PER_S: f64 = 1.0;
/// Duration of the first ban of a peer; it doubles with each further one.
pub const BAN_MIN: Duration = Duration::from_secs(10);
/// Longest duration of a ban.
pub const BAN_MAX: Duration = Duration::from_secs(600);
/// Rounds of doubling are forgotten after so long without a ban.
pub const BAN_MEMORY: Duration = Duration::from_secs(3_600);

/// Consensus messages that one peer may bring per second, and twice as many at once.
pub const CONSENSUS_MESSAGES_PER_S: f64 = 5_000.0;
/// Bytes of consensus messages that one peer may bring per second, and twice as many at once.
pub const CONSENSUS_BYTES_PER_S: f64 = 64.0 * 1024.0 * 1024.0;
/// Messages with transactions that one peer may bring per second, and twice as many at once.
pub const TRANSACTION_MESSAGES_PER_S: f64 = 2_000.0;
/// Bytes of transactions that one peer may bring per second, and twice as many at once.
pub const TRANSACTION_BYTES_PER_S: f64 = 16.0 * 1024.0 * 1024.0;
/// Messages with a record that one peer may bring per second, and twice as many at once. Each costs
/// a check of a signature.
pub const RECORD_MESSAGES_PER_S: f64 = 20.0;
/// Bytes of records that one peer may bring per second, and twice as many at once.
pub const RECORD_BYTES_PER_S: f64 = 2.0 * 1024.0 * 1024.0;
/// Sync and status requests that one peer may send per second, and twice as many at once.
pub const REQUESTS_PER_S: f64 = 200.0;
