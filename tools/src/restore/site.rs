//! The site that a restore inspects and fills: a home with local processes, or Docker volumes.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use axolotl_client::{output, registry::RegistryClient};
use axolotl_settings::SettingSources;

use crate::{
    local::{
        LocalChain, SiteArgs,
        home::{ChainHome, HomeLock},
        members::{self, ProcessRole},
    },
    snapshot::disk::{self, DiskState},
    up::{
        StartupOptions, docker::volumes::LockedChainVolumes, keys::node_password, services,
        staging::StagingDir, stop,
    },
};

/// A site, locked against other starts and stops.
pub(super) enum LockedSite {
    Processes {
        home: ChainHome,
        _lock: Option<HomeLock>,
    },
    Docker(LockedChainVolumes),
}

impl LockedSite {
    /// Opens and locks the site. With `is_read_only`, a home is opened even if its lock is taken.
    pub(super) fn open(
        startup: &StartupOptions,
        sources: &SettingSources,
        is_read_only: bool,
    ) -> anyhow::Result<Self> {
        if startup.site.docker {
            return LockedChainVolumes::open(startup, sources).map(Self::Docker);
        }

        let home = startup.site.home()?;
        home.check_owner()?;
        home.check_readable()?;
        let _lock = if is_read_only {
            home.try_lock()
        } else {
            home.lock("start")?
        };
        Ok(Self::Processes { home, _lock })
    }

    pub(super) fn home(&self) -> Option<&ChainHome> {
        match self {
            Self::Processes { home, .. } => Some(home),
            Self::Docker(_) => None,
        }
    }

    /// Inspects the disk of each node that holds a chain, and returns the results by node label.
    pub(super) async fn disks(
        &self,
        startup: &StartupOptions,
    ) -> anyhow::Result<Vec<(String, anyhow::Result<DiskState>)>> {
        let home = match self {
            Self::Processes { home, .. } => home,
            Self::Docker(volumes) => return volumes.disks(),
        };

        let mut disks = Vec::new();
        for label in home.nodes_with_chain() {
            let path = home.join(&format!("nodes/{label}/data"));
            disks.push((
                label.to_string(),
                disk::inspect(&path, &node_password(startup)).await,
            ));
        }
        Ok(disks)
    }

    /// Returns the data directory of a stopped node, or a copy of it in `work`.
    pub(super) fn disk(&self, label: &str, work: &Path) -> anyhow::Result<PathBuf> {
        match self {
            Self::Processes { home, .. } => Ok(home.join(&format!("nodes/{label}/data"))),
            Self::Docker(volumes) => volumes.copy_disk(label, work),
        }
    }

    /// Returns the registry's data directory, or a copy of it in `work`, if it has a store.
    pub(super) fn registry(&self, work: &Path) -> anyhow::Result<Option<PathBuf>> {
        match self {
            Self::Processes { home, .. } => Ok(home.has_store().then(|| home.join("registry"))),
            Self::Docker(volumes) => volumes.copy_registry(work),
        }
    }

    /// Returns the largest number of validators with which the site can start.
    pub(super) fn max_validators(&self) -> usize {
        match self {
            Self::Processes { .. } => usize::MAX,
            Self::Docker(_) => LockedChainVolumes::MAX_VALIDATORS,
        }
    }

    /// Stops the processes or containers of the site that still run.
    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        match self {
            Self::Processes { home, .. } => stop::stop(home, true).await.map(drop),
            Self::Docker(volumes) => volumes.stop().await,
        }
    }

    /// Checks that the ports of a stopped home's services are free. Checks nothing under Docker.
    pub(super) fn check_ports(&self, startup: &StartupOptions) -> anyhow::Result<()> {
        if self.home().is_some() {
            for role in ProcessRole::SERVICES {
                services::check_port(startup, role)?;
            }
        }
        Ok(())
    }

    /// Finishes the move of staged data into the site, if an earlier run was interrupted during it.
    pub(super) fn finish_publishing(
        &self,
        staging: &StagingDir,
        startup: &StartupOptions,
        sources: &SettingSources,
        is_read_only: bool,
    ) -> anyhow::Result<()> {
        if !staging.is_ready() {
            return Ok(());
        }

        ensure!(
            !is_read_only,
            "an interrupted restore is moving its data into place; `{}` finishes it",
            startup.command("restore")
        );
        output::note("Finishing an interrupted restore …");
        self.publish(staging, startup, sources)
    }

    /// Replaces the site's data by the staged data, which must be marked as ready. Keeps the old
    /// data, and removes the staging directory.
    pub(super) fn publish(
        &self,
        staging: &StagingDir,
        startup: &StartupOptions,
        sources: &SettingSources,
    ) -> anyhow::Result<()> {
        match self {
            Self::Processes { home, .. } => staging.publish(home, startup),
            Self::Docker(volumes) => volumes.publish(staging, startup, sources),
        }
    }
}

/// Returns an operator's client of the site's registry, if the registry runs. Does not lock the
/// site.
pub(super) fn registry_client(
    startup: &StartupOptions,
    sources: &SettingSources,
) -> Option<RegistryClient> {
    running_chain(&startup.site, sources)?
        .operator_client()
        .ok()
}

/// Returns the site's chain, if its containers exist or its registry's process runs.
pub(super) fn running_chain(site: &SiteArgs, sources: &SettingSources) -> Option<LocalChain> {
    if site.docker {
        let network = crate::local::docker::network(sources);
        return LocalChain::containers(Some(&network)).ok()?.pop();
    }

    let registry = members::find(&site.home().ok()?, ProcessRole::Registry)?;
    Some(LocalChain::in_data_dir(&registry.data_dir_or_home))
}
