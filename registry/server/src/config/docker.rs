//! Settings of RUNTIME=docker.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use axolotl_common::Zone;
use axolotl_service::registry_urls::RegistryUrls;
use axolotl_settings::{
    ConfigurationFaults,
    marks::{ForeignVariableMark, HelmValueMark, NonEmptyMark, UnusedByLauncherMark},
    value,
};
use clap::Args;

use super::{
    MIN_INTERVAL, RuntimeKind,
    engines::{self, DockerEngineConfig},
};

/// Lowest memory limit of a node: an idle node needs this much.
pub(super) const MIN_MEMORY_BYTES: u64 = 64 << 20;
/// Supported kinds of engine addresses.
const ENGINE_SCHEMES: [&str; 4] = ["unix://", "tcp://", "http://", "ssh://"];
/// Describes what [`is_name`] accepts, for error messages.
const EXPECTED_NAME: &str = "letters, digits, '_', '.' and '-', a letter or digit first";
/// Where containers of the compose file find the registry.
const DEFAULT_REGISTRY_URL: &str = "http://registry:9090";

/// Arguments of `docker-filter`.
#[derive(Debug, Args)]
pub struct DockerFilterArgs {
    /// Socket to listen on; set DOCKER_HOST=unix://SOCKET for the registry.
    #[arg(
        long = "listen",
        value_name = "SOCKET",
        default_value = "/data/docker.sock"
    )]
    #[arg(id = "listen")]
    pub listen_socket: PathBuf,
    /// Socket of the Docker engine.
    #[arg(
        long = "engine",
        value_name = "SOCKET",
        default_value = "/var/run/docker.sock"
    )]
    #[arg(id = "engine")]
    pub docker_engine_socket: PathBuf,
    /// Docker network of the nodes, as configured in the registry.
    #[arg(long, env = "DOCKER_NETWORK", default_value = "axolotl_blockchain")]
    pub docker_network: String,
}

/// Arguments of RUNTIME=docker.
#[derive(Debug, Args)]
pub struct DockerArgs {
    /// RUNTIME=docker: address of the Docker engine.
    #[arg(
        long,
        env = "DOCKER_HOST",
        default_value = "unix:///var/run/docker.sock"
    )]
    #[arg(value_parser = value::text("unix:///path, tcp://host:port or ssh://user@host", is_engine), add = UnusedByLauncherMark::ENGINE, add = ForeignVariableMark)]
    pub docker_host: String,
    /// RUNTIME=docker: engines on separate machines, as comma-separated ZONE=URL pairs, such as
    /// eu-1=ssh://user@10.0.0.1,eu-2=tcp://10.0.0.2:2376. Validators are spread across the zones.
    #[arg(long = "docker-hosts", env = "DOCKER_HOSTS", value_delimiter = ',', add = UnusedByLauncherMark::ENGINE)]
    #[arg(id = "docker_hosts", value_name = "DOCKER_HOSTS")]
    pub docker_engines: Vec<DockerEngineConfig>,
    /// RUNTIME=docker: directory with ca.pem, cert.pem and key.pem; enables TLS for tcp:// engines.
    #[arg(long, env = "DOCKER_CERT_PATH", add = UnusedByLauncherMark::ENGINE, add = ForeignVariableMark, add = NonEmptyMark)]
    pub docker_cert_path: Option<PathBuf>,
    /// RUNTIME=docker: network of the nodes' containers; created if missing.
    #[arg(long, env = "DOCKER_NETWORK", default_value = "axolotl_blockchain")]
    #[arg(value_parser = value::text(EXPECTED_NAME, is_name), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    pub docker_network: String,
    /// RUNTIME=docker: node image.
    #[arg(
        long = "docker-image",
        env = "DOCKER_IMAGE",
        default_value = "axolotl-node:latest"
    )]
    #[arg(value_parser = value::text("the name of an image", |name| !name.is_empty()), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    #[arg(id = "docker_image", value_name = "DOCKER_IMAGE")]
    pub docker_node_image: String,
    /// RUNTIME=docker: name prefix of the containers and volumes that the registry creates.
    #[arg(long, env = "DOCKER_NAME_PREFIX", default_value = "")]
    #[arg(value_parser = value::text(EXPECTED_NAME, |prefix| prefix.is_empty() || is_name(prefix)), add = UnusedByLauncherMark::ENGINE)]
    pub docker_name_prefix: String,
    /// RUNTIME=docker: memory limit per node, such as 512m.
    #[arg(
        long = "docker-node-memory",
        env = "DOCKER_NODE_MEMORY",
        default_value = "512m"
    )]
    #[arg(value_parser = value::size(MIN_MEMORY_BYTES), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    #[arg(id = "docker_node_memory", value_name = "DOCKER_NODE_MEMORY")]
    pub node_memory_limit_bytes: u64,
    /// REGISTRY_URL of the nodes that this registry starts: its URL, or those of all replicas, comma-separated [default:
    /// http://registry:9090, or its own address with RUNTIME=process].
    #[arg(long = "node-registry-url", env = "NODE_REGISTRY_URL")]
    #[arg(add = UnusedByLauncherMark::WIRING.unless_overridden(), add = HelmValueMark("registry.service.clusterIP"))]
    #[arg(id = "node_registry_url", value_name = "NODE_REGISTRY_URL")]
    pub registry_urls_for_nodes: Option<RegistryUrls>,
    /// RUNTIME=docker: first port on 127.0.0.1 for publishing the nodes' libp2p ports; each node uses the next free
    /// one.
    #[arg(long = "port-start", env = "PORT_START", default_value = "50054")]
    #[arg(value_parser = value::port_base(), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    #[arg(id = "port_start", value_name = "PORT_START")]
    pub first_p2p_port: u16,
    /// RUNTIME=docker: first port on 127.0.0.1 for publishing the nodes' JSON-RPC ports.
    #[arg(
        long = "rpc-port-start",
        env = "RPC_PORT_START",
        default_value = "8550"
    )]
    #[arg(value_parser = value::port_base(), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    #[arg(id = "rpc_port_start", value_name = "RPC_PORT_START")]
    pub first_rpc_port: u16,
    /// RUNTIME=docker: delay before starting the nodes still needed for the genesis.
    #[arg(
        long = "genesis-timeout",
        env = "GENESIS_TIMEOUT",
        default_value = "30s"
    )]
    #[arg(value_parser = value::time_from(MIN_INTERVAL), add = UnusedByLauncherMark::WITHOUT_DOCKER)]
    #[arg(id = "genesis_timeout", value_name = "GENESIS_TIMEOUT")]
    pub genesis_nodes_timeout: Duration,
}

