//! Where a registry learns the settings of its chain: from its launcher, or else from its own
//! sources.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{PLAN_FILE, SavedSettings};
use crate::{
    catalogue::Role,
    file::SettingsFile,
    marks::{ManagedNodeMark, SecurityMark},
    plan,
    sources::{SettingSource, SettingSources, SettingValue, Values},
};

/// Where the Compose file mounts a service's settings volume.
const COMPOSE_SETTINGS_DIRECTORY: &str = "/etc/axolotl";
/// The settings that container images and the Helm chart set for a private network. They are not
/// saved, because on a host the same values would open the registry to other machines.
const CONTAINER_NETWORK_SETTINGS: [&str; 4] =
    ["BIND_ADDR", "INSECURE_HTTP", "TLS_BIND_ADDR", "TLS_PORT"];

/// Where the settings of a chain are read from. The default origin yields no settings.
#[derive(Clone, Default)]
pub struct SettingsOrigin {
    /// The launcher's file, which need not exist.
    launcher_plan_file: Option<PathBuf>,
    /// The registry's own sources.
    registry_setting_sources: Arc<SettingSources>,
}

impl fmt::Debug for SettingsOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsOrigin")
            .field("plan", &self.launcher_plan_file)
            .finish_non_exhaustive()
    }
}

impl SettingsOrigin {
    /// Returns the origin for the registry that runs with these sources. Touches no file.
    pub fn of_registry(sources: &SettingSources, data_dir: &Path) -> Self {
        // AXOLOTL_HOME alone does not show that `axolotl up` started this registry, because a shell
        // may export it too. But `up` passes everything as variables, even an empty NODE_ENV.
        let home = sources.raw_variable("AXOLOTL_HOME").map(Path::new);
        let is_from_up = home.is_some_and(|home| home.join("registry") == data_dir)
            && sources.config_file.is_none()
            && ["NODE_ENV", "NODE_BINARY"]
                .iter()
                .all(|name| sources.raw_variable(name).is_some());

        let directory = if sources.is_in_compose {
            Some(Path::new(COMPOSE_SETTINGS_DIRECTORY))
        } else {
            is_from_up.then_some(data_dir)
        };
        Self {
            launcher_plan_file: directory.map(|directory| directory.join(PLAN_FILE)),
            registry_setting_sources: Arc::new(sources.clone()),
        }
    }

    /// Returns the origin for a stopped registry, if `axolotl up` ran it.
    pub fn of_stopped_registry(registry_data_dir: &Path) -> Option<Self> {
        let file = registry_data_dir.join(PLAN_FILE);
        file.is_file().then(|| Self {
            launcher_plan_file: Some(file),
            registry_setting_sources: Arc::default(),
        })
    }

    /// Returns whether `axolotl up` runs the registry of this data directory as a process.
    pub fn is_from_up(&self, data_dir: &Path) -> bool {
        self.launcher_plan_file == Some(data_dir.join(PLAN_FILE))
    }

    /// Removes the plan file of an earlier `axolotl up`, which [`Self::of_stopped_registry`] would find, if
    /// this registry was started without a launcher. The caller must have locked the directory.
    pub fn remove_stale(&self, data_dir: &Path) {
        let file = data_dir.join(PLAN_FILE);
        // Remove the file only if it parses as a plan: a user's own file may have the same name.
        if self.launcher_plan_file.is_none() && file.is_file() && read_plan(&file).is_ok() {
            let _ = fs::remove_file(file);
        }
    }

    /// Returns the settings with the current content of their files. Does blocking I/O.
    ///
    /// # Errors
    /// When the launcher's file is damaged or unreadable.
    pub fn read(&self) -> io::Result<SavedSettings> {
        let saved = match self
            .launcher_plan_file
            .as_deref()
            .filter(|file| file.is_file())
        {
            Some(file) => read_plan(file).map_err(|error| {
                let remedy = "`axolotl up` or `docker compose up` writes it again";
                io::Error::new(
                    error.kind(),
                    format!("{}: {error}; {remedy}", file.display()),
                )
            })?,
            None => without_launcher(&self.registry_setting_sources).located_here(),
        };
        Ok(saved.with_files())
    }
}

fn read_plan(file: &Path) -> io::Result<SavedSettings> {
    let saved: SavedSettings = serde_json::from_str(&axolotl_userfile::read(file)?)?;
    Ok(saved.located_in(file.parent().unwrap_or(file)))
}

