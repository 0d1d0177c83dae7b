//! What a backup gets from the registry, and what it reports back.

use std::{
    fmt::Write as _,
    io::{self, Read},
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context, anyhow, bail, ensure};
use axolotl_archive::ArchiveError;
use axolotl_chain::{BlockFeedFrame, ChainEndSummary, HistoryVerifier};
use axolotl_client::{
    http::describe_error,
    output,
    registry::{RegistryClient, RegistryRefusal},
};
use axolotl_common::{
    Hash, Height, NodeId, error_chain,
    registry_api::{
        BackupFailure, BackupSource, BackupSuccess, BackupSummary, RegistryBackupRequest,
    },
};
use axolotl_ledger::ChainSpec;
use axolotl_service::{
    duty_cycle::{DutyCycle, MAX_PAUSE},
    password::Password,
};
use bytes::{Buf, Bytes};
use indicatif::{DecimalBytes, ProgressBar};
use reqwest::Response;
use tokio::{
    runtime::Handle,
    task::block_in_place,
    time::{Instant, sleep_until, timeout},
};

use super::{TakeArgs, single::CLEAR};
pub(super) use crate::history::fetch_chain_spec;

/// A transfer fails if no byte arrives for this long. The timeout covers a node that waits 30 s for
/// its checkpoint, and then pauses to limit its CPU use.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
const _: () = assert!(30 + MAX_PAUSE.as_secs() < STALL_TIMEOUT.as_secs());
/// If a node sends no frame of new blocks for this long, another node is tried.
const STREAM_STALL_TIMEOUT: Duration = Duration::from_secs(4);
/// How much time a transfer may make up in a burst after it has been slower than its rate limit.
const MAX_BURST: Duration = Duration::from_millis(50);
/// The maximum number of nodes that one backup tries. Each attempt may take hours.
const MAX_SOURCES: usize = 4;
/// The error message for a password that differs from the registry's.
pub(super) const OTHER_PASSWORD: &str = "the password is not the one in the registry's BACKUP_PASSWORD_FILE, and would not restore this backup";

/// A rate-limited download of a response's body.
pub(super) struct ThrottledDownload {
    response: Response,
    display_name: &'static str,
    max_bytes_per_second: u64,
    next_read_at: Instant,
    spinner: ProgressBar,
    stall_timeout: Duration,
    /// The number of bytes received so far.
    pub(super) received_bytes: u64,
}

impl ThrottledDownload {
    pub(super) fn new(response: Response, name: &'static str, options: &TakeArgs) -> Self {
        let spinner = output::spinner(name).with_finish(CLEAR);
        Self {
            response,
            display_name: name,
            max_bytes_per_second: options.max_bytes_per_second,
            next_read_at: Instant::now(),
            spinner,
            stall_timeout: STALL_TIMEOUT,
            received_bytes: 0,
        }
    }

    /// Returns the next chunk as soon as the rate limit allows, or `None` at the end of the body.
    pub(super) async fn chunk(&mut self) -> anyhow::Result<Option<Bytes>> {
        let name = self.display_name;
        let size = DecimalBytes(self.received_bytes);
        self.spinner.set_message(format!("{name}: {size}"));

        sleep_until(self.next_read_at).await;
        let chunk = timeout(self.stall_timeout, self.response.chunk())
            .await
            .ok();
        let chunk = chunk.with_context(|| format!("{name} stalled after {size}"))?;
        let chunk =
            chunk.map_err(|e| anyhow!("{name} broke off after {size}: {}", describe_error(&e)))?;

        let length = chunk.as_ref().map_or(0, Bytes::len);
        self.received_bytes += length as u64;

        // Delay the next read by the time that this chunk takes at the maximum rate.
        self.next_read_at = self.next_read_at.max(Instant::now() - MAX_BURST)
            + Duration::from_secs_f64(length as f64 / self.max_bytes_per_second as f64);
        Ok(chunk)
    }

    /// Returns a blocking reader, which pauses so that its caller uses at most `cpu_percent` of a
    /// core.
    pub(super) fn reader(&mut self, cpu_percent: u8) -> impl Read {
        BlockingDownloadReader {
            download: self,
            unread_chunk: Bytes::new(),
            duty_cycle: DutyCycle::new(cpu_percent),
        }
    }
}

