//! Identifies the chain in the volumes of a Compose project.

use axolotl_files::read_if_exists;
use axolotl_genesis::read_served;
use axolotl_storage::data_dir::MAX_GENESIS_BYTES;

use super::{project::LockedComposeProject, volume_access::VolumeAccess};
use crate::{local::docker::running, up::existing::ExistingChain};

/// A node's copy of the genesis, in its volume.
const GENESIS: &str = "genesis.json";

/// Returns the project's real chain, if it has one.
pub(super) async fn real_chain(
    project: &LockedComposeProject,
) -> anyhow::Result<Option<ExistingChain>> {
    let registry = project
        .published("registry", 9090)
        .and_then(|address| running::operator(&project.container("registry"), address));
    // A container of the registry's name may belong to another chain.
    if project.runs("registry")?
        && let Ok(client) = registry
        && let Some(chain) = ExistingChain::of_registry(client).await
    {
        return Ok(chain.if_real());
    }

    let node_volumes = project.node_volumes()?;
    let has_store = project.chain_exists();
    if !has_store && node_volumes.is_empty() {
        return Ok(None);
    }
    let Ok(access) = VolumeAccess::for_copying_out(project) else {
        return Ok(Some(ExistingChain::default()));
    };

    let stored = if has_store {
        stored_chain(&access, &project.volume("registry_data"))
    } else {
        Ok(None)
    };
    Ok(match stored {
        Ok(Some(chain)) => chain.if_real(),
        Ok(None) if node_volumes.is_empty() => None,
        // Without a readable store, as after `docker compose down -v`, only the nodes tell.
        Ok(None) | Err(_) if hold_development_chain(&access, &node_volumes)? => None,
        Ok(None) | Err(_) => Some(ExistingChain::default()),
    })
}

fn stored_chain(access: &VolumeAccess, volume: &str) -> anyhow::Result<Option<ExistingChain>> {
    // The copy has the authority key, so it goes into a private directory within this one.
    let scratch = tempfile::tempdir()?;
    let copy = scratch.path().join("registry");
    access.copy_out(volume, &copy)?;
    ExistingChain::of_store(&copy)
}

/// Returns whether some of these nodes have a genesis, and each is that of a development chain.
fn hold_development_chain(access: &VolumeAccess, volumes: &[String]) -> anyhow::Result<bool> {
    let scratch = tempfile::tempdir()?;
    let mut has_genesis = false;

    for volume in volumes {
        let copy = scratch.path().join(volume);
        // A node that has not joined a chain has no genesis.
        if access.copy_path_out(volume, GENESIS, &copy).is_err() {
            continue;
        }

        let text = read_if_exists(&copy.join(GENESIS), MAX_GENESIS_BYTES);
        let genesis = text.ok().flatten().and_then(|text| read_served(&text).ok());
        if !genesis.is_some_and(|genesis| genesis.is_development()) {
            return Ok(false);
        }
        has_genesis = true;
    }
    Ok(has_genesis)
}
