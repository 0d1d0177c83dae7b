//! Notices that a chain has lost a protective setting since the registry's last start.

use std::{collections::BTreeSet, fs, io::ErrorKind};

use anyhow::Context;
use axolotl_files::{remove_if_exists, write_atomic};
use axolotl_settings::without::{PROTECTION_FILE, is_protective};

use crate::config::Config;

/// Records the protective settings of this start, and returns those that it has lost. A lost
/// setting stays in the record, so that another restart does not hide the loss.
pub(super) fn track(config: &Config, has_chain: bool) -> anyhow::Result<Vec<String>> {
    let origin = &config.backups.settings_origin;
    let saved = origin.read()?;
    let mut names: BTreeSet<&str> = saved
        .all()
        .iter()
        .map(|setting| setting.name.as_str())
        .filter(|name| is_protective(name))
        .collect();

    let file = config.data_dir.join(PROTECTION_FILE);
    let previous = match fs::read_to_string(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| file.display().to_string())?,
    };
    let lost = if has_chain {
        config.without.lost(previous.lines(), &names)
    } else {
        Vec::new()
    };
    names.extend(lost.iter().copied());

    let record = Vec::from_iter(names).join("\n");
    if record.is_empty() {
        remove_if_exists(&file)?;
    } else if record != previous {
        write_atomic(&file, record.as_bytes())?;
    }

    // `axolotl up` judges its own starts. The record is for a launcher that takes the chain over,
    // as systemd does after a restore.
    if origin.is_from_up(&config.data_dir) {
        return Ok(Vec::new());
    }
    Ok(lost.into_iter().map(str::to_owned).collect())
}
