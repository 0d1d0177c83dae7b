//! The backup of the registry in its Kubernetes cluster, for `RUNTIME=kubernetes`.
//!
//! A volume may be lost with its machine, so the registry keeps a copy of its store and of its
//! authority key file in a Secret. A registry that starts with no chain in its store continues from
//! that copy. Nodes refuse such a registry until an operator orders a takeover, as after
//! `axolotl registry restore` (see [`StoreCopy`]). It learns from the nodes what the copy lacks.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_common::{KeyPair, tokens::TokenDerivationKey};
use axolotl_registry::{
    authority::replace,
    replica::witness,
    store::{self, Store, StoreCopy},
};
use axolotl_registry_kubernetes::{BackupFiles, read_backup};

use crate::{
    adopt::appointment_path,
    config::{Config, RuntimeKind},
};

/// Name of the store's copy in a backup.
const STORE_FILE: &str = "store.json";
/// Room for the audit trail. A Secret holds 1 MiB, and the rest of the store matters more.
const MAX_TRAIL_BYTES: usize = 128 << 10;

/// The files beside the store that a backup holds.
#[derive(Clone, Debug)]
pub(crate) struct AuthorityIdentityFiles {
    authority_key: PathBuf,
    appointment: PathBuf,
}

impl AuthorityIdentityFiles {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            authority_key: config.authority_key_file.clone(),
            appointment: appointment_path(&config.data_dir),
        }
    }

    /// Returns each file with its name in a backup and its mode.
    fn all(&self) -> [(&'static str, &Path, u32); 2] {
        [
            ("authority_key", &self.authority_key, 0o600),
            ("appointment.json", &self.appointment, 0o644),
        ]
    }

    /// Returns a backup that consists of these files and of `store`.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub(crate) fn backup_with(&self, store: StoreCopy) -> io::Result<BackupFiles> {
        let store = serde_json::to_string(&store.shortened(MAX_TRAIL_BYTES))?;
        let mut files = BackupFiles::from([(STORE_FILE.to_owned(), store)]);

        for (name, path, _) in self.all() {
            match fs::read_to_string(path) {
                Ok(content) => drop(files.insert(name.to_owned(), content)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(files)
    }

    /// Writes a backup into files and store.
    fn restore(&self, files: &BackupFiles, into: &mut Store) -> anyhow::Result<()> {
        let store = files.get(STORE_FILE).context("it contains no store")?;
        let store: StoreCopy = serde_json::from_str(store).context(STORE_FILE)?;

        for (name, path, mode) in self.all() {
            // Skip unchanged files, because a key that is mounted from elsewhere is read-only.
            if let Some(content) = files.get(name)
                && fs::read_to_string(path).ok().as_ref() != Some(content)
            {
                replace(path, mode, content.as_bytes())?;
            }
        }

        // Fill the store last: as long as it has no chain, the next start repeats the restore.
        into.fill(&store)?;
        Ok(())
    }
}

/// Opens the registry's store. In Kubernetes, a store without a chain is filled from the backup, if
/// there is one.
///
/// # Errors
/// When the store cannot be opened, or the API server does not say whether there is a backup.
/// Continuing without that answer could start a second chain.
pub(crate) async fn open_store(config: &Config) -> anyhow::Result<Store> {
    let directory = store::directory(&config.data_dir);
    ensure!(
        !witness::path(&config.data_dir).exists(),
        "DATA_DIR {} belongs to a registry whose store is in etcd; set STORE_URL, or bring the store back with `axolotl registry \
         store move --to local`",
        config.data_dir.display()
    );
    if config.runtime != RuntimeKind::Kubernetes {
        return Ok(Store::open(&directory)?);
    }

    let mut store = Store::open_any(&directory)?;
    if store.is_vacant()? {
        // Reading the backup needs no token, so a throwaway key will do.
        let tokens = TokenDerivationKey::derive(&KeyPair::generate());
        let kubernetes = &config.kubernetes;
        let options = kubernetes.options(String::new(), String::new(), tokens, Vec::new());
        let backup = read_backup(&options)
            .await
            .context("looking for the registry's in-cluster backup")?;

        if let Some(files) = backup {
            AuthorityIdentityFiles::of(config)
                .restore(&files, &mut store)
                .context("the registry's in-cluster backup")?;
            tracing::warn!(
                "this registry lost its volume and was restored from its in-cluster backup; nodes reject it until an operator \
                 runs `axolotl registry take-over`"
            );
        }
    }
    Ok(store.prepare()?)
}
