//! The volumes of nodes. A volume is kept when its container is removed. Later the node's key in it
//! is destroyed, and finally the volume is removed too.

use std::collections::BTreeSet;

use axolotl_common::{NodeId, registry_api::RuntimeInfo};
use axolotl_registry_core::instance::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance,
};
use axolotl_registry_runtime::{KEY_FILE, RuntimeFault};
use bollard::{
    models::{ContainerCreateBody, HostConfig, Volume},
    query_parameters::CreateContainerOptions,
};

use super::{
    ContainerState, DockerRuntimeState,
    container::{DockerLabels, NETWORK_LABEL, NODE_LABEL, STORE_LABEL},
    create::data_mount,
    engine::EngineError,
    tokens::archive,
};

impl DockerRuntimeState {
    /// Returns the names of the volumes that this registry made for a node.
    pub(super) async fn own_volumes(&self, node: &NodeId) -> Result<Vec<String>, EngineError> {
        let volumes = self.volumes(format!("{NODE_LABEL}={node}")).await?;
        Ok(volumes
            .into_iter()
            .filter(|volume| self.is_own(volume))
            .map(|volume| volume.name)
            .collect())
    }

    /// Returns the volume on which a node starts. After `registry adopt`, the volume is labelled
    /// with an earlier store, and is never removed.
    pub(super) async fn volume_of(&self, node: &NodeId) -> Result<Option<String>, EngineError> {
        let volumes = self.volumes(format!("{NODE_LABEL}={node}")).await?;
        let best = volumes
            .into_iter()
            .max_by_key(|volume| (self.is_own(volume), volume.created_at.clone()));
        Ok(best.map(|volume| volume.name))
    }

    fn is_own(&self, volume: &Volume) -> bool {
        DockerLabels::new(&volume.labels, &self.options.registry_store_id).origin()
            == InstanceOrigin::Registry
    }

    /// Returns the nodes for which any registry of this network made a volume.
    pub(super) async fn nodes_with_volume(&self) -> Result<BTreeSet<NodeId>, EngineError> {
        let volumes = self.volumes(NODE_LABEL.to_owned()).await?;
        let node = |volume: &Volume| {
            DockerLabels::new(&volume.labels, &self.options.registry_store_id).node()
        };
        Ok(volumes.iter().filter_map(node).collect())
    }

    /// Returns an instance for each node that has a volume, as if the node's container were gone.
    pub(super) async fn volumes_as_instances(&self) -> Result<Vec<ListedInstance>, EngineError> {
        let nodes = self.nodes_with_volume().await?;
        let instances = nodes.into_iter().map(|node| ListedInstance {
            instance: Instance {
                node,
                spawn_attempt: 0,
                runtime_info: RuntimeInfo::Docker {
                    container: String::new(),
                },
                runtime_handle: String::new(),
                public_rpc_url: None,
                machine: self.options.machine.clone(),
            },
            created_by: InstanceOrigin::Registry,
            exit: Some(InstanceExit::Crash(CrashCause::Gone)),
        });
        Ok(instances.collect())
    }

    /// Returns the volumes that any registry of this network made and that have this label.
    async fn volumes(&self, label: String) -> Result<Vec<Volume>, EngineError> {
        let network = format!("{NETWORK_LABEL}={}", self.options.network);
        self.engine
            .volumes(vec![network, STORE_LABEL.to_owned(), label])
            .await
    }

    /// Kills the containers that this registry made for a node.
    pub(super) async fn kill_own_containers(&self, node: &NodeId) -> Result<(), EngineError> {
        let containers = self.containers(Some(node)).await?;
        let ours = containers
            .iter()
            .filter(|c| c.origin == InstanceOrigin::Registry);
        for container in ours.filter(|c| c.state == ContainerState::Running) {
            self.crash(&container.id).await?;
        }
        Ok(())
    }

    /// Removes the containers that this registry made for a node; returns whether a volume is left.
    pub(super) async fn retire(&self, node: &NodeId) -> Result<bool, RuntimeFault> {
        let containers = self.inspected_containers(node).await?;
        let ours = containers
            .iter()
            .filter(|c| c.origin == InstanceOrigin::Registry);
        for container in ours {
            if container.state == ContainerState::Running {
                let instance = format!("container {}", container.name);
                return Err(RuntimeFault::Running { instance });
            }
            self.discard(&container.id).await?;
        }
        Ok(!self.own_volumes(node).await?.is_empty())
    }

    /// Overwrites a node's key with an empty file.
    ///
    /// The engine writes into a volume only through a container, so this creates a temporary
    /// container that is never started. If the registry is killed meanwhile, that container is
    /// removed later, with the volume.
    pub(super) async fn overwrite_key(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        for volume in self.own_volumes(node).await? {
            let body = ContainerCreateBody {
                image: Some(self.any_image().await?),
                labels: Some(self.labels(node)),
                host_config: Some(HostConfig {
                    mounts: Some(vec![data_mount(&volume)]),
                    ..HostConfig::default()
                }),
                ..ContainerCreateBody::default()
            };
            let any_name = None::<CreateContainerOptions>;
            let temporary = self
                .engine
                .call(|docker| async move { docker.create_container(any_name, body).await })
                .await?;

            // Remove the temporary container even if the upload fails.
            let written = self.upload(&temporary.id, archive(KEY_FILE, b"")?).await;
            self.discard(&temporary.id).await?;
            written?;
        }
        Ok(())
    }

    /// Removes the volumes of a node, and any container that an interrupted [`Self::overwrite_key`]
    /// left.
    pub(super) async fn remove_volumes(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        self.retire(node).await?;
        super::readers::remove(self, node).await?;
        for volume in self.own_volumes(node).await? {
            self.engine.remove_volume(&volume).await?;
        }
        Ok(())
    }
}
