//! The containers and volumes of one chain, and its Compose project.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::SocketAddr,
    path::PathBuf,
    process::Command,
};

use anyhow::{Context, ensure};
use axolotl_client::output::{self, Usage};
use axolotl_service::user_file;
use axolotl_settings::{Role, Sources, marks::Foreign};
use rustix::fs::{FlockOperation, flock};

use super::installation;
use crate::{
    local::{
        SiteArgs,
        docker::{
            NETWORK,
            client::{self, docker, list},
            network,
        },
    },
    settings::Settings,
};

const COMPOSE_FILE: &str = include_str!("../../../../docker-compose.registry.yml");
/// Nodes that the Compose file has.
pub(super) const SERVICES: usize = 4;

/// The names of a chain in the engine. Starts and stops of it follow each other while this lives.
pub(super) struct Project {
    pub(super) network: String,
    prefix: String,
    _lock: File,
}

impl Project {
    /// Waits for other starts and stops of the chain.
    pub(super) fn lock(sources: &Sources) -> anyhow::Result<Self> {
        client::check_engine()?;
        let given = |role, name| sources.get(role, name).map(|value| value.text);
        let network = network(sources);
        ensure!(
            !network.contains('/'),
            Usage(format!("DOCKER_NETWORK={network}: expected a name"))
        );
        let path = std::env::temp_dir().join(format!("axolotl-{network}.lock"));
        // Another user's file can be locked, but not written.
        let lock = File::open(&path)
            .or_else(|_| File::create_new(&path))
            .or_else(|_| File::open(&path));
        let lock = lock.with_context(|| path.display().to_string())?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
            output::note(&format!(
                "Waiting for another start or stop of the network {network} …"
            ));
            flock(&lock, FlockOperation::LockExclusive)?;
        }
        Ok(Self {
            network,
            prefix: given(Role::Launcher, "AXOLOTL_PREFIX").unwrap_or_default(),
            _lock: lock,
        })
    }

    /// Returns the name of a service's container.
    pub(super) fn container(&self, service: &str) -> String {
        format!("{}{service}", self.prefix)
    }

    /// Returns the names of the chain's containers that pass these further filters.
    pub(super) fn containers(&self, filters: &[&str]) -> anyhow::Result<Vec<String>> {
        let network = format!("label={NETWORK}={}", self.network);
        let mut arguments = vec![
            "ps",
            "--all",
            "--format",
            "{{.Names}}",
            "--filter",
            &network,
        ];
        arguments.extend(filters.iter().flat_map(|filter| ["--filter", filter]));
        list(&arguments)
    }

    /// Whether a service of this chain runs; another container may have its name.
    pub(super) fn runs(&self, service: &str) -> anyhow::Result<bool> {
        Ok(self
            .containers(&["status=running"])?
            .contains(&self.container(service)))
    }

    /// Returns the chain's volumes: the registry's labelled ones, and the Compose file's.
    pub(super) fn volumes(&self) -> anyhow::Result<Vec<String>> {
        let mut volumes = list(&[
            "volume",
            "ls",
            "--quiet",
            "--filter",
            &format!("label={NETWORK}={}", self.network),
        ])?;
        let nodes = (1..=SERVICES).map(|number| format!("node{number}_data"));
        let settings = Role::SERVICES.map(|role| format!("{role}_settings"));
        let others = ["join", "registry_data", "gateway_data"].map(str::to_owned);
        let own: Vec<String> = nodes
            .chain(settings)
            .chain(others)
            .map(|name| self.volume(&name))
            .collect();
        volumes.extend(
            list(&["volume", "ls", "--quiet"])?
                .into_iter()
                .filter(|name| own.contains(name)),
        );
        volumes.sort();
        volumes.dedup();
        Ok(volumes)
    }

    /// Returns the volumes that registries of the chain created for nodes.
    pub(super) fn labelled_node_volumes(&self) -> anyhow::Result<Vec<String>> {
        let network = format!("--filter=label={NETWORK}={}", self.network);
        list(&[
            "volume",
            "ls",
            "--quiet",
            &network,
            "--filter=label=org.axolotl.node",
        ])
    }

    /// Returns the volumes of all nodes.
    pub(super) fn node_volumes(&self) -> anyhow::Result<Vec<String>> {
        let mut of_nodes = self.labelled_node_volumes()?;
        of_nodes.extend((1..=SERVICES).map(|number| self.volume(&format!("node{number}_data"))));
        let mut volumes = self.volumes()?;
        volumes.retain(|volume| of_nodes.contains(volume));
        Ok(volumes)
    }

    /// Returns the full name of a volume of the Compose file.
    pub(super) fn volume(&self, name: &str) -> String {
        format!("axolotl_{}{name}", self.prefix)
    }

    /// Whether the registry's volume exists.
    pub(super) fn is_kept(&self) -> bool {
        docker(&["volume", "inspect", &self.volume("registry_data")]).is_ok()
    }

    /// Returns where a service's port is published, whatever the settings say now.
    pub(super) fn published(&self, service: &str, port: u16) -> anyhow::Result<SocketAddr> {
        let addresses = list(&["port", &self.container(service), &format!("{port}/tcp")])?;
        let address: SocketAddr = addresses
            .first()
            .context("the port is not published")?
            .parse()?;
        Ok((
            axolotl_client::options::asked_at(address.ip()),
            address.port(),
        )
            .into())
    }
}

