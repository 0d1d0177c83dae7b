//! The state of a run.

use std::{collections::BTreeMap, fmt, fs, time::Instant};

use axolotl_common::{
    Epoch, Height, PublicKey, Timeline, TimelineAncestry, registry_api::NodeStatus,
};
use tempfile::TempDir;

use super::{
    consent::Consent, deployment::Deployment, head::ShownHead, host::Host, inventory::Holder,
    ledger::Ledger, machine::Machine, old_machines::OldMachine, request::Request,
};

pub(super) const ARCHIVE: &str = "offsite/archive";
/// Old single backups, and the archive of a schedule.
pub(super) const BACKUPS: &str = "offsite/backups";
/// Copies of data directories, and homes that were moved away.
pub(super) const DISKS: &str = "offsite/disks";

/// The files with which the operator of a site that is run by hand signs for its registry.
pub(super) struct Authority {
    pub(super) key: String,
    pub(super) appointment: Option<String>,
}

impl fmt::Display for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--authority-key {}", self.key)?;
        if let Some(appointment) = &self.appointment {
            write!(f, " --appointment {appointment}")?;
        }
        Ok(())
    }
}

/// A registry with its nodes and gateway, and what the oracle expects of them.
pub(super) struct Site {
    pub(super) host: Host,
    /// The timelines on which it was last seen to run.
    pub(super) line: TimelineAncestry,
    /// Its head, epoch and validators at that time.
    pub(super) height: Height,
    pub(super) epoch: Epoch,
    pub(super) validators: Vec<PublicKey>,
    pub(super) shown_head: Option<ShownHead>,
    /// Whether the chain was restarted since the operator last saw it take transactions.
    pub(super) is_newly_restarted: bool,
    /// Below this block, the sources of its last restore had nothing that could return.
    pub(super) floor: Height,
    /// The restores whose outcome has not been seen yet.
    pub(super) consents: Vec<Consent>,
    /// The timeline and height that the newest restart in this home continues.
    pub(super) newest_base: Option<(Timeline, Height)>,
    /// The backups and disks that restores in this home were given.
    pub(super) known_sources: Vec<String>,
    pub(super) last_restore: Option<Request>,
    /// The nodes in service that are started by hand.
    pub(super) machines: Vec<Machine>,
    pub(super) old_machines: Vec<OldMachine>,
    pub(super) authority: Authority,
}

impl Site {
    fn new(host: Host) -> Self {
        Self {
            host,
            line: TimelineAncestry::default(),
            height: Height(0),
            epoch: Epoch(0),
            validators: Vec::new(),
            shown_head: None,
            is_newly_restarted: false,
            floor: Height(0),
            consents: Vec::new(),
            newest_base: None,
            known_sources: Vec::new(),
            last_restore: None,
            machines: Vec::new(),
            old_machines: Vec::new(),
            authority: Authority {
                key: "authority.key".to_owned(),
                appointment: None,
            },
        }
    }

    /// Returns the healthy nodes that vote, as the registry lists them.
    pub(super) async fn voters(&self) -> Vec<NodeStatus> {
        let status = self.host.shell.status().await.into_iter();
        let nodes = status.flat_map(|status| status.nodes.into_values());
        Vec::from_iter(nodes.filter(|node| node.is_voting && node.is_healthy))
    }

    /// Returns the index of the machine that runs a node.
    pub(super) fn machine_of(&self, node: &NodeStatus) -> Option<usize> {
        let mut machines = self.machines.iter();
        machines.position(|machine| machine.identity.public_key.peer_id() == node.peer_id)
    }

    /// Notes that the home is gone, with all that it knew.
    pub(super) fn forget_home(&mut self) {
        self.newest_base = None;
        self.known_sources.clear();
    }
}

/// A single backup that the run has taken.
pub(super) struct SingleBackup {
    pub(super) path: String,
    pub(super) line: TimelineAncestry,
    pub(super) oldest_block: Height,
    pub(super) height: Height,
    pub(super) is_damaged: bool,
}

/// What has happened to the archive since it was started.
#[derive(Default)]
pub(super) struct ArchiveHistory {
    pub(super) is_damaged: bool,
    /// Every pack that it has had, by its path.
    pub(super) packs: BTreeMap<String, Holder>,
}

pub(super) struct World {
    pub(super) deployment: Deployment,
    /// The site that clients use.
    pub(super) site: Site,
    pub(super) ledger: Ledger,
    pub(super) backups: Vec<SingleBackup>,
    pub(super) archive: ArchiveHistory,
    /// Whether the run has damaged a node's disk, whose last blocks may then be of no use.
    pub(super) has_damaged_disk: bool,
    /// The copies at the last check; none if the run has destroyed some since.
    pub(super) last_inventory: Vec<Holder>,
    /// The first lasting difference between registry and nodes. It fails the run at its end.
    pub(super) false_report: Option<anyhow::Error>,
    offsite: TempDir,
    started: Instant,
    names_given: usize,
}

impl World {
    pub(super) fn new(deployment: Deployment) -> anyhow::Result<Self> {
        let started = Instant::now();
        let offsite = tempfile::Builder::new().prefix("offsite-").tempdir()?;
        let host = Host::new(offsite.path(), started)?;
        fs::create_dir(host.path(DISKS))?;
        host.note(&format!("{deployment:?}"));

        Ok(Self {
            deployment,
            site: Site::new(host),
            ledger: Ledger::default(),
            backups: Vec::new(),
            archive: ArchiveHistory::default(),
            has_damaged_disk: false,
            last_inventory: Vec::new(),
            false_report: None,
            offsite,
            started,
            names_given: 0,
        })
    }

    /// Returns an empty site on another host, of which clients expect the present chain.
    pub(super) fn second_site(&self) -> anyhow::Result<Site> {
        Ok(Site {
            line: self.site.line.clone(),
            ..Site::new(Host::new(self.offsite.path(), self.started)?)
        })
    }

    /// Makes clients use another site; returns the one that they leave.
    pub(super) fn switch_to(&mut self, site: Site) -> Site {
        println!("cd {}", site.host.shell.0.home().display());
        self.last_inventory.clear();
        std::mem::replace(&mut self.site, site)
    }

    /// Returns the single backups that have not been deleted, the oldest first.
    pub(super) fn existing_backups(&self) -> Vec<&SingleBackup> {
        let exists = |backup: &&SingleBackup| self.site.host.path(&backup.path).exists();
        self.backups.iter().filter(exists).collect()
    }

    pub(super) fn has_archive(&self) -> bool {
        self.site.host.path(ARCHIVE).exists()
    }

    /// Returns the archive, which may be damaged, and the newest backup that is not.
    pub(super) fn best_sources(&self) -> Vec<String> {
        let backups = self.existing_backups();
        let intact = backups.iter().rfind(|backup| !backup.is_damaged);
        let archive = self.has_archive().then(|| ARCHIVE.to_owned());

        let backup = intact.map(|backup| backup.path.clone());
        archive.into_iter().chain(backup).collect()
    }

    /// Returns a name or path that starts with `stem`, and has not been used.
    pub(super) fn unused_name(&mut self, stem: &str) -> String {
        self.names_given += 1;
        format!("{stem}{}", self.names_given)
    }
}
