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
pub struct StateSyncTrust {
    epochs: watch::Sender<NewestEpochs>,
    trusted_block: Option<TrustedBlock>,
}

/// The newest epoch according to each source of information.
#[derive(Clone, Copy, Debug, Default)]
struct NewestEpochs {
    /// The newest epoch that is or was in force according to a signature of the authority.
    signed_by_authority: Epoch,
    /// The newest epoch that a peer has proven, with all records and blocks that lead to it.
    proven_by_peer: Epoch,
    /// The epoch in the registry's last answer. That answer is not signed, so it can only make
    /// state sync stricter, and the next answer replaces it.
    reported_by_registry: Epoch,
    /// Whether state sync still has to wait for the registry's first answer.
    awaits_first_registry_answer: bool,
}

impl StateSyncTrust {
    /// Starts with the genesis epoch and the block that the operator trusts, if any. If the node
    /// has a registry, state sync waits for the registry's first answer.
    pub fn new(trusted_block: Option<TrustedBlock>, has_registry: bool) -> Self {
        let epochs = NewestEpochs {
            awaits_first_registry_answer: has_registry,
            ..NewestEpochs::default()
        };
        Self {
            epochs: watch::Sender::new(epochs),
            trusted_block,
        }
    }

    /// Records an epoch that is or was in force, according to a record or directive that the
    /// authority has signed.
    pub fn note_signed_epoch(&self, epoch: Epoch) {
        self.epochs.send_modify(|epochs| {
            epochs.signed_by_authority = epochs.signed_by_authority.max(epoch);
        });
    }

    /// Records the current epoch according to an answer of the registry.
    pub fn note_registry_epoch(&self, epoch: Epoch) {
        self.epochs.send_modify(|epochs| {
            epochs.reported_by_registry = epoch;
            epochs.awaits_first_registry_answer = false;
        });
    }

    /// Records an epoch that a peer has proven.
    pub(super) fn note_proven_epoch(&self, epoch: Epoch) {
        self.epochs
            .send_modify(|epochs| epochs.proven_by_peer = epochs.proven_by_peer.max(epoch));
    }

    /// Returns the block that the operator trusts.
    pub(super) fn trusted_block(&self) -> Option<TrustedBlock> {
        self.trusted_block
    }

    /// Returns the newest known epoch, after waiting for up to [`REGISTRY_TIMEOUT`] for the
    /// registry's first answer.
    pub(super) async fn newest_epoch(&self) -> Epoch {
        self.newest_epoch_within(REGISTRY_TIMEOUT).await
    }

    async fn newest_epoch_within(&self, registry_timeout: Duration) -> Epoch {
        let mut changes = self.epochs.subscribe();
        let registry_answer = async {
            let result = changes
                .wait_for(|epochs| !epochs.awaits_first_registry_answer)
                .await;
            result.is_ok()
        };
        if timeout(registry_timeout, registry_answer).await.is_err() {
            tracing::warn!(
                "the registry does not report the current epoch; using the newest one that peers can prove"
            );
            // Do not make the next attempt at state sync wait for the registry again.
            self.epochs
                .send_modify(|epochs| epochs.awaits_first_registry_answer = false);
        }

        let epochs = *self.epochs.borrow();
        epochs
            .signed_by_authority
            .max(epochs.proven_by_peer)
            .max(epochs.reported_by_registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_trusted_epoch_is_the_newest_of_the_signed_proven_and_reported_epochs() {
        let trust = StateSyncTrust::new(None, false);
        assert_eq!(trust.newest_epoch().await, Epoch(0));
        trust.note_registry_epoch(Epoch(4));
        trust.note_proven_epoch(Epoch(3));
        assert_eq!(trust.newest_epoch().await, Epoch(4));
        trust.note_signed_epoch(Epoch(6));
        trust.note_signed_epoch(Epoch(5));
        assert_eq!(trust.newest_epoch().await, Epoch(6));
        // The registry's answer is unsigned, so its next answer replaces it even if that is lower.
        trust.note_registry_epoch(Epoch(900));
        assert_eq!(trust.newest_epoch().await, Epoch(900));
        trust.note_registry_epoch(Epoch(2));
        assert_eq!(trust.newest_epoch().await, Epoch(6));
    }

    #[tokio::test]
    async fn state_sync_waits_for_the_registrys_epoch_only_until_a_timeout() {
        let trust = StateSyncTrust::new(None, true);
        let other = trust.clone();
        let (epoch, ()) = tokio::join!(trust.newest_epoch(), async {
            other.note_registry_epoch(Epoch(7));
        });
        assert_eq!(epoch, Epoch(7));

        let trust = StateSyncTrust::new(None, true);
        assert_eq!(trust.newest_epoch_within(Duration::ZERO).await, Epoch(0));
        assert!(
            !trust.epochs.borrow().awaits_first_registry_answer,
            "the next copy begins at once"
        );
    }
}
