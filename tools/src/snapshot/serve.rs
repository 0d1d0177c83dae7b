//! `axolotl snapshot serve`: sends a running chain the old blocks that it lacks, from a data
//! directory or a snapshot.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, bail, ensure};
use axolotl_chain::{
    older_blocks_in,
    stored::{StoppedNodeBlocks, StoredHistory},
};
use axolotl_client::{options::OutputArgs, output, registry::RegistryClient};
use axolotl_common::{
    BlockRanges, Height, NodeId, registry_api::OldBlocksOfferResponse, tokens::Token,
};
use axolotl_files::At;
use axolotl_service::http_client::TlsTrust;
use axolotl_settings::SettingSources;
use axolotl_storage::DataDir;
use clap::Args;
use serde_json::json;
use tokio::task::spawn_blocking;

use crate::{
    history::{
        self, HistoryReader,
        snapshot::{SnapshotBlockReader, file_stream},
    },
    locate::{ChainArgs, ChainSearchPurpose},
};

/// Arguments of `axolotl snapshot serve`.
#[derive(Args, Clone, Debug)]
pub struct ServeArgs {
    /// Data directory of a stopped node, or a snapshot with blocks. It is only read, and needs no key.
    #[arg(id = "path", value_name = "PATH")]
    data_dir_or_snapshot: PathBuf,
    /// The node whose data this is, if the registry's runtime starts the command.
    #[arg(long = "managed", hide = true, requires = "reader_token")]
    #[arg(id = "managed", value_name = "MANAGED")]
    registry_managed_node: Option<NodeId>,
    /// The token that the runtime gives it.
    #[arg(long, env = "READER_TOKEN", hide = true, hide_env_values = true)]
    reader_token: Option<Token>,
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ServeArgs {
    /// Returns a client that uses the reader token if both it and a registry are given, and an
    /// operator's rights otherwise.
    fn registry(&self, sources: &SettingSources) -> anyhow::Result<RegistryClient> {
        let Some((token, urls)) = self.reader_token.as_ref().zip(self.chain.registry.named())
        else {
            return self
                .chain
                .operator(&self.chain.find(sources, ChainSearchPurpose::Operate)?);
        };

        let trust = token.ca().map_or(TlsTrust::System, |ca| {
            TlsTrust::Registry(Arc::new(move || Some(ca)))
        });
        RegistryClient::new(urls.parse()?, trust, Some(token.reveal().parse()?))
    }
}

/// Serves blocks until the chain has every missing block that this copy can supply.
///
/// # Errors
/// When the path holds none of the blocks that the chain lacks, or belongs to another chain, or
/// when the registry refuses or is unreachable.
pub(super) async fn run(args: ServeArgs, sources: &SettingSources) -> anyhow::Result<()> {
    let path = &args.data_dir_or_snapshot;
    let registry = args.registry(sources)?;
    path.metadata().at("open", path)?;

    let reader = HistoryReader::new(&registry, args.registry_managed_node.clone());
    let work = reader.query_missing_blocks().await?;

    let mut served = BlockRanges::default();
    let mut missing = work.blocks_no_node_holds.clone();
    if !missing.is_empty() {
        let history = open_history(path, &work, &registry)
            .await
            .with_context(|| path.display().to_string())?;
        let held_blocks = history.holds();
        missing = reader.serve(history).await?;
        served = work.blocks_no_node_holds.without(&missing);
        if served.is_empty() && args.registry_managed_node.is_none() {
            bail!(
                "{} holds {held_blocks}, and the chain lacks {missing}; try another copy",
                path.display()
            );
        }
    }

    let text = if args.output.json {
        json!({ "restored": served, "missing": missing }).to_string()
    } else if !missing.is_empty() {
        format!("Restored {served}. Still missing: {missing}.")
    } else if served.is_empty() {
        "No block is missing.".to_owned()
    } else {
        format!("Restored {served}. No block is missing.")
    };
    output::print(&format!("{text}\n"))
}

/// Opens the blocks in a stopped node's data directory, or in a snapshot file.
async fn open_history(
    path: &Path,
    work: &OldBlocksOfferResponse,
    registry: &RegistryClient,
) -> anyhow::Result<Box<dyn StoredHistory>> {
    let path = path.to_owned();
    let origin = work.genesis_height;

    if path.is_dir() {
        // Tolerate a damaged genesis file, because the blocks are verified by their hashes anyway.
        let genesis_hash = DataDir::genesis_hash_in(&path).ok().flatten();
        ensure!(
            genesis_hash.is_none_or(|hash| hash == work.genesis_hash),
            "it holds another chain than the registry runs"
        );
        return Ok(Box::new(
            spawn_blocking(move || StoppedNodeBlocks::open(&path, origin)).await??,
        ));
    }

    let older_block_count = File::open(&path).ok().and_then(older_blocks_in);
    let stream = file_stream(path, history::fetch_chain_spec(registry).await?);

    // A snapshot lists its blocks from newest to oldest, and its last record counts them. Given
    // that count, the first batch shows the whole range. Otherwise the entire file must be read.
    let find_held_blocks = move || {
        let mut held_blocks = BlockRanges::default();
        let read_outcome = stream(&mut |batch| {
            held_blocks =
                held_blocks.union(&batch.iter().map(|block| block.proof.height()).collect());
            older_block_count.is_none()
        });
        if let Some((count, newest)) = older_block_count.zip(held_blocks.last()) {
            let oldest = Height(newest.0.saturating_sub(count)).max(origin.first_block());
            held_blocks = BlockRanges::of(oldest, newest);
        }

        match read_outcome {
            Err(error) if held_blocks.is_empty() => return Err(error),
            Err(error) => output::note(&format!("warning: {error}; using its {held_blocks}")),
            Ok(()) => {}
        }
        Ok(SnapshotBlockReader::new(stream, held_blocks))
    };
    Ok(Box::new(spawn_blocking(find_held_blocks).await??))
}
