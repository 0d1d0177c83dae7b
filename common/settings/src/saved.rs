//! The settings of a whole chain with the files that they name, as the registry's encrypted backup
//! holds them.
//!
//! A registry does not see the gateway's settings, so its launcher writes the settings of every
//! role to a [`PLAN_FILE`]. The plan file does not include the content of the named files.
//! [`SettingsOrigin::read`] reads them for each backup, so that a rotated token is saved too.

mod origin;

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::Read,
    path::{Path, absolute},
};

use serde::{Deserialize, Serialize};

pub use self::origin::SettingsOrigin;
use crate::{
    catalogue::{Role, SettingsCatalogue},
    marks::{InputFileMark, SecurityMark},
    node_env,
    path::is_directory_for_url,
    sources::{SettingSource, SettingValue, Values},
    without::WITHOUT,
};

/// The launcher's file in the registry's data directory or settings volume. Relative paths in the
/// file start at that directory.
pub const PLAN_FILE: &str = "settings.json";
/// The maximum size of a saved file: four times a bundle of all public CAs. A larger file counts as
/// missing.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Files whose content a backup holds elsewhere.
const FILES_BACKED_UP_ELSEWHERE: [&str; 3] = [
    "AUTHORITY_KEY_FILE",
    "GENESIS_FILE",
    "GENESIS_TEMPLATE_FILE",
];

/// A setting that a role was given.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSetting {
    pub role: Role,
    /// The name of the setting's variable.
    pub name: String,
    /// The value, which may be a secret.
    pub value: String,
    /// Whether the value names a file whose content belongs in the backup.
    #[serde(rename = "is_file")]
    pub is_file_path: bool,
    /// Whether this is a security setting. The flag is saved because the release that restores the
    /// backup may not know the setting.
    #[serde(rename = "is_security")]
    pub is_security_setting: bool,
}

impl fmt::Debug for SavedSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.role, self.name)
    }
}

/// The given settings of every role, and the files that they name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SavedSettingsJson", into = "SavedSettingsJson")]
pub struct SavedSettings {
    settings: Vec<SavedSetting>,
    /// Content in hex, by path. A file that could not be read has no entry.
    hex_content_by_path: BTreeMap<String, String>,
    is_complete: bool,
}

/// [`SavedSettings`] as they are stored.
#[derive(Serialize, Deserialize)]
struct SavedSettingsJson {
    settings: Vec<SavedSetting>,
    /// `WITHOUT` is kept where 0.7 does not look. That release would restore it as a key of a
    /// settings file, and then refuse the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    without: Vec<SavedSetting>,
    files: BTreeMap<String, String>,
    is_complete: bool,
}

impl From<SavedSettings> for SavedSettingsJson {
    fn from(saved: SavedSettings) -> Self {
        let (without, settings) = saved
            .settings
            .into_iter()
            .partition(|setting| setting.name == WITHOUT);
        Self {
            settings,
            without,
            files: saved.hex_content_by_path,
            is_complete: saved.is_complete,
        }
    }
}

impl From<SavedSettingsJson> for SavedSettings {
    fn from(stored: SavedSettingsJson) -> Self {
        Self {
            settings: [stored.settings, stored.without].concat(),
            hex_content_by_path: stored.files,
            is_complete: stored.is_complete,
        }
    }
}

impl fmt::Debug for SavedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SavedSettings")
            .field("settings", &self.settings)
            .field("is_complete", &self.is_complete)
            .finish_non_exhaustive()
    }
}

