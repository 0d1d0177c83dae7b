//! What a node knows of its chain from others than the peer whose state it copies.
//!
//! Who has a quorum of the keys of an old epoch can sign another future of it. The keys of the epoch in force are with its
//! validators. So a state is taken in the newest epoch only that the node knows of, or in a later one.

use std::time::Duration;

use axolotl_chain::TrustedBlock;
use axolotl_common::Epoch;
use tokio::{sync::watch, time::timeout};

/// Time for which a copy waits for the registry's first answer: it comes within milliseconds, unless the registry is away,
/// which must not keep a node from joining.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The newest epoch that a node knows of, and the block that its operator trusts. Clones share what they know.
#[derive(Clone, Debug)]
pub struct Trust {
    known: watch::Sender<Known>,
    block: Option<TrustedBlock>,
}

/// The newest epochs by where they are known from.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The authority signed that it is or was in force.
    signed: Epoch,
    /// A peer showed it, with all records and blocks that prove it.
    shown: Epoch,
    /// The registry's last answer named it. Nothing signs that answer: it may only raise the bound.
    reported: Epoch,
    /// Whether an answer of the registry is awaited.
    is_awaited: bool,
}

impl Trust {
    /// Knows the genesis and a block that the operator named. With a registry, its first answer is awaited.
    pub fn new(block: Option<TrustedBlock>, has_registry: bool) -> Self {
        let known = Known {
            is_awaited: has_registry,
            ..Known::default()
        };
        Self {
            known: watch::Sender::new(known),
            block,
        }
    }

    /// Notes an epoch that is or was in force, by a record or directive that the authority signed.
    pub fn signed(&self, epoch: Epoch) {
        self.known
            .send_modify(|known| known.signed = known.signed.max(epoch));
    }

    /// Notes the newest epoch in force by an answer of the registry.
    pub fn reported(&self, epoch: Epoch) {
        self.known.send_modify(|known| {
            known.reported = epoch;
            known.is_awaited = false;
        });
    }

    /// Notes an epoch that a peer has proven.
    pub(super) fn shown(&self, epoch: Epoch) {
        self.known
            .send_modify(|known| known.shown = known.shown.max(epoch));
    }

    /// Returns the block that the operator named.
    pub(super) fn block(&self) -> Option<TrustedBlock> {
        self.block
    }

    /// Returns the newest epoch that is known. Waits for the registry's first answer, but not for long.
    pub(super) async fn epoch(&self) -> Epoch {
        self.epoch_within(REGISTRY_TIMEOUT).await
    }

    async fn epoch_within(&self, wait: Duration) -> Epoch {
        let mut changes = self.known.subscribe();
        let answered = async {
            let answered = changes.wait_for(|known| !known.is_awaited).await;
            answered.is_ok()
        };
        if timeout(wait, answered).await.is_err() {
            tracing::warn!(
                "the registry does not report the current epoch; using the newest one that peers can prove"
            );
            // The next copy does not wait again.
            self.known.send_modify(|known| known.is_awaited = false);
        }
        let known = *self.known.borrow();
        known.signed.max(known.shown).max(known.reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_newest_epoch_counts_wherever_it_is_known_from() {
        let trust = Trust::new(None, false);
        assert_eq!(trust.epoch().await, Epoch(0));
        trust.reported(Epoch(4));
        trust.shown(Epoch(3));
        assert_eq!(trust.epoch().await, Epoch(4));
        trust.signed(Epoch(6));
        trust.signed(Epoch(5));
        assert_eq!(trust.epoch().await, Epoch(6));
        // An answer that nobody signed is replaced by the next one.
        trust.reported(Epoch(900));
        assert_eq!(trust.epoch().await, Epoch(900));
        trust.reported(Epoch(2));
        assert_eq!(trust.epoch().await, Epoch(6));
    }

    #[tokio::test]
    async fn the_registry_is_awaited_but_not_for_ever() {
        let trust = Trust::new(None, true);
        let other = trust.clone();
        let (epoch, ()) = tokio::join!(trust.epoch(), async { other.reported(Epoch(7)) });
        assert_eq!(epoch, Epoch(7));

        let trust = Trust::new(None, true);
        assert_eq!(trust.epoch_within(Duration::ZERO).await, Epoch(0));
        assert!(
            !trust.known.borrow().is_awaited,
            "the next copy begins at once"
        );
    }
}
