//! `axolotl keys`: the identity in a node's data directory.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail};
use axolotl_client::{options::OutputArgs, output, password::PasswordArgs, table};
use axolotl_common::{NodeId, key_file};
use axolotl_files::write_atomic;
use axolotl_service::{password::read_key_password, user_file};
use axolotl_storage::{
    DataDir,
    data_dir::{CONFLICT_RECORD, VolumeIdentity},
};
use clap::{Args, Subcommand};
use serde_json::json;
use zeroize::Zeroizing;

/// Arguments of `axolotl keys`.
#[derive(Args, Clone, Debug)]
pub struct KeysArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: KeysCommand,
}

/// What can be done with a node's key.
#[derive(Subcommand, Clone, Debug)]
pub enum KeysCommand {
    /// Create a data directory with a new key, before the node's first start.
    #[command(after_help = "Example, on each machine of a manually configured chain:
  axolotl keys init --data-dir /var/lib/axolotl
Pass the printed lines to `axolotl genesis make`.")]
    Init(DirArgs),
    /// Show a data directory's public key, peer ID and volume ID.
    #[command(after_help = "Examples:
  axolotl keys show --data-dir /var/lib/axolotl
  docker exec node1 axolotl keys show      # DATA_DIR is set there")]
    Show(DirArgs),
    /// Encrypt a key with a password, while its node or registry is stopped.
    #[command(after_help = "Examples:
  axolotl keys encrypt --data-dir /var/lib/axolotl --password-file /etc/axolotl/key.pass
  axolotl keys encrypt --key-file .axolotl/registry/authority_key
The node or registry then reads the password from the file in KEY_PASSWORD_FILE.")]
    Encrypt(ChangeArgs),
    /// Decrypt a key, while its node or registry is stopped.
    #[command(after_help = "Example:
  axolotl keys decrypt --data-dir /var/lib/axolotl --password-file /etc/axolotl/key.pass")]
    Decrypt(ChangeArgs),
    /// Move a stopped node's chain to a new data directory with a new key.
    ///
    /// When started from the new directory, the node joins with the new key, and the registry replaces the old key in
    /// the validator set. The old directory keeps the old key and its signing history. Rotate one validator at a time.
    #[command(after_help = "Example, with a registry:
  systemctl stop axolotl-node
  axolotl keys rotate --data-dir /var/lib/axolotl/data /var/lib/axolotl/data2
  systemctl start axolotl-node              # with DATA_DIR=/var/lib/axolotl/data2
  axolotl nodes approve node5      # on the registry's machine, with the label that `axolotl status` shows
Remove the old directory when the new key votes.")]
    Rotate(RotateArgs),
}

/// Arguments of `rotate`.
#[derive(Args, Clone, Debug)]
pub struct RotateArgs {
    /// Data directory to create, on the same file system as the old one.
    #[arg(id = "new_dir", value_name = "NEW_DIR")]
    pub new_data_dir: PathBuf,
    /// Data directory of the stopped node.
    #[arg(
        long = "data-dir",
        env = "DATA_DIR",
        default_value = "data",
        value_name = "DIR"
    )]
    #[arg(id = "data_dir")]
    pub old_data_dir: PathBuf,
    #[command(flatten)]
    password: KeyPasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `encrypt` and `decrypt`.
#[derive(Args, Clone, Debug)]
pub struct ChangeArgs {
    /// Data directory of the node.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Key file to use instead of the node's: a registry's authority key or an offline key.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
}

/// The password of a node's key, for commands that use its data directory as the node does.
#[derive(Args, Clone, Debug, Default)]
pub struct KeyPasswordArgs {
    /// File whose first line is the password of the node's key, if it is encrypted.
    #[arg(long, env = "KEY_PASSWORD_FILE", value_name = "FILE")]
    pub key_password_file: Option<PathBuf>,
}

impl KeyPasswordArgs {
    /// Opens and locks a data directory.
    pub(crate) fn open(&self, dir: &Path) -> anyhow::Result<DataDir> {
        let password = read_key_password(self.key_password_file.as_deref())?;
        let password = password.as_ref().map(|password| password.as_str());
        Ok(DataDir::open_with(dir, password)?)
    }

    /// Opens the data directory of a stopped node read-only.
    pub(crate) fn inspect(&self, dir: &Path) -> anyhow::Result<DataDir> {
        let password = read_key_password(self.key_password_file.as_deref())?;
        let password = password.as_ref().map(|password| password.as_str());
        Ok(DataDir::inspect(dir, password)?)
    }
}

