//! Brings back the settings of a backup as a settings file, with the files that it names beside it.
//!
//! Each saved value goes into its role's table, so that it reaches the roles that had it and no others.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf, absolute},
};

use anyhow::{Context, ensure};
use axolotl_client::output::{self, Usage};
use axolotl_files::{create_private_dir, write_atomic};
use axolotl_settings::{
    Role, SettingsFile, Source, Sources, Value, node_env, plan,
    saved::{SavedSetting, SavedSettings, is_lasting_file},
};
use zeroize::Zeroizing;

use crate::{
    local::{SiteArgs, home::RESTORED},
    settings::report,
};

/// The settings file in [`RESTORED`].
const FILE: &str = "axolotl.toml";

/// Settings that only form a new chain. `GENESIS_HASH` is none: it pins the restored chain too.
const FORMING: [&str; 7] = [
    "EMPTY_BLOCK_INTERVAL",
    "GENESIS_FILE",
    "GENESIS_NODES",
    "GENESIS_TEMPLATE_FILE",
    "GENESIS_TIMEOUT",
    "MIN_BLOCK_INTERVAL",
    "STANDARD_CONTRACTS",
];
/// Settings that describe the lost site, or that the caller has chosen for the new one.
const OF_OLD_SITE: [&str; 12] = [
    "AUTHORITY_KEY_FILE",
    "AXOLOTL_HOME",
    "AXOLOTL_PREFIX",
    "BOOTSTRAP_PEERS",
    "COMPOSE_PROJECT_NAME",
    "DOCKER_GID",
    "DOCKER_IMAGE",
    "DOCKER_NETWORK",
    "DOCKER_SOCKET",
    "REGISTRY_IMAGE",
    "TRUSTED_BLOCK",
    "ZONE",
];
/// What a chain must not lose unnoticed, besides its security settings.
const ESSENTIAL: [&str; 7] = [
    "ADDRESS_INDEX",
    "ALLOW_PEERS",
    "DATA_BUDGET",
    "FULL_COPIES",
    "HISTORY_BLOCKS",
    "SPARE_NODES",
    "STATE_HISTORY",
];
/// Security settings without which a chain under Helm is no more open.
const DISPENSABLE: [&str; 6] = [
    "ADMIN_TOKEN_FILE",
    "AUTHORITY_KEY_FILE",
    "BACKUP_CREDENTIALS_FILE",
    "BACKUP_PASSWORD_FILE",
    "TLS_BIND_ADDR",
    "TLS_PORT",
];

/// Adds the saved settings to the sources, through a file below `parent`: the site's directory, or another one for a trial.
/// What the sources give wins,
/// unless it names a file that is gone. `backup_url` replaces a saved `BACKUP_URL`.
///
/// # Errors
/// When neither the backup nor the user has a file, or a security setting is unknown. Nothing is changed then.
pub(super) fn apply(
    saved: &SavedSettings,
    site: &SiteArgs,
    parent: &Path,
    backup_url: Option<&str>,
    sources: &mut Sources,
) -> anyhow::Result<()> {
    report(&sources.unknown_keys(), Vec::new())?;
    let (home, own) = (site.home()?, site.directory()?.join(RESTORED).join(FILE));
    let directory = parent.join(RESTORED);
    let file = directory.join(FILE);
    let locate = |setting: &SavedSetting, text: &str| {
        // As `up` does: a relative file is in the home, or else in the caller's directory.
        let path = match home.join(text) {
            _ if !sources.is_path(&setting.name, text) || setting.name == "AUTHORITY_COMMAND" => {
                return text.to_owned();
            }
            path if setting.is_file && path.exists() => path,
            path => absolute(text).unwrap_or(path),
        };
        path.to_string_lossy().into_owned()
    };
    let mut draft = Draft {
        entries: sources.portable_entries(),
        ..Draft::default()
    };
    let (mut gone, mut adds) = (Vec::new(), false);
    for setting in applicable(saved, site, sources, file != own)? {
        let url = backup_url.filter(|_| setting.name == "BACKUP_URL");
        // An earlier restore's source is not the user's choice for this one.
        let is_outdated = |value: &Value| {
            url.is_some() && matches!(&value.source, Source::File { path, .. } if *path == own)
        };
        if let Some(value) = given(saved, setting, sources).filter(|value| !is_outdated(value)) {
            let text = locate(setting, &value.text);
            if !setting.is_file || is_lasting_file(Path::new(&text)) {
                // A later start may lack the flag or variable.
                draft.set(setting, text);
                continue;
            }
            gone.push((setting.name.as_str(), value));
        }
        adds = true;
        match url {
            Some(url) => draft.set(setting, locate(setting, url)),
            None => draft.restore(saved, setting),
        }
    }
    ensure!(
        draft.missing.is_empty(),
        Usage(format!(
            "the backup could not read these files of the chain:\n  {}\nSet each to a file, as a variable or with --config, and repeat this command",
            draft.missing.join("\n  ")
        ))
    );
    if !adds {
        return Ok(());
    }
    let mut warned = BTreeSet::new();
    for (name, value) in gone {
        if file == own && warned.insert(value.text.clone()) {
            output::note(&format!(
                "warning: {name}={} is gone, or no regular file; using the backup's copy",
                value.text
            ));
        }
        withdraw(name, &value.source, sources, &mut draft);
    }
    fs::create_dir_all(parent).with_context(|| parent.display().to_string())?;
    draft.write(&directory)?;
    if let Some(given) = sources
        .config
        .as_ref()
        .filter(|given| file == own && given.path != file)
    {
        output::note(&format!(
            "warning: {} lacks settings or files of the backup; the chain now uses {}, which has both",
            given.path.display(),
            file.display()
        ));
    }
    sources.config = Some(SettingsFile::read(&file)?);
    Ok(())
}

