//! Writes the files that hold the join token, and imports a shared secret as the join token.
//!
//! A shared secret is the form that the join token has in release 6eadb4c.

use std::{fs, path::Path};

use anyhow::ensure;
use axolotl_common::tokens::{SHARED_SECRET_LENGTHS, Token, TokenDerivationKey};
use zeroize::Zeroizing;

use crate::{
    authority::{SecretError, read_if_exists, write_token},
    store::Store,
};

/// Imports a shared secret as the join token, and returns `key` with the imported token, if any.
///
/// The secret comes from `shared_file` (`JOIN_TOKEN_FILE`), or else, for a migrated store, from the
/// registry's `own_file`. Each secret is imported only once, so a rotation revokes the secret even
/// if its file is read-only.
pub fn import(
    store: &mut Store,
    key: TokenDerivationKey,
    own_file: &Path,
    shared_file: Option<&Path>,
) -> anyhow::Result<TokenDerivationKey> {
    let mut candidate = None;
    if let Some(path) = shared_file
        && let Some(text) = read_if_exists(path)?.map(Zeroizing::new)
    {
        candidate = Token::from_shared_secret(&text);
        let (min, max) = SHARED_SECRET_LENGTHS.into_inner();
        ensure!(
            candidate.is_some() || text.parse::<Token>().is_ok(),
            "JOIN_TOKEN_FILE={}: expected a secret of {min} to {max} visible characters; delete the file to have it written",
            path.display()
        );
    }
    if candidate.is_none() && store.join_token()?.is_none() {
        let text = read_if_exists(own_file)?.map(Zeroizing::new);
        candidate = text.and_then(|text| Token::from_shared_secret(&text));
    }

    let mut imported = store.imported_join_token()?;
    if let Some(token) = candidate.filter(|new| Some(new.id()) != imported.as_ref().map(Token::id))
    {
        store.import_join_token(&token)?;
        tracing::info!(id = %token.id(), "imported a shared secret as the join token");
        imported = Some(token);
    }
    Ok(key.with_imported(imported))
}

/// Writes the join token to the registry's `own_file`. Also writes it to `shared_file`, if that
/// file is missing or holds the previous join token.
pub fn publish(
    token: &Token,
    own_file: &Path,
    shared_file: Option<&Path>,
) -> Result<(), SecretError> {
    let token_id_in = |path| {
        let text = Zeroizing::new(fs::read_to_string(path).ok()?);
        Some(Token::from_file_content(&text).ok()?.id().clone())
    };

    // Update the shared file first, while `own_file` still identifies the previous token.
    if let Some(file) = shared_file.filter(|file| token_id_in(*file).as_ref() != Some(token.id())) {
        let path = file.display();
        if file.exists() && token_id_in(file) != token_id_in(own_file) {
            // Do not overwrite the file: a node that shares the registry's environment may keep its
            // validator token there.
            tracing::warn!(%path, "JOIN_TOKEN_FILE does not match the join token; delete the file to have it rewritten");
        } else if let Err(error) = write_token(file, token) {
            tracing::warn!(%error, "cannot update JOIN_TOKEN_FILE; give new nodes {}", own_file.display());
        }
    }

    write_token(own_file, token)
}
