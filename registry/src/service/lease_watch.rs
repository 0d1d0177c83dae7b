//! Wakes the task that keeps the local lease when the lease should name another ballot.

use axolotl_common::recovery::Ballot;
use tokio::sync::oneshot;

use super::{LockedState, Registry, ServiceError};

/// The ballot that the lease names, and the keeper that waits for the next one.
pub(super) struct LeaseWatch {
    ballot_in_lease: Option<Ballot>,
    lease_keeper_ballot_sender: oneshot::Sender<Ballot>,
}

impl Registry {
    /// Takes the ballot that the local lease names, waits until the lease should name another, and
    /// returns that ballot. Only one caller may wait at a time.
    pub(crate) async fn next_local_lease(
        &self,
        ballot_in_lease: Option<Ballot>,
    ) -> Result<Ballot, ServiceError> {
        let (keeper_sender, wanted_ballot) = oneshot::channel();
        self.run(move |owned, _| {
            owned.lease_watch = Some(LeaseWatch {
                ballot_in_lease,
                lease_keeper_ballot_sender: keeper_sender,
            });
            owned.review_local_lease();
            Ok(())
        })
        .await?;
        wanted_ballot.await.map_err(|_| ServiceError::Ending)
    }
}

impl LockedState {
    /// Wakes the keeper if the lease should name another ballot. This runs after the effects of
    /// each input, so the lease never names a ballot that is not durable.
    pub(super) fn review_local_lease(&mut self) {
        let Some(watch) = self.lease_watch.take() else {
            return;
        };
        match self.core.lease().sync_local(watch.ballot_in_lease) {
            Some(wanted_ballot) if Some(wanted_ballot) != watch.ballot_in_lease => {
                // An error means that the registry is ending.
                let _ = watch.lease_keeper_ballot_sender.send(wanted_ballot);
            }
            _ => self.lease_watch = Some(watch),
        }
    }
}
