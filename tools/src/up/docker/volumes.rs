//! The volumes of a chain of containers, as the site of a restore.
//!
//! A volume cannot be renamed, so staged data is published by copying it. No volume is removed
//! before its copy in `superseded/` is durable. A staged directory is renamed once its volume is
//! complete. A repeated command then leaves that volume alone, because its node may have voted.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::{Context, ensure};
use axolotl_client::output;
use axolotl_files::{At, sync_dir, write_atomic};
use axolotl_registry::store;
use axolotl_settings::SettingSources;

use super::{
    project::{ComposeRunner, LockedComposeProject, NODE_SERVICES},
    size, stop,
    volume_access::VolumeAccess,
};
use crate::{
    local::docker::client::{docker, list},
    snapshot::disk::DiskState,
    up::{StartupOptions, staging::StagingDir},
};

/// The volumes of a chain, locked against other starts and stops.
pub(crate) struct LockedChainVolumes {
    project: LockedComposeProject,
    access: VolumeAccess,
    /// The command that stops this chain, for messages.
    stop_command: String,
    /// The volume of each disk that [`Self::disks`] found, by the name that it gave the disk.
    volume_by_disk: OnceLock<BTreeMap<String, String>>,
}

impl LockedChainVolumes {
    /// The most validators that a restart begins with. The registry adds the others afterwards.
    pub(crate) const MAX_VALIDATORS: usize = NODE_SERVICES;

    pub(crate) fn open(args: &StartupOptions, sources: &SettingSources) -> anyhow::Result<Self> {
        let project = LockedComposeProject::lock(sources)?;
        args.note(&format!(
            "Reading the volumes of the network {} …",
            project.network_name
        ));
        Ok(Self {
            access: VolumeAccess::new(&project)?,
            project,
            stop_command: args.command("down"),
            volume_by_disk: OnceLock::new(),
        })
    }

    /// Returns the nodes that hold a chain, by their labels. A node whose label is missing or
    /// already taken is named after its volume.
    pub(crate) fn disks(&self) -> anyhow::Result<Vec<(String, anyhow::Result<DiskState>)>> {
        let mut disks = Vec::new();
        let mut volume_by_disk = BTreeMap::<String, String>::new();
        for volume in self.project.node_volumes()? {
            match self.access.inspect(&volume) {
                Ok(None) => {}
                Ok(Some(found)) => {
                    let label = found.label.map(|label| label.to_string());
                    let unique = label.filter(|label| !volume_by_disk.contains_key(label));
                    let name = unique.unwrap_or_else(|| volume.clone());
                    volume_by_disk.insert(name.clone(), volume);
                    disks.push((name, Ok(found.state)));
                }
                Err(error) => disks.push((format!("volume {volume}"), Err(error))),
            }
        }

        self.volume_by_disk.get_or_init(|| volume_by_disk);
        Ok(disks)
    }

    /// Copies the data of a stopped node from [`Self::disks`] into `work`.
    pub(crate) fn copy_disk(&self, label: &str, work: &Path) -> anyhow::Result<PathBuf> {
        let volume = self.volume_by_disk.get().and_then(|all| all.get(label));
        let volume = volume.with_context(|| format!("{label} has no volume"))?;
        ensure!(
            list(&["ps", "--quiet", "--filter", &format!("volume={volume}")])?.is_empty(),
            "{label} runs, so its volume {volume} cannot be copied; stop it first (`{}`)",
            self.stop_command
        );

        let copy = work.join(volume);
        self.access.copy_out(volume, &copy)?;
        Ok(copy)
    }

    /// Copies the registry's data and settings into `work`, laid out as for a registry that runs as
    /// a process. Returns `None` if there is no store.
    pub(crate) fn copy_registry(&self, work: &Path) -> anyhow::Result<Option<PathBuf>> {
        let existing_volumes = self.project.volumes()?;
        let copy = work.join("registry-volume");

        for volume in ["registry_data", "registry_settings"].map(|name| self.project.volume(name)) {
            if existing_volumes.contains(&volume) {
                self.access.copy_out(&volume, &copy)?;
            }
            if !store::directory(&copy).exists() {
                return Ok(None);
            }
        }
        Ok(Some(copy))
    }

