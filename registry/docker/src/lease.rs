//! The registry's lease, in the labels of an empty volume.
//!
//! Labels are immutable, so each version of the lease gets a new volume with the next sequence
//! number. The volume with the highest number is current, and older volumes are removed afterwards.

use std::collections::HashMap;

use bollard::models::VolumeCreateRequest;

use super::{
    DockerOptions,
    container::NETWORK_LABEL,
    engine::{DockerEngineClient, EngineError},
};

/// Label with the text of the lease.
const TEXT_LABEL: &str = "org.axolotl.lease";
/// Label with the sequence number of the lease.
const NUMBER_LABEL: &str = "org.axolotl.lease-number";

struct LeaseVolume {
    sequence_number: u64,
    name: String,
    lease_text: String,
}

/// Returns the lease volumes of a network, oldest first.
async fn list(engine: &DockerEngineClient, network: &str) -> Result<Vec<LeaseVolume>, EngineError> {
    let labels = vec![
        format!("{NETWORK_LABEL}={network}"),
        NUMBER_LABEL.to_owned(),
    ];
    let volumes = engine.volumes(labels).await?;

    let mut leases: Vec<_> = volumes
        .into_iter()
        .filter_map(|mut volume| {
            Some(LeaseVolume {
                sequence_number: volume.labels.get(NUMBER_LABEL)?.parse().ok()?,
                lease_text: volume.labels.remove(TEXT_LABEL)?,
                name: volume.name,
            })
        })
        .collect();
    leases.sort_by_key(|lease| lease.sequence_number);
    Ok(leases)
}

/// Returns the lease of a network.
pub(super) async fn load(
    engine: &DockerEngineClient,
    network: &str,
) -> Result<Option<String>, EngineError> {
    Ok(list(engine, network)
        .await?
        .pop()
        .map(|lease| lease.lease_text))
}

/// Replaces the lease.
pub(super) async fn store(
    engine: &DockerEngineClient,
    options: &DockerOptions,
    text: &str,
) -> Result<(), EngineError> {
    let network = &options.network;
    let old_leases = list(engine, network).await?;
    let number = old_leases
        .last()
        .map_or(1, |last| last.sequence_number.saturating_add(1));

    let name = format!("axolotl_{}lease_{network}_{number}", options.name_prefix);
    let request = VolumeCreateRequest {
        name: Some(name.clone()),
        labels: Some(HashMap::from([
            (NETWORK_LABEL.to_owned(), network.clone()),
            (NUMBER_LABEL.to_owned(), number.to_string()),
            (TEXT_LABEL.to_owned(), text.to_owned()),
        ])),
        ..VolumeCreateRequest::default()
    };
    let created = engine
        .call(|docker| async move { docker.create_volume(request).await })
        .await?;
    // For a name that is taken, the engine reports success and returns the existing volume.
    if created.labels.get(TEXT_LABEL).map(String::as_str) != Some(text) {
        return Err(EngineError::LeaseTaken { volume: name });
    }

    for lease in old_leases {
        if let Err(error) = engine.remove_volume(&lease.name).await {
            tracing::warn!(volume = lease.name, %error, "cannot remove an old lease");
        }
    }
    Ok(())
}
