//! Wakes the keeper of the local lease when that should name another ballot.

use axolotl_common::recovery::Ballot;
use tokio::sync::oneshot;

use super::{Owned, Registry, ServiceError};

/// The ballot that the lease names, and the keeper that waits for the next one.
pub(super) struct LeaseWatch {
    named: Option<Ballot>,
    keeper: oneshot::Sender<Ballot>,
}

impl Registry {
    /// Reports the ballot that the local lease names, and waits until it should name another. For one caller at a time.
    pub(crate) async fn next_local_lease(
        &self,
        named: Option<Ballot>,
    ) -> Result<Ballot, ServiceError> {
        let (keeper, wanted) = oneshot::channel();
        self.run(move |owned, _| {
            owned.lease_watch = Some(LeaseWatch { named, keeper });
            owned.review_local_lease();
            Ok(())
        })
        .await?;
        wanted.await.map_err(|_| ServiceError::Ending)
    }
}

impl Owned {
    /// Runs after the effects of each input, so the lease never names a ballot that is not durable.
    pub(super) fn review_local_lease(&mut self) {
        let Some(watch) = self.lease_watch.take() else {
            return;
        };
        match self.core.lease().sync_local(watch.named) {
            Some(wanted) if Some(wanted) != watch.named => {
                // An error means that the registry is ending.
                let _ = watch.keeper.send(wanted);
            }
            _ => self.lease_watch = Some(watch),
        }
    }
}
