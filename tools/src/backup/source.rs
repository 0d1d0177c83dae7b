//! What a backup gets from the registry, and what it reports back.

use std::{
    fmt::Write as _,
    io::{self, Read},
    thread,
    time::Duration,
};

use anyhow::{Context, anyhow, bail, ensure};
use axolotl_archive::{ArchiveError, SpaceError};
use axolotl_client::{
    http::cause,
    output,
    registry::{RegistryClient, RegistryRefusal},
};
use axolotl_common::{
    Height, NodeId, Origin, error_chain,
    registry_api::{
        BackupFailure, BackupSource, BackupSuccess, BackupSummary, RegistryBackupRequest,
    },
};
use axolotl_service::{
    duty_cycle::{DutyCycle, MAX_PAUSE},
    password::Password,
};
use bytes::{Buf, Bytes};
use indicatif::{DecimalBytes, ProgressBar};
use reqwest::{Response, StatusCode};
use tokio::{
    runtime::Handle,
    task::block_in_place,
    time::{Instant, sleep_until, timeout},
};

use super::{TakeArgs, single::CLEAR};
pub(super) use crate::history::{is_absent, spec};

/// A transfer without a byte for this long has failed. A node may wait 30 s for its checkpoint, and then pause.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const _: () = assert!(30 + MAX_PAUSE.as_secs() < STALL_TIMEOUT.as_secs());
/// A transfer that was slower than its limit may catch up by this much.
const BURST: Duration = Duration::from_millis(50);
/// Most nodes that one backup tries: each attempt may take hours.
const MAX_SOURCES: usize = 4;
/// The refusal of a password that differs from the registry's.
pub(super) const OTHER_PASSWORD: &str = "the password is not the one in the registry's BACKUP_PASSWORD_FILE, and would not restore this backup";

/// The body of a response, read no faster than allowed.
pub(super) struct Transfer {
    response: Response,
    name: &'static str,
    max_rate: u64,
    due: Instant,
    spinner: ProgressBar,
    pub(super) stall_timeout: Duration,
    /// Bytes so far.
    pub(super) bytes: u64,
}

impl Transfer {
    pub(super) fn new(response: Response, name: &'static str, options: &TakeArgs) -> Self {
        let spinner = output::spinner(name).with_finish(CLEAR);
        Self {
            response,
            name,
            max_rate: options.max_rate,
            due: Instant::now(),
            spinner,
            stall_timeout: STALL_TIMEOUT,
            bytes: 0,
        }
    }

    pub(super) async fn chunk(&mut self) -> anyhow::Result<Option<Bytes>> {
        let (name, size) = (self.name, DecimalBytes(self.bytes));
        self.spinner.set_message(format!("{name}: {size}"));
        sleep_until(self.due).await;
        let chunk = timeout(self.stall_timeout, self.response.chunk())
            .await
            .ok();
        let chunk = chunk.with_context(|| format!("{name} stalled after {size}"))?;
        let chunk = chunk.map_err(|e| anyhow!("{name} broke off after {size}: {}", cause(&e)))?;
        let length = chunk.as_ref().map_or(0, Bytes::len);
        self.bytes += length as u64;
        self.due = self.due.max(Instant::now() - BURST)
            + Duration::from_secs_f64(length as f64 / self.max_rate as f64);
        Ok(chunk)
    }

    /// Returns a blocking reader, which keeps its caller to this share of a core.
    pub(super) fn reader(&mut self, cpu_percent: u8) -> impl Read {
        Blocking {
            transfer: self,
            chunk: Bytes::new(),
            cycle: DutyCycle::new(cpu_percent),
        }
    }
}

struct Blocking<'a> {
    transfer: &'a mut Transfer,
    chunk: Bytes,
    cycle: DutyCycle,
}

impl Read for Blocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let next = self.cycle.rest(|pause| {
                thread::park_timeout(pause);
                block_in_place(|| Handle::current().block_on(self.transfer.chunk()))
            });
            match next.map_err(io::Error::other)? {
                Some(chunk) => self.chunk = chunk,
                None => break,
            }
        }
        (&mut self.chunk).reader().read(buffer)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("no approved node is healthy; see `axolotl status`, or name one with --source")]
pub(super) struct NoSource;

