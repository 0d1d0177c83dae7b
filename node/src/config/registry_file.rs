//! `REGISTRY_URL` in the node's settings file, which a running node reads again.

use std::path::{Path, PathBuf};

use anyhow::Context;
use axolotl_service::registry_urls::RegistryUrls;
use axolotl_settings::{Role, SettingsFile, Sources};

pub(crate) const SETTING: &str = "REGISTRY_URL";

/// Returns the settings file, if it decides the registry's URL. A flag or variable outranks it.
pub(super) fn file_with_url(sources: &Sources) -> Option<PathBuf> {
    let file = sources.config.clone()?;
    let path = file.path.clone();

    let in_effect = sources.get(Role::Node, SETTING)?.text;
    let is_decisive = sources.variable(SETTING).is_none() && url_in(file) == Some(in_effect);
    // A pipe can be read only once.
    (is_decisive && path.is_file()).then_some(path)
}

fn url_in(file: SettingsFile) -> Option<String> {
    let mut sources = Sources::default();
    sources.config = Some(file);
    Some(sources.get(Role::Node, SETTING)?.text)
}

/// Returns the URLs that the file names now.
pub(crate) fn read_urls(path: &Path) -> anyhow::Result<RegistryUrls> {
    let url = url_in(SettingsFile::read(path)?);
    let url = url.with_context(|| format!("{} no longer sets it", path.display()))?;
    Ok(url.parse()?)
}
