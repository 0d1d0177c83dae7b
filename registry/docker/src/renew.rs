//! Another image for containers that others made, such as those of a compose file.
//!
//! A container keeps its image for ever. So another one takes its place, with the same name, labels, ports, networks,
//! volumes and settings, except for those that came with the old image. The old one is renamed, and removed when the new one
//! has started. Interrupted at any instruction, the next start of the node finishes or repeats it.

use std::collections::HashMap;

use bollard::{
    models::{
        ContainerCreateBody, ContainerInspectResponse, EndpointSettings, HostConfig, ImageConfig,
        Mount, MountPoint, MountType, NetworkingConfig,
    },
    query_parameters::{CreateContainerOptions, InspectContainerOptions, RenameContainerOptions},
};

use super::{
    Inner,
    container::{Container, ORIGINAL},
    engine::EngineError,
};

/// Ending of the name of a container whose place another one takes.
const OLD: &str = ".old";

impl Inner {
    /// Returns the id of the container with which a node is started that others made: the given one, or one in its place
    /// with the image of this release. Without a release that is the image that the others chose.
    pub(super) async fn renew(
        &self,
        all: &[Container],
        given: &Container,
        release: Option<&str>,
    ) -> Result<String, EngineError> {
        let wanted = match (release, &given.original) {
            // A container starts without its image.
            (Some(release), _) if release == given.image_id => given.image_id.clone(),
            (Some(release), _) => self.pinned.resolve(&self.engine, release).await?,
            (None, Some(original)) if *original != given.image_id => {
                match self.engine.image(original).await? {
                    Some(_) => original.clone(),
                    None => self.wanted_image().await?,
                }
            }
            (None, _) => given.image_id.clone(),
        };
        let name = given.name.strip_suffix(OLD).unwrap_or(&given.name);
        let is_left = |other: &&Container| {
            let is_ours = other.original.is_some() || other.name.ends_with(OLD);
            other.id != given.id && is_ours
        };
        for left in all.iter().filter(is_left) {
            self.supersede(&left.id).await?;
        }
        if wanted == given.image_id {
            if given.name != name {
                self.rename(&given.id, name.to_owned()).await?;
            }
            return Ok(given.id.clone());
        }
        let id = given.id.clone();
        let made = self
            .engine
            .call(|docker| async move {
                docker
                    .inspect_container(&id, None::<InspectContainerOptions>)
                    .await
            })
            .await?;
        // If the old image is gone, all settings count as the container's own.
        let image = self
            .engine
            .image(&given.image_id)
            .await?
            .unwrap_or_default();
        let body = in_place_of(made, &image.config.unwrap_or_default(), given, &wanted);
        if given.name == name {
            self.rename(&given.id, format!("{name}{OLD}")).await?;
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
        let (id, options) = (id.to_owned(), RenameContainerOptions { name });
        self.engine
            .call(|docker| async move { docker.rename_container(&id, options).await })
            .await
    }
}

/// Returns a setting of a container, unless it came with the image.
fn own<T: PartialEq>(setting: Option<T>, of_image: Option<&T>) -> Option<T> {
    setting.filter(|setting| Some(setting) != of_image)
}

/// Returns the container that takes the place of another one, with this image.
fn in_place_of(
    made: ContainerInspectResponse,
    old: &ImageConfig,
    given: &Container,
    image: &str,
) -> ContainerCreateBody {
    let config = made.config.unwrap_or_default();
    let is_generated = |name: &str| !name.is_empty() && given.id.starts_with(name);
    let mut labels = config.labels.unwrap_or_default();
    let of_image = old.labels.clone().unwrap_or_default();
    labels.retain(|name, value| of_image.get(name) != Some(value));
    let original = given.original.as_ref().unwrap_or(&given.image_id);
    labels.insert(ORIGINAL.to_owned(), original.clone());
    let of_image = old.env.clone().unwrap_or_default();
    let mut environment = config.env.unwrap_or_default();
    environment.retain(|line| !of_image.contains(line));
    let networks = made.network_settings.and_then(|settings| settings.networks);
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
        user: own(config.user, old.user.as_ref()),
        exposed_ports: config.exposed_ports,
        tty: config.tty,
        open_stdin: config.open_stdin,
        env: Some(environment),
        cmd: own(config.cmd, old.cmd.as_ref()),
        entrypoint: own(config.entrypoint, old.entrypoint.as_ref()),
        healthcheck: own(config.healthcheck, old.healthcheck.as_ref()),
        working_dir: own(config.working_dir, old.working_dir.as_ref()),
        stop_signal: own(config.stop_signal, old.stop_signal.as_ref()),
        stop_timeout: config.stop_timeout,
        labels: Some(labels),
        host_config: Some(with_volumes(
            made.host_config.unwrap_or_default(),
            made.mounts.unwrap_or_default(),
        )),
        networking_config: Some(NetworkingConfig {
            endpoints_config: Some(networks),
        }),
        ..ContainerCreateBody::default()
    }
}

/// Adds the volumes without a name: the engine would make new ones, and the data would seem lost.
fn with_volumes(host: HostConfig, mounted: Vec<MountPoint>) -> HostConfig {
    let binds = host.binds.iter().flatten();
    let binds = binds.filter_map(|bind| bind.split(':').nth(1).map(str::to_owned));
    let mounts = host.mounts.iter().flatten();
    let mut named: Vec<String> = mounts.filter_map(|mount| mount.target.clone()).collect();
    named.extend(binds);
    let others = mounted.into_iter().filter_map(|point| {
        let target = point.destination.filter(|target| !named.contains(target))?;
        Some(Mount {
            typ: Some(MountType::VOLUME),
            source: Some(point.name?),
            target: Some(target),
            ..Mount::default()
        })
    });
    let others: Vec<Mount> = others.collect();
    let mut mounts = host.mounts.unwrap_or_default();
    mounts.extend(others);
    HostConfig {
        mounts: Some(mounts),
        ..host
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_volume_is_mounted_again_and_none_twice() {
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
        let mounts = with_volumes(host, mounted).mounts.unwrap();
        let shown: Vec<_> = mounts
            .iter()
            .map(|mount| (mount.source.as_deref(), mount.target.as_deref()))
            .collect();
        assert_eq!(shown, [(Some("f00d"), Some("/more"))]);
    }
}