/// Compose, for the file of a chain.
pub(super) struct Compose {
    words: Vec<String>,
    env_file: PathBuf,
}

impl Compose {
    /// Finds Compose, and writes the built-in file unless another one was named.
    pub(super) fn new(
        site: &SiteArgs,
        project: &Project,
        sources: &Sources,
    ) -> anyhow::Result<Self> {
        let program = installation::compose()?;
        let mut words: Vec<String> = program.split(' ').map(str::to_owned).collect();
        let directory = site.directory()?;
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let file = match &site.compose_file {
            Some(file) => file.clone(),
            None => {
                let file = directory.join("docker-compose.yml");
                fs::write(&file, COMPOSE_FILE).with_context(|| file.display().to_string())?;
                let name = sources.get(Role::Launcher, "COMPOSE_PROJECT_NAME");
                let name = name.map_or_else(
                    || project.network.to_lowercase().replace('.', "-"),
                    |name| name.text,
                );
                words.extend(["-p".to_owned(), name]);
                file
            }
        };
        words.extend(["-f".to_owned(), file.display().to_string()]);
        let env_file = site.env_file()?;
        Ok(Self { words, env_file })
    }

    /// Returns the command as a user would type it.
    pub(super) fn line(&self) -> String {
        let words = self
            .words
            .iter()
            .map(|word| crate::local::home::quoted(word));
        words.collect::<Vec<_>>().join(" ")
    }

    /// Starts services with exactly these settings. Options may precede their names.
    pub(super) fn up(
        &self,
        settings: &Settings,
        variables: &BTreeMap<String, String>,
        services: &[String],
    ) -> anyhow::Result<()> {
        let mut command = Command::new(&self.words[0]);
        let names = Role::SERVICES
            .into_iter()
            .flat_map(|role| settings.sources.catalogue.of(role));
        for (name, _) in names.filter(|(name, _)| !settings.sources.catalogue.is::<Foreign>(name)) {
            command.env_remove(name);
        }
        command.env_remove("AXOLOTL_CONFIG").envs(variables);
        client::output(
            command
                .args(&self.words[1..])
                .args(["up", "--detach", "--no-build"])
                .args(services),
        )
        .map(drop)
    }

    /// Sets a variable in `.env`, so that Compose by itself starts the same chain. Other lines stay.
    pub(super) fn keep(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let context = || self.env_file.display().to_string();
        let old = match self.env_file.exists() {
            true => user_file::read(&self.env_file).with_context(context)?,
            false => String::new(),
        };
        let start = format!("{name}=");
        let others = old
            .lines()
            .filter(|line| !line.trim_start_matches("export ").starts_with(&start));
        let new: String = others
            .flat_map(|line| [line, "\n"])
            .chain([&*start, value, "\n"])
            .collect();
        if !old
            .lines()
            .any(|line| line.strip_prefix(&start) == Some(value))
        {
            fs::write(&self.env_file, new).with_context(context)?;
        }
        Ok(())
    }
}
