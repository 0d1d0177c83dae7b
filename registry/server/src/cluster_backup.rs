//! The back-up of the registry that its cluster keeps, for `RUNTIME=kubernetes`.
//!
//! A volume may be lost with its machine. So the registry keeps a copy of its store, with the authority key as its file has
//! it, in a Secret. A start whose own store knows no chain goes on from there. Nodes refuse it until an operator has it take
//! over, as after `axolotl registry restore` (see [`StoreCopy`]); what the copy lacks it learns from them.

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

/// Name of the store's copy in a back-up.
const STORE: &str = "store.json";
/// Room for the audit trail. A Secret holds 1 MiB, and the rest of the store matters more.
const MAX_TRAIL_BYTES: usize = 128 << 10;

/// The files beside the store that a back-up holds.
#[derive(Clone, Debug)]
pub(crate) struct OwnFiles {
    authority_key: PathBuf,
    appointment: PathBuf,
}

impl OwnFiles {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            authority_key: config.authority_key_file.clone(),
            appointment: appointment_path(&config.data_dir),
        }
    }

    /// Returns each file with its name in a back-up and its mode.
    fn all(&self) -> [(&'static str, &Path, u32); 2] {
        [
            ("authority_key", &self.authority_key, 0o600),
            ("appointment.json", &self.appointment, 0o644),
        ]
    }

    /// Returns the back-up with this copy of the store.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub(crate) fn with(&self, store: StoreCopy) -> io::Result<BackupFiles> {
        let store = serde_json::to_string(&store.shortened(MAX_TRAIL_BYTES))?;
        let mut files = BackupFiles::from([(STORE.to_owned(), store)]);
        for (name, path, _) in self.all() {
            match fs::read_to_string(path) {
                Ok(content) => drop(files.insert(name.to_owned(), content)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(files)
    }

    /// Writes a back-up into files and store.
    fn restore(&self, files: &BackupFiles, into: &mut Store) -> anyhow::Result<()> {
        let store = files.get(STORE).context("it contains no store")?;
        let store: StoreCopy = serde_json::from_str(store).context(STORE)?;
        for (name, path, mode) in self.all() {
            // A key that is mounted from elsewhere cannot be written, and need not be.
            if let Some(content) = files.get(name)
                && fs::read_to_string(path).ok().as_ref() != Some(content)
            {
                replace(path, mode, content.as_bytes())?;
            }
        }
        // The store comes last: until it knows a chain, the next start begins again.
        into.fill(&store)?;
        Ok(())
    }
}

/// Opens the registry's store. In a cluster, one that knows no chain is filled from the back-up, if there is one.
///
/// # Errors
/// When the store cannot be opened, or the API server does not say whether there is a back-up: a second chain must not begin.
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
        // Reading takes no token.
        let tokens = TokenDerivationKey::derive(&KeyPair::generate());
        let kubernetes = &config.kubernetes;
        let options = kubernetes.options(String::new(), String::new(), tokens, Vec::new());
        let found = read_backup(&options).await;
        let found = found.context("looking for the registry's in-cluster backup")?;
        if let Some(files) = found {
            let restored = OwnFiles::of(config).restore(&files, &mut store);
            restored.context("the registry's in-cluster backup")?;
            tracing::warn!(
                "this registry lost its volume and was restored from its in-cluster backup; nodes reject it until an operator \
                 runs `axolotl registry take-over`"
            );
        }
    }
    Ok(store.prepare()?)
}
