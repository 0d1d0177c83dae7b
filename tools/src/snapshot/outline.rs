//! Reads a few fields of a genesis file. It skips the accounts, whose root may take minutes, and so verifies nothing.

use std::{fs::File, io::BufReader, path::Path};

use anyhow::Context;
use axolotl_common::{Origin, authority::OfflineKeys};
use axolotl_files::At;
use serde::Deserialize;
use serde_json::{Value, json};

/// What the survey of a disk or a backup needs from its genesis.
pub(crate) struct GenesisOutline {
    pub(crate) origin: Origin,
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
            origin: Origin::of_document(&json!({ "number": number }))
                .with_context(|| format!("{}: `number` is not a valid height", path.display()))?,
            offline_keys: axolotl.offline_keys,
        })
    }
}
