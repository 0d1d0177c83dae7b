//! Sources of the genesis: the data directory, a file, an upstream, or the registry. The registry's answer is not
//! signed: at a first start only GENESIS_HASH shows whether it is the right one.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use axolotl_chain::{Chain, TrustedBlock};
use axolotl_common::{Hash, NodeId, PublicKey, genesis::GenesisDocument};
use axolotl_engine::sync::SyncMode;
use axolotl_files::remove_if_there;
use axolotl_ledger::ChainSpec;
use axolotl_settings::Faults;
use axolotl_storage::{
    DataDir,
    genesis_file::{GenesisFileError, GenesisHead, read_genesis, read_new_genesis},
};
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::listeners::Listeners;
use crate::{
    config::{Config, checks},
    follow,
    registry_link::{Backoff, DownloadError, RegistryLink},
};

/// The file in the data directory that a genesis is downloaded to.
const DOWNLOAD: &str = "genesis.download";

/// What a node needs before it opens its chain.
pub(super) struct Obtained {
    /// The genesis without its accounts.
    pub(super) head: GenesisHead,
    pub(super) label: NodeId,
    /// Keeps the node registered; to be dropped once the accounts of the genesis are in the state store.
    pub(super) loading: Option<DropGuard>,
}

/// Returns the genesis without its accounts and the label of this node; `None` when the node is stopped before
/// they are known.
///
/// A chain that the data directory already holds is never replaced: a file or a registry with
/// another genesis is refused.
pub(super) async fn obtain(
    config: &Config,
    data: &mut DataDir,
    listeners: &Listeners,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Obtained>> {
    let (registry, readiness) = (listeners.registry.as_ref(), &listeners.readiness);
    let files = [data.path().join(DOWNLOAD), data.genesis_path()];
    let known = match &config.genesis_file {
        Some(path) => {
            let read = tokio::select! {
                read = from_file(config, data, path) => read?,
                () = shutdown.cancelled() => return Ok(None),
            };
            Some(read)
        }
        None => {
            let kept = block_in_place(|| data.genesis_head())?;
            if let Some(kept) = &kept {
                let source = format!("DATA_DIR={}", config.data_dir.display());
                check_pinned(config, &source, &kept.document, checks::OTHER_DIRECTORY)?;
            }
            kept
        }
    };
    let known = match (known, &listeners.follower) {
        (None, Some(follower)) => tokio::select! {
            head = follow::genesis::fetch(follower, config, data, &files[0], readiness) => Some(head?),
            () = shutdown.cancelled() => return Ok(None),
        },
        (known, _) => known,
    };
    let label = data.label().cloned().or_else(|| config.node_id.clone());
    if let (Some(known), Some(label)) = (&known, &label) {
        data.set_label(label.clone())?;
        let loading =
            registry.map(|link| link.register_while_loading(label, &known.document, files));
        return Ok(Some(Obtained {
            head: known.clone(),
            label: label.clone(),
            loading,
        }));
    }
    let Some(registry) = registry else {
        bail!("no genesis: set GENESIS_FILE, or REGISTRY_URL to get it from a registry");
    };
    let document = known.as_ref().map(|known| &known.document);
    let Some((document, label)) = registry
        .await_genesis(document, label, readiness, shutdown)
        .await?
    else {
        return Ok(None);
    };
    // Checked before anything is stored: this answer also names the authority's key.
    let source = format!("REGISTRY_URL={}", registry.url());
    let remedy = "set REGISTRY_URL to the registry of that chain";
    check_pinned(config, &source, &document, remedy)?;
    if let Some(known) = &known {
        data.check_chain(&known.document, &document)?;
    }
    data.set_label(label.clone())?;
    let loading = Some(registry.register_while_loading(&label, &document, files));
    let head = match known {
        Some(known) => known,
        None if document.has_alloc() => {
            data.set_genesis(document.value().to_string().as_bytes())?;
            let head = data.genesis_head()?;
            head.context("the genesis is missing after it was stored")?
        }
        None => tokio::select! {
            head = describe(config, registry, data, &document) => head?,
            () = shutdown.cancelled() => return Ok(None),
        },
    };
    Ok(Some(Obtained {
        head,
        label,
        loading,
    }))
}

/// Gets a genesis with many accounts from the registry: without them, if the node can take over the state of a peer.
async fn describe(
    config: &Config,
    registry: &RegistryLink,
    data: &DataDir,
    document: &GenesisDocument,
) -> anyhow::Result<GenesisHead> {
    if !executes_all(config, document, &data.key().public())
        && let Some(summary) = registry.genesis_summary(document.hash()).await
    {
        return Ok(block_in_place(|| data.set_summary(&summary))?);
    }
    download(registry, data, document.hash()).await
}

/// Returns whether a node executes every block since the genesis: because of its settings, or since it is one of the first
/// validators, who have no others to take a state from.
pub(super) fn executes_all(config: &Config, document: &GenesisDocument, key: &PublicKey) -> bool {
    let first = &document.axolotl().validators;
    config.sync == SyncMode::Full || first.iter().any(|member| member.public_key == *key)
}

/// Gets a genesis with many accounts from the registry, which has named its hash.
pub(super) async fn download(
    registry: &RegistryLink,
    data: &DataDir,
    hash: Hash,
) -> anyhow::Result<GenesisHead> {
    let path = data.path().join(DOWNLOAD);
    tracing::info!(%hash, "downloading the genesis from the registry; millions of accounts take minutes");
    let mut backoff = Backoff::new();
    loop {
        match registry.download_genesis(&path).await {
            Err(DownloadError::Call(error)) if error.retryable() => {
                tracing::warn!(%error, "the genesis download was incomplete; retrying");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            outcome => break outcome?,
        }
    }
    let head = read_in_background(&path, data).await??;
    ensure!(
        head.document.hash() == hash,
        "REGISTRY_URL={}: the registry announces genesis {hash}, but sends {}; put the correct document into the registry's \
         directory, or set GENESIS_FILE",
        registry.url(),
        head.document.hash()
    );
    block_in_place(|| data.take_genesis(&path, &head))?;
    remove_if_there(&path)?;
    Ok(head)
}

/// Reads a document on a thread for blocking work: millions of accounts take minutes.
fn read_in_background(
    path: &Path,
    data: &DataDir,
) -> JoinHandle<Result<GenesisHead, GenesisFileError>> {
    let (path, scratch) = (path.to_owned(), data.path().to_owned());
    spawn_blocking(move || read_genesis(&path, &scratch))
}

/// Reads the document in GENESIS_FILE, unless it is the one that was read before, and takes it over.
async fn from_file(config: &Config, data: &DataDir, path: &Path) -> anyhow::Result<GenesisHead> {
    let fault = |why: &dyn std::fmt::Display| {
        let path = path.display().to_string();
        Faults::one(format!("GENESIS_FILE={path}: {why}"))
    };
    let (head, is_new) = match data.genesis_taken_from(path)? {
        Some(head) => (head, false),
        None => {
            let read = read_in_background(path, data).await?;
            (read.map_err(|error| fault(&error.why))?, true)
        }
    };
    // It may have been replaced since the settings were checked.
    let source = format!("GENESIS_FILE={}", path.display());
    check_pinned(config, &source, &head.document, checks::OTHER_FILE)?;
    if is_new {
        // Checked before it is stored: an invalid document would block its corrected version.
        ChainSpec::with_state_root(head.document.clone(), head.state_root)
            .map_err(|e| fault(&e))?;
        if head.document.is_legacy() && starts_chain(data, &head.document) {
            block_in_place(|| read_new_genesis(path, data.path())).map_err(|e| fault(&e.why))?;
        }
        block_in_place(|| data.take_genesis(path, &head))?;
    }
    Ok(head)
}

/// Returns whether this is the first start of a validator of block 0. Any other node joins a chain that those have started.
fn starts_chain(data: &DataDir, document: &GenesisDocument) -> bool {
    let first = &document.axolotl().validators;
    !DataDir::has_genesis_in(data.path())
        && first
            .iter()
            .any(|member| member.volume_id == data.volume_id())
}

/// A genesis other than the pinned one is a fault of the configuration.
fn check_pinned(
    config: &Config,
    source: &str,
    document: &GenesisDocument,
    remedy: &'static str,
) -> Result<(), Faults> {
    let Some(hash) = config.genesis_hash else {
        return Ok(());
    };
    checks::pinned(document.hash(), hash, remedy)
        .map_err(|why| Faults::one(format!("{source}: {why}")))
}

/// Warns of settings of a genesis that its owner may not want: accounts whose private keys are
/// public, and fixed validators.
pub(super) fn warn_about(spec: &ChainSpec, has_dev_accounts: bool) {
    if has_dev_accounts {
        tracing::warn!(
            "DEVELOPMENT GENESIS: its accounts come from the mnemonic \"test test … junk\", whose keys everybody knows; \
             never put value on this chain"
        );
    }
    if spec.genesis.axolotl().authority_key.is_none() {
        tracing::warn!(
            "the genesis names no authority key: the membership of this chain is fixed permanently"
        );
    }
}

/// Checks that the chain on disk goes through the block that the operator trusts, if it has a block there.
pub(super) fn check_trusted(chain: &Chain, trusted: Option<TrustedBlock>) -> anyhow::Result<()> {
    let Some(TrustedBlock { height, hash }) = trusted else {
        return Ok(());
    };
    // A damaged block is replaced by the same one.
    let own = chain.block(height).ok().flatten();
    let found = own.map(|block| block.hash).filter(|found| *found != hash);
    match found {
        None => Ok(()),
        Some(found) => bail!(
            "TRUSTED_BLOCK={height}:{hash}: this node's chain has block {found} at that height; correct the setting, or give \
         the node a new data directory"
        ),
    }
}
