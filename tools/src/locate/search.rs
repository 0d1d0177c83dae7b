//! The order in which flags, settings and running chains are consulted.
//!
//! The first of these that names a chain decides:
//!
//! 1. flags;
//! 2. URLs in variables or the settings file;
//! 3. the rest of the settings file: a home, a chain that was started with it, a data directory, ports;
//! 4. `AXOLOTL_HOME`, and ports in variables;
//! 5. the command's default, if a chain is there;
//! 6. the only chain that runs on this machine.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    sync::Once,
    time::Duration,
};

use anyhow::{bail, ensure};
use axolotl_client::{
    options::{DEFAULT_RPC_URL, LocalArgs, connect_address},
    output::{self, UsageError},
    registry::DEFAULT_REGISTRY_URL,
};
use axolotl_registry::{replica::witness, store};
use axolotl_service::control_socket;
use axolotl_settings::{Role, SettingSource, SettingSources, SettingValue};

use super::{ChainSearchPurpose, LocatedChain, NAMED_TWICE, is_in_file};
use crate::local::{LocalChain, SERVICE_DIRECTORY};

/// How long to wait for a connection when probing a port of this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the playbooks put the operator's settings on each machine.
pub(crate) const PLAYBOOK_SITE: &str = "/etc/axolotl/site";

/// One search for a chain.
pub(super) struct ChainSearch<'a> {
    pub(super) setting_sources: &'a SettingSources,
    pub(super) local_args: &'a LocalArgs,
    pub(super) purpose: ChainSearchPurpose,
}

/// The result of one step of the search: the chain, or `None` to continue with the next step.
type StepResult = anyhow::Result<Option<LocatedChain>>;

