//! The admin and read tokens of a process, which a replica keeps from one role to the next.

use std::{path::Path, sync::Arc};

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_registry::{
    authority::{SecretError, read_if_exists, read_or_make_bearer_token, replace},
    replica,
};
use axolotl_service::rpc_access::{TokenFile, TokenFormat};
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;

use crate::config::Config;

/// The read token in the data directory, which serves unless `READ_TOKEN_FILE` is set.
pub(super) const DEFAULT_READ_TOKEN_FILE: &str = "read_token";
/// Tells a derived read token from a secret of the operator's.
const DERIVED_PREFIX: &str = "derived-";

/// Tokens that are reloaded from their files until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct AccessTokens {
    pub(crate) admin: TokenFile,
    pub(crate) read: Option<TokenFile>,
    _reload_tasks: Arc<JoinSet<()>>,
}

impl AccessTokens {
    /// Starts the tasks that reload the tokens when their files change.
    pub(crate) fn follow(admin: TokenFile, read: Option<TokenFile>) -> Self {
        let files = read.iter().chain([&admin]).cloned();
        Self {
            _reload_tasks: Arc::new(files.map(TokenFile::follow).collect()),
            admin,
            read,
        }
    }

    /// Follows the files of a single registry, and creates those that are missing.
    pub(super) fn open(config: &Config) -> Result<Self, SecretError> {
        let admin = read_or_make_bearer_token(&config.admin_token_file, TokenFormat::Admin)?;
        let read = config
            .read_token_file
            .as_deref()
            .map(|file| read_or_make_bearer_token(file, TokenFormat::Plain));
        Ok(Self::follow(admin, read.transpose()?))
    }

    /// Adds `<DATA_DIR>/read_token`, unless `READ_TOKEN_FILE` names another file.
    ///
    /// Its secret is derived from the authority key, so that all replicas and a restored registry
    /// accept the copies that gateways hold.
    pub(crate) fn or_default_read_token(self, config: &Config, key: &TokenDerivationKey) -> Self {
        if self.read.is_some() {
            return self;
        }

        let file = config.data_dir.join(DEFAULT_READ_TOKEN_FILE);
        let created = write_derived_read_token(&file, key);

        // A full disk must not keep the registry from healing the chain.
        match created.and_then(|()| read_or_make_bearer_token(&file, TokenFormat::Plain)) {
            Ok(read) => Self::follow(self.admin, Some(read)),
            Err(error) => {
                tracing::warn!(%error, "no read token until the next start; other machines need the admin token");
                self
            }
        }
    }
}

/// Writes the read token of `key`, unless the operator has put another secret into the file. The
/// token of an earlier authority key is replaced, since a thief of that key can derive it.
fn write_derived_read_token(file: &Path, key: &TokenDerivationKey) -> Result<(), SecretError> {
    let secret = Sha256::new()
        .chain_update("axolotl read token")
        .chain_update(replica::secret(key).reveal());
    let token = format!("{DERIVED_PREFIX}{}", hex::encode(secret.finalize()));

    let is_outdated = |held: String| {
        held.starts_with(DERIVED_PREFIX) && held.len() == token.len() && held != token
    };
    if read_if_exists(file)?.is_none_or(is_outdated) {
        replace(file, 0o400, token.as_bytes())?;
    }
    Ok(())
}
