//! `axolotl snapshot`: saves the state of a chain in a file, and restores it from that file.
//!
//! [`axolotl_chain`] writes and reads the file. This module opens the chain, and removes partial
//! output if a command fails.

pub(crate) mod disk;
mod dump;
pub(crate) mod outline;
pub(crate) mod restart;
mod serve;
pub(crate) mod stopped;
pub(crate) mod volume;

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::ErrorKind,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use anyhow::{Context, bail};
use axolotl_chain::{
    Chain, ExportProgress, GenesisState, SnapshotContents, StateHistoryRetention, StorageOptions,
    verify_epochs,
};
use axolotl_client::{
    options::OutputArgs,
    output::{self, UsageError},
    table,
    wallet::store::create_exclusive,
};
use axolotl_common::SignedRecord;
use axolotl_common::{Appointment, PublicKey};
use axolotl_files::{At, FileError, sync_dir};
use axolotl_ledger::{ChainSpec, snapshot::Progress};
use axolotl_settings::SettingSources;
use axolotl_storage::{
    DataDir, DiskAccess,
    data_dir::VolumeIdentity,
    genesis_file::{GenesisHead, read_genesis},
};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::stopped::StoppedNode;
pub use self::{
    dump::DumpArgs,
    restart::{ApplyArgs, RestartCommand, SignArgs},
    serve::ServeArgs,
    volume::VolumeArgs,
};
use crate::keys::{KeyPasswordArgs, check_data_dir};

/// Arguments of `axolotl snapshot`.
#[derive(Args, Clone, Debug)]
pub struct SnapshotArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: SnapshotCommand,
}

/// What can be done with a snapshot.
#[derive(Subcommand, Clone, Debug)]
pub enum SnapshotCommand {
    /// Export a stopped node's state to a snapshot file, with the validators' proofs.
    #[command(after_help = "Examples:
  axolotl snapshot export --data-dir /var/lib/axolotl chain.snapshot
  axolotl snapshot export --data-dir /var/lib/axolotl --blocks chain.snapshot    # with all blocks and receipts")]
    Export(ExportArgs),
    /// Create a new node's data directory from a snapshot. The node gets its own key and does not vote.
    #[command(after_help = "Example:
  axolotl snapshot import --genesis genesis.json --data-dir /var/lib/axolotl chain.snapshot")]
    Import(ImportArgs),
    /// Verify that a snapshot matches what the chain's validators committed. Requires only the genesis document.
    #[command(after_help = "Examples:
  axolotl snapshot verify --genesis genesis.json chain.snapshot
  zstd -dc chain.snapshot.zst | axolotl snapshot verify --genesis genesis.json /dev/stdin")]
    Verify(VerifyArgs),
    /// Write a stopped node's state in the format of `geth dump`, to move to a new chain or another client.
    #[command(after_help = "Example:
  axolotl snapshot dump --data-dir /var/lib/axolotl state.jsonl
All blocks are replayed to find addresses and storage slots, so none may be pruned.")]
    Dump(DumpArgs),
    /// Give a running chain the old blocks that none of its nodes holds, from an old data directory or a snapshot.
    #[command(after_help = "Examples:
  axolotl snapshot serve /mnt/old-disk/axolotl
  axolotl snapshot serve backup/chain.snapshot --registry https://registry:9443 --admin-token-file token
The nodes verify every block. The command ends when they have all that this copy can give.")]
    Serve(Box<ServeArgs>),
    /// Restart a chain from a snapshot with new validators, after losing all of the old ones.
    #[command(subcommand)]
    Restart(RestartCommand),
    /// Inspect a mounted volume, for `axolotl restore --docker`.
    #[command(hide = true)]
    Volume(VolumeArgs),
}