    /// Stops the chain, and removes its containers.
    pub(crate) async fn stop(&self) -> anyhow::Result<()> {
        stop::shut_down(&self.project).await?;
        stop::remove_containers(&self.project)
    }

    /// Replaces the volumes with the staged data, the registry's volume last. Safe to repeat.
    pub(crate) fn publish(
        &self,
        staging: &StagingDir,
        args: &StartupOptions,
        sources: &SettingSources,
    ) -> anyhow::Result<()> {
        if staging.registry_dir().exists() {
            self.claim(staging)?;
            size::record(
                staging,
                args,
                &ComposeRunner::new(&args.site, &self.project, sources)?,
            )?;
            self.replace(staging, args)
                .context("the restore is unfinished; remove the cause, and repeat this command")?;
        }
        staging.remove()
    }

    /// Ties the staged data to this chain, since chains on several networks may share a home.
    fn claim(&self, staging: &StagingDir) -> anyhow::Result<()> {
        let file = staging.path().join("network");
        if !file.exists() {
            write_atomic(&file, self.project.network_name.as_bytes())?;
        }
        let network = fs::read_to_string(&file).at("read", &file)?;
        ensure!(
            network == self.project.network_name,
            "{} holds an unfinished restore of another chain; finish it with DOCKER_NETWORK={network}",
            staging.path().display()
        );
        Ok(())
    }

    fn replace(&self, staging: &StagingDir, args: &StartupOptions) -> anyhow::Result<()> {
        let project = &self.project;
        // Somebody may have run Compose since an earlier attempt was interrupted.
        stop::remove_containers(project)?;

        let registry = project.volume("registry_data");
        let mut to_supersede = project.volumes()?;
        to_supersede.retain(|volume| *volume == registry);
        let mut to_fill = Vec::new();

        if let Some(signed) = staging.staged_restart_record()? {
            // Supersede every node's volume: the new registry would start any node that has one.
            to_supersede.extend(project.node_volumes()?);
            for node in signed.record.members.iter().map(|member| &member.node_id) {
                let staged = staging.node_dir(node);
                let volume = project.volume(&format!("{node}_data"));
                if staged.exists() {
                    to_fill.push((staged, volume));
                } else {
                    // An earlier attempt filled this volume, and its node may have voted since.
                    to_supersede.retain(|other| *other != volume);
                }
            }
        }
        to_fill.push((staging.registry_dir(), registry));

        self.supersede(&to_supersede, staging)?;
        for (staged, volume) in to_fill {
            args.note(&format!("Filling the volume {volume} …"));
            self.access.copy_in(&staged, &volume)?;
            fs::rename(&staged, staged.with_extension("published")).at("rename", &staged)?;
            sync_dir(&staged.with_file_name(""))?;
        }
        Ok(())
    }

    /// Copies each volume durably into `superseded/`, and then removes the volume.
    fn supersede(&self, volumes: &[String], staging: &StagingDir) -> anyhow::Result<()> {
        if volumes.is_empty() {
            return Ok(());
        }
        stop::check_unused(volumes)?;

        let directory = staging.create_superseded_dir()?;
        output::note(&format!(
            "The old data is kept in {}; never start it again.",
            directory.display()
        ));

        let partial = directory.join("partial");
        for volume in volumes {
            if partial.exists() {
                fs::remove_dir_all(&partial).at("remove", &partial)?;
            }
            self.access.copy_out(volume, &partial)?;
            File::open(&partial)
                .and_then(|copy| rustix::fs::syncfs(copy).map_err(std::io::Error::from))
                .at("sync", &partial)?;

            // After an interruption, this may be a new, half-filled volume. Its copy must not
            // replace the copy of the old volume.
            let mut copy = directory.join(volume);
            while copy.exists() {
                copy.as_mut_os_string().push(".later");
            }
            fs::rename(&partial, &copy).at("rename to", &copy)?;
            sync_dir(&directory)?;

            docker(&["volume", "rm", volume])?;
        }
        Ok(())
    }
}