struct BlockingDownloadReader<'a> {
    download: &'a mut ThrottledDownload,
    /// The rest of the last chunk.
    unread_chunk: Bytes,
    duty_cycle: DutyCycle,
}

impl Read for BlockingDownloadReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread_chunk.is_empty() {
            let next = self.duty_cycle.rest(|pause| {
                thread::park_timeout(pause);
                block_in_place(|| Handle::current().block_on(self.download.chunk()))
            });
            match next.map_err(io::Error::other)? {
                Some(chunk) => self.unread_chunk = chunk,
                None => break,
            }
        }

        (&mut self.unread_chunk).reader().read(buffer)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("no approved node is healthy; see `axolotl status`, or name one with --source")]
pub(super) struct NoHealthySourceNode;

/// Returns the nodes that may provide the chain, at least one, in the registry's order.
pub(super) async fn nodes(
    registry: &RegistryClient,
    options: &TakeArgs,
) -> anyhow::Result<Vec<BackupSource>> {
    let sources: Vec<BackupSource> = registry.read("/backup/sources").await?;

    if let Some(node) = &options.source_node {
        let unlisted = BackupSource {
            node: node.clone(),
            is_validator: false,
            // The oldest block of an unlisted node is unknown, so assume that it has every block.
            oldest_held_block: Height(0),
        };
        let listed = sources.into_iter().find(|source| source.node == *node);
        return Ok(vec![listed.unwrap_or(unlisted)]);
    }

    ensure!(!sources.is_empty(), NoHealthySourceNode);
    Ok(sources)
}

/// Asks one node after another, until `attempt` succeeds. An error of the backup's own storage ends
/// the search, since another node would not help.
async fn try_nodes<T>(
    registry: &RegistryClient,
    options: &TakeArgs,
    attempt: impl AsyncFn(&NodeId) -> anyhow::Result<T>,
) -> anyhow::Result<(NodeId, T)> {
    let sources = nodes(registry, options).await?.into_iter();
    let mut nodes = sources
        .take(MAX_SOURCES)
        .map(|source| source.node)
        .peekable();

    let mut failures = String::new();
    while let Some(node) = nodes.next() {
        let outcome = attempt(&node).await;
        let error = match outcome {
            Ok(output) => return Ok((node, output)),
            Err(error) if error.is::<ArchiveError>() => return Err(error),
            Err(error) => error_chain(error.as_ref()),
        };

        if let Some(next) = nodes.peek() {
            output::note(&format!("warning: {node}: {error}; trying {next}"));
        }
        write!(failures, "\n  {node}: {error}")?;
    }

    bail!("no node provided the chain:{failures}")
}

/// Requests a snapshot of the state from one node after another, until `store_and_verify` succeeds.
pub(super) async fn snapshot<T>(
    registry: &RegistryClient,
    options: &TakeArgs,
    store_and_verify: impl AsyncFn(Response) -> anyhow::Result<T>,
) -> anyhow::Result<(NodeId, T)> {
    let cpu_percent = options.cpu_percent;
    let attempt = async |node: &NodeId| {
        let path = format!("/nodes/{node}/snapshot?state_only=true&cpu_percent={cpu_percent}");
        store_and_verify(registry.get(&path).await?).await
    };
    try_nodes(registry, options, attempt).await
}

/// Returns the head of the first node that answers.
pub(super) async fn head(
    registry: &RegistryClient,
    spec: &Arc<ChainSpec>,
    options: &TakeArgs,
) -> anyhow::Result<ChainEndSummary> {
    let attempt = async |node: &NodeId| head_of(registry, spec, node, options).await;
    let (_, head) = Box::pin(try_nodes(registry, options, attempt)).await?;
    Ok(head)
}

/// Returns the position of a node's head.
pub(super) async fn head_of(
    registry: &RegistryClient,
    spec: &Arc<ChainSpec>,
    node: &NodeId,
    options: &TakeArgs,
) -> anyhow::Result<ChainEndSummary> {
    position_near(registry, spec, node, Height(u64::MAX), options).await
}

