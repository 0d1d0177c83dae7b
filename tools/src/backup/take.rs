//! Takes one backup.

use std::{
    fmt::Write as _,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::{Context, anyhow, bail, ensure};
use axolotl_chain::SnapshotContents;
use axolotl_client::registry::{Refusal, RegistryClient};
use axolotl_client::{http::cause, output};
use axolotl_common::{
    Hash, Height, NodeId,
    encrypted::DecryptError,
    error_chain,
    registry_api::{
        BackupFailure, BackupSource, BackupSuccess, BackupSummary, RegistryBackupRequest,
    },
};
use axolotl_ledger::ChainSpec;
use axolotl_service::{duty_cycle::MAX_PAUSE, password::Password};
use indicatif::DecimalBytes;
use reqwest::Response;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    Outcome, TakeArgs,
    archive::{CHAIN, CLEAR, GENESIS, Manifest, REGISTRY, oldest_block},
    target::{Target, TargetError},
};

/// A transfer without a byte for this long has failed. A node may wait 30 s for its checkpoint, and then pause.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const _: () = assert!(30 + MAX_PAUSE.as_secs() < STALL_TIMEOUT.as_secs());
/// A transfer that was slower than its limit may catch up by this much.
const BURST: Duration = Duration::from_millis(50);
/// Most nodes that one backup tries: each attempt may take hours.
const MAX_SOURCES: usize = 4;
/// Header in which the registry says whether its backup holds the authority key.
pub(super) const HAS_KEY_HEADER: &str = "axolotl-has-authority-key";

/// Takes a backup, and notifies the registry of the outcome.
pub(super) async fn take(
    registry: &RegistryClient,
    directory: &Path,
    options: &TakeArgs,
    password: Option<&Password>,
) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    let taken = async {
        let attempt = Attempt {
            target: Target::open(directory)?,
            registry,
            options,
        };
        attempt.run(password).await
    };
    let outcome = match taken.await {
        Ok(outcome) => outcome,
        Err(error) => {
            let cause = error_chain(error.as_ref());
            // The registry may be what failed. It then warns once the backup is overdue.
            let path = format!("/backup/failure?state_only={}", options.state_only);
            let _ = registry.post(&path, &BackupFailure { cause }).await;
            return Err(error);
        }
    };
    let success = BackupSuccess {
        backup: outcome.manifest.summary.clone(),
        took_ms: started.elapsed().as_millis() as u64,
    };
    if let Err(error) = registry.post("/backup/success", &success).await {
        output::note(&format!(
            "warning: the backup is complete, but `axolotl status` will not show it: {error}"
        ));
    }
    Ok(outcome)
}

/// Returns the nodes to try, in the registry's order unless some have more blocks. While any node holds the whole chain, no
/// other one counts: retention would replace complete backups by partial ones.
pub(super) fn candidates(mut sources: Vec<BackupSource>, state_only: bool) -> Vec<NodeId> {
    if !state_only {
        let is_whole = |source: &BackupSource| source.oldest_block <= Height(1);
        if sources.iter().any(is_whole) {
            sources.retain(is_whole);
        }
        sources.sort_by_key(|source| source.oldest_block);
    }
    let best = sources.into_iter().take(MAX_SOURCES);
    best.map(|source| source.node).collect()
}

struct Attempt<'a> {
    registry: &'a RegistryClient,
    target: Target,
    options: &'a TakeArgs,
}

