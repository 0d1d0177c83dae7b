//! The files that hold the join token, and the import of a shared secret, which was the join token of release 6eadb4c.

use std::{fs, path::Path};

use anyhow::ensure;
use axolotl_common::tokens::{SHARED_SECRET_LENGTHS, Token, TokenDerivationKey};
use zeroize::Zeroizing;

use crate::{
    authority::{SecretError, read_if_there, write_token},
    store::Store,
};

/// Makes a shared secret the join token: that in `shared` (`JOIN_TOKEN_FILE`), or else that in the `own` file of a migrated
/// store. Each secret is imported once, so a rotation revokes it even if its file is read-only.
pub fn import(
    store: &mut Store,
    key: TokenDerivationKey,
    own: &Path,
    shared: Option<&Path>,
) -> anyhow::Result<TokenDerivationKey> {
    let mut found = None;
    if let Some(path) = shared
        && let Some(text) = read_if_there(path)?.map(Zeroizing::new)
    {
        found = Token::from_shared_secret(&text);
        let (min, max) = SHARED_SECRET_LENGTHS.into_inner();
        ensure!(
            found.is_some() || text.parse::<Token>().is_ok(),
            "JOIN_TOKEN_FILE={}: expected a secret of {min} to {max} visible characters; delete the file to have it written",
            path.display()
        );
    }
    if found.is_none() && store.join_token()?.is_none() {
        let text = read_if_there(own)?.map(Zeroizing::new);
        found = text.and_then(|text| Token::from_shared_secret(&text));
    }
    let mut imported = store.imported_join_token()?;
    if let Some(token) = found.filter(|new| Some(new.id()) != imported.as_ref().map(Token::id)) {
        store.import_join_token(&token)?;
        tracing::info!(id = %token.id(), "imported a shared secret as the join token");
        imported = Some(token);
    }
    Ok(key.with_imported(imported))
}

/// Writes the join token to the registry's `own` file, and to `shared` if that is missing or holds the previous join token.
pub fn publish(token: &Token, own: &Path, shared: Option<&Path>) -> Result<(), SecretError> {
    let id_in = |path| {
        let text = Zeroizing::new(fs::read_to_string(path).ok()?);
        Some(Token::from_file_content(&text).ok()?.id().clone())
    };
    // First, while `own` still identifies the previous token.
    if let Some(file) = shared.filter(|file| id_in(*file).as_ref() != Some(token.id())) {
        let path = file.display();
        if file.exists() && id_in(file) != id_in(own) {
            // A node that shares the registry's environment may keep its validator token there.
            tracing::warn!(%path, "JOIN_TOKEN_FILE does not match the join token; delete the file to have it rewritten");
        } else if let Err(error) = write_token(file, token) {
            tracing::warn!(%error, "cannot update JOIN_TOKEN_FILE; give new nodes {}", own.display());
        }
    }
    write_token(own, token)
}
