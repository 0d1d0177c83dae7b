//! The registry's lease, in the labels of an empty volume.
//!
//! Labels are immutable, so each text gets a volume with the next number. The highest number counts; older volumes are
//! removed afterwards.

use std::collections::HashMap;

use bollard::models::VolumeCreateRequest;

use super::{
    DockerOptions,
    container::NETWORK,
    engine::{Engine, EngineError},
};

/// Label with the text.
const TEXT: &str = "org.axolotl.lease";
/// Label with the number.
const NUMBER: &str = "org.axolotl.lease-number";

struct LeaseVolume {
    number: u64,
    name: String,
    text: String,
}

/// Returns the lease volumes of a network, oldest first.
async fn list(engine: &Engine, network: &str) -> Result<Vec<LeaseVolume>, EngineError> {
    let labels = vec![format!("{NETWORK}={network}"), NUMBER.to_owned()];
    let volumes = engine.volumes(labels).await?.into_iter();
    let mut leases: Vec<_> = volumes
        .filter_map(|mut volume| {
            Some(LeaseVolume {
                number: volume.labels.get(NUMBER)?.parse().ok()?,
                text: volume.labels.remove(TEXT)?,
                name: volume.name,
            })
        })
        .collect();
    leases.sort_by_key(|lease| lease.number);
    Ok(leases)
}

/// Returns the lease of a network.
pub(super) async fn load(engine: &Engine, network: &str) -> Result<Option<String>, EngineError> {
    Ok(list(engine, network).await?.pop().map(|lease| lease.text))
}

/// Replaces the lease.
pub(super) async fn store(
    engine: &Engine,
    options: &DockerOptions,
    text: &str,
) -> Result<(), EngineError> {
    let network = &options.network;
    let older = list(engine, network).await?;
    let number = older.last().map_or(1, |last| last.number.saturating_add(1));
    let name = format!("axolotl_{}lease_{network}_{number}", options.name_prefix);
    let request = VolumeCreateRequest {
        name: Some(name.clone()),
        labels: Some(HashMap::from([
            (NETWORK.to_owned(), network.clone()),
            (NUMBER.to_owned(), number.to_string()),
            (TEXT.to_owned(), text.to_owned()),
        ])),
        ..VolumeCreateRequest::default()
    };
    let created = engine
        .call(|docker| async move { docker.create_volume(request).await })
        .await?;
    // For a name that is taken, the engine reports success and returns the existing volume.
    if created.labels.get(TEXT).map(String::as_str) != Some(text) {
        return Err(EngineError::LeaseTaken { volume: name });
    }
    for lease in older {
        if let Err(error) = engine.remove_volume(&lease.name).await {
            tracing::warn!(volume = lease.name, %error, "cannot remove an old lease");
        }
    }
    Ok(())
}
