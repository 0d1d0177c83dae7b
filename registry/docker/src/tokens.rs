//! Hands each container the token of its node, and the files that its settings name: in its volume, which no other container can read.

use std::io;

use axolotl_common::{NodeId, tokens::TokenId};
use axolotl_registry_core::instance::InstanceOrigin;
use axolotl_registry_runtime::RuntimeFault;
use bollard::{body_full, query_parameters::UploadToContainerOptions};

use super::{
    Inner, Life,
    container::Container,
    create::{DATA_DIR, USER_ID},
    engine::EngineError,
};

/// Name of the file in the directory of the node's data. Nodes find it as `JOIN_TOKEN_FILE`.
const FILE: &str = "join_token";
/// Most containers that are remembered; when there are more, they get their tokens once more.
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

impl Inner {
    /// Writes the token of a node into its container, whether that runs or not.
    pub(super) async fn hand_token(&self, id: &str, node: &NodeId) -> Result<(), RuntimeFault> {
        let token = self.options.tokens.token(TokenId::Instance(node.clone()));
        let archive = archive(FILE, token.reveal().as_bytes())?;
        self.upload(id, archive).await?;
        let mut served = self.served.lock();
        if served.len() >= MAX_REMEMBERED {
            served.clear();
        }
        served.insert(id.to_owned());
        Ok(())
    }

    /// Writes the files that the nodes' settings name into a container.
    pub(super) async fn hand_files(&self, id: &str) -> Result<(), RuntimeFault> {
        for file in &self.options.files {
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

    /// Hands tokens to running containers that others started and that have not got theirs from this process.
    pub(super) async fn hand_tokens(&self, containers: &[Container]) {
        for container in containers {
            let is_due = container.life == Life::Runs
                && container.origin == InstanceOrigin::External
                && !self.served.lock().contains(&container.id);
            if is_due {
                self.try_hand_token(container).await;
            }
        }
    }

    /// Hands a token to a container that others started; after a failure, the next listing tries again.
    pub(super) async fn try_hand_token(&self, container: &Container) {
        let Container { id, node, name, .. } = container;
        let network = &self.options.network;
        // The token is good for a seat. Any image can bring the labels along; only its operator chooses the network.
        if !container.networks.contains(network) {
            tracing::warn!(%node, "container {name}: not in network {network}, so it gets no token; connect it if it is a node");
            return;
        }
        let handed = self.hand_token(id, node).await;
        if let Some(error) = self.token_retries.lasting(node, &handed) {
            tracing::warn!(%node, %error, "{node} got no token: it cannot join if it is new; retrying");
        }
    }
}
