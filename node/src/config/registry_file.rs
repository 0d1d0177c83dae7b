//! `REGISTRY_URL` in the node's settings file, which a running node reads again.

use std::path::{Path, PathBuf};

use anyhow::Context;
use axolotl_service::registry_urls::RegistryUrls;
use axolotl_settings::{Role, SettingSources, SettingsFile};

pub(crate) const SETTING: &str = "REGISTRY_URL";

/// Returns the settings file, if it decides the registry's URL. A flag or variable overrides the
/// file.
pub(super) fn file_with_url(sources: &SettingSources) -> Option<PathBuf> {
    let file = sources.config_file.clone()?;
    let path = file.path.clone();

    let effective_url = sources.get(Role::Node, SETTING)?.text;
    let is_url_from_file =
        sources.variable(SETTING).is_none() && url_in(file) == Some(effective_url);

    // Only a regular file can be reloaded: a pipe can be read only once.
    (is_url_from_file && path.is_file()).then_some(path)
}

fn url_in(file: SettingsFile) -> Option<String> {
    let mut sources = SettingSources::default();
    sources.config_file = Some(file);
    Some(sources.get(Role::Node, SETTING)?.text)
}

/// Returns the URLs that the file names now.
pub(crate) fn read_urls(path: &Path) -> anyhow::Result<RegistryUrls> {
    let url = url_in(SettingsFile::read(path)?);
    let url = url.with_context(|| format!("{} no longer sets it", path.display()))?;
    Ok(url.parse()?)
}
