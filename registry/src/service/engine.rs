//! What runtimes of several machines know: instances on record, the lease and the budget for disruptions.

use axolotl_common::recovery::{Ballot, RegistryStart};
use axolotl_registry_core::{
    Now, fleet::lifecycle::Managed, instance::Found, membership::disruption::Budget,
};

use super::{Registry, ServiceError};

impl Registry {
    /// Returns the instances on record whose machines may not answer now.
    pub async fn instances(&self) -> Result<Vec<Found>, ServiceError> {
        self.run(|owned, _| {
            let managed = owned.core.state().fleet.managed().values();
            Ok(managed.filter_map(Managed::on_record).collect())
        })
        .await
    }

    /// Returns this start of the registry.
    pub async fn start(&self) -> Result<Option<RegistryStart>, ServiceError> {
        self.run(|owned, _| Ok(owned.core.start())).await
    }

    /// Records until when this start holds the lease, and which ballot the lease names. Returns the one that it should
    /// name.
    pub async fn hold_lease(
        &self,
        until: Now,
        named: Option<Ballot>,
    ) -> Result<Option<Ballot>, ServiceError> {
        self.call(move |core, at| core.hold_lease(at, until, named))
            .await
    }

    /// Records the ballot that the lease of a single machine names. Returns the one that it should name.
    pub async fn read_local_lease(
        &self,
        named: Option<Ballot>,
    ) -> Result<Option<Ballot>, ServiceError> {
        self.run(move |owned, _| Ok(owned.core.read_local_lease(named)))
            .await
    }

    /// Whether this start holds the lease, or needs none. A replica's successor takes the lease early, so the store is asked too.
    pub async fn holds_lease(&self) -> Result<bool, ServiceError> {
        self.confirm_writer().await?;
        self.run(|owned, outside| Ok(owned.core.state().holds_lease(outside.at().now)))
            .await
    }

    /// Returns the budget that the engine should have.
    pub async fn budget(&self) -> Result<Budget, ServiceError> {
        self.run(|owned, _| Ok(owned.core.budget())).await
    }

    /// Records that the engine has this budget.
    pub async fn budget_applied(&self, budget: Budget) -> Result<(), ServiceError> {
        self.input(move |core, at| core.budget_applied(at, budget))
            .await
    }
}