/// Arguments of `axolotl snapshot export`.
#[derive(Args, Clone, Debug)]
pub struct ExportArgs {
    /// Output file; an existing one is replaced once the export is complete.
    #[arg(id = "file", value_name = "FILE")]
    pub snapshot_output_file: PathBuf,
    /// Data directory of the node, which must be stopped.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    password: KeyPasswordArgs,
    /// Add all blocks that the node has, with their receipts. Without them a new node fetches them from its peers.
    #[arg(id = "blocks", long = "blocks")]
    pub should_include_blocks: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `axolotl snapshot import`.
#[derive(Args, Clone, Debug)]
pub struct ImportArgs {
    /// File to read.
    pub file: PathBuf,
    /// Genesis document of the chain.
    #[arg(id = "genesis", long = "genesis", value_name = "FILE")]
    pub genesis_file: PathBuf,
    /// Data directory to create; it must be empty or not exist.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    password: KeyPasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `axolotl snapshot verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArgs {
    /// File to read.
    pub file: PathBuf,
    /// Genesis document of the chain.
    #[arg(id = "genesis", long = "genesis", value_name = "FILE")]
    pub genesis_file: PathBuf,
    /// Write the records of all epochs to this file, for `axolotl registry adopt`.
    #[arg(id = "records", long = "records", value_name = "FILE")]
    pub epoch_records_output_file: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a command on snapshots.
///
/// # Errors
/// When there is no chain, the file is invalid, or the disk fails; the message says what to do. No
/// partial output is left behind.
pub fn run(args: SnapshotArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    match args.command {
        SnapshotCommand::Export(args) => export(&args)?,
        SnapshotCommand::Import(args) => import(&args)?,
        SnapshotCommand::Verify(args) => {
            let VerifiedSnapshot {
                contents,
                epoch_records: records,
                ..
            } = verify(&args.genesis_file, &args.file)?;
            if let Some(path) = &args.epoch_records_output_file {
                let text = format!("{}\n", serde_json::to_string_pretty(&records)?);
                create_exclusive(path, text.as_bytes(), 0o644)?;
            }
            print("is valid", &args.file, &contents, &args.output, &[])?;
        }
        SnapshotCommand::Serve(args) => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(Box::pin(serve::run(*args, sources)))?;
        }
        SnapshotCommand::Dump(args) => dump::run(&args)?,
        SnapshotCommand::Restart(command) => restart::run(&command)?,
        SnapshotCommand::Volume(args) => args.run()?,
    }
    Ok(ExitCode::SUCCESS)
}

/// A snapshot that was checked against a genesis.
pub(crate) struct VerifiedSnapshot {
    pub(crate) spec: Arc<ChainSpec>,
    pub(crate) contents: SnapshotContents,
    /// Records of the epochs since the genesis.
    pub(crate) epoch_records: Vec<SignedRecord>,
}

impl VerifiedSnapshot {
    /// Checks that `key` may sign the next epoch record.
    pub(crate) fn check_authority(
        &self,
        key: PublicKey,
        appointment: Option<&Appointment>,
    ) -> anyhow::Result<()> {
        let last_record = self.epoch_records.last().map_or_else(
            || self.spec.genesis.first_epoch_record(),
            |signed| signed.record.clone(),
        );
        restart::check_authority(
            &self.spec,
            last_record.ownership.as_deref(),
            key,
            appointment,
        )
    }
}

/// Checks a snapshot against a genesis document.
fn verify(genesis: &Path, file: &Path) -> anyhow::Result<VerifiedSnapshot> {
    let (_, spec) = genesis_of(genesis)?;
    let (contents, records) = read_file(file, |file| Ok(verify_epochs(&spec, file)?))?;
    Ok(VerifiedSnapshot {
        spec,
        contents,
        epoch_records: records,
    })
}

/// Reads a genesis document. Returns its fields other than the accounts, and the chain's spec.
pub(crate) fn genesis_of(path: &Path) -> anyhow::Result<(GenesisHead, Arc<ChainSpec>)> {
    if !path.exists() {
        bail!(
            "{}: no such file; specify the genesis document of the chain with --genesis",
            path.display()
        );
    }

    let head = read_genesis(path, &env::temp_dir())
        .context("expected the genesis.json from a node's data directory, not its template")?;
    let spec = chain_spec_of(&head).with_context(|| path.display().to_string())?;
    Ok((head, spec))
}

fn chain_spec_of(head: &GenesisHead) -> anyhow::Result<Arc<ChainSpec>> {
    let document = head.document.clone();
    Ok(ChainSpec::with_state_root(document, head.state_root)?)
}

/// Reads a file with a progress bar.
pub(crate) fn read_file<T>(
    path: &Path,
    read: impl FnOnce(&mut dyn std::io::Read) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let file = File::open(path).at("open", path)?;
    let length = file.metadata().at("look at", path)?.len();
    let bar = match length {
        // A pipe has no known length.
        0 => output::spinner("reading"),
        length => output::long_bar(length),
    };

    let outcome = read(&mut bar.wrap_read(file));
    bar.finish_and_clear();
    outcome.with_context(|| path.display().to_string())
}

fn export(args: &ExportArgs) -> anyhow::Result<()> {
    check_data_dir(&args.data_dir)?;
    if args.snapshot_output_file.is_dir() {
        let why = "it is a directory; specify a file in it";
        bail!(UsageError(format!(
            "{}: {why}",
            args.snapshot_output_file.display()
        )));
    }

    let node = StoppedNode::open(&args.data_dir, &args.password)?;
    let chain = &node.chain;

    let unfinished = UnfinishedFile::beside(&args.snapshot_output_file);
    let file = unfinished.create()?;

    // The bar first shows the progress of the state, and then starts again for the older blocks.
    let bar = output::long_bar(Progress::WHOLE);
    let mut is_writing_blocks = false;
    let mut show_progress = |progress: ExportProgress| {
        if progress.written_older_block_count > 0 && !is_writing_blocks {
            is_writing_blocks = true;
            bar.reset();
            bar.set_length(chain.origin().blocks_up_to(progress.snapshot_height));
        }

        if is_writing_blocks {
            bar.set_position(progress.written_older_block_count);
        } else {
            bar.set_position(progress.state_progress.completed_share_q32);
        }
    };
    let outcome =
        chain
            .snapshots()
            .export(&mut &file, args.should_include_blocks, &mut show_progress);
    bar.finish_and_clear();
    let contents = outcome.with_context(|| args.snapshot_output_file.display().to_string())?;

    file.sync_all().at("sync", &unfinished.0)?;
    fs::rename(&unfinished.0, &args.snapshot_output_file)
        .at("rename to", &args.snapshot_output_file)?;
    sync_dir(parent(&args.snapshot_output_file))?;
    print(
        "is written",
        &args.snapshot_output_file,
        &contents,
        &args.output,
        &[],
    )
}

/// Opens the chain of a data directory that this program has locked.
pub(crate) fn open_chain(
    dir: &Path,
    spec: Arc<ChainSpec>,
    accounts: GenesisState,
    access: DiskAccess,
) -> anyhow::Result<Chain> {
    let options = StorageOptions {
        // Keep all state history. This tool does not know how much the node is configured to keep,
        // and a checkpoint would drop whatever is older than the limit given here.
        state_history: StateHistoryRetention::All,
        disk_access_mode: access,
        ..StorageOptions::default()
    };

    let bar = output::long_bar(0);
    let chain = Chain::open(dir, spec, accounts, options, &mut |replay| {
        bar.set_length(replay.total_blocks);
        bar.set_position(replay.replayed_blocks);
    });
    bar.finish_and_clear();
    Ok(chain?)
}

/// Creates the data directory of a new node from a snapshot.
fn import_into(
    data_dir: &Path,
    genesis: &Path,
    file: &Path,
    password: &KeyPasswordArgs,
) -> anyhow::Result<(SnapshotContents, VolumeIdentity)> {
    let (head, spec) = genesis_of(genesis)?;
    // Check that the snapshot can be opened before creating a directory for it.
    File::open(file).at("open", file)?;

    let incomplete_dir = IncompleteDir::new(data_dir)?;
    let dir = password.open(data_dir)?;
    dir.import_genesis(genesis, &head)?;
    let accounts = GenesisState::File(dir.genesis_path());
    let chain = open_chain(data_dir, spec, accounts, DiskAccess::ReadWrite)?;
    let contents = read_file(file, |file| Ok(chain.snapshots().import(file)?))?;

    chain.close()?;
    drop(chain);
    dir.mark_stopped()?;
    incomplete_dir.keep();
    Ok((contents, DataDir::identity(data_dir)?))
}

fn import(args: &ImportArgs) -> anyhow::Result<()> {
    let (contents, node) = import_into(
        &args.data_dir,
        &args.genesis_file,
        &args.file,
        &args.password,
    )?;
    let identity = [
        ("data_dir", args.data_dir.display().to_string()),
        ("public_key", node.public_key.to_string()),
        ("volume_id", node.volume_id.to_string()),
    ];
    print(
        "is imported",
        &args.file,
        &contents,
        &args.output,
        &identity,
    )
}

/// Returns the directory that contains `path`, which is `.` for a bare file name.
fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// A temporary file that is being written. It is removed on drop, unless it has been renamed.
struct UnfinishedFile(PathBuf);

impl UnfinishedFile {
    /// Returns the temporary file `<path>.tmp`, which is renamed to `path` once it is complete.
    fn beside(path: &Path) -> Self {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".tmp");
        Self(path.with_file_name(name))
    }

