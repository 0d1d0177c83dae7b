//! Signs with an authority key that is kept outside the registry: in a key management service, in a
//! hardware module, or on another machine.
//!
//! The operator names a program. For each signature the registry starts the program without
//! arguments, writes the message to its standard input, and reads the signature, 128 hexadecimal
//! digits, from its standard output. Every signature is verified before use. A slow or failing
//! program does not delay decisions, but they leave the registry only once they are signed
//! ([`axolotl_registry_core::AuthoritySigner`]).

use std::{path::PathBuf, process::Stdio, time::Duration};

use axolotl_common::{KeyPair, PublicKey, Signature, crypto::domain};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
    time::timeout,
};

use crate::ca::AuthorityDerivedKeys;

/// Longest time that one signature may take: many times what a service in another region needs.
pub const SIGNING_TIMEOUT: Duration = Duration::from_secs(10);
/// The read limit for standard output. It is twice the length of a signature, so that an overlong
/// answer is not truncated into a valid one.
const MAX_STDOUT_BYTES: u64 = 256;
/// The read limit for standard error: a few lines.
const MAX_STDERR_BYTES: u64 = 512;

/// Why the operator's program did not sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", prefix = "signer_")]
pub enum SigningFault {
    /// The program does not start.
    #[error("AUTHORITY_COMMAND {program}: failed to start: {cause}")]
    NotStarted {
        program: PathBuf,
        /// The system's explanation, for people.
        cause: String,
    },
    /// The program takes too long.
    #[error("AUTHORITY_COMMAND {program}: did not sign within {seconds} s")]
    Silent {
        program: PathBuf,
        /// The time that it had.
        seconds: u64,
    },
    /// The program failed.
    #[error("AUTHORITY_COMMAND {program}: failed ({status}): {complaint:?}")]
    Failed {
        program: PathBuf,
        /// How it ended.
        status: String,
        /// What it wrote to its standard error.
        complaint: String,
    },
    /// The answer is no signature.
    #[error(
        "AUTHORITY_COMMAND {program}: returned {answer:?}, expected a signature of 128 hexadecimal digits"
    )]
    NoSignature {
        program: PathBuf,
        /// The start of its answer.
        answer: String,
    },
    /// The signature is not that of the authority key.
    #[error(
        "AUTHORITY_COMMAND {program}: does not sign with the key {key} from AUTHORITY_PUBLIC_KEY"
    )]
    OtherKey {
        program: PathBuf,
        /// The authority's public key.
        key: PublicKey,
    },
    /// Two signatures over one message differ.
    #[error(
        "AUTHORITY_COMMAND {program}: signatures are not deterministic; token secrets derive from a signature, so it must \
         follow RFC 8032"
    )]
    Unsteady { program: PathBuf },
}

/// The operator's program that signs with the authority key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningCommand {
    program: PathBuf,
    authority_key: PublicKey,
}

impl SigningCommand {
    /// Creates a command for `program`, whose signatures must verify under `key`.
    pub fn new(program: PathBuf, key: PublicKey) -> Self {
        Self {
            program,
            authority_key: key,
        }
    }

    /// Returns the public half of the key.
    pub fn public(&self) -> PublicKey {
        self.authority_key
    }

    /// Has the program sign a message, and verifies the signature.
    ///
    /// # Errors
    /// When there is no valid signature in time.
    pub async fn sign(&self, message: &[u8]) -> Result<Signature, SigningFault> {
        let answer = timeout(SIGNING_TIMEOUT, self.run_program(message)).await;
        let answer = answer.unwrap_or_else(|_| {
            Err(SigningFault::Silent {
                program: self.program.clone(),
                seconds: SIGNING_TIMEOUT.as_secs(),
            })
        })?;

        let Ok(signature) = answer.parse::<Signature>() else {
            return Err(SigningFault::NoSignature {
                program: self.program.clone(),
                answer,
            });
        };
        if !self.authority_key.verify(message, &signature) {
            return Err(SigningFault::OtherKey {
                program: self.program.clone(),
                key: self.authority_key,
            });
        }
        Ok(signature)
    }

    /// Runs the program once, and returns its output. Dropping the future kills the program.
    async fn run_program(&self, message: &[u8]) -> Result<String, SigningFault> {
        let not_started = |error: std::io::Error| SigningFault::NotStarted {
            program: self.program.clone(),
            cause: error.to_string(),
        };
        let mut child = Command::new(&self.program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(not_started)?;

        let stdin = child.stdin.take();
        let send = async move {
            if let Some(mut stdin) = stdin {
                // Ignore write errors: a program that does not read the whole message cannot return
                // a valid signature.
                let _ = stdin.write_all(message).await;
            }
        };
        let answer = read_limited(child.stdout.take(), MAX_STDOUT_BYTES);
        let complaint = read_limited(child.stderr.take(), MAX_STDERR_BYTES);
        let ((), answer, complaint) = tokio::join!(send, answer, complaint);

        let status = child.wait().await.map_err(not_started)?;
        if !status.success() {
            return Err(SigningFault::Failed {
                program: self.program.clone(),
                status: status.to_string(),
                complaint,
            });
        }
        Ok(answer)
    }

    /// Returns the secrets that derive from signatures of the authority.
    ///
    /// # Errors
    /// When the program does not sign, or signs the same bytes in different ways.
    pub async fn derive(&self) -> Result<AuthorityDerivedKeys, SigningFault> {
        let token_signature = self.sign(domain::TOKEN_KEY).await?;
        if self.sign(domain::TOKEN_KEY).await? != token_signature {
            return Err(SigningFault::Unsteady {
                program: self.program.clone(),
            });
        }

        let ca_signature = self.sign(domain::CA_KEY).await?;
        Ok(AuthorityDerivedKeys::new(
            &token_signature.0,
            &ca_signature.0,
        ))
    }
}

/// Reads up to `max_bytes` of the program's output, and then closes the pipe.
async fn read_limited(pipe: Option<impl AsyncRead + Unpin>, max_bytes: u64) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // Ignore read errors: the partial output is validated like any other.
        let _ = pipe.take(max_bytes).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

/// Where the authority key is.
#[derive(Debug)]
pub enum AuthorityKeyLocation {
    /// In this process.
    Here(KeyPair),
    /// Behind the operator's program.
    Outside(SigningCommand),
}

impl AuthorityKeyLocation {
    /// Returns the public half of the key.
    pub fn public(&self) -> PublicKey {
        match self {
            Self::Here(key) => key.public(),
            Self::Outside(command) => command.public(),
        }
    }

    /// Returns the secrets that derive from signatures of the authority.
    ///
    /// # Errors
    /// When the operator's program does not sign.
    pub async fn derive(&self) -> Result<AuthorityDerivedKeys, SigningFault> {
        match self {
            Self::Here(key) => Ok(AuthorityDerivedKeys::of(key)),
            Self::Outside(command) => command.derive().await,
        }
    }
}

#[cfg(test)]
mod tests;
