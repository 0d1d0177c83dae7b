//! `axolotl snapshot serve`: gives a running chain the old blocks in a data directory or a snapshot.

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
use axolotl_service::http_client::Trust;
use axolotl_settings::Sources;
use axolotl_storage::DataDir;
use clap::Args;
use serde_json::json;
use tokio::task::spawn_blocking;

use crate::{
    history::{
        self, HistoryReader,
        snapshot::{SnapshotBlocks, file_stream},
    },
    locate::{ChainArgs, Purpose},
};

/// Arguments of `axolotl snapshot serve`.
#[derive(Args, Clone, Debug)]
pub struct ServeArgs {
    /// Data directory of a stopped node, or a snapshot with blocks. It is only read, and needs no key.
    path: PathBuf,
    /// The node whose data this is, if the registry's runtime starts the command.
    #[arg(long, hide = true, requires = "reader_token")]
    managed: Option<NodeId>,
    /// The token that the runtime gives it.
    #[arg(long, env = "READER_TOKEN", hide = true, hide_env_values = true)]
    reader_token: Option<Token>,
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ServeArgs {
    fn registry(&self, sources: &Sources) -> anyhow::Result<RegistryClient> {
        let Some((token, urls)) = self.reader_token.as_ref().zip(self.chain.registry.named())
        else {
            return self
                .chain
                .operator(&self.chain.find(sources, Purpose::Operate)?);
        };
        let trust = token.ca().map_or(Trust::System, |ca| {
            Trust::Registry(Arc::new(move || Some(ca)))
        });
        RegistryClient::new(urls.parse()?, trust, Some(token.reveal().parse()?))
    }
}

/// Serves the blocks until the chain has all that it lacked of them.
///
/// # Errors
/// When the path holds no blocks of this chain, or none that it lacks; or when the registry refuses or is away.
pub(super) async fn run(args: ServeArgs, sources: &Sources) -> anyhow::Result<()> {
    let (path, registry) = (&args.path, args.registry(sources)?);
    path.metadata().at("open", path)?;
    let reader = HistoryReader::new(&registry, args.managed.clone());
    let work = reader.ask().await?;
    let (mut served, mut missing) = (BlockRanges::default(), work.missing_blocks.clone());
    if !missing.is_empty() {
        let history = open(path, &work, &registry)
            .await
            .with_context(|| path.display().to_string())?;
        let holds = history.holds();
        missing = reader.serve(history).await?;
        served = work.missing_blocks.without(&missing);
        if served.is_empty() && args.managed.is_none() {
            bail!(
                "{} holds {holds}, and the chain lacks {missing}; try another copy",
                path.display()
            );
        }
    }
    let text = match (args.output.json, missing.is_empty()) {
        (true, _) => json!({ "restored": served, "missing": missing }).to_string(),
        (false, true) if served.is_empty() => "No block is missing.".to_owned(),
        (false, true) => format!("Restored {served}. No block is missing."),
        (false, false) => format!("Restored {served}. Still missing: {missing}."),
    };
    output::print(&format!("{text}\n"))
}

async fn open(
    path: &Path,
    work: &OldBlocksOfferResponse,
    registry: &RegistryClient,
) -> anyhow::Result<Box<dyn StoredHistory>> {
    let (path, origin) = (path.to_owned(), work.genesis_height);
    if path.is_dir() {
        // Hashes prove the blocks in any case, so a damaged file of the genesis is no obstacle.
        let found = DataDir::genesis_hash_in(&path).ok().flatten();
        ensure!(
            found.is_none_or(|found| found == work.genesis_hash),
            "it holds another chain than the registry runs"
        );
        return Ok(Box::new(
            spawn_blocking(move || StoppedNodeBlocks::open(&path, origin)).await??,
        ));
    }
    let counted = File::open(&path).ok().and_then(older_blocks_in);
    let stream = file_stream(path, history::spec(registry).await?);
    // Without the count in its last record, only reading a snapshot to its end shows where its blocks begin.
    let survey = move || {
        let mut holds = BlockRanges::default();
        let read = stream(&mut |run| {
            holds = holds.union(&run.iter().map(|block| block.proof.height()).collect());
            counted.is_none()
        });
        if let Some((older, top)) = counted.zip(holds.last()) {
            let oldest = Height(top.0.saturating_sub(older)).max(origin.first_block());
            holds = BlockRanges::of(oldest, top);
        }
        match read {
            Err(error) if holds.is_empty() => return Err(error),
            Err(error) => output::note(&format!("warning: {error}; using its {holds}")),
            Ok(()) => {}
        }
        Ok(SnapshotBlocks::new(stream, holds))
    };
    Ok(Box::new(spawn_blocking(survey).await??))
}