/// Arguments of `init` and `show`.
#[derive(Args, Clone, Debug)]
pub struct DirArgs {
    /// Data directory of the node.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Label of the node, for the line that `genesis make` takes.
    #[arg(long, env = "NODE_ID", value_name = "LABEL")]
    pub node_id: Option<NodeId>,
    #[command(flatten)]
    password: KeyPasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a command on keys. The private key is never shown.
///
/// # Errors
/// When the directory is not in the state that the command needs; the message says what to do.
pub fn run(args: KeysArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        KeysCommand::Init(args) => {
            if is_data_dir(&args.data_dir)? {
                bail!(
                    "{} is a data directory already; `axolotl keys show` shows its key",
                    args.data_dir.display()
                );
            }

            // Opening the directory creates the key. Drop the handle at once, to release its lock
            // before the identity is read.
            drop(args.password.open(&args.data_dir)?);
            show(&args)?;
        }
        KeysCommand::Show(args) => {
            check_data_dir(&args.data_dir)?;
            show(&args)?;
        }
        KeysCommand::Encrypt(args) => change_encryption(&args, KeyFileChange::Encrypt)?,
        KeysCommand::Decrypt(args) => change_encryption(&args, KeyFileChange::Decrypt)?,
        KeysCommand::Rotate(args) => rotate(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn rotate(args: &RotateArgs) -> anyhow::Result<()> {
    check_data_dir(&args.old_data_dir)?;
    if is_data_dir(&args.new_data_dir)? {
        bail!(
            "{}: it is already a data directory; specify a new one",
            args.new_data_dir.display()
        );
    }

    let old = args.password.open(&args.old_data_dir)?;
    if old.record(CONFLICT_RECORD)?.is_some() {
        bail!(
            "{}: its chain contradicts a record of the authority; see `axolotl conflict show`",
            args.old_data_dir.display()
        );
    }

    let new = args.password.open(&args.new_data_dir)?;
    old.copy_genesis_to(&new)?;
    old.move_chain_to(&new)?;
    new.mark_stopped()?;

    let old_key = old.key().public();
    let new_key = new.key().public();
    if args.output.json {
        return output::print_json(&json!({
            "data_dir": args.new_data_dir,
            "public_key": new_key,
            "volume_id": new.volume_id(),
            "old_public_key": old_key,
        }));
    }
    output::print(&table::key_value_lines(&[
        ("Data directory", args.new_data_dir.display().to_string()),
        ("Public key", new_key.to_string()),
        ("Old key", old_key.to_string()),
    ]))
}

/// What is done with the file of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyFileChange {
    Encrypt,
    Decrypt,
}

fn change_encryption(args: &ChangeArgs, change: KeyFileChange) -> anyhow::Result<()> {
    let path = match &args.key_file {
        Some(path) => path.clone(),
        None => {
            check_data_dir(&args.data_dir)?;
            args.data_dir.join("node.key")
        }
    };
    let name = || path.display().to_string();

    let text = Zeroizing::new(user_file::read(&path).with_context(name)?);
    match (key_file::is_encrypted(&text), change) {
        (true, KeyFileChange::Encrypt) => bail!(
            "{}: the key is encrypted already; decrypt it first to change its password",
            name()
        ),
        (false, KeyFileChange::Decrypt) => bail!("{}: the key is not encrypted", name()),
        _ => {}
    }

    let password = match change {
        KeyFileChange::Encrypt => args.password.new_password(&name())?,
        KeyFileChange::Decrypt => args.password.existing(&name())?,
    };
    let (old_password, new_password) = match change {
        KeyFileChange::Encrypt => (None, Some(password.as_str())),
        KeyFileChange::Decrypt => (Some(password.as_str()), None),
    };

    let public = if args.key_file.is_some() {
        let key = key_file::read(&text, old_password).with_context(name)?;
        write_atomic(&path, key_file::write(&key, new_password).as_bytes())?;
        key.public()
    } else {
        DataDir::change_key_password(&args.data_dir, old_password, new_password)?.public_key
    };

    output::print(&match change {
        KeyFileChange::Encrypt => format!(
            "{}: the key {public} is encrypted now. Name the file with its password in KEY_PASSWORD_FILE, and keep a \
             copy of the password: without it the key is lost.\n",
            name()
        ),
        KeyFileChange::Decrypt => format!("{}: the key {public} is in clear now.\n", name()),
    })
}

/// Checks that a directory holds a node's data.
pub(crate) fn check_data_dir(dir: &Path) -> anyhow::Result<()> {
    if !is_data_dir(dir)? {
        bail!(
            "{} is not a node's data directory: specify one with --data-dir, or create one with `axolotl keys init`",
            dir.display()
        );
    }
    Ok(())
}

/// Returns whether a directory holds a node's data. An unreadable directory is an error.
fn is_data_dir(dir: &Path) -> anyhow::Result<bool> {
    let version = dir.join("version");
    match version.try_exists() {
        Err(error) if error.kind() != ErrorKind::NotADirectory => {
            Err(error).with_context(|| format!("cannot inspect {}", version.display()))
        }
        exists => Ok(exists.unwrap_or(false)),
    }
}

fn show(args: &DirArgs) -> anyhow::Result<()> {
    let VolumeIdentity {
        volume_id,
        public_key,
    } = DataDir::identity(&args.data_dir)?;
    let label = match &args.node_id {
        Some(label) => Some(label.clone()),
        None => DataDir::label_in(&args.data_dir)?,
    };

    if args.output.json {
        return output::print_json(&json!({
            "data_dir": args.data_dir,
            "node_id": label,
            "public_key": public_key,
            "peer_id": public_key.peer_id(),
            "volume_id": volume_id,
        }));
    }

    let genesis_label = label
        .as_ref()
        .map_or("NODE_ID".to_owned(), ToString::to_string);
    output::print(&table::key_value_lines(&[
        ("Data directory", args.data_dir.display().to_string()),
        (
            "Label",
            label.map_or("none yet".to_owned(), |label| label.to_string()),
        ),
        ("Public key", public_key.to_string()),
        ("Peer id", public_key.peer_id()),
        ("Volume id", volume_id.to_string()),
        (
            "For a genesis",
            format!("--validator {genesis_label},{public_key},{volume_id}"),
        ),
    ]))
}
