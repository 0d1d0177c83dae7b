//! The token of each node and the files that its settings name, in a Secret that its pod mounts.

use std::collections::BTreeSet;

use axolotl_common::{NodeId, tokens::TokenId};
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::{
    KubernetesRuntime, KubernetesRuntimeState,
    cluster::{KubernetesApiError, Listed, PODS, SECRETS},
    observe,
};

impl KubernetesRuntimeState {
    /// Returns the Secret with a node's token; `owner` is the uid of the ConfigMap.
    fn token_secret(&self, node: &NodeId, owner: &str) -> Result<Value, KubernetesApiError> {
        let token = self
            .options
            .token_derivation_key
            .token(TokenId::Instance(node.clone()));
        let files = self.options.read_files()?;
        Ok(self.options.secret(node, &token.reveal(), owner, &files))
    }

    /// Writes the token of a node that is about to start.
    pub(super) async fn write_token(
        &self,
        node: &NodeId,
        owner: &str,
    ) -> Result<(), KubernetesApiError> {
        let secret = self.token_secret(node, owner)?;
        let created = self.api_client.create(SECRETS, &secret).await;
        match created {
            Err(error) if error.is_already_exists() => self.renew_token(node, owner).await,
            created => created.map(drop),
        }
    }

    async fn renew_token(&self, node: &NodeId, owner: &str) -> Result<(), KubernetesApiError> {
        let name = self.options.secret_name(node);
        let secret = self.token_secret(node, owner)?;
        self.api_client
            .update(SECRETS, &name, &secret)
            .await
            .map(drop)
    }

    async fn renew_tokens(&self) -> Result<(), KubernetesApiError> {
        let pods: Listed<Pod> = self
            .api_client
            .list(PODS, &self.options.pod_selector())
            .await?;
        let nodes: BTreeSet<NodeId> = pods.items.iter().filter_map(observe::node_of_pod).collect();

        for node in &nodes {
            let owner = &self.owner_uid().await?;
            match self.renew_token(node, owner).await {
                // The node has been removed since the listing.
                Err(error) if error.is_missing() => {}
                renewed => renewed?,
            }
        }
        Ok(())
    }
}

impl KubernetesRuntime {
    /// Rewrites the tokens of all nodes that have a pod.
    ///
    /// A token derived from an earlier authority key names the CA of that key, so its node would
    /// refuse this registry. The kubelet replaces the file in a running pod within two minutes.
    pub fn renew_tokens(&self) -> BoxFuture<'_, Result<(), RuntimeFault>> {
        async move {
            let renewed = self.inner.renew_tokens().await;
            renewed.map_err(RuntimeFault::from)
        }
        .boxed()
    }
}
