//! Changes the image of an external container, such as one that a Compose file created.
//!
//! A container's image cannot be changed, so a new container replaces it. The replacement has the
//! same name, labels, ports, networks, volumes and settings, except for those that came with the
//! old image. The old container is renamed, and is removed once the replacement has started. If
//! this is interrupted at any point, the node's next start finishes or repeats it.

use std::collections::HashMap;

use bollard::{
    models::{
        ContainerCreateBody, ContainerInspectResponse, EndpointSettings, HostConfig, ImageConfig,
        Mount, MountPoint, MountType, NetworkingConfig,
    },
    query_parameters::{CreateContainerOptions, InspectContainerOptions, RenameContainerOptions},
};

use super::{
    DockerRuntimeState,
    container::{NodeContainer, ORIGINAL_IMAGE_LABEL},
    engine::EngineError,
};

/// The suffix of the name of a container that is being replaced.
const REPLACED_SUFFIX: &str = ".old";

impl DockerRuntimeState {
    /// Returns the id of the container to start for a node with an external container: `external`
    /// itself, or a replacement with the image of `release`. Without a release, the image is the
    /// one that the external container originally had.
    pub(super) async fn renew(
        &self,
        node_containers: &[NodeContainer],
        external: &NodeContainer,
        release: Option<&str>,
    ) -> Result<String, EngineError> {
        let wanted_image = match (release, &external.image_before_upgrade) {
            // Do not look the image up: an existing container can start even if its image is gone.
            (Some(release), _) if release == external.image_id => external.image_id.clone(),
            (Some(release), _) => self.pinned_images.resolve(&self.engine, release).await?,
            (None, Some(original)) if *original != external.image_id => {
                match self.engine.image(original).await? {
                    Some(_) => original.clone(),
                    None => self.wanted_image().await?,
                }
            }
            (None, _) => external.image_id.clone(),
        };

        // Remove the containers that an interrupted replacement left behind.
        let is_leftover = |other: &&NodeContainer| {
            let is_from_replacement =
                other.image_before_upgrade.is_some() || other.name.ends_with(REPLACED_SUFFIX);
            other.id != external.id && is_from_replacement
        };
        for leftover in node_containers.iter().filter(is_leftover) {
            self.supersede(&leftover.id).await?;
        }

        let name = external
            .name
            .strip_suffix(REPLACED_SUFFIX)
            .unwrap_or(&external.name);
        if wanted_image == external.image_id {
            if external.name != name {
                self.rename(&external.id, name.to_owned()).await?;
            }
            return Ok(external.id.clone());
        }

        let id = external.id.clone();
        let inspected = self
            .engine
            .call(|docker| async move {
                docker
                    .inspect_container(&id, None::<InspectContainerOptions>)
                    .await
            })
            .await?;
        // If the old image is gone, all settings count as the container's own.
        let old_image = self
            .engine
            .image(&external.image_id)
            .await?
            .unwrap_or_default();
        let body = replacement_config(
            inspected,
            &old_image.config.unwrap_or_default(),
            external,
            &wanted_image,
        );

        // Free the name for the replacement, unless an interrupted attempt has done so already.
        if external.name == name {
            self.rename(&external.id, format!("{name}{REPLACED_SUFFIX}"))
                .await?;
        }
        let options = CreateContainerOptions {
            name: Some(name.to_owned()),
            ..CreateContainerOptions::default()
        };
        let created = self
            .engine
            .call(|docker| async move { docker.create_container(Some(options), body).await })
            .await?;
        Ok(created.id)
    }

    async fn rename(&self, id: &str, name: String) -> Result<(), EngineError> {
        let id = id.to_owned();
        let options = RenameContainerOptions { name };
        self.engine
            .call(|docker| async move { docker.rename_container(&id, options).await })
            .await
    }
}

/// Returns a setting of a container, unless it came with the image.
fn unless_inherited<T: PartialEq>(setting: Option<T>, of_image: Option<&T>) -> Option<T> {
    setting.filter(|setting| Some(setting) != of_image)
}

