//! Imports a shared secret as the join token.
//!
//! A data directory of release 0.1 has such a secret in its file `join_token`, and its nodes have
//! copies of it.

use std::path::Path;

use axolotl_common::tokens::{Token, TokenDerivationKey};
use zeroize::Zeroizing;

use crate::{authority::read_if_exists, store::Store};

/// Imports the shared secret in the registry's `file`, if the store has no join token yet. Returns
/// `key` with the token that was imported now or earlier, if any.
pub fn import(
    store: &mut Store,
    key: TokenDerivationKey,
    file: &Path,
) -> anyhow::Result<TokenDerivationKey> {
    if store.join_token()?.is_none()
        && let Some(text) = read_if_exists(file)?.map(Zeroizing::new)
        && let Some(token) = Token::from_shared_secret(&text)
    {
        store.import_join_token(&token)?;
        tracing::info!(id = %token.id(), "imported a shared secret as the join token");
    }
    Ok(key.with_imported(store.imported_join_token()?))
}