impl ChainSearch<'_> {
    /// Tries the steps in the order that the module's documentation gives.
    pub(super) fn run(&self) -> anyhow::Result<LocatedChain> {
        for step in [
            Self::by_flags,
            Self::by_urls,
            Self::by_file,
            Self::by_variables,
        ] {
            if let Some(target) = step(self)? {
                return Ok(target);
            }
        }

        self.warn_on_playbook_machine();
        if let Some(target) = self.by_default()? {
            return Ok(target);
        }

        self.by_only_running_chain()
    }

    /// Returns the only chain that runs on this machine, or the command's default if none runs.
    fn by_only_running_chain(&self) -> anyhow::Result<LocatedChain> {
        let mut chains = running_chains(true);
        chains.retain(|chain| {
            self.purpose != ChainSearchPurpose::Rpc || chain.gateway_address.is_some()
        });

        match at_most_one(chains)? {
            Some(chain) => {
                if let Some(file) = self
                    .chain_file()
                    .filter(|file| chain.is_of_other_file(file))
                {
                    bail!(UsageError(format!(
                        "no running chain was started with {}; for the one that runs, add {chain}",
                        file.display()
                    )));
                }
                if self.purpose != ChainSearchPurpose::Operate {
                    output::note(&format!("Using the only chain on this machine: {chain}"));
                }
                Ok(chain.into())
            }
            None if self.purpose.needs_rights() => {
                ensure!(
                    !Path::new(SERVICE_DIRECTORY).exists(),
                    "no chain of this user is running; for the installed service, start axolotl-registry and run this as root"
                );
                Ok(self.home()?.into())
            }
            None => Ok(self.target_at_port(self.purpose.default_port())),
        }
    }

    /// Warns if the playbooks set up this machine and no settings file was given. The defaults lack
    /// the site's CA and tokens, so a healthy gateway would look unreachable.
    fn warn_on_playbook_machine(&self) {
        // Warn only once, because a command may search for both registry and gateway.
        static WARNED: Once = Once::new();
        if self.setting_sources.config_file.is_none() && Path::new(PLAYBOOK_SITE).is_dir() {
            WARNED.call_once(|| {
                output::note(&format!(
                    "warning: this machine's chain needs its CA and tokens; run commands as root with --config {PLAYBOOK_SITE}/axolotl.toml"
                ));
            });
        }
    }

    /// Returns a setting, unless it is empty or comes from the settings file that a home remembers.
    /// That file describes a chain that is already chosen, so it must not steer the search.
    fn get(&self, name: &str) -> Option<SettingValue> {
        self.setting_sources
            .get(Role::Client, name)
            .filter(|value| {
                let is_remembered =
                    self.setting_sources.is_config_path_remembered && is_in_file(value);
                !value.text.is_empty() && !is_remembered
            })
    }

    /// Returns the URL that the command calls, and that of the other service.
    fn urls(&self) -> [Option<SettingValue>; 2] {
        // Prefer a URL that was given as a flag: `false` sorts first.
        let registry = ["AXOLOTL_REGISTRY", "REGISTRY_URL"]
            .into_iter()
            .filter_map(|name| self.get(name))
            .min_by_key(|url| url.source != SettingSource::Flag);
        self.purpose.order(registry, self.get("AXOLOTL_RPC"))
    }

    fn home(&self) -> anyhow::Result<LocalChain> {
        LocalChain::in_home(
            self.local_args.local_chain_dir.as_deref(),
            self.setting_sources,
        )
    }

    /// Returns the chain in `DATA_DIR`, unless that directory belongs to a node.
    fn data_dir(&self) -> Option<LocatedChain> {
        let directory = self
            .get("DATA_DIR")
            .filter(|value| self.purpose == ChainSearchPurpose::Operate || is_in_file(value))?;
        let directory = Path::new(&directory.text);
        let is_registry = store::directory(directory).is_dir() || witness::path(directory).exists();
        (is_registry && self.purpose != ChainSearchPurpose::Rpc)
            .then(|| LocalChain::in_data_dir(directory).into())
    }

    fn by_flags(&self) -> StepResult {
        let [url, _] = self.urls();
        let is_flag = |value: &SettingValue| value.source == SettingSource::Flag;
        let url = url.filter(is_flag);
        let has_home = self.get("AXOLOTL_HOME").as_ref().is_some_and(is_flag);

        let is_named_twice = url.is_some() && (has_home || self.local_args.should_use_docker_chain);
        ensure!(
            !is_named_twice || self.purpose == ChainSearchPurpose::Backup,
            UsageError(NAMED_TWICE.to_owned())
        );

        Ok(match url {
            _ if self.local_args.should_use_docker_chain => Some(self.containers()?),
            Some(url) => Some(LocatedChain::Url { url: url.text }),
            None if has_home => Some(self.home()?.into()),
            None => None,
        })
    }

    /// Finds the chain among those that consist of Docker containers.
    fn containers(&self) -> anyhow::Result<LocatedChain> {
        let network = LocalChain::network_of(
            self.local_args.local_chain_dir.as_deref(),
            self.setting_sources,
        )?;
        let mut chains = LocalChain::containers(network.as_deref())?;
        if self.purpose == ChainSearchPurpose::Backup && network.is_none() {
            // A scheduled backup must not switch to another chain while its own chain is down.
            chains.retain(LocalChain::is_default_network);
        } else if chains.iter().any(LocalChain::is_running) {
            chains.retain(LocalChain::is_running);
        }

        match at_most_one(chains)? {
            Some(chain) => Ok(chain.into()),
            None => bail!(
                "the registry's container is not running; start it with `axolotl up --docker`, or check DOCKER_NETWORK"
            ),
        }
    }

    fn by_urls(&self) -> StepResult {
        // On the machine of a registry replica, prefer its data directory. REGISTRY_URL is meant
        // for the nodes there, and the replica's control socket needs no token.
        if self.purpose == ChainSearchPurpose::Operate
            && self.get("AXOLOTL_REGISTRY").is_none()
            && (self.setting_sources.config_file.is_none()
                || self.get("DATA_DIR").as_ref().is_some_and(is_in_file))
            && let Some(target) = self.data_dir()
        {
            return Ok(Some(target));
        }

        match self.urls() {
            [Some(url), _] => Ok(Some(LocatedChain::Url { url: url.text })),
            // Only a client's file must have both URLs. The file of a node or gateway also names a
            // registry, but its JSON-RPC is on this machine.
            [None, Some(other)] if is_in_file(&other) && self.has_only_client_settings() => {
                if is_default_url(&other.text) {
                    return self.by_ports([None, None]);
                }
                let [missing, _] = self.purpose.order("axolotl_registry", "axolotl_rpc");
                bail!(UsageError(format!(
                    "{} names a chain by URL, but lacks {missing}; add it, or name the chain with a flag",
                    other.source
                )))
            }
            [None, _] => Ok(None),
        }
    }

    /// Returns the gateway's URL from a client's settings file, if neither a registry nor an admin
    /// token is configured.
    pub(super) fn lone_gateway(&self) -> Option<String> {
        let [None, Some(gateway)] = self.urls() else {
            return None;
        };
        let is_alone = is_in_file(&gateway)
            && self.has_only_client_settings()
            && self.get("ADMIN_TOKEN_FILE").is_none();
        (is_alone && !is_default_url(&gateway.text)).then_some(gateway.text)
    }

    /// Returns, for each key in the settings file, the roles that read the key.
    fn roles_in_file(&self) -> impl Iterator<Item = Vec<Role>> {
        let entries = self
            .setting_sources
            .config_file
            .iter()
            .flat_map(|file| &file.entries);
        entries.map(|entry| self.setting_sources.catalogue.roles(&entry.variable_name))
    }

    /// Returns the settings file that was named, if it configures a chain and not just a client.
    fn chain_file(&self) -> Option<&Path> {
        let file = self
            .setting_sources
            .config_file
            .as_ref()
            .filter(|_| !self.setting_sources.is_config_path_remembered)?;
        self.roles_in_file()
            .any(|roles| !roles.contains(&Role::Client))
            .then_some(&file.path)
    }

    /// Returns whether the settings file is a client's: it has a URL or an admin token, names no
    /// home, and has only keys that clients read.
    fn has_only_client_settings(&self) -> bool {
        let has_url_or_token = ["AXOLOTL_REGISTRY", "AXOLOTL_RPC", "ADMIN_TOKEN_FILE"]
            .iter()
            .any(|name| self.get(name).as_ref().is_some_and(is_in_file));
        has_url_or_token
            && self
                .roles_in_file()
                .all(|roles| roles.contains(&Role::Client))
            && !self.get("AXOLOTL_HOME").as_ref().is_some_and(is_in_file)
    }

    fn by_file(&self) -> StepResult {
        let Some(file) = self
            .setting_sources
            .config_file
            .as_ref()
            .filter(|_| !self.setting_sources.is_config_path_remembered)
        else {
            return Ok(None);
        };
        let in_file = |name| self.get(name).filter(is_in_file);

        if in_file("AXOLOTL_HOME").is_some()
            || (self.local_args.local_chain_dir.is_some() && self.home()?.remembers(&file.path))
        {
            return Ok(Some(self.home()?.into()));
        }

        let mut started_with_file = running_chains(false);
        started_with_file.retain(|chain| chain.remembers(&file.path));
        if started_with_file.len() == 1 && self.local_args.local_chain_dir.is_none() {
            return Ok(started_with_file.pop().map(Into::into));
        }

        if let Some(target) = in_file("DATA_DIR").and_then(|_| self.data_dir()) {
            return Ok(Some(target));
        }

        // Nodes read PORT too, so it is the registry's port only if the file configures a registry.
        let configures_registry = self.roles_in_file().any(|roles| roles == [Role::Registry])
            || self
                .setting_sources
                .in_table(Role::Registry, "PORT")
                .is_some();
        let registry =
            in_file("REGISTRY_PORT").or_else(|| in_file("PORT").filter(|_| configures_registry));
        let gateway = in_file("GATEWAY_PORT").or_else(|| {
            self.setting_sources
                .get(Role::Node, "RPC_PORT")
                .filter(|port| is_in_file(port) && self.purpose == ChainSearchPurpose::Rpc)
        });

        let parse = |port: SettingValue| {
            port.text
                .trim()
                .parse()
                .map_err(|_| UsageError(format!("{}: {:?} is not a port", port.source, port.text)))
        };
        match self.purpose.order(
            registry.map(parse).transpose()?,
            gateway.map(parse).transpose()?,
        ) {
            [None, None] => Ok(None),
            ports => self.by_ports(ports),
        }
    }

    fn by_variables(&self) -> StepResult {
        if self.purpose == ChainSearchPurpose::Operate
            && let Some(target) = self.data_dir()
        {
            return Ok(Some(target));
        }

        if self.local_args.local_chain_dir.is_some() {
            let chain = self.home()?;
            // A stopped chain does not claim the default port, because another user's chain or a
            // forwarded one may answer there.
            let has_own_port = self.purpose.ports(&chain)[0]
                .is_some_and(|port| chain.is_running() || port != self.purpose.default_port());
            if has_own_port || self.purpose.needs_rights() {
                return Ok(Some(chain.into()));
            }
        }

        if self.purpose == ChainSearchPurpose::Operate && self.get("DOCKER_NETWORK").is_some() {
            return self.containers().map(Some);
        }

        // Ignore a value that is not a port: Kubernetes puts the URLs of services into variables of
        // these names.
        let port = |name| self.get(name)?.text.trim().parse().ok();
        match self
            .purpose
            .order(port("REGISTRY_PORT"), port("GATEWAY_PORT"))
        {
            [Some(port), _] if self.purpose == ChainSearchPurpose::Operate => {
                self.by_ports([Some(port), None])
            }
            // Other programs use these variables too, so the port counts only if a chain has it.
            [Some(port), _] if port != self.purpose.default_port() => {
                Ok(self.chain_at_port(port, true).map(Into::into))
            }
            _ => Ok(None),
        }
    }

    /// Finds the chain by the port of the service that the command calls. Fails if the chain at
    /// that port contradicts the port that is configured for the other service.
    fn by_ports(&self, [called_port, other_port]: [Option<u16>; 2]) -> StepResult {
        let port = called_port.unwrap_or(self.purpose.default_port());
        let Some(chain) = self
            .chain_at_port(port, false)
            .or_else(|| self.chain_at_port(port, true))
        else {
            return Ok(Some(self.target_at_port(port)));
        };

        if let (Some(wanted), Some(found)) = (other_port, self.purpose.ports(&chain)[1]) {
            // A chain may have further gateways, which belong to no home.
            let is_further_gateway =
                || self.purpose != ChainSearchPurpose::Rpc && self.is_open_without_chain(wanted);
            ensure!(
                wanted == found || is_further_gateway(),
                "the settings name a chain with port {wanted}, which is not running; port {port} belongs to another ({chain})"
            );
        }
        Ok(Some(chain.into()))
    }

    /// Returns the running chain that serves this command at `port`.
    fn chain_at_port(&self, port: u16, with_containers: bool) -> Option<LocalChain> {
        running_chains(with_containers)
            .into_iter()
            .filter(|chain| self.purpose.ports(chain)[0] == Some(port))
            // Chains on different addresses may share a port.
            .find(|chain| {
                let [called_address, _] = self
                    .purpose
                    .order(chain.registry_address, chain.gateway_address);
                called_address.is_some_and(|address| address.ip() == self.host())
            })
    }

    /// Returns the address at which to reach the settings file's `BIND_ADDR`, or else localhost.
    fn host(&self) -> IpAddr {
        let named = self
            .get("BIND_ADDR")
            .filter(is_in_file)
            .and_then(|address| address.text.parse().ok());
        named.map_or(Ipv4Addr::LOCALHOST.into(), connect_address)
    }

    fn is_port_open(&self, port: u16) -> bool {
        TcpStream::connect_timeout(&(self.host(), port).into(), CONNECT_TIMEOUT).is_ok()
    }

    fn target_at_port(&self, port: u16) -> LocatedChain {
        LocatedChain::Url {
            url: format!("http://{}", SocketAddr::new(self.host(), port)),
        }
    }

    /// Returns whether `port` is open, although no running chain has its other service there (the
    /// service that the command does not call).
    fn is_open_without_chain(&self, port: u16) -> bool {
        self.is_port_open(port)
            && running_chains(true)
                .iter()
                .all(|chain| self.purpose.ports(chain)[1] != Some(port))
    }

    /// Returns the command's default chain, if there is a sign that it exists. The default applies
    /// even while its chain is down, so that a command does not report the health, or use the
    /// funds, of another chain.
    fn by_default(&self) -> StepResult {
        let port = self.purpose.default_port();
        Ok(match self.purpose {
            // The default DATA_DIR of `registry serve`.
            ChainSearchPurpose::Operate => Some(Path::new("registry-data"))
                .filter(|directory| control_socket::find(directory).is_ok())
                .map(|directory| LocalChain::in_data_dir(directory).into()),
            ChainSearchPurpose::Backup => Some(self.home()?)
                .filter(|chain| chain.registry_address.is_some())
                .map(Into::into),
            ChainSearchPurpose::Rpc | ChainSearchPurpose::Read => {
                self.chain_at_port(port, false).map(Into::into).or_else(|| {
                    self.is_default_port_claimed(port)
                        .then(|| self.target_at_port(port))
                })
            }
        })
    }

    /// Returns whether a setting, a listener or an installed chain suggests that the command is
    /// meant for the default `port`.
    fn is_default_port_claimed(&self, port: u16) -> bool {
        let is_stopped_at_port =
            |chain: LocalChain| !chain.is_running() && self.purpose.ports(&chain)[0] == Some(port);
        let has_standalone_node = || {
            self.purpose == ChainSearchPurpose::Read
                && self.is_open_without_chain(ChainSearchPurpose::Rpc.default_port())
        };
        let has_url_of_other_service = self.urls()[1].is_some();

        has_url_of_other_service
            || self.is_port_open(port)
            || has_standalone_node()
            || Path::new(SERVICE_DIRECTORY).exists()
            || self.local_args.local_chain_dir.is_some()
            || self.home().is_ok_and(is_stopped_at_port)
    }
}

