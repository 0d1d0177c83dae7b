//! Takes one backup.

use std::{path::Path, time::SystemTime};

use anyhow::anyhow;
use axolotl_archive::BackupSpaceError;
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{Hash, encrypted::DecryptError, registry_api::BackupSummary};
use axolotl_service::password::Password;
use reqwest::Response;
use tokio::time::Instant;

use super::{
    TakeArgs, VerifiedBackupReport,
    single::{CHAIN, GENESIS, Manifest, REGISTRY},
    source::{self, OTHER_PASSWORD, ThrottledDownload, request_registry_backup},
    target::{BackupDestination, BackupRetention},
};

/// The HTTP header in which the registry says whether its backup holds the authority key.
pub(super) const HAS_KEY_HEADER: &str = "axolotl-has-authority-key";

/// Takes a backup, and notifies the registry of the outcome.
pub(super) async fn take(
    registry: &RegistryClient,
    directory: &Path,
    options: &TakeArgs,
    password: Option<&Password>,
) -> anyhow::Result<VerifiedBackupReport> {
    let started = Instant::now();
    let attempt = async || {
        let attempt = BackupAttempt {
            destination: BackupDestination::open(directory)?,
            registry,
            options,
        };
        attempt.run(password).await
    };
    let mut outcome = Box::pin(attempt()).await;

    // Retention normally runs only after a successful backup, so a full disk would stay full. Apply
    // it first in that case, and try again.
    let is_disk_full = outcome
        .as_ref()
        .is_err_and(|error| matches!(error.downcast_ref(), Some(BackupSpaceError::NoSpace { .. })));
    if is_disk_full {
        match make_room(registry, directory, options).await {
            Ok(true) => outcome = Box::pin(attempt()).await,
            Ok(false) => {}
            // The full disk stays the outcome, since the operator and the registry must hear of it.
            Err(error) => output::note(&format!("warning: cannot remove old backups: {error:#}")),
        }
    }

    source::report(
        registry,
        options,
        started,
        outcome.as_ref().map(|outcome| &outcome.manifest.summary),
    )
    .await;
    outcome
}

/// Removes the backups that `--keep` no longer needs. Returns whether there were any.
async fn make_room(
    registry: &RegistryClient,
    directory: &Path,
    options: &TakeArgs,
) -> anyhow::Result<bool> {
    let Some(retention) = retention(options) else {
        return Ok(false);
    };

    let spec = source::fetch_chain_spec(registry).await?;
    let removed =
        BackupDestination::lock(directory)?.make_room(&spec, options.state_only, retention);
    for path in &removed {
        output::note(&format!("Removed {} to make room", path.display()));
    }
    Ok(!removed.is_empty())
}

fn retention(options: &TakeArgs) -> Option<BackupRetention> {
    Some(BackupRetention {
        backups_to_keep: options.backups_to_keep?,
        may_remove_last_copy: options.may_remove_last_copy,
    })
}

struct BackupAttempt<'a> {
    registry: &'a RegistryClient,
    destination: BackupDestination,
    options: &'a TakeArgs,
}

impl BackupAttempt<'_> {
    async fn run(&self, password: Option<&Password>) -> anyhow::Result<VerifiedBackupReport> {
        let time = SystemTime::now();
        let started = Instant::now();
        let registry = self.registry;
        let partial = self.destination.partial();

        // Download and verify the small parts first, so that a wrong password is found at once.
        let registry_backup = request_registry_backup(registry, password).await?;
        let header = registry_backup.headers().get(HAS_KEY_HEADER);
        let has_key_by_header = header.map(|value| value.as_bytes() == b"true");
        let mut small_parts_bytes = self.download(registry_backup, REGISTRY).await?;
        small_parts_bytes += self
            .download(registry.get("/genesis").await?, GENESIS)
            .await?;

        let spec = partial.read_genesis(partial.path().to_owned()).await?;
        let (has_key, appointment) = partial.verify_registry(&spec, password).map_err(|error| {
            match error.downcast_ref() {
                Some(DecryptError::WrongPassword) => anyhow!(OTHER_PASSWORD),
                _ => error,
            }
        })?;

        let store_and_verify = async |snapshot| {
            let bytes = self.download(snapshot, CHAIN).await?;
            let verified = partial
                .verify_chain(&spec, self.options.cpu_percent, appointment.clone())
                .await?;
            Ok((verified, bytes))
        };
        let (source, ((contents, timelines), chain_bytes)) =
            source::snapshot(registry, self.options, spec.origin(), store_and_verify).await?;

        let summary = BackupSummary {
            height: contents.height,
            state_root: Hash(contents.state_root.0),
            is_state_only: self.options.state_only,
            source_node: source,
            size_bytes: small_parts_bytes + chain_bytes,
        };
        let manifest = Manifest {
            has_authority_key: has_key.or(has_key_by_header),
            ..Manifest::new(
                self.destination.name_for(time),
                time,
                &spec,
                &contents,
                timelines,
                summary,
            )
        };

        let lacks_old_blocks =
            !self.options.state_only && !spec.origin().is_history_complete(manifest.oldest_block);
        if lacks_old_blocks {
            output::note(&format!(
                "warning: {} has no blocks below {}, so the backup lacks them",
                manifest.summary.source_node, manifest.oldest_block
            ));
        }

        let path = self.destination.publish(&manifest)?;
        let removed =
            retention(self.options).map(|rule| self.destination.apply_retention(&manifest, rule));
        Ok(VerifiedBackupReport {
            path,
            manifest,
            was_registry_backup_decrypted: password.is_some(),
            removed_backups: removed.unwrap_or_default(),
            elapsed_secs: started.elapsed().as_secs_f64(),
        })
    }

    /// Writes a response's body to a file of the backup, and returns the file's size in bytes.
    async fn download(&self, response: Response, name: &'static str) -> anyhow::Result<u64> {
        let mut file = self.destination.create(name)?;
        let mut transfer = ThrottledDownload::new(response, name, self.options);

        while let Some(chunk) = transfer.chunk().await? {
            file.write(&chunk)?;
        }
        file.sync()?;
        Ok(transfer.received_bytes)
    }
}
