//! `axolotl registry adopt`: builds a new registry store for an existing chain.

use std::path::PathBuf;

use anyhow::bail;
use axolotl_registry_server::{
    adopt::{AuthorityProofFiles, adopt, adopt_with_external_signer},
    config::SigningArgs,
};
use axolotl_service::password;
use clap::Args;

/// Arguments of `adopt`.
#[derive(Debug, Args)]
pub struct AdoptArgs {
    /// Genesis document of the chain; every node keeps it as genesis.json.
    #[arg(id = "genesis", value_name = "GENESIS", long = "genesis")]
    pub genesis_file: PathBuf,
    /// Backup of the authority key, or a new key appointed by the owners or offline keys.
    #[arg(long = "authority-key", required_unless_present = "authority_command")]
    #[arg(id = "authority_key", value_name = "AUTHORITY_KEY")]
    pub authority_key_input_file: Option<PathBuf>,
    /// Appointment of a new authority key, from `axolotl owner appoint` or `axolotl authority appoint`.
    #[arg(id = "appointment", value_name = "APPOINTMENT", long = "appointment")]
    pub authority_appointment_file: Option<PathBuf>,
    /// Restart record from `axolotl snapshot restart`, if the chain was restarted from a snapshot.
    #[arg(id = "restart", value_name = "RESTART", long = "restart")]
    pub restart_record_file: Option<PathBuf>,
    /// Epoch records from `axolotl snapshot verify --records`. Without them, the registry learns each epoch from those
    /// of its validators that are still running.
    #[arg(id = "records", value_name = "RECORDS", long = "records")]
    pub epoch_records_file: Option<PathBuf>,
    /// Registry data directory: empty, or created with this authority key and not used for another chain.
    #[arg(long, env = "DATA_DIR", default_value = "registry-data")]
    pub data_dir: PathBuf,
    /// Where `serve` will look for the authority key [default: <DATA_DIR>/authority_key].
    #[arg(long = "authority-key-file", env = "AUTHORITY_KEY_FILE")]
    #[arg(id = "authority_key_file", value_name = "AUTHORITY_KEY_FILE")]
    pub authority_key_destination_file: Option<PathBuf>,
    /// File whose first line is the password of the authority key, if it is encrypted.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    pub key_password_file: Option<PathBuf>,
    /// The authority key behind a program.
    #[command(flatten)]
    pub authority_signing_program: SigningArgs,
}

impl AdoptArgs {
    /// Returns the file of the authority key.
    pub fn key_path(&self) -> PathBuf {
        self.authority_key_destination_file
            .clone()
            .unwrap_or_else(|| self.data_dir.join("authority_key"))
    }
}

/// Creates the store, and returns the text to print.
pub(super) fn run(args: &AdoptArgs) -> anyhow::Result<String> {
    let password = password::read_key_password(args.key_password_file.as_deref())?;
    let data_dir = &args.data_dir;
    let credentials = AuthorityProofFiles {
        appointment_file: args.authority_appointment_file.as_deref(),
        epoch_records_file: args.epoch_records_file.as_deref(),
        restart_record_file: args.restart_record_file.as_deref(),
    };

    let document = match (
        args.authority_signing_program.command(),
        &args.authority_key_input_file,
    ) {
        (Some(command), _) => {
            adopt_with_external_signer(data_dir, &args.genesis_file, command.public(), credentials)?
        }
        (None, Some(key)) => adopt(
            data_dir,
            &args.key_path(),
            &args.genesis_file,
            key,
            credentials,
            password.as_ref().map(|password| password.as_str()),
        )?,
        (None, None) => bail!("specify the authority key with --authority-key"),
    };

    Ok(format!(
        "{} now holds a store for chain {} (genesis {}); start it with `axolotl registry serve`\n",
        args.data_dir.display(),
        document.chain().id,
        document.hash()
    ))
}