/// Settings of containers.
#[derive(Clone, Debug)]
pub struct DockerConfig {
    pub engine_address: String,
    /// Several engines, which are used instead of `host`.
    pub engines: Vec<DockerEngineConfig>,
    /// Directory with the certificates for TLS.
    pub tls_certificate_dir: Option<PathBuf>,
    /// Nodes that are missing from the genesis are started after this time.
    pub genesis_nodes_timeout: Duration,
    /// Network of the containers.
    pub network: String,
    pub node_image: String,
    /// Prefix of the names of containers and volumes.
    pub name_prefix: String,
    /// Memory limit of a container, in bytes.
    pub memory_limit_bytes: u64,
    /// URLs at which nodes reach the registry, if they were given.
    pub registry_urls_for_nodes: Option<String>,
    pub first_p2p_port: u16,
    pub first_rpc_port: u16,
}

impl DockerConfig {
    pub(super) fn read(args: &DockerArgs, faults: &mut ConfigurationFaults) -> Self {
        engines::check(&args.docker_engines, faults);

        let has_engines = !args.docker_engines.is_empty();
        let node_registry_url = args
            .registry_urls_for_nodes
            .as_ref()
            .map(RegistryUrls::reveal);
        let has_default_url = node_registry_url
            .as_deref()
            .is_none_or(|url| url == DEFAULT_REGISTRY_URL);
        if has_engines && has_default_url {
            faults.conflict(&["NODE_REGISTRY_URL"], "NODE_REGISTRY_URL: with DOCKER_HOSTS it must be an address of this registry that all these machines \
                 reach, such as https://10.0.0.9:9443 with TLS_PORT=9443");
        }

        Self {
            engine_address: args.docker_host.clone(),
            engines: args.docker_engines.clone(),
            tls_certificate_dir: args.docker_cert_path.clone(),
            // With several engines no other tool starts nodes, so there are none to wait for.
            genesis_nodes_timeout: if has_engines {
                Duration::ZERO
            } else {
                args.genesis_nodes_timeout
            },
            network: args.docker_network.clone(),
            node_image: args.docker_node_image.clone(),
            name_prefix: args.docker_name_prefix.clone(),
            memory_limit_bytes: args.node_memory_limit_bytes,
            registry_urls_for_nodes: node_registry_url,
            first_p2p_port: args.first_p2p_port,
            first_rpc_port: args.first_rpc_port,
        }
    }

    /// Returns `REGISTRY_URL` for containers and pods.
    pub fn registry_url(&self) -> String {
        self.registry_urls_for_nodes
            .as_deref()
            .unwrap_or(DEFAULT_REGISTRY_URL)
            .to_owned()
    }

    /// Returns the zones in which this runtime can start nodes.
    pub fn zones(&self, runtime: RuntimeKind) -> BTreeSet<Zone> {
        if runtime != RuntimeKind::Docker {
            return BTreeSet::new();
        }

        self.engines
            .iter()
            .filter_map(|engine| engine.machine.zone.clone())
            .collect()
    }
}

fn is_engine(host: &str) -> bool {
    ENGINE_SCHEMES.iter().any(|scheme| host.starts_with(scheme))
}

/// Returns whether the Docker engine accepts `text` as a name. A path is never a name.
pub(crate) fn is_name(text: &str) -> bool {
    let first = text.chars().next();
    let plain = |c: char| c.is_ascii_alphanumeric() || ['_', '.', '-'].contains(&c);
    first.is_some_and(|c| c.is_ascii_alphanumeric()) && text.chars().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_the_docker_engine() {
        assert!(is_name("axolotl_blockchain") && is_name("a-1.b"));
        assert!(!is_name("") && !is_name("-a") && !is_name("a b") && !is_name("a/b"));
    }
}
