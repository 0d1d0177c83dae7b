//! Which chain a command is about, and the settings that it keeps.
//!
//! A chain remembers the file of its last `--config`, so that a plain `axolotl up` does not start
//! the chain without its tokens. It also keeps a copy, in case that file is removed.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use anyhow::Context;
use axolotl_client::output;
use axolotl_files::{read_if_exists, remove_if_exists, write_atomic};
use axolotl_settings::{
    Launcher, Role, SettingSources, SettingsFile, SettingsPlan,
    marks::SecurityMark,
    without::{PROTECTION_FILE, WITHOUT, Without},
};
use clap::Args;

use super::{docker::network, home::ChainHome};
use crate::settings::{ProcessSettings, entries};

/// The files that hold, in this order: the path of the settings file, a copy of that file, and the
/// names of the last start's protective settings.
pub(crate) const REMEMBERED: [&str; 3] = ["config.path", "config.copy", PROTECTION_FILE];
/// The limit of the record of protective settings, which has a few dozen names at most.
const MAX_PROTECTION_BYTES: u64 = 64 << 10;
/// File with the network and ports of a chain of containers.
pub(crate) const PORTS: &str = "ports";

/// Where a chain runs.
#[derive(Args, Clone, Debug, Default)]
pub struct SiteArgs {
    /// Directory of the chain [default: ~/.axolotl/chain].
    #[arg(long, env = "AXOLOTL_HOME", value_name = "DIR")]
    pub(crate) home: Option<PathBuf>,
    /// A chain of Docker containers instead of processes. It runs in the background, and needs Docker Compose.
    #[arg(long)]
    pub(crate) docker: bool,
    /// With --docker: this Compose file, and the `.env` beside it, instead of the built-in one.
    #[arg(long, value_name = "FILE", requires = "docker")]
    pub(crate) compose_file: Option<PathBuf>,
}

impl SiteArgs {
    pub(crate) fn home(&self) -> anyhow::Result<ChainHome> {
        ChainHome::new(self.home.as_deref())
    }

    /// Returns whether the chain consists of containers.
    pub fn is_docker(&self) -> bool {
        self.docker
    }

    pub(crate) fn launcher(&self) -> Launcher {
        if self.docker {
            Launcher::Compose
        } else {
            Launcher::Processes
        }
    }

    /// Returns the directory in which the chain keeps its settings. A chain of containers uses a
    /// subdirectory, because it may share a home with a chain of processes.
    pub(crate) fn directory(&self) -> anyhow::Result<PathBuf> {
        let home = self.home()?;
        if self.docker {
            Ok(home.join("docker"))
        } else {
            Ok(home.path().to_owned())
        }
    }

    /// Returns the `.env` that Compose reads.
    pub(crate) fn env_file(&self) -> anyhow::Result<PathBuf> {
        Ok(match &self.compose_file {
            Some(file) => std::path::absolute(file)?.with_file_name(".env"),
            None => self.directory()?.join(".env"),
        })
    }

    /// Adds the chain's own files to `sources`: its `.env`, and the settings file that it
    /// remembers, unless the user named a settings file.
    ///
    /// # Errors
    /// When one of these files cannot be read.
    pub fn recall(&self, sources: &mut SettingSources) -> anyhow::Result<()> {
        let env_file = self.env_file()?;
        if self.docker && env_file.exists() {
            sources.env_file = Some(SettingsFile::read(&env_file)?);
        }

        let directory = self.directory()?;
        let [path_file, copy, _] = REMEMBERED.map(|name| directory.join(name));
        if sources.config_file.is_some() || !path_file.exists() {
            return Ok(());
        }
        let origin = fs::read(&path_file).with_context(|| path_file.display().to_string())?;
        let origin = Path::new(OsStr::from_bytes(&origin));

        // Use the copy if the original is gone, or was a pipe, which cannot be read again.
        let file = if origin.is_file() { origin } else { &copy };
        let file = SettingsFile::read_as(file, origin)?;
        if !origin.is_file() && !file.entries.is_empty() {
            output::note(&format!(
                "warning: {} is gone; using its copy, {}",
                origin.display(),
                copy.display()
            ));
        }

        sources.config_file = Some(file);
        sources.is_config_path_remembered = true;
        Ok(())
    }

