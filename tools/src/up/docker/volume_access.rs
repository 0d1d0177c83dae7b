//! Reads and writes volumes. Docker gives access to a volume only through a container, so each call
//! creates a short-lived container.

use std::{path::Path, process::Command};

use anyhow::Context;
use axolotl_files::create_private_dir;

use super::{images, project::LockedComposeProject};
use crate::{
    local::docker::{
        NETWORK,
        client::{self, docker},
    },
    snapshot::volume::NodeVolume,
};

/// The image tag of the short-lived containers. The chain's own image may be gone or of an earlier
/// release, and a dry run must not replace it.
const IMAGE_TAG: &str = "restore";
/// What a container needs to change the owner of files.
const AS_ROOT: [&str; 3] = ["--user=0:0", "--cap-add=CHOWN", "--cap-add=DAC_OVERRIDE"];

/// Access to the volumes of a locked project, one at a time.
pub(super) struct VolumeAccess {
    helper_container_name: String,
    network_name: String,
    image: String,
}

/// The name of a container that is removed on drop.
struct TemporaryContainer<'a>(&'a str);

impl Drop for TemporaryContainer<'_> {
    fn drop(&mut self) {
        // If this fails, the next restore or `down` removes the container.
        let _ = docker(&["rm", "--force", self.0]);
    }
}

impl VolumeAccess {
    /// Builds the image, and removes the container that a killed restore may have left.
    pub(super) fn new(project: &LockedComposeProject) -> anyhow::Result<Self> {
        images::build_targets(IMAGE_TAG, &["node"])?;
        Ok(Self::with_image(
            project,
            format!("axolotl-node:{IMAGE_TAG}"),
        ))
    }

    /// Returns an access that can only copy out. That starts no container, so the node's image of
    /// any release serves, and none has to be built.
    pub(super) fn for_copying_out(project: &LockedComposeProject) -> anyhow::Result<Self> {
        let images = client::list(&["images", "--format", "{{.ID}} {{.Repository}}"])?;
        let present = images
            .iter()
            .filter_map(|line| line.split_once(' '))
            .find(|(_, repository)| repository.ends_with("axolotl-node"));

        match present {
            Some((id, _)) => Ok(Self::with_image(project, id.to_owned())),
            None => Self::new(project),
        }
    }

    fn with_image(project: &LockedComposeProject, image: String) -> Self {
        let network = project.network_name.clone();
        let container = format!("axolotl-{network}-restore");
        drop(TemporaryContainer(&container));
        Self {
            helper_container_name: container,
            network_name: network,
            image,
        }
    }

    /// Creates the container, and the volume if it is missing. The container has no node label, so
    /// the registry ignores it.
    fn create(
        &self,
        volume: &str,
        docker_options: &[&str],
        program_flags: &[&str],
    ) -> anyhow::Result<TemporaryContainer<'_>> {
        client::output(
            Command::new("docker")
                .args([
                    "create",
                    "--name",
                    &self.helper_container_name,
                    "--network=none",
                ])
                .args(["--read-only", "--no-healthcheck", "--cap-drop=ALL"])
                .arg("--security-opt=no-new-privileges:true")
                .arg(format!("--label={NETWORK}={}", self.network_name))
                .arg(format!("--volume={volume}:/data"))
                .args(docker_options)
                .arg(&self.image)
                .args(["snapshot", "volume", "/data"])
                .args(program_flags),
        )?;
        Ok(TemporaryContainer(&self.helper_container_name))
    }

    /// Returns what a node's volume holds. A running node answers through its socket in the volume.
    pub(super) fn inspect(&self, volume: &str) -> anyhow::Result<Option<NodeVolume>> {
        let container = self.create(volume, &[], &[])?;
        let json = docker(&["start", "--attach", container.0])?;
        Ok(serde_json::from_str(&json)?)
    }

    /// Adds a volume's files to a directory. The copies belong to the caller.
    pub(super) fn copy_out(&self, volume: &str, directory: &Path) -> anyhow::Result<()> {
        self.copy_path_out(volume, ".", directory)
    }

    /// Adds one path of a volume to a directory. Returns whether the volume has the path.
    pub(super) fn copy_out_if_exists(
        &self,
        volume: &str,
        path: &str,
        directory: &Path,
    ) -> anyhow::Result<bool> {
        match self.copy_path_out(volume, path, directory) {
            Err(error) if is_missing_path(&error) => Ok(false),
            copied => copied.map(|()| true),
        }
    }

    fn copy_path_out(&self, volume: &str, path: &str, directory: &Path) -> anyhow::Result<()> {
        create_private_dir(directory)?;
        let container = self.create(volume, &[], &[])?;

        let from = format!("{}:/data/{path}", container.0);
        // Docker would read a relative path with a colon as `CONTAINER:PATH`.
        let to = std::path::absolute(directory)?;
        client::output(Command::new("docker").arg("cp").arg(from).arg(to))
            .map(drop)
            .with_context(|| format!("copying the volume {volume} to {}", directory.display()))
    }

    /// Creates a volume with a directory's files, which are durable when this returns.
    pub(super) fn copy_in(&self, directory: &Path, volume: &str) -> anyhow::Result<()> {
        let container = self.create(volume, &AS_ROOT, &["--chown"])?;

        let from = std::path::absolute(directory)?.join(".");
        let to = format!("{}:/data", container.0);
        client::output(Command::new("docker").arg("cp").arg(from).arg(to))
            .and_then(|_| docker(&["start", "--attach", container.0]))
            .map(drop)
            .with_context(|| format!("copying {} to the volume {volume}", directory.display()))
    }
}

/// Returns whether `docker cp` failed because the container lacks the path. Docker's exit code is
/// the same for every failure, so only its message tells.
fn is_missing_path(error: &anyhow::Error) -> bool {
    const MESSAGES: [&str; 2] = ["Could not find the file /data/", "No such container:path"];
    let cause = error.root_cause().to_string();
    MESSAGES.iter().any(|message| cause.contains(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_path_counts_as_an_absent_file() {
        for (message, is_missing) in [
            (
                "Could not find the file /data/genesis.json in container c",
                true,
            ),
            ("Error: No such container:path: c:/data/genesis.json", true),
            ("No such container: c", false),
            ("write /tmp/genesis.json: no space left on device", false),
            ("Cannot connect to the Docker daemon", false),
        ] {
            let error = anyhow::anyhow!("docker failed: {message}").context("copying the volume");
            assert_eq!(is_missing_path(&error), is_missing, "{message}");
        }
    }
}
