//! Creates and opens the keys of archives, so that a scheduled backup needs no password.
//!
//! This must not become a way to decrypt other files that have the same password. So the answer is
//! never the plaintext, only a key of this chain that was parsed from it. That key opens the
//! archive's objects, but the registry's backup among them is encrypted with the password again.

use std::sync::Arc;

use axolotl_archive_key::{ArchiveKey, WORK_FACTOR, mistaken_line};
use axolotl_common::{
    Hash,
    registry_api::{ArchiveKeyRequest, ArchiveKeyResponse, Problem},
};
use axum::{Json, extract::State};
use tokio::task::spawn_blocking;

use super::{ApiError, ApiState, OperatorCall, RequestFault};

/// Create or open the key of an archive, with BACKUP_PASSWORD_FILE
///
/// The key opens the chain in that archive, but not the registry's backup. A limited token does not get the key of a
/// continuous backup.
#[utoipa::path(
    post, path = "/backup/key", operation_id = "backup_key", tag = "operator", security(("admin" = [])),
    request_body = ArchiveKeyRequest,
    responses(
        (status = 200, body = ArchiveKeyResponse),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "the chain is still forming"),
        (status = 409, body = Problem, description = "the registry has no password, or does not open this key"),
        (status = 422, body = Problem, description = "the body is invalid"),
    )
)]
pub(in crate::http) async fn archive_key(
    State(api): State<ApiState>,
    call: OperatorCall,
) -> Result<Json<ArchiveKeyResponse>, ApiError> {
    let request: ArchiveKeyRequest = call.json()?;
    let stored = request.locked_hex.map(hex::decode).transpose();
    let stored = stored.map_err(|error| RequestFault::BadField {
        detail: format!("locked_hex: {error}"),
    })?;
    let password = api.backups.password()?;

    let (genesis, continuous_archives) = api
        .registry
        .with_core(|core, _| {
            let chain = core.state().membership.chain();
            let genesis = chain.map(|chain| chain.genesis_document.hash());
            (genesis, core.views().archives())
        })
        .await?;
    let genesis = genesis.ok_or(RequestFault::NoGenesis)?;

    let permit = Arc::clone(&api.backups.encryption_permit)
        .acquire_owned()
        .await;
    let opened = spawn_blocking(move || {
        let _permit = permit;
        match stored {
            Some(file) => open(&file, &password, genesis).map(|key| (key, file)),
            None => create(&password, genesis),
        }
    });
    let (key, file) = opened.await.map_err(|_| RequestFault::Ending)??;

    // What an archiver reads from its archive can stop the site, and a limited token must not be
    // able to forge that.
    let is_continuous = continuous_archives
        .iter()
        .any(|archive| archive.encryption_key_fingerprint == key.fingerprint());
    if is_continuous && call.has_limited_token() {
        return Err(refusal(
            "a limited token does not open the archive of a continuous backup; pass --password-file",
        )
        .into());
    }

    Ok(Json(ArchiveKeyResponse {
        locked_hex: hex::encode(file),
        key: key.to_text().as_str().to_owned(),
    }))
}

/// Returns a new key, and its file.
fn create(password: &str, genesis: Hash) -> Result<(ArchiveKey, Vec<u8>), RequestFault> {
    if let Some(form) = mistaken_line(password) {
        return Err(RequestFault::BackupSetting {
            setting: "BACKUP_PASSWORD_FILE",
            detail: format!("its first line is {form}; put the secret itself on the first line"),
        });
    }

    let key = ArchiveKey::generate(genesis);
    let file = key.lock(password);
    Ok((key, file))
}

/// Opens a key of this chain. Every failure gets the same answer, which says nothing of the file.
fn open(file: &[u8], password: &str, genesis: Hash) -> Result<ArchiveKey, RequestFault> {
    ArchiveKey::unlock(file, password, WORK_FACTOR)
        .ok()
        .filter(|key| key.genesis_hash == genesis)
        .ok_or_else(|| {
            refusal(
                "the registry cannot open this archive, which has another password or chain, or a damaged key.age. Back up to a \
                 new directory, or pass --password-file to learn the cause",
            )
        })
}

fn refusal(detail: &str) -> RequestFault {
    RequestFault::ArchiveKeyRefused {
        detail: detail.to_owned(),
    }
}