/// Returns the site's file of restored settings. Where the backup has added none, it first writes the caller's own to it.
///
/// # Errors
/// When the file cannot be written.
pub(super) fn file_of(site: &SiteArgs, sources: &Sources) -> anyhow::Result<PathBuf> {
    let directory = site.directory()?.join(RESTORED);
    let file = directory.join(FILE);
    if sources.config.as_ref().is_none_or(|used| used.path != file) {
        let draft = Draft {
            entries: sources.portable_entries(),
            ..Draft::default()
        };
        draft.write(&directory)?;
    }
    Ok(file)
}

/// Writes the saved settings and their files into a directory that can be copied to other machines.
///
/// # Errors
/// When the directory cannot be written.
pub(super) fn write(saved: &SavedSettings, directory: &Path) -> anyhow::Result<()> {
    let mut draft = Draft::default();
    for setting in saved.all() {
        if !FORMING.contains(&setting.name.as_str()) {
            draft.restore(saved, setting);
        }
    }
    for missing in &draft.missing {
        output::note(&format!(
            "warning: the backup could not read {missing}; supply the file that {FILE} names for it"
        ));
    }
    draft.write(directory)
}

/// Returns the names of the saved security, spare and history settings that these sources lack, or leave at their defaults.
pub(super) fn lacking(saved: &SavedSettings, sources: &Sources) -> Vec<String> {
    let lacking = saved.all().iter().filter(|setting| {
        let name = setting.name.as_str();
        let now = plan::given(sources, setting.role).remove(name);
        (setting.is_security || ESSENTIAL.contains(&name))
            && !DISPENSABLE.contains(&name)
            && !is_default(setting, &setting.value, sources)
            && now.is_none_or(|now| is_default(setting, &now.text, sources))
    });
    let names: BTreeSet<String> = lacking.map(|setting| setting.name.clone()).collect();
    names.into_iter().collect()
}

fn is_default(setting: &SavedSetting, value: &str, sources: &Sources) -> bool {
    // The registry has the gateway's port too, but declares no default for it.
    let roles = [setting.role, Role::Launcher].into_iter();
    let mut declared = roles.flat_map(|role| sources.catalogue.of(role));
    declared.any(|(name, default)| name == setting.name && default == Some(value.trim()))
}

/// Returns the saved settings that this site needs, and in a trial warns of protection that it cannot have.
fn applicable<'a>(
    saved: &'a SavedSettings,
    site: &SiteArgs,
    sources: &Sources,
    warns: bool,
) -> anyhow::Result<Vec<&'a SavedSetting>> {
    let catalogue = &sources.catalogue;
    let has_ports = site.ports(sources).is_some();
    let has_spares = !site.docker
        && site
            .home()?
            .description()
            .is_some_and(|known| known.spares.is_some());
    let mut kept = Vec::new();
    for setting in saved.all() {
        let (role, name) = (setting.role, setting.name.as_str());
        let is_needless = match name {
            // A site remembers these by itself, and a file would outrank that.
            "GATEWAY_PORT" | "REGISTRY_PORT" => {
                has_ports || is_default(setting, &setting.value, sources)
            }
            "SPARE_NODES" => has_spares || is_default(setting, &setting.value, sources),
            // The dashboard and `status --check` would ask the old site's gateway.
            "GATEWAY_URL" if given(saved, setting, sources).is_none() => {
                if warns {
                    output::note(&format!(
                        "warning: {name}={} is not restored; set it again if that address will lead to this site",
                        setting.value
                    ));
                }
                true
            }
            _ => FORMING.contains(&name) || OF_OLD_SITE.contains(&name),
        };
        if is_needless {
            continue;
        }
        if !catalogue.has(role, name) {
            ensure!(
                !setting.is_security,
                "the chain was protected by {name}, which this release lacks; restore it with the release that made the backup"
            );
            if warns {
                output::note(&format!(
                    "warning: the {role} had {name}, which this release lacks"
                ));
            }
        } else if !site.launcher().decides(catalogue, role, name) {
            kept.push(setting);
        } else if warns && setting.is_security {
            output::note(&format!(
                "warning: the {role} had {name}, which `axolotl up` cannot apply here; see docs/settings.md"
            ));
        }
    }
    Ok(kept)
}

