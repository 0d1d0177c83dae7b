//! The admin and read tokens of a process, which a replica keeps from one role to the next.

use std::sync::Arc;

use axolotl_registry::authority::{SecretError, read_or_make_bearer_token};
use axolotl_service::rpc_access::{TokenFile, TokenFormat};
use tokio::task::JoinSet;

use crate::config::Config;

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
}
