//! Errors of the network.

use std::{io, net::SocketAddr};

use axolotl_common::ChainRef;
use libp2p::TransportError;

use super::{WireError, behaviour::chain_label};

/// Why the network did not start.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// An address cannot be parsed.
    #[error("{address:?} is not a multiaddress such as /dns4/node1/tcp/50051")]
    Address {
        /// The given text.
        address: String,
    },
    /// Listening failed.
    #[error("cannot listen on {address}: {why}")]
    Listen {
        address: SocketAddr,
        /// The cause of the failure.
        why: ListenFault,
    },
    /// libp2p refused its settings.
    #[error("network setup: {detail}")]
    Setup {
        /// The error that libp2p returned.
        detail: String,
    },
}

/// Why an address cannot be listened on.
#[derive(Debug, thiserror::Error)]
pub enum ListenFault {
    /// The operating system returned an error.
    #[error(transparent)]
    System(#[from] io::Error),
    /// libp2p has no transport for the address.
    #[error(transparent)]
    Transport(#[from] TransportError<io::Error>),
    /// The listener was closed at once.
    #[error("closed")]
    Closed,
    /// The operating system did not answer in time.
    #[error("no answer from the system")]
    Late,
}

impl NetworkError {
    /// Returns the error for settings that libp2p refused.
    pub(super) fn setup(detail: impl ToString) -> Self {
        Self::Setup {
            detail: detail.to_string(),
        }
    }
}

/// Why a message was not accepted for sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The message is larger than peers accept.
    #[error("a message of {found} bytes; peers accept {max}")]
    TooLarge {
        /// The message's size in bytes.
        found: usize,
        /// The largest size that peers accept, in bytes.
        max: usize,
    },
    /// The network's queue is full; the message was dropped and counted.
    #[error("the network's queue is full")]
    Busy,
    /// The network has ended.
    #[error("the network has stopped")]
    Ended,
}

/// Why a request failed.
///
/// A peer that is *charged* for a fault gets penalty points, and enough points get it banned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No connection to this peer.
    #[error("not connected")]
    NotConnected,
    /// Too many requests are open.
    #[error("too many pending requests")]
    Busy,
    /// No answer in time.
    #[error("request timed out")]
    Timeout,
    /// The answer began to arrive, but too slowly. The peer was not charged, because the cause may
    /// be this node's own network link.
    #[error(transparent)]
    TooSlow(super::speed::TransferTooSlow),
    /// The connection broke, or the peer declined.
    #[error("no response: {detail}")]
    Declined {
        /// The error that libp2p returned.
        detail: String,
    },
    /// This node's network was restarted while the request was open.
    #[error("no response: the network is restarting")]
    Restarted,
    /// The answer cannot be read; the peer was charged for it.
    #[error("rejected response: {detail}")]
    Unreadable {
        /// Error of the codec.
        detail: String,
    },
    /// The answer breaks a rule; the peer was charged for it.
    #[error("rejected response: {0}")]
    Malformed(#[from] WireError),
    /// The peer belongs to another chain, and was charged for that.
    #[error("rejected response: it is for chain {}", chain_label(.0))]
    OtherChain(ChainRef),
    /// The answer has more blocks than were requested; the peer was charged for it.
    #[error("rejected response: {found} blocks, requested {asked}")]
    TooMany {
        /// Number of blocks in the answer.
        found: usize,
        /// Number of requested blocks.
        asked: u32,
    },
    /// The network has ended.
    #[error("the network has stopped")]
    Ended,
}