/// Returns the configuration of the container that replaces `external` and runs `image`.
fn replacement_config(
    inspected: ContainerInspectResponse,
    old_image: &ImageConfig,
    external: &NodeContainer,
    image: &str,
) -> ContainerCreateBody {
    let config = inspected.config.unwrap_or_default();
    // The engine generates a host name and an alias from the container's id. They are not copied.
    let is_generated = |name: &str| !name.is_empty() && external.id.starts_with(name);

    let mut labels = config.labels.unwrap_or_default();
    let image_labels = old_image.labels.clone().unwrap_or_default();
    labels.retain(|name, value| image_labels.get(name) != Some(value));
    let original = external
        .image_before_upgrade
        .as_ref()
        .unwrap_or(&external.image_id);
    labels.insert(ORIGINAL_IMAGE_LABEL.to_owned(), original.clone());

    let image_environment = old_image.env.clone().unwrap_or_default();
    let mut environment = config.env.unwrap_or_default();
    environment.retain(|line| !image_environment.contains(line));

    let networks = inspected
        .network_settings
        .and_then(|settings| settings.networks);
    let endpoint = |(name, settings): (String, EndpointSettings)| {
        let mut aliases = settings.aliases.unwrap_or_default();
        aliases.retain(|alias| !is_generated(alias));
        let settings = EndpointSettings {
            ipam_config: settings.ipam_config,
            links: settings.links,
            driver_opts: settings.driver_opts,
            aliases: Some(aliases),
            ..EndpointSettings::default()
        };
        (name, settings)
    };
    let networks: HashMap<String, EndpointSettings> =
        networks.into_iter().flatten().map(endpoint).collect();

    ContainerCreateBody {
        image: Some(image.to_owned()),
        hostname: config.hostname.filter(|name| !is_generated(name)),
        domainname: config.domainname,
        user: unless_inherited(config.user, old_image.user.as_ref()),
        exposed_ports: config.exposed_ports,
        tty: config.tty,
        open_stdin: config.open_stdin,
        env: Some(environment),
        cmd: unless_inherited(config.cmd, old_image.cmd.as_ref()),
        entrypoint: unless_inherited(config.entrypoint, old_image.entrypoint.as_ref()),
        healthcheck: unless_inherited(config.healthcheck, old_image.healthcheck.as_ref()),
        working_dir: unless_inherited(config.working_dir, old_image.working_dir.as_ref()),
        stop_signal: unless_inherited(config.stop_signal, old_image.stop_signal.as_ref()),
        stop_timeout: config.stop_timeout,
        labels: Some(labels),
        host_config: Some(with_anonymous_volumes(
            inspected.host_config.unwrap_or_default(),
            inspected.mounts.unwrap_or_default(),
        )),
        networking_config: Some(NetworkingConfig {
            endpoints_config: Some(networks),
        }),
        ..ContainerCreateBody::default()
    }
}

/// Adds the old container's anonymous volumes to `host`. Otherwise the engine would create empty
/// ones, and the data would seem lost.
fn with_anonymous_volumes(host: HostConfig, mounted: Vec<MountPoint>) -> HostConfig {
    let bind_targets = host
        .binds
        .iter()
        .flatten()
        .filter_map(|bind| bind.split(':').nth(1).map(str::to_owned));
    let mut configured_targets: Vec<String> = host
        .mounts
        .iter()
        .flatten()
        .filter_map(|mount| mount.target.clone())
        .collect();
    configured_targets.extend(bind_targets);

    let anonymous_volumes = mounted.into_iter().filter_map(|point| {
        let target = point
            .destination
            .filter(|target| !configured_targets.contains(target))?;
        Some(Mount {
            typ: Some(MountType::VOLUME),
            source: Some(point.name?),
            target: Some(target),
            ..Mount::default()
        })
    });

    let mut mounts = host.mounts.unwrap_or_default();
    mounts.extend(anonymous_volumes);
    HostConfig {
        mounts: Some(mounts),
        ..host
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recreated_container_mounts_each_of_its_volumes_exactly_once() {
        let host = HostConfig {
            binds: Some(vec!["chain_node1:/data:rw".to_owned()]),
            ..HostConfig::default()
        };
        let point = |name: &str, destination: &str| MountPoint {
            name: Some(name.to_owned()),
            destination: Some(destination.to_owned()),
            ..MountPoint::default()
        };
        let mounted = vec![point("chain_node1", "/data"), point("f00d", "/more")];
        let mounts = with_anonymous_volumes(host, mounted).mounts.unwrap();
        let shown: Vec<_> = mounts
            .iter()
            .map(|mount| (mount.source.as_deref(), mount.target.as_deref()))
            .collect();
        assert_eq!(shown, [(Some("f00d"), Some("/more"))]);
    }
}
