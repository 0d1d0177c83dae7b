//! The key of an owner, or an offline key. It is read from a file, or an external program signs
//! with it.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use axolotl_common::{ApprovableDecision, Approval, ChainRef, PublicKey, Signature};
use axolotl_registry::signing::{AuthorityKeyLocation, SigningCommand, SigningFault};
use clap::Args;

use super::read_key;

/// Where the signing key is.
#[derive(Args, Clone, Debug)]
pub struct KeyArgs {
    /// File with your key.
    #[arg(
        id = "key",
        long = "key",
        value_name = "FILE",
        required_unless_present = "key_command"
    )]
    signing_key_file: Option<PathBuf>,
    /// Program that signs instead, such as an HSM client: the message on standard input, the Ed25519 signature in hexadecimal on
    /// standard output.
    #[arg(
        long = "key-command",
        value_name = "PROGRAM",
        conflicts_with = "key",
        requires = "public_key"
    )]
    #[arg(id = "key_command")]
    signing_program: Option<PathBuf>,
    /// Public key of that program's signatures.
    #[arg(
        long = "public-key",
        value_name = "KEY",
        conflicts_with = "key",
        requires = "key_command"
    )]
    #[arg(id = "public_key")]
    signing_program_public_key: Option<PublicKey>,
}

impl From<PathBuf> for KeyArgs {
    fn from(file: PathBuf) -> Self {
        Self {
            signing_key_file: Some(file),
            signing_program: None,
            signing_program_public_key: None,
        }
    }
}

impl KeyArgs {
    pub(crate) fn open(&self) -> anyhow::Result<SigningKey> {
        let path = self
            .signing_program
            .clone()
            .or(self.signing_key_file.clone())
            .context("specify --key")?;
        let key = match self.signing_program_public_key {
            Some(public) => {
                AuthorityKeyLocation::Outside(SigningCommand::new(path.clone(), public))
            }
            None => AuthorityKeyLocation::Here(read_key(&path)?),
        };
        Ok(SigningKey { key, path })
    }
}

/// A key that is ready to sign.
pub(crate) struct SigningKey {
    key: AuthorityKeyLocation,
    path: PathBuf,
}

impl SigningKey {
    pub(crate) fn public(&self) -> PublicKey {
        self.key.public()
    }

    /// Returns the path of the key file, or of the program that signs.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) async fn sign(&self, message: &[u8]) -> anyhow::Result<Signature> {
        match &self.key {
            AuthorityKeyLocation::Here(key) => Ok(key.sign(message)),
            AuthorityKeyLocation::Outside(command) => {
                command.sign(message).await.map_err(|fault| {
                    anyhow!(
                        "--key-command {}: {}",
                        self.path.display(),
                        describe_fault(fault)
                    )
                })
            }
        }
    }

    /// Adds an approval to `approvals`. It replaces any earlier approval by this key, because nodes
    /// expect at most one per key.
    pub(crate) async fn approve(
        &self,
        chain: &ChainRef,
        decision: &ApprovableDecision,
        approvals: &mut Vec<Approval>,
    ) -> anyhow::Result<Approval> {
        let approval = Approval {
            signer_key: self.public(),
            signature: self.sign(&decision.sign_bytes(chain)).await?,
        };
        approvals.retain(|earlier| earlier.signer_key != approval.signer_key);
        approvals.push(approval);
        Ok(approval)
    }
}

/// Describes a fault without the names of the registry's settings.
fn describe_fault(fault: SigningFault) -> String {
    match fault {
        SigningFault::NotStarted { cause, .. } => format!("failed to start: {cause}"),
        SigningFault::Silent { seconds, .. } => format!("did not sign within {seconds} s"),
        SigningFault::Failed {
            status, complaint, ..
        } => format!("failed ({status}): {complaint:?}"),
        SigningFault::NoSignature { answer, .. } => {
            format!("returned {answer:?}, expected a signature of 128 hexadecimal digits")
        }
        SigningFault::OtherKey { .. } | SigningFault::Unsteady { .. } => {
            "does not sign with the key in --public-key".to_owned()
        }
    }
}