    /// Creates the file, accessible only to its owner.
    ///
    /// A leftover of an interrupted run is removed, and never opened: in a world-writable directory
    /// it may be another user's file, or a link to any file.
    fn create(&self) -> Result<File, FileError> {
        let removed = fs::remove_file(&self.0);
        if !matches!(&removed, Err(error) if error.kind() == ErrorKind::NotFound) {
            removed.at("remove", &self.0)?;
        }

        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.0)
            .at("create", &self.0)
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        warn_if_not_removed(fs::remove_file(&self.0), &self.0);
    }
}

/// A directory that is being filled. Its contents are removed on drop, unless [`Self::keep`] is
/// called.
struct IncompleteDir<'a> {
    path: &'a Path,
    /// Whether the directory already existed, empty. If so, cleanup only empties it, because it may
    /// be the mount point of a volume, which cannot be removed.
    existed_before: bool,
    is_kept: bool,
}

/// The only entry in the root of a new file system.
const LOST_AND_FOUND: &str = "lost+found";

impl<'a> IncompleteDir<'a> {
    /// Guards the directory at `path`, which must be empty or not exist.
    fn new(path: &'a Path) -> anyhow::Result<Self> {
        let entries = match user_entries(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries.at("list", path)?),
        };
        if entries.as_ref().is_some_and(|entries| !entries.is_empty()) {
            bail!(
                "{}: it is not empty; specify a new directory with --data-dir",
                path.display()
            );
        }

