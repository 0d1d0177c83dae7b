//! Installs a node's join token, and the files that its settings refer to, in the volume of its
//! container, which no other container can read.

use std::io;

use axolotl_common::{NodeId, tokens::TokenId};
use axolotl_registry_core::instance::InstanceOrigin;
use axolotl_registry_runtime::RuntimeFault;
use bollard::{body_full, query_parameters::UploadToContainerOptions};

use super::{
    ContainerState, DockerRuntimeState,
    container::NodeContainer,
    create::{DATA_DIR, USER_ID},
    engine::EngineError,
};

/// Name of the file in the directory of the node's data. Nodes find it as `JOIN_TOKEN_FILE`.
const TOKEN_FILE: &str = "join_token";
/// The maximum number of containers that are remembered as having a token. At the limit all are
/// forgotten, and get their tokens once more.
const MAX_REMEMBERED: usize = 4_096;

/// Returns a tar archive with one file, which only the images' user may read.
pub(super) fn archive(name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o400);
    header.set_uid(USER_ID);
    header.set_gid(USER_ID);

    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, name, content)?;
    archive.into_inner()
}

impl DockerRuntimeState {
    /// Writes the token of a node into its container, whether or not the container is running.
    pub(super) async fn install_token(&self, id: &str, node: &NodeId) -> Result<(), RuntimeFault> {
        let token = self
            .options
            .token_derivation_key
            .token(TokenId::Instance(node.clone()));
        let archive = archive(TOKEN_FILE, token.reveal().as_bytes())?;
        self.upload(id, archive).await?;

        let mut containers_with_token = self.containers_with_token.lock();
        if containers_with_token.len() >= MAX_REMEMBERED {
            containers_with_token.clear();
        }
        containers_with_token.insert(id.to_owned());
        Ok(())
    }

    /// Writes the files that the nodes' settings name into a container.
    pub(super) async fn install_files(&self, id: &str) -> Result<(), RuntimeFault> {
        for file in &self.options.node_files {
            self.upload(id, archive(&file.name(), &file.read()?)?)
                .await?;
        }
        Ok(())
    }

    /// Writes the files of an archive into the directory of a node's data.
    pub(super) async fn upload(&self, id: &str, archive: Vec<u8>) -> Result<(), EngineError> {
        let container = id.to_owned();
        let options = UploadToContainerOptions {
            path: DATA_DIR.to_owned(),
            ..UploadToContainerOptions::default()
        };
        self.engine
            .call(|docker| async move {
                let body = body_full(archive.into());
                docker
                    .upload_to_container(&container, Some(options), body)
                    .await
            })
            .await
    }

    /// Installs tokens in the running external containers that have not got one from this process.
    pub(super) async fn install_missing_tokens(&self, containers: &[NodeContainer]) {
        for container in containers {
            let needs_token = container.state == ContainerState::Running
                && container.origin == InstanceOrigin::External
                && !self.containers_with_token.lock().contains(&container.id);
            if needs_token {
                self.try_install_token(container).await;
            }
        }
    }

    /// Installs the token in an external container. After a failure, the next listing tries again.
    pub(super) async fn try_install_token(&self, container: &NodeContainer) {
        let NodeContainer { id, node, name, .. } = container;
        let network = &self.options.network;

        // The token can win a validator's seat, so labels are not proof enough: any image can carry
        // them, whereas only the operator chooses a container's network.
        if !container.networks.contains(network) {
            tracing::warn!(%node, "container {name}: not in network {network}, so it gets no token; connect it if it is a node");
            return;
        }

        let result = self.install_token(id, node).await;
        if let Some(error) = self.token_delivery_failures.record_attempt(node, &result) {
            tracing::warn!(%node, %error, "{node} got no token: it cannot join if it is new; retrying");
        }
    }
}
