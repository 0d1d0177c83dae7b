//! Settings of an external signer, which holds the authority key in place of the registry.

use std::path::PathBuf;

use axolotl_common::PublicKey;
use axolotl_registry::signing::SigningCommand;
use axolotl_settings::marks::{NonEmptyMark, SecurityMark, UnusedByLauncherMark};
use clap::Args;

use super::absolute;

/// A program that signs with the authority key.
#[derive(Clone, Debug, Default, Args)]
pub struct SigningArgs {
    /// External signer for the authority key, so that the registry stores no key file. It reads the message from
    /// standard input and writes the signature in hex to standard output.
    #[arg(
        long = "authority-command",
        env = "AUTHORITY_COMMAND",
        value_name = "PROGRAM",
        requires = "authority_public_key"
    )]
    #[arg(add = SecurityMark, add = NonEmptyMark, add = UnusedByLauncherMark::NEEDS_OVERRIDE)]
    #[arg(id = "authority_command")]
    pub authority_signing_command: Option<PathBuf>,
    /// Public key of the AUTHORITY_COMMAND signer.
    #[arg(
        long,
        env = "AUTHORITY_PUBLIC_KEY",
        value_name = "KEY",
        requires = "authority_command"
    )]
    #[arg(add = SecurityMark, add = UnusedByLauncherMark::NEEDS_OVERRIDE)]
    #[arg(value_parser = axolotl_settings::value::parsed::<PublicKey>("a public key, 64 hexadecimal digits"))]
    pub authority_public_key: Option<PublicKey>,
}

impl SigningArgs {
    /// Returns the program, if the settings name one.
    pub fn command(&self) -> Option<SigningCommand> {
        let program = self.authority_signing_command.as_deref().map(absolute)?;
        let key = self.authority_public_key?;
        Some(SigningCommand::new(program, key))
    }
}