impl Attempt<'_> {
    async fn run(&self, password: Option<&Password>) -> anyhow::Result<Outcome> {
        let (time, started) = (SystemTime::now(), Instant::now());
        let (registry, partial) = (self.registry, self.target.partial());
        // The small parts first, so that a wrong password is found at once.
        let own = own_backup(registry, password).await?;
        let header = own.headers().get(HAS_KEY_HEADER);
        let announced = header.map(|value| value.as_bytes() == b"true");
        let mut bytes = self.download(own, REGISTRY).await?;
        bytes += self
            .download(registry.get("/genesis").await?, GENESIS)
            .await?;
        let spec = partial.read_genesis(partial.path().to_owned()).await?;
        let has_key = partial.verify_registry(&spec, password).map_err(|error| match error.downcast_ref() {
            Some(DecryptError::Password) => anyhow!(
                "the password is not the one in the registry's BACKUP_PASSWORD_FILE, and would not restore this backup"
            ),
            _ => error,
        })?;
        let (source, contents, chain_bytes) = self.chain(&spec).await?;

        let manifest = Manifest {
            name: self.target.name_for(time),
            time: humantime::format_rfc3339_millis(time).to_string(),
            chain_id: spec.chain.id.0,
            genesis_hash: spec.chain.genesis,
            summary: BackupSummary {
                height: contents.height,
                state_root: Hash(contents.state_root.0),
                state_only: self.options.state_only,
                source,
                bytes: bytes + chain_bytes,
            },
            oldest_block: oldest_block(&contents),
            accounts: contents.accounts,
            slots: contents.slots,
            has_authority_key: has_key.or(announced),
        };
        if !self.options.state_only && manifest.oldest_block > Height(1) {
            output::note(&format!(
                "warning: {} has no blocks below {}, so the backup lacks them",
                manifest.summary.source, manifest.oldest_block
            ));
        }
        let path = self.target.publish(&manifest)?;
        let removed = self
            .options
            .keep
            .map(|keep| self.target.retain(&manifest, keep));
        Ok(Outcome {
            path,
            manifest,
            password_checked: password.is_some(),
            removed: removed.unwrap_or_default(),
            seconds: started.elapsed().as_secs_f64(),
        })
    }

    /// Gets a valid snapshot from the first node that provides one. Returns that node, the contents and the size.
    async fn chain(
        &self,
        spec: &Arc<ChainSpec>,
    ) -> anyhow::Result<(NodeId, SnapshotContents, u64)> {
        let nodes = match &self.options.source {
            Some(node) => vec![node.clone()],
            None => {
                let sources = self.registry.get("/backup/sources").await?.json();
                let sources = timeout(STALL_TIMEOUT, sources).await??;
                candidates(sources, self.options.state_only)
            }
        };
        ensure!(
            !nodes.is_empty(),
            "no approved node is healthy; see `axolotl status`, or name one with --source"
        );
        let (mut failures, mut nodes) = (String::new(), nodes.into_iter().peekable());
        while let Some(node) = nodes.next() {
            let error = match self.chain_from(&node, spec).await {
                Ok((contents, bytes)) => return Ok((node, contents, bytes)),
                Err(error) if error.is::<TargetError>() => return Err(error),
                Err(error) => error_chain(error.as_ref()),
            };
            if let Some(next) = nodes.peek() {
                output::note(&format!("warning: {node}: {error}; trying {next}"));
            }
            write!(failures, "\n  {node}: {error}")?;
        }
        bail!("no node provided the chain:{failures}")
    }

    async fn chain_from(
        &self,
        node: &NodeId,
        spec: &Arc<ChainSpec>,
    ) -> anyhow::Result<(SnapshotContents, u64)> {
        let (state_only, cpu_percent) = (self.options.state_only, self.options.cpu_percent);
        let path =
            format!("/nodes/{node}/snapshot?state_only={state_only}&cpu_percent={cpu_percent}");
        let bytes = self
            .download(self.registry.get(&path).await?, CHAIN)
            .await?;
        let contents = self
            .target
            .partial()
            .verify_chain(spec, cpu_percent)
            .await?;
        Ok((contents, bytes))
    }

    /// Writes a response to a file of the backup, no faster than allowed; returns its size.
    async fn download(&self, mut response: Response, name: &str) -> anyhow::Result<u64> {
        let mut file = self.target.create(name)?;
        let spinner = output::spinner(name).with_finish(CLEAR);
        let (mut bytes, mut due) = (0, Instant::now());
        loop {
            let size = DecimalBytes(bytes);
            spinner.set_message(format!("{name}: {size}"));
            let chunk = timeout(STALL_TIMEOUT, response.chunk()).await.ok();
            let chunk = chunk.with_context(|| format!("{name} stalled after {size}"))?;
            let chunk =
                chunk.map_err(|e| anyhow!("{name} broke off after {size}: {}", cause(&e)))?;
            let Some(chunk) = chunk else {
                file.sync()?;
                return Ok(bytes);
            };
            file.write(&chunk)?;
            bytes += chunk.len() as u64;
            let takes = Duration::from_secs_f64(chunk.len() as f64 / self.options.max_rate as f64);
            due = due.max(Instant::now() - BURST) + takes;
            sleep_until(due).await;
        }
    }
}

/// Asks for the registry's own backup. The password is sent only to a registry without one, and only by its socket.
async fn own_backup(
    registry: &RegistryClient,
    password: Option<&Password>,
) -> anyhow::Result<Response> {
    const PATH: &str = "/backup/registry";
    let refusal = match registry.post(PATH, &RegistryBackupRequest::default()).await {
        Ok(response) => return Ok(response),
        Err(error) => error.downcast::<Refusal>()?,
    };
    match (refusal.reason.as_deref(), password) {
        (Some("no_such_path"), _) => {
            bail!("the registry's release has no online backups; upgrade it")
        }
        _ if refusal.code == reqwest::StatusCode::UNAUTHORIZED => bail!(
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
