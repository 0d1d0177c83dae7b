//! The image of new containers.
//!
//! A name such as `axolotl-node:latest` may mean another image tomorrow. So the registry writes down the image that the
//! name meant when this release of the registry ran first, and starts every node from that: a replacement runs what the
//! others run. Another release of the registry, or another name, is a new decision of an operator.

use std::{io, os::unix::fs::MetadataExt, path::Path};

use super::{Inner, engine::EngineError};

/// The file: these lines, and then the image's id.
fn head(name: &str) -> io::Result<String> {
    // Size and time of its program identify a release: both come with the image of the registry.
    let program = std::fs::metadata("/proc/self/exe")?;
    Ok(format!("{name}\n{}-{}\n", program.len(), program.mtime()))
}

/// Returns the recorded image, if there is one for this name and release.
fn recorded(file: &Path, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let id = text.strip_prefix(&head(name).ok()?)?;
    Some(id.trim().to_owned())
}

/// Replaces the file. After a crash at any moment it is the old one or the new one.
fn record(file: &Path, name: &str, id: &str) -> io::Result<()> {
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, format!("{}{id}\n", head(name)?))?;
    std::fs::rename(temporary, file)
}

/// Whether a text has the form of an image's name or id: the engine takes it as a part of a path.
fn is_image(name: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b"._-/:@".contains(&b);
    !name.is_empty() && name.bytes().all(fits) && !name.contains("..")
}

impl Inner {
    /// Returns the id of an image that an operator names.
    pub(super) async fn find_image(&self, name: &str) -> Result<String, EngineError> {
        match is_image(name) {
            true => self.pinned.pin(&self.engine, name).await,
            false => Err(EngineError::NoImage {
                image: name.to_owned(),
            }),
        }
    }

    /// Checks that there is an image for a release. Unlike [`Self::wanted_image`], it decides nothing.
    pub(super) async fn check_image(&self, release: Option<&str>) -> Result<(), EngineError> {
        if let Some(release) = release {
            return self.pinned.resolve(&self.engine, release).await.map(drop);
        }
        let name = &self.options.image;
        match recorded(&self.options.image_file, name) {
            Some(id) if self.engine.image(&id).await?.is_some() => Ok(()),
            _ => self.image_id(name).await.map(drop),
        }
    }

    /// Returns an image for a container that never starts. After an upgrade the configured one may be gone.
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
        let (name, file) = (&self.options.image, &self.options.image_file);
        let named = self.image_id(name).await;
        if let Some(id) = recorded(file, name) {
            if named.as_ref().is_ok_and(|named| *named == id) {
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
        let id = named?;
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
