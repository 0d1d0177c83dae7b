//! The place that a restore looks at and fills: a home of processes, or Docker's volumes.

use std::path::{Path, PathBuf};

use axolotl_client::registry::RegistryClient;
use axolotl_settings::Sources;

use crate::{
    local::{
        LocalChain,
        home::{Home, Lock},
        members::{self, Role},
    },
    snapshot::disk::{self, DiskState},
    up::{
        Startup, docker::volumes::Volumes, keys::node_password, services, staging::Staging, stop,
    },
};

/// A site, locked against other starts and stops.
pub(super) enum Site {
    Processes { home: Home, _lock: Option<Lock> },
    Docker(Volumes),
}

impl Site {
    pub(super) fn open(
        args: &Startup,
        sources: &Sources,
        is_read_only: bool,
    ) -> anyhow::Result<Self> {
        if args.site.docker {
            return Volumes::open(args, sources).map(Self::Docker);
        }
        let home = args.site.home()?;
        home.check_owner()?;
        home.check_readable()?;
        let _lock = if is_read_only {
            home.try_lock()
        } else {
            home.lock("start")?
        };
        Ok(Self::Processes { home, _lock })
    }

    pub(super) fn home(&self) -> Option<&Home> {
        match self {
            Self::Processes { home, .. } => Some(home),
            Self::Docker(_) => None,
        }
    }

    /// Returns the nodes that hold a chain, by their labels.
    pub(super) async fn disks(
        &self,
        args: &Startup,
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
                disk::inspect(&path, &node_password(args)).await,
            ));
        }
        Ok(disks)
    }

    /// Returns the data directory of a stopped node, or a copy of it in `work`.
    pub(super) fn disk(&self, label: &str, work: &Path) -> anyhow::Result<PathBuf> {
        match self {
            Self::Processes { home, .. } => Ok(home.join(&format!("nodes/{label}/data"))),
            Self::Docker(volumes) => volumes.disk(label, work),
        }
    }

    /// Returns the registry's data directory, or a copy of it in `work`, if it has a store.
    pub(super) fn registry(&self, work: &Path) -> anyhow::Result<Option<PathBuf>> {
        match self {
            Self::Processes { home, .. } => Ok(home.has_store().then(|| home.join("registry"))),
            Self::Docker(volumes) => volumes.registry(work),
        }
    }

    /// Returns the most validators with which it can start.
    pub(super) fn max_validators(&self) -> usize {
        match self {
            Self::Processes { .. } => usize::MAX,
            Self::Docker(_) => Volumes::MAX_VALIDATORS,
        }
    }

    /// Stops whatever still runs.
    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        match self {
            Self::Processes { home, .. } => stop::stop(home, true).await.map(drop),
            Self::Docker(volumes) => volumes.stop().await,
        }
    }

    /// Checks that the stopped site can be started again.
    pub(super) fn check_ports(&self, args: &Startup) -> anyhow::Result<()> {
        let mut roles = Role::SERVICES.into_iter().filter(|_| self.home().is_some());
        roles.try_for_each(|role| services::check_port(args, role))
    }

    /// Replaces the site's data by what is staged and ready, keeps the old data, and removes the staging directory.
    pub(super) fn publish(
        &self,
        staging: &Staging,
        args: &Startup,
        sources: &Sources,
    ) -> anyhow::Result<()> {
        match self {
            Self::Processes { home, .. } => staging.publish(home, args),
            Self::Docker(volumes) => volumes.publish(staging, args, sources),
        }
    }
}

/// Returns a client of a site's registry, if that runs. It takes no lock.
pub(super) fn operator(args: &Startup, sources: &Sources) -> Option<RegistryClient> {
    let chain = match args.site.docker {
        true => LocalChain::containers(Some(&crate::local::docker::network(sources)))
            .ok()?
            .pop()?,
        false => LocalChain::in_data_dir(
            &members::find(&args.site.home().ok()?, Role::Registry)?.directory,
        ),
    };
    chain.operator().ok()
}
