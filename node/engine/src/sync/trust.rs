//! The facts against which state sync checks a peer's state, and which that peer cannot influence.
//!
//! An attacker who obtains a quorum of the keys of an old epoch can sign another continuation of
//! that epoch. The keys of the current epoch, in contrast, are still with its validators. So state
//! sync accepts a state only from the newest epoch that this node knows of, or from a later one.

use std::time::Duration;

use axolotl_chain::TrustedBlock;
use axolotl_common::Epoch;
use tokio::{sync::watch, time::timeout};

/// Time for which state sync waits for the registry's first answer. A running registry answers
/// within milliseconds, and an unreachable one must not keep a node from joining.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The newest epoch that this node knows of, and the block that its operator trusts. Clones share
/// their knowledge of epochs.
#[derive(Clone, Debug)]
pub struct Trust {
    known: watch::Sender<Known>,
    block: Option<TrustedBlock>,
}

/// The newest epoch according to each source of information.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The newest epoch that is or was in force according to a signature of the authority.
    signed: Epoch,
    /// The newest epoch that a peer has proven, with all records and blocks that lead to it.
    shown: Epoch,
    /// The epoch in the registry's last answer. That answer is not signed, so it can only make
    /// state sync stricter, and the next answer replaces it.
    reported: Epoch,
    /// Whether state sync still has to wait for the registry's first answer.
    is_awaited: bool,
}

impl Trust {
    /// Starts with the genesis epoch and the block that the operator trusts, if any. If the node
    /// has a registry, state sync waits for the registry's first answer.
    pub fn new(trusted_block: Option<TrustedBlock>, has_registry: bool) -> Self {
        let epochs = Known {
            is_awaited: has_registry,
            ..Known::default()
        };
        Self {
            known: watch::Sender::new(epochs),
            block: trusted_block,
        }
    }

    /// Records an epoch that is or was in force, according to a record or directive that the
    /// authority has signed.
    pub fn signed(&self, epoch: Epoch) {
        self.known
            .send_modify(|epochs| epochs.signed = epochs.signed.max(epoch));
    }

    /// Records the current epoch according to an answer of the registry.
    pub fn reported(&self, epoch: Epoch) {
        self.known.send_modify(|epochs| {
            epochs.reported = epoch;
            epochs.is_awaited = false;
        });
    }

    /// Records an epoch that a peer has proven.
    pub(super) fn shown(&self, epoch: Epoch) {
        self.known
            .send_modify(|epochs| epochs.shown = epochs.shown.max(epoch));
    }

    /// Returns the block that the operator trusts.
    pub(super) fn block(&self) -> Option<TrustedBlock> {
        self.block
    }

    /// Returns the newest known epoch, after waiting for up to [`REGISTRY_TIMEOUT`] for the
    /// registry's first answer.
    pub(super) async fn epoch(&self) -> Epoch {
        self.epoch_within(REGISTRY_TIMEOUT).await
    }

    async fn epoch_within(&self, registry_timeout: Duration) -> Epoch {
        let mut changes = self.known.subscribe();
        let registry_answer = async {
            let result = changes.wait_for(|epochs| !epochs.is_awaited).await;
            result.is_ok()
        };
        if timeout(registry_timeout, registry_answer).await.is_err() {
            tracing::warn!(
                "the registry does not report the current epoch; using the newest one that peers can prove"
            );
            // Do not make the next attempt at state sync wait for the registry again.
            self.known.send_modify(|epochs| epochs.is_awaited = false);
        }

        let epochs = *self.known.borrow();
        epochs.signed.max(epochs.shown).max(epochs.reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_trusted_epoch_is_the_newest_of_the_signed_proven_and_reported_epochs() {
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
    async fn state_sync_waits_for_the_registrys_epoch_only_until_a_timeout() {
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