fn is_default_url(url: &str) -> bool {
    let url = url.replace("localhost", "127.0.0.1");
    [DEFAULT_REGISTRY_URL, DEFAULT_RPC_URL].contains(&url.trim_end_matches('/'))
}

/// Lists the running chains. Containers are optional, because asking Docker takes tens of
/// milliseconds. Errors from Docker are ignored, since it may not be installed.
fn running_chains(with_containers: bool) -> Vec<LocalChain> {
    let mut chains = LocalChain::processes();
    if with_containers {
        // Probe the ports, because a Docker engine on another machine publishes them there.
        let is_on_this_machine = |chain: &LocalChain| {
            chain
                .registry_address
                .iter()
                .chain(&chain.gateway_address)
                .any(|address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok())
        };
        chains.extend(
            LocalChain::containers(None)
                .into_iter()
                .flatten()
                .filter(is_on_this_machine),
        );
    }
    chains
}

/// Returns the only chain, or `None` if there is none. Fails if there are several.
fn at_most_one(mut chains: Vec<LocalChain>) -> Result<Option<LocalChain>, UsageError> {
    if chains.len() < 2 {
        return Ok(chains.pop());
    }

    let choices: Vec<String> = chains.iter().map(ToString::to_string).collect();
    Err(UsageError(format!(
        "several chains run on this machine; name one:\n  {}",
        choices.join("\n  ")
    )))
}