/// Returns the value that the user gives in place of a saved one.
fn given(saved: &SavedSettings, setting: &SavedSetting, sources: &Sources) -> Option<Value> {
    let value = plan::given(sources, setting.role).remove(&setting.name)?;
    let counts = match value.source {
        // The nodes' token does not replace one that the gateway had for itself.
        Source::Implied(origin) => saved
            .all()
            .iter()
            .any(|other| other.name == origin && other.value == setting.value),
        _ => !value.text.is_empty(),
    };
    counts.then_some(value)
}

/// Removes a value that would outrank the restored one.
fn withdraw(name: &str, source: &Source, sources: &mut Sources, draft: &mut Draft) {
    const LIST: &str = "NODE_ENV";
    if *source != Source::NodeEnv {
        sources.unset(name);
        return;
    }
    let without = |list: &str| {
        let entries = node_env::parse(list).unwrap_or_default();
        let others = entries.iter().filter(|(other, _)| other != name);
        node_env::join(others.map(|(name, value)| (name.as_str(), value.as_str())))
    };
    if let Some(list) = sources.get(Role::Registry, LIST) {
        sources.set(LIST, without(&list.text));
    }
    for ((_, key), list) in &mut draft.entries {
        if key == LIST {
            *list = without(list);
        }
    }
}

/// A settings file and the files beside it, before they are written.
#[derive(Default)]
struct Draft {
    /// Values by table and name.
    entries: BTreeMap<(Option<Role>, String), String>,
    /// Contents by file name.
    files: BTreeMap<String, Zeroizing<Vec<u8>>>,
    /// The settings whose files the backup lacks, one line each.
    missing: Vec<String>,
}

impl Draft {
    fn set(&mut self, setting: &SavedSetting, value: String) {
        let table = Some(setting.role).filter(|role| Role::SERVICES.contains(role));
        self.entries.insert((table, setting.name.clone()), value);
    }

    /// Adds a setting with its saved value or file.
    fn restore(&mut self, saved: &SavedSettings, setting: &SavedSetting) {
        if !setting.is_file {
            self.set(setting, setting.value.clone());
            return;
        }
        // Settings that shared a file share its copy: Compose needs that, and so does rotating a token.
        let last = saved
            .all()
            .iter()
            .rfind(|other| other.is_file && other.value == setting.value)
            .unwrap_or(setting);
        let name = format!("{}.{}", last.role, key_of(&last.name));
        if let Some(content) = saved.content(setting) {
            self.files.insert(name.clone(), Zeroizing::new(content));
        } else {
            self.missing.push(format!(
                "[{}] {}={}",
                setting.role, setting.name, setting.value
            ));
        }
        self.set(setting, name);
    }

    /// Writes everything, the settings file last.
    fn write(&self, directory: &Path) -> anyhow::Result<()> {
        create_private_dir(directory)?;
        for (name, content) in &self.files {
            write_atomic(&directory.join(name), content)?;
        }
        let mut text =
            "# Written by `axolotl restore`. Relative paths start at this file's directory.\n"
                .to_owned();
        let mut current = None;
        for ((table, name), value) in &self.entries {
            if let Some(role) = table
                && current != *table
            {
                text.push_str(&format!("\n[{role}]\n"));
                current = *table;
            }
            // A JSON string is a TOML string, but for this character.
            let value = serde_json::to_string(value)?.replace('\u{7f}', "\\u007f");
            text.push_str(&format!("{} = {value}\n", key_of(name)));
        }
        Ok(write_atomic(&directory.join(FILE), text.as_bytes())?)
    }
}

/// Returns a setting's key, which is safe as a file name whatever the backup holds.
fn key_of(name: &str) -> String {
    name.to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

#[cfg(test)]
mod tests;