/// Returns what a registry's own sources say about its chain.
fn without_launcher(sources: &SettingSources) -> SavedSettings {
    let catalogue = &sources.catalogue;
    let runtime = sources.get(Role::Registry, "RUNTIME");
    let runtime = runtime.map_or("none".to_owned(), |value| value.text.trim().to_lowercase());

    let mut registry = sources.values_for(Role::Registry);
    if sources.is_in_compose || runtime == "kubernetes" {
        registry.retain(|name, _| !CONTAINER_NETWORK_SETTINGS.contains(&name.as_str()));
    }
    let port = registry.get("PORT").filter(|port| port.text != "0");
    let launcher = Values::from_iter(port.map(|port| ("REGISTRY_PORT".to_owned(), port.clone())));

    let mut nodes = plan::values_given_to(sources, Role::Node);
    // Use the local node's systemd unit only if the registry starts no nodes. If the registry
    // starts the validators, the unit runs some other node, which may keep less history.
    if runtime == "none" {
        let mut own = systemd_unit_settings(sources, Role::Node).unwrap_or_default();
        own.retain(|name, _| catalogue.mark(name) != Some(ManagedNodeMark::PerNode));
        nodes.extend(own);
    }

    // The gateway's settings are known if it has a local unit, or shares the settings file.
    let gateway_unit = systemd_unit_settings(sources, Role::Gateway);
    let is_config_shared = sources.config_file.as_ref().is_some_and(|file| {
        runtime == "kubernetes"
            || file
                .entries
                .iter()
                .any(|entry| entry.enclosing_role_table == Some(Role::Gateway))
    });
    let is_complete = gateway_unit.is_some() || is_config_shared;

    let mut gateway = gateway_unit.unwrap_or_else(|| {
        plan::of_gateway(&sources_with_files(
            sources,
            None,
            sources.config_file.clone(),
        ))
    });
    if !is_complete {
        // Assume that the gateway was protected like the rest of the chain.
        let mut assumed = plan::of_gateway(sources);
        assumed.retain(|name, _| catalogue.has_mark::<SecurityMark>(name));
        if let Some(token) = nodes.get("RPC_TOKEN_FILE")
            && !plan::GATEWAY_CREDENTIALS
                .iter()
                .any(|name| assumed.contains_key(*name))
        {
            let implied = SettingValue::new(
                token.text.as_str(),
                SettingSource::Implied("RPC_TOKEN_FILE"),
            );
            assumed
                .entry("GATEWAY_TOKEN_FILE".to_owned())
                .or_insert(implied);
        }
        gateway.extend(assumed);
    }

    let saved = SavedSettings::new(catalogue, |role| match role {
        Role::Registry => registry.clone(),
        Role::Gateway => gateway.clone(),
        Role::Node => nodes.clone(),
        Role::Launcher | Role::Client => launcher.clone(),
    });
    SavedSettings {
        is_complete,
        ..saved
    }
}

/// Returns the settings of a role's systemd unit on the registry's machine, if all its files can be
/// read.
fn systemd_unit_settings(registry: &SettingSources, role: Role) -> Option<Values> {
    let read = |file: &Path| {
        file.is_file()
            .then(|| SettingsFile::read(file).ok())
            .flatten()
    };

    let registry_env_file = Path::new(registry.variable("AXOLOTL_ENV_FILE")?);
    let env_file = read(&registry_env_file.with_file_name(format!("{role}.env")))?;
    let config = match env_file.get(None, "AXOLOTL_CONFIG") {
        Some(path) => Some(read(Path::new(&registry.expand(path).0))?),
        None => None,
    };
    Some(plan::of_service(
        &sources_with_files(registry, Some(env_file), config),
        role,
    ))
}

/// Returns the sources of a process that has these files, and none of the registry's flags and
/// settings.
fn sources_with_files(
    registry: &SettingSources,
    env_file: Option<SettingsFile>,
    config: Option<SettingsFile>,
) -> SettingSources {
    // Keep the variables that are not settings, since paths may refer to them.
    let mut sources = registry.clone();
    for role in Role::SERVICES {
        for (name, _) in registry.catalogue.settings_of(role) {
            sources.unset(name);
        }
    }
    sources.env_file = env_file;
    sources.config_file = config;
    sources
}
