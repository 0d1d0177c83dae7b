//! Back-ups of the registry: its store and settings, the authority key and the key's appointment, in one encrypted file.
//!
//! A back-up is as old as its file, and the chain goes on. A registry on a restored store is refused by the nodes until an
//! operator has it take over (see [`StoreCopy`]); what it lacks it learns from them.

use axolotl_common::{Appointment, KeyPair, registry_backup};
use axolotl_settings::saved::SavedSettings;
use serde::{Deserialize, Serialize};

use crate::{service::wall_ms, store::StoreCopy};

/// The JSON document of a back-up.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    /// Wall clock, milliseconds since 1970.
    pub made_ms: u64,
    /// Appointment of the authority key, where the genesis names another one.
    pub appointment: Option<Box<Appointment>>,
    /// Everything in the store.
    pub store: StoreCopy,
    /// The settings, with the files that they name. Back-ups of earlier releases lack them.
    #[serde(default)]
    pub settings: Option<SavedSettings>,
}

/// Returns the bytes of a back-up. Takes a fraction of a second, and 32 MiB.
pub fn encrypted(
    password: &str,
    key: Option<&KeyPair>,
    appointment: Option<Box<Appointment>>,
    store: StoreCopy,
    settings: Option<SavedSettings>,
) -> Vec<u8> {
    let contents = Contents {
        made_ms: wall_ms(),
        appointment,
        store,
        settings,
    };
    let json = serde_json::to_vec(&contents).expect("plain data of ours is always JSON");
    registry_backup::encrypt(password, key, &json)
}
