//! Writes a single backup as release 0.7 did. No command writes them any more, but users have them.

use std::{
    fs::{self, File},
    path::Path,
};

use anyhow::Context;
use axolotl_chain::verify_epochs;
use axolotl_client::registry::RegistryClient;
use axolotl_common::{
    Hash, Height, TimelineAncestry,
    registry_api::{BackupSource, RegistryBackupRequest},
};
use axolotl_ledger::ChainSpec;
use axolotl_service::{control_socket, password};
use axolotl_storage::genesis_file::read_genesis;
use serde_json::json;

use super::shell::{COMMAND, Shell};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holds {
    /// The state, and the blocks of the node that has the most.
    AllBlocks,
    StateOnly,
}

#[derive(Debug)]
pub(crate) struct WrittenBackup {
    pub(crate) path: String,
    pub(crate) height: Height,
}

impl Shell {
    /// Adds a single backup of the running chain to a directory. It is dated after those that the
    /// directory has, and its path is as it is typed in this shell.
    pub(crate) async fn single_backup(
        &self,
        directory: &str,
        holds: Holds,
    ) -> anyhow::Result<WrittenBackup> {
        let target = self.path(directory);
        let entries = fs::read_dir(&target).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().display().to_string());
        let minutes = names.filter_map(|name| {
            let minute = name.strip_prefix("axolotl-20260101T00")?.get(..2)?;
            minute.parse::<u8>().ok()
        });
        let time = format!("2026-01-01T00:{:02}:00Z", minutes.max().unwrap_or(0) + 1);

        let registry = self.path("chain/registry");
        let backup = write(&registry, &self.path("pass"), &target, &time, holds).await?;
        let path = format!("{directory}/{}", backup.path);
        println!("# as release 0.7: {path}, up to block {}", backup.height);
        Ok(WrittenBackup { path, ..backup })
    }
}

/// Backs up the chain of the registry that runs on `registry_data`. `time` has the form
/// `2026-01-01T03:00:00Z`. The returned path is relative to `directory`.
pub(crate) async fn write(
    registry_data: &Path,
    password_file: &Path,
    directory: &Path,
    time: &str,
    holds: Holds,
) -> anyhow::Result<WrittenBackup> {
    let socket = control_socket::find(registry_data)?;
    let registry = RegistryClient::on_socket(socket)?.with_timeout(COMMAND);
    let sources: Vec<BackupSource> = registry.read("/backup/sources").await?;
    let source = sources.iter().min_by_key(|node| node.oldest_held_block);
    let source = &source.context("no node can be backed up")?.node;

    let state_only = holds == Holds::StateOnly;
    let request = RegistryBackupRequest {
        password: Some(password::read(password_file)?.to_string()),
    };
    let store = registry.post("/backup/registry", &request).await?;
    let has_key = store.headers()["axolotl-has-authority-key"] == "true";
    let store = store.bytes().await?;
    let genesis = registry.get("/genesis").await?.bytes().await?;
    let snapshot = format!("/nodes/{source}/snapshot?state_only={state_only}&cpu_percent=100");
    let snapshot = registry.get(&snapshot).await?.bytes().await?;

    // The backup gets its name only when it is complete.
    fs::create_dir_all(directory)?;
    File::create(directory.join(".axolotl-lock"))?;
    let partial = tempfile::tempdir_in(directory)?;
    let file = |name: &str| partial.path().join(name);
    fs::write(file("registry.backup"), &store)?;
    fs::write(file("genesis.json"), &genesis)?;
    fs::write(file("chain.snapshot"), &snapshot)?;

    let head = read_genesis(&file("genesis.json"), directory)?;
    let spec = ChainSpec::with_state_root(head.document, head.state_root)?;
    let (contents, records) = verify_epochs(&spec, &mut File::open(file("chain.snapshot"))?)?;
    let mut timelines = TimelineAncestry::default();
    for signed in &records {
        timelines.note_record(&spec.chain, &signed.record);
    }

    let name = format!("axolotl-{}", time.replace(['-', ':'], ""));
    let manifest = json!({
        "name": name,
        "time": time.replace('Z', ".000Z"),
        "chain_id": spec.chain.id.0,
        "genesis_hash": spec.chain.genesis_hash,
        "height": contents.height,
        "state_root": Hash(contents.state_root.0),
        "state_only": state_only,
        "source": source,
        "bytes": store.len() + genesis.len() + snapshot.len(),
        "oldest_block": contents.oldest_block(),
        "timelines": timelines,
        "accounts": contents.accounts,
        "slots": contents.storage_slots,
        "has_authority_key": has_key,
    });
    fs::write(file("manifest.json"), format!("{manifest:#}\n"))?;
    fs::rename(partial.keep(), directory.join(&name))?;

    Ok(WrittenBackup {
        path: name,
        height: contents.height,
    })
}