        Ok(Self {
            path,
            existed_before: entries.is_some(),
            is_kept: false,
        })
    }

    fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for IncompleteDir<'_> {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        if !self.existed_before {
            warn_if_not_removed(fs::remove_dir_all(self.path), self.path);
            return;
        }

        for entry in user_entries(self.path).unwrap_or_default() {
            let removed = if entry.is_dir() {
                fs::remove_dir_all(&entry)
            } else {
                fs::remove_file(&entry)
            };
            warn_if_not_removed(removed, &entry);
        }
    }
}

/// Returns the entries of a directory, except for the file system's own `lost+found`.
fn user_entries(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries: Vec<PathBuf> = entries.collect::<Result<_, _>>()?;
    entries.retain(|entry| entry.file_name().is_none_or(|name| name != LOST_AND_FOUND));
    Ok(entries)
}

fn warn_if_not_removed(removed: std::io::Result<()>, path: &Path) {
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            output::note(&format!(
                "warning: {}: it is not complete, and cannot be removed: {error}; remove it",
                path.display()
            ));
        }
        _ => {}
    }
}

/// Prints a summary of a snapshot file, followed by `extra_facts`, which are keyed by their JSON
/// field names.
fn print(
    outcome: &str,
    file: &Path,
    contents: &SnapshotContents,
    output: &OutputArgs,
    extra_facts: &[(&str, String)],
) -> anyhow::Result<()> {
    // The size of a pipe is 0.
    let bytes = fs::metadata(file).map_or(0, |meta| meta.len());
    if output.json {
        let mut document = json!({
            "file": file,
            "bytes": bytes,
            "height": contents.height,
            "block_hash": contents.block_hash,
            "state_root": contents.state_root,
            "accounts": contents.accounts,
            "slots": contents.storage_slots,
            "epochs": contents.epoch_start_block_count,
            "older_blocks": contents.older_block_count,
        });
        for (name, value) in extra_facts {
            document[*name] = Value::String(value.clone());
        }
        return output::print_json(&document);
    }

    let blocks = match contents.older_block_count {
        0 => "none; a node fetches them from its peers".to_owned(),
        number => format!("{number}, with their receipts"),
    };
    let mut facts = vec![
        ("Snapshot", format!("{} {outcome}", file.display())),
        (
            "Block",
            format!("{} {}", contents.height, contents.block_hash),
        ),
        ("State root", contents.state_root.to_string()),
        (
            "State",
            format!(
                "{} accounts, {} slots",
                contents.accounts, contents.storage_slots
            ),
        ),
        ("Older blocks", blocks),
    ];
    for (name, value) in extra_facts {
        let name = match *name {
            "data_dir" => "Data directory",
            "public_key" => "Public key",
            _ => "Volume id",
        };
        facts.push((name, value.clone()));
    }
    output::print(&table::key_value_lines(&facts))
}

#[cfg(test)]
pub(crate) mod tests;
