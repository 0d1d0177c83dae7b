//! The image of new containers.
//!
//! A name such as `axolotl-node:latest` may refer to another image tomorrow. The registry therefore
//! records which image the name referred to when this release of the registry first ran, and starts
//! every node from that image, so that a replacement runs the same code as the other nodes.
//! Changing the registry's release or the image's name counts as the operator's decision to resolve
//! the name again.

use std::{io, os::unix::fs::MetadataExt, path::Path};

use super::{DockerRuntimeState, engine::EngineError};

/// Returns the lines that precede the image's id in the image file: the image's name and a
/// fingerprint of the registry's release.
fn file_header(name: &str) -> io::Result<String> {
    // The executable's size and modification time identify a release, because both come with the
    // registry's own image.
    let program = std::fs::metadata("/proc/self/exe")?;
    Ok(format!("{name}\n{}-{}\n", program.len(), program.mtime()))
}

/// Returns the recorded image, if there is one for this name and release.
fn recorded(file: &Path, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let id = text.strip_prefix(&file_header(name).ok()?)?;
    Some(id.trim().to_owned())
}

/// Replaces the image file atomically, so that a crash leaves either the old or the new content.
fn record(file: &Path, name: &str, id: &str) -> io::Result<()> {
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, format!("{}{id}\n", file_header(name)?))?;
    std::fs::rename(temporary, file)
}

/// Returns whether `name` has the form of an image's name or id. This matters because the name
/// becomes part of the path of a request to the engine.
fn is_image_reference(name: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-/:@".contains(&b);
    !name.is_empty() && name.bytes().all(is_allowed) && !name.contains("..")
}

impl DockerRuntimeState {
    /// Returns the id of an image that an operator names.
    pub(super) async fn find_image(&self, name: &str) -> Result<String, EngineError> {
        if !is_image_reference(name) {
            return Err(EngineError::NoImage {
                image: name.to_owned(),
            });
        }
        self.pinned_images.pin(&self.engine, name).await
    }

    /// Checks that there is an image for a release. Unlike [`Self::wanted_image`], this does not
    /// choose the image that nodes run.
    pub(super) async fn check_image(&self, release: Option<&str>) -> Result<(), EngineError> {
        if let Some(release) = release {
            return self
                .pinned_images
                .resolve(&self.engine, release)
                .await
                .map(drop);
        }

        let name = &self.options.node_image;
        match recorded(&self.options.image_id_file, name) {
            Some(id) if self.engine.image(&id).await?.is_some() => Ok(()),
            _ => self.image_id(name).await.map(drop),
        }
    }

    /// Returns an image for a container that never starts. After an upgrade the configured one may
    /// be gone.
    pub(super) async fn any_image(&self) -> Result<String, EngineError> {
        for container in self.containers(None).await? {
            if self.engine.image(&container.image_id).await?.is_some() {
                return Ok(container.image_id);
            }
        }
        self.wanted_image().await
    }

    /// Returns the id of the image that nodes run. The first call decides it.
    pub(super) async fn wanted_image(&self) -> Result<String, EngineError> {
        let name = &self.options.node_image;
        let file = &self.options.image_id_file;
        let id_of_name = self.image_id(name).await;

        // Keep to the recorded image as long as it exists, even if the name has moved on.
        if let Some(id) = recorded(file, name) {
            if id_of_name.as_ref().is_ok_and(|current| *current == id) {
                return Ok(id);
            }
            match self.image_id(&id).await {
                Ok(id) => {
                    tracing::warn!(
                        "{name} is another image than the nodes run, {id}, which new ones are started from too; to \
                         change over, set DOCKER_IMAGE to the new one's id, or to another name"
                    );
                    return Ok(id);
                }
                Err(EngineError::NoImage { image }) => {
                    tracing::warn!(
                        "the image {image}, which the nodes run, is gone; {name} is used"
                    );
                }
                Err(error) => return Err(error),
            }
        }

        let id = id_of_name?;
        match record(file, name, &id) {
            Ok(()) => tracing::info!("nodes are started from the image {name}, {id}"),
            Err(error) => tracing::warn!(
                path = %file.display(), %error,
                "the id of the image {name} cannot be kept; the next start uses what the name means then"
            ),
        }
        Ok(id)
    }

    /// Returns the id of an image, given by a name or an id.
    async fn image_id(&self, image: &str) -> Result<String, EngineError> {
        let id = self.engine.image(image).await?.and_then(|found| found.id);
        id.ok_or_else(|| EngineError::NoImage {
            image: image.to_owned(),
        })
    }
}
