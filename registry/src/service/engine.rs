//! Queries for runtimes that span several machines: the instances on record, and the lease.

use axolotl_registry_core::{instance::ListedInstance, kernel::fleet::lifecycle::ManagedNode};

use super::{Registry, ServiceError};

impl Registry {
    /// Returns the instances on record whose machines may not answer now.
    pub async fn instances(&self) -> Result<Vec<ListedInstance>, ServiceError> {
        self.run(|owned, _| {
            let managed = owned.core.state().managed_nodes.managed().values();
            Ok(managed.filter_map(ManagedNode::presumed_instance).collect())
        })
        .await
    }

    /// Returns whether this registry start holds the lease, or needs none. The store is asked too,
    /// because a replica's successor takes the lease early.
    pub async fn holds_lease(&self) -> Result<bool, ServiceError> {
        self.confirm_writer().await?;
        self.run(|owned, outside| {
            Ok(owned
                .core
                .state()
                .holds_lease(outside.clocks().monotonic_now))
        })
        .await
    }
}
