//! Backups of the registry: its store and settings, the authority key and the key's appointment, in
//! one encrypted file.
//!
//! The chain moves on after a backup is taken. Nodes therefore refuse a registry on a restored
//! store until an operator orders a takeover (see [`StoreCopy`]). The registry then learns from the
//! nodes what its store lacks.

use axolotl_common::{Appointment, KeyPair, registry_backup};
use axolotl_settings::saved::SavedSettings;
use serde::{Deserialize, Serialize};

use crate::{service::wall_ms, store::StoreCopy};

/// The JSON document of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    /// When the backup was taken, in milliseconds since 1970.
    #[serde(rename = "made_ms")]
    pub taken_at_unix_ms: u64,
    /// The appointment of the authority key, if the genesis names a different key.
    #[serde(rename = "appointment")]
    pub authority_appointment: Option<Box<Appointment>>,
    /// Everything in the store.
    pub store: StoreCopy,
    /// The settings, with the files that they name. Backups of earlier releases lack them.
    #[serde(default)]
    pub settings: Option<SavedSettings>,
}

/// Returns an encrypted backup. Encryption takes a fraction of a second and 32 MiB of memory.
pub fn encrypted(
    password: &str,
    key: Option<&KeyPair>,
    appointment: Option<Box<Appointment>>,
    store: StoreCopy,
    settings: Option<SavedSettings>,
) -> Vec<u8> {
    let contents = Contents {
        taken_at_unix_ms: wall_ms(),
        authority_appointment: appointment,
        store,
        settings,
    };
    let json = serde_json::to_vec(&contents).expect("plain data of ours is always JSON");
    registry_backup::encrypt(password, key, &json)
}
