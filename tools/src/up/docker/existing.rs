//! Identifies the chain in the volumes of a Compose project.

use super::{project::LockedComposeProject, volume_access::VolumeAccess};
use crate::{local::docker::running, up::existing::ExistingChain};

/// Returns the project's real chain, if it has one.
pub(super) async fn real_chain(
    project: &LockedComposeProject,
) -> anyhow::Result<Option<ExistingChain>> {
    let registry = project
        .published("registry", 9090)
        .and_then(|address| running::operator(&project.container("registry"), address));
    if let Ok(client) = registry
        && let Some(chain) = ExistingChain::of_registry(client).await
    {
        return Ok(chain.if_real());
    }

    Ok(match stored_chain(project) {
        Ok(Some(chain)) => chain.if_real(),
        Ok(None) if project.node_volumes()?.is_empty() => None,
        // Without a readable store, nothing tells which chain the nodes hold.
        Ok(None) | Err(_) => Some(ExistingChain::default()),
    })
}

fn stored_chain(project: &LockedComposeProject) -> anyhow::Result<Option<ExistingChain>> {
    if !project.chain_exists() {
        return Ok(None);
    }

    // The copy has the authority key, so it goes into a private directory within this one.
    let scratch = tempfile::tempdir()?;
    let copy = scratch.path().join("registry");
    VolumeAccess::new(project)?.copy_out(&project.volume("registry_data"), &copy)?;
    ExistingChain::of_store(&copy)
}
