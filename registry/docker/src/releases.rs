//! Finds the image of an upgrade after it was rebuilt.
//!
//! An upgrade pins an image id, which `docker rmi` deletes, as does a mere rebuild under the
//! containerd image store. So the tags and build time of each pinned image are recorded while it
//! exists. Once the image is gone, the image that one of those tags refers to is used instead,
//! unless it is an older build.

use std::{fs, io, path::PathBuf};

use axolotl_files::write_atomic;
use bollard::models::ImageInspect;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::engine::{DockerEngineClient, EngineError};

/// The maximum number of images on record. The least recently used is forgotten first. At most
/// three are in use at a time.
const MAX_RECORDS: usize = 16;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PinnedImage {
    id: String,
    tags: Vec<String>,
    /// Build time, microseconds since 1970.
    #[serde(rename = "built")]
    built_at_unix_micros: i64,
    /// The id of the substitute image that was last logged.
    #[serde(skip)]
    last_logged_substitute_id: Option<String>,
}

/// The images that upgrades have pinned.
pub(super) struct PinnedImages {
    file: PathBuf,
    records: Mutex<Vec<PinnedImage>>,
}

/// Returns when an image was built, in microseconds since 1970, or 0 if that is unknown.
fn built_at_us(image: &ImageInspect) -> i64 {
    let created = image.created.as_deref().unwrap_or_default();
    created.parse().map_or(0, Timestamp::as_microsecond)
}

impl PinnedImages {
    /// Reads the records. Lost records are written again on use, as long as their images exist.
    pub(super) fn open(file: PathBuf) -> Self {
        let bytes = fs::read(&file).unwrap_or_default();
        let records = Mutex::new(serde_json::from_slice(&bytes).unwrap_or_default());
        Self { file, records }
    }

    /// Returns the id of the image that an operator names, and records it.
    pub(super) async fn pin(
        &self,
        engine: &DockerEngineClient,
        name: &str,
    ) -> Result<String, EngineError> {
        let image = engine.image(name).await?;
        let image = image.ok_or_else(|| EngineError::NoImage {
            image: name.to_owned(),
        })?;
        Ok(self.record(image, name))
    }

    /// Returns the id of the image to run for the pinned image `id`: the image itself if it exists,
    /// or else a rebuild under one of its tags.
    pub(super) async fn resolve(
        &self,
        engine: &DockerEngineClient,
        id: &str,
    ) -> Result<String, EngineError> {
        let known = self.touch(id);
        if let Some(image) = engine.image(id).await? {
            return Ok(known.map_or_else(|| self.record(image, id), |known| known.id));
        }

        // The pinned image is gone. Look for a build that is at least as new under one of its tags.
        let Some(known) = known else {
            return Err(EngineError::ReleaseGone {
                image: id.to_owned(),
            });
        };
        let mut error = EngineError::ReleaseGone {
            image: known.tags.first().unwrap_or(&known.id).clone(),
        };
        for tag in known.tags {
            match engine.image(&tag).await? {
                Some(image) if built_at_us(&image) >= known.built_at_unix_micros => {
                    let substitute = image.id.unwrap_or_default();
                    self.log_substitution(id, &tag, &substitute);
                    return Ok(substitute);
                }
                Some(_) => error = EngineError::OlderImage { tag },
                None => {}
            }
        }
        Err(error)
    }

    /// Returns a record, and marks it as the most recently used.
    fn touch(&self, id: &str) -> Option<PinnedImage> {
        let mut records = self.records.lock();
        let index = records.iter().position(|record| record.id == id)?;
        records[..=index].rotate_right(1);
        records.first().cloned()
    }

    /// Records an image that was found under `name`; returns its id.
    fn record(&self, image: ImageInspect, name: &str) -> String {
        let built = built_at_us(&image);
        let id = image.id.unwrap_or_default();
        let mut tags = image.repo_tags.unwrap_or_default();

        // If the image was named by a tag, keep only that tag. The others, such as `latest`, may
        // move on to releases that nobody selected.
        if tags.iter().any(|tag| tag == name) {
            tags = vec![name.to_owned()];
        }

        let mut records = self.records.lock();
        records.retain(|record| record.id != id);
        records.insert(
            0,
            PinnedImage {
                id: id.clone(),
                tags,
                built_at_unix_micros: built,
                last_logged_substitute_id: None,
            },
        );
        records.truncate(MAX_RECORDS);

        let written = serde_json::to_vec(&*records)
            .map_err(io::Error::from)
            .and_then(|bytes| write_atomic(&self.file, &bytes).map_err(io::Error::other));
        if let Err(error) = written {
            tracing::warn!(image = id, %error, "cannot record the image's tags; do not delete it");
        }
        id
    }

    /// Logs a substitution once.
    fn log_substitution(&self, id: &str, tag: &str, substitute: &str) {
        if let Some(record) = self
            .records
            .lock()
            .iter_mut()
            .find(|record| record.id == id)
            && record.last_logged_substitute_id.as_deref() != Some(substitute)
        {
            record.last_logged_substitute_id = Some(substitute.to_owned());
            tracing::warn!(
                pinned = id,
                substitute,
                "{tag} was rebuilt since the upgrade; nodes start from the new build. To move all nodes to it, run \
                 `axolotl upgrade {tag}`"
            );
        }
    }
}
