//! Copies the whole parts of a running chain into its archive: genesis, registry and bases.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axolotl_archive::{Archive, ArchiveError, Base, Store};
use axolotl_chain::{SnapshotContents, Timeline};
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{
    Hash,
    registry_api::{ArchiveProgress, BackupSummary, MembershipResponse},
    registry_backup,
};
use axolotl_ledger::ChainSpec;
use axolotl_service::password::Password;

use super::{
    TakeArgs,
    single::{CHAIN, GENESIS},
    source::{self, OTHER_PASSWORD, Transfer},
};

/// An open archive and its chain. Its calls block their thread.
pub(super) struct Session {
    pub(super) archive: Arc<Archive>,
    pub(super) spec: Arc<ChainSpec>,
    pub(super) registry: RegistryClient,
    pub(super) options: TakeArgs,
    password: Password,
}

/// A base that was just stored.
pub(super) struct NewBase {
    pub(super) base: Base,
    pub(super) contents: SnapshotContents,
    pub(super) summary: BackupSummary,
}

impl Session {
    /// Opens the chain's archive, or starts one.
    pub(super) async fn open(
        registry: RegistryClient,
        store: Store,
        password: Password,
        options: TakeArgs,
    ) -> anyhow::Result<Self> {
        let spec = source::spec(&registry).await?;
        if !Archive::exists(&store)? {
            // A mistyped password must not become that of the archive.
            registry_backup(&registry, &password).await?;
        }
        let archive = Archive::create(store, &password, spec.chain.genesis)?;
        if !archive.has_genesis()? {
            let mut document = Transfer::new(registry.get("/genesis").await?, GENESIS, &options);
            archive.put_genesis(&mut document.reader(100))??;
        }
        Ok(Self {
            archive: archive.into(),
            spec,
            registry,
            options,
            password,
        })
    }

    /// Reports how far the archive reaches. If the whole site is an old copy, this is the only evidence against it.
    pub(super) async fn report_end(&self) -> anyhow::Result<()> {
        let chain: MembershipResponse = self.registry.read("/membership").await?;
        let found = Some(self.archive.end(chain.epoch.unwrap_or_default())?);
        let progress = ArchiveProgress {
            found,
            ..Default::default()
        };
        self.registry
            .whole(self.registry.post("/backup/progress", &progress).await?)
            .await?;
        Ok(())
    }

    /// Stores the registry's backup; returns whether it has the authority key.
    pub(super) async fn save_registry(&self, timeline: Timeline) -> anyhow::Result<bool> {
        let (backup, has_key) = registry_backup(&self.registry, &self.password).await?;
        let chain: MembershipResponse = self.registry.read("/membership").await?;
        ensure!(
            chain.genesis_hash == Some(self.archive.genesis()),
            "the registry now runs another chain"
        );
        self.archive.put_registry(timeline, &backup)?;
        Ok(has_key)
    }

    /// Stores a base.
    pub(super) async fn take_base(&self) -> anyhow::Result<NewBase> {
        match Box::pin(self.upload_base()).await {
            Err(error) if matches!(error.downcast_ref(), Some(ArchiveError::PartsTooSmall)) => {
                output::note(&format!(
                    "warning: {error}; starting again with larger parts"
                ));
                Box::pin(self.upload_base()).await
            }
            taken => taken,
        }
    }

    async fn upload_base(&self) -> anyhow::Result<NewBase> {
        let options = &self.options;
        let keep = async |snapshot| {
            let mut snapshot = Transfer::new(snapshot, CHAIN, options);
            let stored = self
                .archive
                .put_base(&self.spec, &mut snapshot.reader(options.cpu_percent))?;
            Ok((stored.context(CHAIN)?, snapshot.bytes))
        };
        let (source, ((base, contents), bytes)) =
            source::snapshot(&self.registry, options, keep).await?;
        let summary = BackupSummary {
            height: contents.height,
            state_root: Hash(contents.state_root.0),
            state_only: false,
            source,
            bytes,
        };
        Ok(NewBase {
            base,
            contents,
            summary,
        })
    }

    /// Applies `--keep` after a new base. A failure is a warning, since the backup is done.
    pub(super) fn retain(&self, new: &Base) {
        let line = &new.holdings.position.timelines;
        if let Some(Err(error)) = self
            .options
            .keep
            .map(|keep| self.archive.retain(line, keep))
        {
            output::note(&format!("warning: older backups are kept: {error}"));
        }
    }
}

/// Returns the registry's backup if the password opens it, and whether it has the authority key.
async fn registry_backup(
    registry: &RegistryClient,
    password: &Password,
) -> anyhow::Result<(Vec<u8>, bool)> {
    let backup = registry
        .whole(source::own_backup(registry, Some(password)).await?)
        .await?
        .body;
    let (key, _) = registry_backup::decrypt(password, &backup)
        .ok()
        .context(OTHER_PASSWORD)?;
    Ok((backup, key.is_some()))
}