/// Returns the nodes that may provide the chain, at least one, in the registry's order.
pub(super) async fn nodes(
    registry: &RegistryClient,
    options: &TakeArgs,
) -> anyhow::Result<Vec<BackupSource>> {
    let sources: Vec<BackupSource> = registry.read("/backup/sources").await?;
    if let Some(node) = &options.source {
        let unlisted = BackupSource {
            node: node.clone(),
            is_validator: false,
            // Unknown, so it is asked for any block.
            oldest_block: Height(0),
        };
        return Ok(vec![
            sources
                .into_iter()
                .find(|source| source.node == *node)
                .unwrap_or(unlisted),
        ]);
    }
    ensure!(!sources.is_empty(), NoSource);
    Ok(sources)
}

/// Returns the nodes to try, in the registry's order unless some have more blocks. While any node holds the whole chain, no
/// other one counts: retention would replace complete backups by partial ones.
pub(super) fn candidates(
    mut sources: Vec<BackupSource>,
    state_only: bool,
    origin: Origin,
) -> Vec<NodeId> {
    if !state_only {
        let is_whole = |source: &BackupSource| origin.is_history_complete(source.oldest_block);
        if sources.iter().any(is_whole) {
            sources.retain(is_whole);
        }
        sources.sort_by_key(|source| source.oldest_block);
    }
    let best = sources.into_iter().take(MAX_SOURCES);
    best.map(|source| source.node).collect()
}

/// Has `keep` store and verify the snapshot of one node after another, until that succeeds or the target fails.
pub(super) async fn snapshot<T>(
    registry: &RegistryClient,
    options: &TakeArgs,
    origin: Origin,
    keep: impl AsyncFn(Response) -> anyhow::Result<T>,
) -> anyhow::Result<(NodeId, T)> {
    let (state_only, cpu_percent) = (options.state_only, options.cpu_percent);
    let mut nodes = candidates(nodes(registry, options).await?, state_only, origin)
        .into_iter()
        .peekable();
    let mut failures = String::new();
    while let Some(node) = nodes.next() {
        let path =
            format!("/nodes/{node}/snapshot?state_only={state_only}&cpu_percent={cpu_percent}");
        let attempt = async { keep(registry.get(&path).await?).await };
        let error = match attempt.await {
            Ok(kept) => return Ok((node, kept)),
            Err(error) if error.is::<SpaceError>() || error.is::<ArchiveError>() => {
                return Err(error);
            }
            Err(error) => error_chain(error.as_ref()),
        };
        if let Some(next) = nodes.peek() {
            output::note(&format!("warning: {node}: {error}; trying {next}"));
        }
        write!(failures, "\n  {node}: {error}")?;
    }
    bail!("no node provided the chain:{failures}")
}

/// Notifies the registry of the outcome of a backup.
pub(super) async fn report(
    registry: &RegistryClient,
    options: &TakeArgs,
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
            let path = format!("/backup/failure?state_only={}", options.state_only);
            // The registry may be what failed. It then warns once the backup is overdue.
            let _ = registry
                .post(
                    &path,
                    &BackupFailure {
                        cause: error_chain(error.as_ref()),
                    },
                )
                .await;
        }
    }
}

/// Asks for the registry's own backup. The password is sent only to a registry without one, and only by its socket.
pub(super) async fn own_backup(
    registry: &RegistryClient,
    password: Option<&Password>,
) -> anyhow::Result<Response> {
    const PATH: &str = "/backup/registry";
    let refusal = match registry.post(PATH, &RegistryBackupRequest::default()).await {
        Ok(response) => return Ok(response),
        Err(error) => error.downcast::<RegistryRefusal>()?,
    };
    match (refusal.reason.as_deref(), password) {
        (Some("no_such_path"), _) => {
            bail!("the registry's release has no online backups; upgrade it")
        }
        _ if refusal.code == StatusCode::UNAUTHORIZED => bail!(
            "the registry at {} refuses the admin token; `axolotl registry admin-token` prints it on its machine",
            refusal.url
        ),
        (Some("no_backup_password"), Some(password)) if registry.is_on_socket() => {
            let password = Some(password.to_string());
            registry
                .post(PATH, &RegistryBackupRequest { password })
                .await
        }
        // The registry's own error would advise --password-file.
        (Some("no_backup_password"), Some(_)) => bail!(
            "the registry needs BACKUP_PASSWORD_FILE to encrypt its authority key; restart it with that setting. It accepts \
             --password-file only on its control socket, which is unavailable with --registry or --docker"
        ),
        _ => Err(refusal.into()),
    }
}
