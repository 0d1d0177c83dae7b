//! Tells the registry that this node exits because its disk is full.
//!
//! The registry sees no exit code of a node that was started by hand. The node's later starts may
//! fail at their first write, long before they register, so the report needs nothing but the key.

use axolotl_service::password;
use axolotl_storage::DataDir;
use tokio::task::block_in_place;

use super::RegistryClient;
use crate::config::{Config, RegistrySettings};

/// Reports the exit to the registry, if the node has one. Writes nothing.
pub(crate) async fn report_exit(config: &Config) {
    if let Some(registry) = &config.registry
        && let Err(error) = send_report(config, registry).await
    {
        tracing::warn!(%error, "cannot report the full disk to the registry");
    }
}

async fn send_report(config: &Config, registry: &RegistrySettings) -> anyhow::Result<()> {
    let password = password::read_key_password(config.key_password_file.as_deref())?;
    let password = password.as_ref().map(|password| password.as_str());
    let key = block_in_place(|| DataDir::key_in(&config.data_dir, password))?;

    let client = RegistryClient::new(&registry.url, key, registry.join_token_file.clone())?;
    Ok(client.report_full_disk().await?)
}
