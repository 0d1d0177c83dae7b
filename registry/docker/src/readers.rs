//! Readers: temporary containers that mount the volume of a stopped node read-only. They have no
//! node label, and the engine removes them when they exit.

use std::collections::HashMap;

use axolotl_common::NodeId;
use axolotl_registry_runtime::{BlockReaderSpec, RuntimeFault};
use bollard::{
    models::{ContainerCreateBody, HealthConfig, HostConfig, Mount},
    query_parameters::{CreateContainerOptions, InspectContainerOptions, RemoveContainerOptions},
};

use super::{
    DockerRuntimeState,
    container::NETWORK_LABEL,
    create::{DATA_DIR, USER_ID, data_mount},
    engine::EngineError,
    ignore_missing,
};

/// Returns the name of the container that reads the volume of a node.
fn reader_name(inner: &DockerRuntimeState, node: &NodeId) -> String {
    format!("{}-{node}-reader", inner.options.network)
}

/// Returns the volume with a node's data: either a volume that a registry created, or the volume of
/// the node's container from the Compose file.
pub(super) async fn volume(
    inner: &DockerRuntimeState,
    node: &NodeId,
) -> Result<Option<String>, EngineError> {
    if let Some(volume) = inner.volume_of(node).await? {
        return Ok(Some(volume));
    }

    let newest = inner
        .containers(Some(node))
        .await?
        .into_iter()
        .max_by_key(|container| container.created_at_s);
    let Some(id) = newest.map(|container| container.id) else {
        return Ok(None);
    };

    let inspect = |docker: bollard::Docker| async move {
        docker
            .inspect_container(&id, None::<InspectContainerOptions>)
            .await
    };
    let mounts = inner.engine.call(inspect).await?.mounts.unwrap_or_default();
    let data_mount = mounts
        .into_iter()
        .find(|mount| mount.destination.as_deref() == Some(DATA_DIR));
    Ok(data_mount.and_then(|mount| mount.name))
}

/// Starts the reader of a node's volume, unless it runs.
pub(super) async fn start(
    inner: &DockerRuntimeState,
    spec: &BlockReaderSpec,
) -> Result<(), RuntimeFault> {
    let options = &inner.options;
    let name = reader_name(inner, &spec.node);
    if inner.is_running(&name).await? {
        return Ok(());
    }
    remove(inner, &spec.node).await?;

    let volume = volume(inner, &spec.node)
        .await?
        .ok_or(RuntimeFault::NoData)?;
    let image = match &spec.program_or_image {
        Some(release) => inner.pinned_images.resolve(&inner.engine, release).await?,
        None => inner.wanted_image().await?,
    };

    let environment = spec.environment(&options.registry_url);
    let memory = i64::try_from(options.memory_limit_bytes).unwrap_or(i64::MAX);
    let body = ContainerCreateBody {
        image: Some(image),
        cmd: Some(spec.arguments(DATA_DIR)),
        user: Some(format!("{USER_ID}:{USER_ID}")),
        env: Some(
            environment
                .map(|(name, value)| format!("{name}={value}"))
                .into(),
        ),
        labels: Some(HashMap::from([(
            NETWORK_LABEL.to_owned(),
            options.network.clone(),
        )])),
        healthcheck: Some(HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..HealthConfig::default()
        }),
        host_config: Some(HostConfig {
            network_mode: Some(options.network.clone()),
            mounts: Some(vec![Mount {
                read_only: Some(true),
                ..data_mount(&volume)
            }]),
            auto_remove: Some(true),
            readonly_rootfs: Some(true),
            cap_drop: Some(vec!["ALL".to_owned()]),
            security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
            memory: Some(memory),
            memory_swap: Some(memory),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };

    let create_options = CreateContainerOptions {
        name: Some(name),
        ..CreateContainerOptions::default()
    };
    let create = |docker: bollard::Docker| async move {
        docker.create_container(Some(create_options), body).await
    };
    match inner.engine.call(create).await {
        Ok(created) => Ok(inner.start(&created.id).await?),
        // The previous reader is still being removed. The next call will start the new reader.
        Err(error) if error.is_conflict() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Removes the reader of a node's volume, running or not.
pub(super) async fn remove(inner: &DockerRuntimeState, node: &NodeId) -> Result<(), EngineError> {
    let name = reader_name(inner, node);
    let options = RemoveContainerOptions {
        force: true,
        ..RemoveContainerOptions::default()
    };
    let remove = |docker: bollard::Docker| async move {
        docker.remove_container(&name, Some(options)).await
    };
    match inner.engine.call(remove).await {
        // The engine is already removing the reader.
        Err(error) if error.is_conflict() => Ok(()),
        removed => ignore_missing(removed),
    }
}