impl SavedSettings {
    /// Takes the values that `of` returns for each role, without reading files.
    pub fn new(catalogue: &SettingsCatalogue, of: impl Fn(Role) -> Values) -> Self {
        // The setting NODE_ENV lists variables to pass to nodes. Those that are node settings are
        // saved one by one below. Keep only the rest in it, such as variables that a library reads.
        let mut library_variables = of(Role::Node);
        library_variables.retain(|name, _| !catalogue.has(Role::Node, name));
        let library_variables = node_env::join(
            library_variables
                .iter()
                .map(|(name, value)| (name.as_str(), value.text.as_str())),
        );

        let mut settings = Vec::new();
        for role in [Role::Launcher].into_iter().chain(Role::SERVICES) {
            let mut values = of(role);
            values.insert(
                "NODE_ENV".to_owned(),
                SettingValue::new(library_variables.as_str(), SettingSource::NodeEnv),
            );
            values.retain(|name, value| catalogue.has(role, name) && !value.text.is_empty());
            settings.extend(values.into_iter().map(|(name, value)| SavedSetting {
                role,
                is_file_path: catalogue.has_mark::<InputFileMark>(&name)
                    && !FILES_BACKED_UP_ELSEWHERE.contains(&name.as_str()),
                is_security_setting: catalogue.has_mark::<SecurityMark>(&name),
                name,
                value: value.text,
            }));
        }
        Self {
            settings,
            hex_content_by_path: BTreeMap::new(),
            is_complete: true,
        }
    }

    /// Makes the relative paths of files start at a directory.
    #[must_use]
    pub fn located_in(mut self, directory: &Path) -> Self {
        for setting in self
            .settings
            .iter_mut()
            .filter(|setting| setting.is_file_path)
        {
            setting.value = directory
                .join(&setting.value)
                .to_string_lossy()
                .into_owned();
        }
        self
    }

    /// Makes the relative paths of files and of the backup start at the working directory.
    fn located_here(mut self) -> Self {
        for setting in &mut self.settings {
            if (setting.is_file_path || is_directory_for_url(&setting.name, &setting.value))
                && let Ok(path) = absolute(&setting.value)
            {
                setting.value = path.to_string_lossy().into_owned();
            }
        }
        self
    }

    /// Adds the current content of the files.
    #[must_use]
    pub fn with_files(mut self) -> Self {
        self.hex_content_by_path = self
            .settings
            .iter()
            .filter(|setting| setting.is_file_path)
            .filter_map(|setting| {
                let content = read_file(Path::new(&setting.value))?;
                Some((setting.value.clone(), hex::encode(content)))
            })
            .collect();
        self
    }

    /// Returns whether the content of every file is there.
    pub fn has_all_files(&self) -> bool {
        self.settings.iter().all(|setting| {
            !setting.is_file_path || self.hex_content_by_path.contains_key(&setting.value)
        })
    }

    /// Removes a setting, and returns it.
    pub fn remove(&mut self, role: Role, name: &str) -> Option<SavedSetting> {
        self.settings
            .extract_if(.., |setting| setting.role == role && setting.name == name)
            .next()
    }

    /// Returns the content of a [`PLAN_FILE`].
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data of ours is always JSON")
    }

    /// Returns whether the gateway's settings were known. If not, the chain may have had security
    /// settings that were not saved.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the settings of all roles.
    pub fn all(&self) -> &[SavedSetting] {
        &self.settings
    }

    /// Returns a setting of a role.
    pub fn get(&self, role: Role, name: &str) -> Option<&SavedSetting> {
        self.settings
            .iter()
            .find(|setting| setting.role == role && setting.name == name)
    }

    /// Returns the content of the file that a setting names; `None` if it could not be read.
    pub fn content(&self, setting: &SavedSetting) -> Option<Vec<u8>> {
        hex::decode(self.hex_content_by_path.get(&setting.value)?).ok()
    }
}

/// Returns whether any process can read a path again: it is neither a pipe nor a descriptor.
pub fn is_lasting_file(path: &Path) -> bool {
    let descriptors = ["/dev/fd", "/dev/stdin", "/proc/self"];
    path.is_file() && !descriptors.iter().any(|start| path.starts_with(start))
}

fn read_file(path: &Path) -> Option<Vec<u8>> {
    if !is_lasting_file(path) {
        return None;
    }

    let mut bytes = Vec::new();
    File::open(path)
        .ok()?
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .ok()?;
    (bytes.len() as u64 <= MAX_FILE_BYTES).then_some(bytes)
}

#[cfg(test)]
mod tests;