/// Returns the hash of a block from the first node that has it; `None` if no node does.
pub(super) async fn block_hash(
    registry: &RegistryClient,
    spec: &Arc<ChainSpec>,
    height: Height,
    options: &TakeArgs,
) -> anyhow::Result<Option<Hash>> {
    let mut holders = nodes(registry, options).await?;
    holders.retain(|holder| holder.oldest_held_block <= height);

    let mut outcome = Ok(None);
    for BackupSource { node, .. } in &holders {
        match Box::pin(position_near(registry, spec, node, height, options)).await {
            Ok(position) if position.height == height => return Ok(Some(position.hash)),
            Ok(_) => {}
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// Returns the position of a node's first block at `height` or above, or else of its head.
async fn position_near(
    registry: &RegistryClient,
    spec: &Arc<ChainSpec>,
    node: &NodeId,
    height: Height,
    options: &TakeArgs,
) -> anyhow::Result<ChainEndSummary> {
    let mut transfer = open_live_stream(registry, node, height, options).await?;
    let mut stream = transfer.reader(100);
    let mut history = HistoryVerifier::new(Arc::clone(spec));

    loop {
        let frame = BlockFeedFrame::read(&mut stream)?.context("its stream ended early")?;
        for block in frame.blocks {
            let is_reached = block.proof.height() >= height;
            history.follow(&block.into())?;
            if is_reached {
                return Ok(history.position());
            }
        }
        if frame.is_sender_at_head {
            return Ok(history.position());
        }
    }
}

/// Opens a node's stream of new blocks. Neither side throttles it: a limit below the chain's own
/// pace would leave ever more acknowledged blocks without a backup.
pub(super) async fn open_live_stream(
    registry: &RegistryClient,
    node: &NodeId,
    from: Height,
    options: &TakeArgs,
) -> anyhow::Result<ThrottledDownload> {
    let unlimited = TakeArgs {
        cpu_percent: 100,
        max_bytes_per_second: u64::MAX,
        ..options.clone()
    };
    let mut transfer = open_stream(registry, node, &format!("from={from}"), &unlimited).await?;
    transfer.stall_timeout = STREAM_STALL_TIMEOUT;
    Ok(transfer)
}

/// Opens a node's stream of the blocks that `query` selects.
pub(super) async fn open_stream(
    registry: &RegistryClient,
    node: &NodeId,
    query: &str,
    limits: &TakeArgs,
) -> anyhow::Result<ThrottledDownload> {
    let cpu_percent = limits.cpu_percent;
    let path = format!("/nodes/{node}/blocks?{query}&cpu_percent={cpu_percent}");
    let response = registry.get(&path).await?;
    Ok(ThrottledDownload::new(response, "the blocks", limits))
}

/// Notifies the registry of the outcome of a backup.
pub(super) async fn report(
    registry: &RegistryClient,
    started: Instant,
    outcome: Result<&BackupSummary, &anyhow::Error>,
) {
    match outcome {
        Ok(summary) => {
            let success = BackupSuccess {
                backup: summary.clone(),
                took_ms: started.elapsed().as_millis() as u64,
            };
            if let Err(error) = registry.post("/backup/success", &success).await {
                output::note(&format!(
                    "warning: the backup is complete, but `axolotl status` will not show it: {error}"
                ));
            }
        }
        Err(error) => {
            let failure = BackupFailure {
                cause: error_chain(error.as_ref()),
            };
            // Ignore an error, because the registry itself may be what failed. Without this report,
            // the registry warns once the backup is overdue.
            let _ = registry.post("/backup/failure", &failure).await;
        }
    }
}

/// Requests the registry's backup of itself. The password is sent only if the registry has none of
/// its own, and only over its control socket.
pub(super) async fn request_registry_backup(
    registry: &RegistryClient,
    password: Option<&Password>,
) -> anyhow::Result<Response> {
    const PATH: &str = "/backup/registry";
    let refusal = match registry.post(PATH, &RegistryBackupRequest::default()).await {
        Ok(response) => return Ok(response),
        Err(error) => error.downcast::<RegistryRefusal>()?,
    };

    match (refusal.reason.as_deref(), password) {
        (Some("no_backup_password"), Some(password)) if registry.is_on_socket() => {
            let password = Some(password.to_string());
            registry
                .post(PATH, &RegistryBackupRequest { password })
                .await
        }
        // Replace the registry's error, which would advise the --password-file already given.
        (Some("no_backup_password"), Some(_)) => bail!(
            "the registry needs BACKUP_PASSWORD_FILE to encrypt its authority key; restart it with that setting. It accepts \
             --password-file only on its control socket, which is unavailable with --registry or --docker"
        ),
        _ => Err(refusal.into()),
    }
}