    /// Returns the ports of gateway and registry at the last start.
    pub(crate) fn ports(&self, sources: &SettingSources) -> Option<[u16; 2]> {
        if !self.docker {
            return self
                .home()
                .ok()?
                .description()
                .map(|saved| [saved.gateway_port, saved.registry_port]);
        }

        let text = fs::read_to_string(self.directory().ok()?.join(PORTS)).ok()?;
        // Chains on several Docker networks may share a home, so check that the ports are this
        // one's.
        let ports = text.strip_prefix(&format!("{} ", network(sources)))?;
        let (gateway, registry) = ports.trim().split_once(' ')?;
        Some([gateway.parse().ok()?, registry.parse().ok()?])
    }

    /// Remembers the ports of a chain of containers. A chain of processes has its ports in the
    /// home's description.
    pub(crate) fn remember_ports(
        &self,
        network: &str,
        gateway: u16,
        registry: u16,
    ) -> anyhow::Result<()> {
        Ok(write_atomic(
            &self.directory()?.join(PORTS),
            format!("{network} {gateway} {registry}\n").as_bytes(),
        )?)
    }

    /// Remembers the settings file, if there is one.
    pub(crate) fn remember(&self, sources: &SettingSources) -> anyhow::Result<()> {
        let Some(file) = &sources.config_file else {
            return Ok(());
        };

        let directory = self.directory()?;
        let [path_file, copy, _] = REMEMBERED.map(|name| directory.join(name));
        write_atomic(&copy, file.text.as_bytes())?;
        Ok(write_atomic(&path_file, file.path.as_os_str().as_bytes())?)
    }

    /// Returns the protective settings that the last start had, and that the plan neither has nor
    /// waives. Such a setting is easily lost, because environment variables are not remembered.
    pub(crate) fn lost_protection(&self, plan: &SettingsPlan) -> anyhow::Result<Vec<&'static str>> {
        let without = Without::from_text(plan.text(Role::Registry, WITHOUT).unwrap_or_default());
        Ok(without.lost(
            self.recorded_protection()?.lines(),
            &plan.protective_setting_names(),
        ))
    }

    /// Records the names of this start's protective settings, and those that it still `owes`.
    pub(crate) fn record_protection(
        &self,
        plan: &SettingsPlan,
        owes: &[&'static str],
    ) -> anyhow::Result<()> {
        let file = self.directory()?.join(PROTECTION_FILE);
        let mut names = plan.protective_setting_names();
        names.extend(owes.iter().copied());

        if names.is_empty() {
            remove_if_exists(&file)?;
            return Ok(());
        }
        Ok(write_atomic(
            &file,
            Vec::from_iter(names).join("\n").as_bytes(),
        )?)
    }

    fn recorded_protection(&self) -> anyhow::Result<String> {
        let file = self.directory()?.join(PROTECTION_FILE);
        let names = read_if_exists(&file, MAX_PROTECTION_BYTES)?.unwrap_or_default();
        String::from_utf8(names).with_context(|| file.display().to_string())
    }

    /// Returns whether `up` has started the chain here, and the last start had no security setting.
    pub(crate) fn was_open(&self, sources: &SettingSources) -> bool {
        let is_security = |name: &str| sources.catalogue.has_mark::<SecurityMark>(name);
        self.ports(sources).is_some()
            && self
                .recorded_protection()
                .is_ok_and(|names| !names.lines().any(is_security))
    }

    /// Distributes the settings to the roles.
    pub(crate) fn plan(&self, settings: &ProcessSettings) -> anyhow::Result<SettingsPlan> {
        let mut plan = SettingsPlan::new(&settings.sources, self.launcher());
        let home = self.home()?;
        let current_dir = std::env::current_dir().unwrap_or_default();

        // Services run in the home, so look for a relative path there first, and then in the
        // caller's directory.
        plan.map_files(|path| {
            let found = [home.path(), &current_dir]
                .map(|base| base.join(path))
                .into_iter()
                .find(|file| file.exists());
            found.map_or(path.to_owned(), |file| file.to_string_lossy().into_owned())
        });
        plan.anchor_directories(&current_dir);

        let ineffective = entries::ineffective(&Role::SERVICES.map(|role| plan.of(role)));
        plan.findings.extend(ineffective);
        Ok(plan)
    }
}

/// Returns whether a home's chain was last started with this settings file.
pub(crate) fn remembers(home: &ChainHome, file: &Path) -> bool {
    let origin = fs::read(home.join(REMEMBERED[0]))
        .and_then(|origin| fs::canonicalize(OsStr::from_bytes(&origin)));
    origin.is_ok_and(|origin| fs::canonicalize(file).is_ok_and(|file| file == origin))
}
