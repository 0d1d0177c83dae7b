//! Which chain a command is about, and the settings that it keeps.
//!
//! A chain remembers the file of its last `--config`, so that a plain `axolotl up` does not start it without its tokens. It keeps
//! a copy for the day when that file is gone.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use anyhow::Context;
use axolotl_client::output;
use axolotl_files::{remove_if_there, write_atomic};
use axolotl_settings::{Launcher, Plan, Role, SettingsFile, Sources};
use clap::Args;

use super::{docker::network, home::Home};
use crate::settings::{Settings, entries};

/// Files with the path of the settings file, its copy, and the names of the last start's security settings.
pub(crate) const REMEMBERED: [&str; 3] = ["config.path", "config.copy", "config.protection"];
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
    pub(crate) fn home(&self) -> anyhow::Result<Home> {
        Home::new(self.home.as_deref())
    }

    /// Whether the chain consists of containers.
    pub fn is_docker(&self) -> bool {
        self.docker
    }

    pub(crate) fn launcher(&self) -> Launcher {
        match self.docker {
            true => Launcher::Compose,
            false => Launcher::Processes,
        }
    }

    /// Returns the directory in which the chain keeps its settings. Containers and processes may share a home.
    pub(crate) fn directory(&self) -> anyhow::Result<PathBuf> {
        let home = self.home()?;
        Ok(match self.docker {
            true => home.join("docker"),
            false => home.path().to_owned(),
        })
    }

    /// Returns the `.env` that Compose reads.
    pub(crate) fn env_file(&self) -> anyhow::Result<PathBuf> {
        Ok(match &self.compose_file {
            Some(file) => std::path::absolute(file)?.with_file_name(".env"),
            None => self.directory()?.join(".env"),
        })
    }

    /// Adds the files that the chain keeps to the sources: its `.env`, and unless one was named, its settings file.
    ///
    /// # Errors
    /// When one cannot be read.
    pub fn recall(&self, sources: &mut Sources) -> anyhow::Result<()> {
        let env_file = self.env_file()?;
        if self.docker && env_file.exists() {
            sources.env_file = Some(SettingsFile::read(&env_file)?);
        }
        let directory = self.directory()?;
        let [pointer, copy, _] = REMEMBERED.map(|name| directory.join(name));
        if sources.config.is_some() || !pointer.exists() {
            return Ok(());
        }
        let origin = fs::read(&pointer).with_context(|| pointer.display().to_string())?;
        let origin = Path::new(OsStr::from_bytes(&origin));
        // A pipe cannot be read again.
        let file = if origin.is_file() { origin } else { &copy };
        let file = SettingsFile::read_as(file, origin)?;
        if !origin.is_file() && !file.entries.is_empty() {
            output::note(&format!(
                "warning: {} is gone; using its copy, {}",
                origin.display(),
                copy.display()
            ));
        }
        sources.config = Some(file);
        sources.is_remembered = true;
        Ok(())
    }

    /// Returns the ports of gateway and registry at the last start.
    pub(crate) fn ports(&self, sources: &Sources) -> Option<[u16; 2]> {
        if !self.docker {
            return self
                .home()
                .ok()?
                .description()
                .map(|saved| [saved.port, saved.registry_port]);
        }
        let text = fs::read_to_string(self.directory().ok()?.join(PORTS)).ok()?;
        // Chains on several networks may share a home.
        let ports = text.strip_prefix(&format!("{} ", network(sources)))?;
        let (gateway, registry) = ports.trim().split_once(' ')?;
        Some([gateway.parse().ok()?, registry.parse().ok()?])
    }

    /// Remembers the ports of a chain of containers. Those of processes are in the home's description.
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
    pub(crate) fn remember(&self, sources: &Sources) -> anyhow::Result<()> {
        let Some(file) = &sources.config else {
            return Ok(());
        };
        let directory = self.directory()?;
        let [pointer, copy, _] = REMEMBERED.map(|name| directory.join(name));
        write_atomic(&copy, file.text.as_bytes())?;
        Ok(write_atomic(&pointer, file.path.as_os_str().as_bytes())?)
    }

    /// Warns of the security settings that the last start had and this one lacks, since variables are not remembered.
    pub(crate) fn track_protection(&self, plan: &Plan) -> anyhow::Result<()> {
        let directory = self.directory()?;
        let [.., file] = REMEMBERED.map(|name| directory.join(name));
        let (before, now) = (
            fs::read_to_string(&file).unwrap_or_default(),
            plan.protection(),
        );
        for name in before.lines().filter(|name| !now.contains(name)) {
            output::note(&format!(
                "warning: the last start had {name}, and this one does not; to keep it, put it in a file for --config"
            ));
        }
        if now.is_empty() {
            remove_if_there(&file)?;
            return Ok(());
        }
        Ok(write_atomic(
            &file,
            Vec::from_iter(now).join("\n").as_bytes(),
        )?)
    }

    /// Whether `up` has started the chain here, and last without any security setting.
    pub(crate) fn was_open(&self, sources: &Sources) -> bool {
        self.ports(sources).is_some()
            && self
                .directory()
                .is_ok_and(|directory| !directory.join(REMEMBERED[2]).exists())
    }

    /// Distributes the settings to the roles.
    pub(crate) fn plan(&self, settings: &Settings) -> anyhow::Result<Plan> {
        let mut plan = Plan::new(&settings.sources, self.launcher());
        let (home, here) = (self.home()?, std::env::current_dir().unwrap_or_default());
        // Services run in the home, so a relative path means a file there, or else one in the caller's directory.
        plan.map_files(|path| {
            let found = [home.path(), &here]
                .map(|base| base.join(path))
                .into_iter()
                .find(|file| file.exists());
            found.map_or(path.to_owned(), |file| file.to_string_lossy().into_owned())
        });
        plan.anchor_directories(&here);
        let ineffective = entries::ineffective(&Role::SERVICES.map(|role| plan.of(role)));
        plan.findings.extend(ineffective);
        Ok(plan)
    }
}

/// Whether a home's chain was last started with this settings file.
pub(crate) fn remembers(home: &Home, file: &Path) -> bool {
    let origin = fs::read(home.join(REMEMBERED[0]))
        .and_then(|origin| fs::canonicalize(OsStr::from_bytes(&origin)));
    origin.is_ok_and(|origin| fs::canonicalize(file).is_ok_and(|file| file == origin))
}
