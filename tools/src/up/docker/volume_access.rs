//! Reads and writes volumes. The engine allows that only through a container, so each call creates a short-lived one.

use std::{path::Path, process::Command};

use anyhow::Context;
use axolotl_files::create_private_dir;

use super::{images, project::Project};
use crate::{
    local::docker::{
        NETWORK,
        client::{self, docker},
    },
    snapshot::volume::NodeVolume,
};

/// Tag of the containers' image. The chain's own may be gone or of an earlier release, and a dry run must not replace it.
const TAG: &str = "restore";
/// What a container needs to change the owner of files.
const AS_ROOT: [&str; 3] = ["--user=0:0", "--cap-add=CHOWN", "--cap-add=DAC_OVERRIDE"];

/// Access to the volumes of a locked project, one at a time.
pub(super) struct VolumeAccess {
    container: String,
    network: String,
}

/// A container that is removed when this is dropped.
struct Temporary<'a>(&'a str);

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        // The next restore or `down` removes one that stays.
        let _ = docker(&["rm", "--force", self.0]);
    }
}

impl VolumeAccess {
    /// Builds the image, and removes the container of a killed restore.
    pub(super) fn new(project: &Project) -> anyhow::Result<Self> {
        images::build_targets(TAG, &["node"])?;
        let network = project.network.clone();
        let container = format!("axolotl-{network}-restore");
        drop(Temporary(&container));
        Ok(Self { container, network })
    }

    /// Creates the container, and the volume if that is missing. It has no node's label, so the registry ignores it.
    fn create(
        &self,
        volume: &str,
        options: &[&str],
        flags: &[&str],
    ) -> anyhow::Result<Temporary<'_>> {
        client::output(
            Command::new("docker")
                .args(["create", "--name", &self.container, "--network=none"])
                .args(["--read-only", "--no-healthcheck", "--cap-drop=ALL"])
                .arg("--security-opt=no-new-privileges:true")
                .arg(format!("--label={NETWORK}={}", self.network))
                .arg(format!("--volume={volume}:/data"))
                .args(options)
                .arg(format!("axolotl-node:{TAG}"))
                .args(["snapshot", "volume", "/data"])
                .args(flags),
        )?;
        Ok(Temporary(&self.container))
    }

    /// Returns what a node's volume holds. A node that runs answers through its socket in the volume.
    pub(super) fn inspect(&self, volume: &str) -> anyhow::Result<Option<NodeVolume>> {
        let container = self.create(volume, &[], &[])?;
        let json = docker(&["start", "--attach", container.0])?;
        Ok(serde_json::from_str(&json)?)
    }

    /// Adds a volume's files to a directory. The copies belong to the caller.
    pub(super) fn copy_out(&self, volume: &str, directory: &Path) -> anyhow::Result<()> {
        create_private_dir(directory)?;
        let container = self.create(volume, &[], &[])?;
        // Docker reads a relative path with a colon as a container's.
        let (from, to) = (
            format!("{}:/data/.", container.0),
            std::path::absolute(directory)?,
        );
        client::output(Command::new("docker").arg("cp").arg(from).arg(to))
            .map(drop)
            .with_context(|| format!("copying the volume {volume} to {}", directory.display()))
    }

    /// Creates a volume with a directory's files, which are durable when this returns.
    pub(super) fn copy_in(&self, directory: &Path, volume: &str) -> anyhow::Result<()> {
        let container = self.create(volume, &AS_ROOT, &["--chown"])?;
        let (from, to) = (
            std::path::absolute(directory)?.join("."),
            format!("{}:/data", container.0),
        );
        client::output(Command::new("docker").arg("cp").arg(from).arg(to))
            .and_then(|_| docker(&["start", "--attach", container.0]))
            .map(drop)
            .with_context(|| format!("copying {} to the volume {volume}", directory.display()))
    }
}
