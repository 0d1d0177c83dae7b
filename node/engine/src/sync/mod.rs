//! Block sync: catches up with peers, and serves blocks to them.
//!
//! The *tip* is the height of this node's chain. A *range* is a run of consecutive blocks that one
//! request asks for. To *charge* a peer is to report its fault to the network, which may ban it.
//!
//! [`SyncMachine`](machine::SyncMachine) is a pure state machine. Its inputs are the statuses and
//! answers of peers, and the tip. It decides which blocks to request from which peer, which to
//! apply, and which peers to charge. The [`runner`] performs these actions: it sends requests to
//! [sources](Source), and applies blocks on a blocking thread. It also serves blocks to peers.
//!
//! ```text
//!  statuses, heights from consensus ─► machine ─► request ─► source
//!                                                              │
//!                         Applier ◄─ apply ◄─ machine ◄─ answer
//! ```
//!
//! - Ranges are fetched from several peers at once, while earlier ranges are being applied. They
//!   are applied strictly in order.
//! - Nothing is trusted. The [`BlockApplier`] checks each block against its certificate, and the
//!   certificate against the validator set that the preceding blocks define.
//! - If a peer does not deliver the blocks that it reports, it is charged and the blocks are
//!   requested from another peer. The peer gets no requests during a back-off that grows with each
//!   failure. A peer that sends invalid blocks is charged too.
//! - A request has no deadline, only a [minimum speed](axolotl_network::speed). If the next blocks
//!   are overdue, another peer is asked for them too, and the faster one wins.
//! - A node that has caught up takes part in consensus, and is occasionally one block behind its
//!   fastest peers. It fetches blocks only if it is several blocks behind, or if its tip has not
//!   advanced for a moment.
//! - A node that is far behind does not fetch every block. It downloads a peer's state by
//!   [state sync](Copier), and block sync continues above that state.
//! - A [follower](SyncRole::Follower) does not use state sync where that would cost it blocks that
//!   it is to keep. If all its upstreams have pruned the next block, it waits for one that has not.
//! - Consensus and sync may work on the same height. The runner is notified of each block that
//!   consensus commits and drops obsolete requests, and the [`BlockApplier`] skips blocks that the chain
//!   already holds.

mod failures;
mod machine;
mod runner;
mod sources;
mod state_sync;
mod status;
mod trust;

pub use failures::add_failures;
pub use runner::{
    ApplyError, ApplyFault, BlockApplier, BlockSource, FatalSyncError, SyncHandle, start,
};
pub(crate) use sources::into_source_future;
pub use sources::{
    ChainDataSource, ChainDataSources, SourceError, SourceFuture, SourceWithBlocks, UpstreamOffer,
    require_speed, retry_while_declined,
};
pub use state_sync::{StateSyncer, SyncMode, SyncRole, serve as serve_snapshot};
pub use status::SyncStatus;
pub use trust::StateSyncTrust;
