//! The registry's own back-up, in a Secret. The Secret has no owner, so that it is still there for
//! a registry that starts after losing its volume.

use std::collections::BTreeMap;

use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use k8s_openapi::ByteString;

use super::{
    KubernetesOptions, KubernetesRuntime,
    cluster::{KubernetesApiError, KubernetesClient, SECRETS},
};

/// The files of a back-up, by name.
pub type BackupFiles = BTreeMap<String, String>;

impl KubernetesRuntime {
    /// Replaces the back-up in the cluster.
    pub fn back_up<'a>(
        &'a self,
        files: &'a BackupFiles,
    ) -> BoxFuture<'a, Result<(), RuntimeFault>> {
        async move {
            let cluster = &self.inner.api_client;
            let options = &self.inner.options;
            let secret = options.backup(files);

            let written = match cluster
                .update(SECRETS, &options.backup_name(), &secret)
                .await
            {
                Err(error) if error.is_missing() => cluster.create(SECRETS, &secret).await,
                written => written,
            };
            written
                .inspect_err(|error| self.inner.recheck_rights_if_forbidden(error))
                .map(drop)
                .map_err(RuntimeFault::from)
        }
        .boxed()
    }
}

/// Returns the back-up that an earlier registry left in the cluster, if there is one.
///
/// # Errors
/// When the API server does not answer, or refuses for a reason other than a missing permission. A
/// missing permission is left to the runtime, which reports it and starts nothing without it.
pub fn read_backup(
    options: &KubernetesOptions,
) -> BoxFuture<'_, Result<Option<BackupFiles>, RuntimeFault>> {
    async move { fetch_backup(options).await.map_err(RuntimeFault::from) }.boxed()
}

async fn fetch_backup(
    options: &KubernetesOptions,
) -> Result<Option<BackupFiles>, KubernetesApiError> {
    let cluster = KubernetesClient::connect(
        options.unauthenticated_api_url.as_deref(),
        options.namespace.as_deref(),
    )?;
    let secret = match cluster.secret(&options.backup_name()).await {
        Err(KubernetesApiError::Forbidden { .. }) => return Ok(None),
        found => found?,
    };

    let decode_files = |data: BTreeMap<String, ByteString>| {
        data.into_iter()
            .map(|(name, bytes)| (name, String::from_utf8_lossy_owned(bytes.0)))
            .collect::<BackupFiles>()
    };
    Ok(secret.and_then(|secret| secret.data).map(decode_files))
}
