//! The flags of `axolotl up --from-snapshot`, which [`restore`](crate::restore::from_snapshot)
//! carries out.

use std::path::PathBuf;

use clap::Args;

/// Arguments of a restart from a snapshot.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Restart from a snapshot")]
pub(crate) struct FromSnapshotArgs {
    /// Restart a chain after losing all validators, with new keys and an empty home: from a directory of `axolotl backup`, or
    /// from a snapshot file with its genesis.json as --genesis.
    #[arg(long, value_name = "PATH")]
    pub(crate) from_snapshot: Option<PathBuf>,
    /// File whose first line is the password of the backup [default: BACKUP_PASSWORD_FILE, or a prompt].
    #[arg(
        long = "password-file",
        value_name = "FILE",
        requires = "from_snapshot",
        conflicts_with = "authority_key"
    )]
    #[arg(id = "password_file")]
    pub(crate) backup_password_file: Option<PathBuf>,
    /// File with the authority key of the chain, unless the backup has it or AUTHORITY_COMMAND signs; KEY_PASSWORD_FILE decrypts it.
    #[arg(
        long = "authority-key",
        value_name = "FILE",
        requires = "from_snapshot"
    )]
    #[arg(id = "authority_key")]
    pub(crate) authority_key_file: Option<PathBuf>,
    /// Appointment of the authority key, if it is not the one in the genesis.
    #[arg(long = "appointment", value_name = "FILE", requires = "from_snapshot")]
    #[arg(id = "appointment")]
    pub(crate) authority_appointment_file: Option<PathBuf>,
    /// JSON-RPC address of an old validator or gateway; repeat for each. The restart is refused while any of them
    /// responds.
    #[arg(
        id = "old_node",
        long = "old-node",
        value_name = "URL",
        requires = "from_snapshot"
    )]
    pub(crate) old_node_rpc_urls: Vec<String>,
    /// Number of the new epoch. A second restart from one snapshot needs one above the last that the first reached.
    #[arg(
        id = "epoch",
        long = "epoch",
        value_name = "N",
        requires = "from_snapshot"
    )]
    pub(crate) new_epoch: Option<u64>,
    /// Accept the loss of all blocks after the snapshot.
    #[arg(long, requires = "from_snapshot")]
    pub(crate) accept_data_loss: bool,
}
