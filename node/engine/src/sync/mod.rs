//! Block sync: catches up with peers, and serves blocks to them.
//!
//! [`state`] is pure: its inputs are the claims and answers of peers and the height of the chain; it
//! decides which blocks to request from which peer, which to apply, and which peers to charge.
//! [`runner`] performs these actions: it asks [sources](Source), applies on a blocking thread, and
//! serves blocks.
//!
//! ```text
//!  statuses, Behind, Committed ─► state ─► Request ─► source ─► Answer ─► state ─► Apply ─► Applier
//! ```
//!
//! - Ranges are fetched from several peers at once while earlier ones are applied; they are applied in
//!   order only. Nothing is trusted: the [`Applier`] checks each block against the certificate, and
//!   the certificate against the validators that the chain before it gives.
//! - A peer that does not deliver the blocks that it claims is paused for a growing time and charged;
//!   its blocks are requested from another peer. A peer that sends invalid blocks is charged for them.
//! - A node that has caught up takes part in consensus, and is occasionally a block behind its
//!   fastest peers. It fetches only when it is several blocks behind, or has not advanced for a
//!   moment.
//! - A node that is far behind does not fetch every block: [`copy`] takes over the state of a peer, and sync continues
//!   above it.
//! - Consensus and sync may meet at one height: the runner is notified of each block that consensus
//!   commits, drops requests that are obsolete, and the [`Applier`] skips blocks that the chain
//!   already holds.

mod copy;
mod failures;
mod runner;
mod sources;
mod state;
mod status;
mod trust;

pub use copy::{Copier, SyncMode, serve as serve_snapshot};
pub use failures::add_failures;
pub use runner::{Applier, ApplyError, ApplyFault, BlockSource, SyncFatal, SyncHandle, start};
pub(crate) use sources::of_peer;
pub use sources::{Answer, Offer, Source, SourceError, Sources, UpstreamOffer, repeat_declined};
pub use status::SyncStatus;
pub use trust::Trust;
