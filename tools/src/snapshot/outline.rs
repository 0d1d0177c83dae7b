//! Reads a few fields of a genesis file, without verifying them. The accounts are skipped, because
//! computing their state root may take minutes.

use std::{fs::File, io::BufReader, path::Path};

use anyhow::Context;
use axolotl_common::{Origin, authority::OfflineKeys};
use axolotl_files::At;
use serde::Deserialize;
use serde_json::{Value, json};

/// The fields of a genesis that are needed to inspect a disk or a backup.
pub(crate) struct GenesisOutline {
    /// The height of the genesis block.
    pub(crate) genesis_height: Origin,
    pub(crate) offline_keys: Option<OfflineKeys>,
}

#[derive(Deserialize)]
struct Document {
    #[serde(default)]
    number: Value,
    axolotl: Section,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Section {
    offline_keys: Option<OfflineKeys>,
}

impl GenesisOutline {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let file = BufReader::new(File::open(path).at("open", path)?);
        let Document { number, axolotl } =
            serde_json::from_reader(file).with_context(|| path.display().to_string())?;

        Ok(Self {
            genesis_height: Origin::of_document(&json!({ "number": number }))
                .with_context(|| format!("{}: `number` is not a valid height", path.display()))?,
            offline_keys: axolotl.offline_keys,
        })
    }
}
