//! The flags with which `axolotl registry …` names a registry and its secrets.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::Context;
use axolotl_client::{
    options::{LocalArgs, RegistryArgs},
    output::UsageError,
    registry::RegistryClient,
};
use axolotl_registry::{authority::read_key, signing::AuthorityKeyLocation};
use axolotl_registry_server::config::SigningArgs;
use axolotl_service::{control_socket, password::read_key_password, registry_urls::RegistryUrls};
use axolotl_settings::{Role, SettingSource, SettingSources};
use clap::Args;

use crate::{
    local::LocalChain,
    locate::{ChainArgs, ChainSearchPurpose, LocatedChain, NAMED_TWICE, is_flag},
};

/// The defaults of [`HealthArgs`].
const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9090);

/// Arguments of `health`.
#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// Port of the registry.
    #[arg(long, env = "PORT", default_value_t = 9090)]
    pub port: u16,
    /// Address of the registry.
    #[arg(long, env = "HEALTH_ADDR", default_value = "127.0.0.1")]
    pub addr: IpAddr,
}

/// Arguments of `admin-token`.
#[derive(Clone, Debug, Args)]
pub struct TokenArgs {
    /// Registry data directory.
    #[arg(long, env = "DATA_DIR", default_value = "registry-data")]
    pub data_dir: PathBuf,
    /// File with the admin token [default: <DATA_DIR>/admin_token].
    #[arg(long, env = "ADMIN_TOKEN_FILE")]
    pub admin_token_file: Option<PathBuf>,
}

impl TokenArgs {
    /// Returns the file of the admin token.
    pub fn path(&self) -> PathBuf {
        self.admin_token_file
            .clone()
            .unwrap_or_else(|| self.data_dir.join("admin_token"))
    }

    /// Returns whether a data directory or token file is named, or the default directory exists.
    pub(super) fn is_given(&self, sources: &SettingSources) -> bool {
        sources.get(Role::Registry, "DATA_DIR").is_some()
            || self.data_dir.exists()
            || self.admin_token_file.is_some()
    }

    /// Switches to the data directory and admin token of `target`, if that is a local chain with a
    /// data directory.
    pub(super) fn follow(&mut self, target: &LocatedChain) {
        if let LocatedChain::Local(chain) = target
            && let Some(data_dir) = chain.data_dir()
        {
            data_dir.clone_into(&mut self.data_dir);
            self.admin_token_file = chain.admin_token_file();
        }
    }
}

/// Where the registry is, and its secrets.
#[derive(Clone, Debug, Args)]
pub struct OperatorArgs {
    #[command(flatten)]
    local: LocalArgs,
    #[command(flatten)]
    pub registry_address: HealthArgs,
    /// A registry on another machine, or its replicas.
    #[command(flatten)]
    pub remote_registry: RemoteArgs,
    /// Its data directory and its secrets.
    #[command(flatten)]
    pub secrets: SecretArgs,
}

/// The data directory of a registry, and its secrets.
#[derive(Clone, Debug, Args)]
pub struct SecretArgs {
    /// The admin token.
    #[command(flatten)]
    pub admin_token: TokenArgs,
    /// File with the authority key [default: <DATA_DIR>/authority_key].
    #[arg(long, env = "AUTHORITY_KEY_FILE")]
    pub authority_key_file: Option<PathBuf>,
    /// File whose first line is the password of the authority key, if it is encrypted.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    pub key_password_file: Option<PathBuf>,
    /// The authority key behind a program.
    #[command(flatten)]
    pub authority_signing_program: SigningArgs,
}

/// The URLs of a registry. The variables are arguments of their own, since they rank below the control socket and the flag
/// above it.
#[derive(Clone, Debug, Args)]
pub struct RemoteArgs {
    /// Registry URL, or those of its replicas, comma-separated. AXOLOTL_REGISTRY or REGISTRY_URL is used instead if no
    /// registry is active in the data directory, and --addr and --port have their defaults.
    #[arg(long, value_name = "URL")]
    pub registry: Option<RegistryUrls>,
    /// The variable of the command line tools.
    #[arg(long = "registry-of-tools", env = "AXOLOTL_REGISTRY", hide = true)]
    #[arg(id = "registry_of_tools", value_name = "REGISTRY_OF_TOOLS")]
    pub urls_from_cli_env: Option<String>,
    /// The variable of nodes.
    #[arg(long = "registry-of-nodes", env = "REGISTRY_URL", hide = true)]
    #[arg(id = "registry_of_nodes", value_name = "REGISTRY_OF_NODES")]
    pub urls_from_node_env: Option<String>,
    /// For HTTPS: file with the registry's CA, or with a join token, which pins it [default: <DATA_DIR>/ca.pem if it exists,
    /// or else the system's CAs].
    #[arg(id = "ca", long = "ca", env = "CA_FILE", value_name = "FILE")]
    pub ca_or_join_token_file: Option<PathBuf>,
}

impl OperatorArgs {
    /// Converts these flags to the form in which the top-level commands locate a chain.
    fn chain(&self) -> ChainArgs {
        let own_ca =
            Some(self.secrets.admin_token.data_dir.join("ca.pem")).filter(|file| file.is_file());
        ChainArgs {
            registry: RegistryArgs {
                local_chain: self.local.clone(),
                ca_or_join_token_file: self
                    .remote_registry
                    .ca_or_join_token_file
                    .clone()
                    .or(own_ca),
                ..RegistryArgs::default()
            },
            data_dir: None,
            admin_token_file: Some(self.secrets.admin_token.path()),
        }
    }

    /// Returns whether `--home` or `--docker` was given.
    pub(super) fn names_local_chain(&self, sources: &SettingSources) -> bool {
        self.local.should_use_docker_chain || is_flag(sources, "AXOLOTL_HOME")
    }

    /// Finds the chain. Its registry is the first of these that applies:
    ///
    /// 1. The URL in `--registry`.
    /// 2. The result of the top-level commands' search, if a local chain is named or nothing here
    ///    points to a registry.
    /// 3. The registry whose control socket is in the data directory.
    /// 4. The URL in `AXOLOTL_REGISTRY` or `REGISTRY_URL`, if the address is the default.
    /// 5. The address in `--addr` and `--port`.
    pub(super) fn find(&self, sources: &SettingSources) -> anyhow::Result<LocatedChain> {
        let remote = &self.remote_registry;
        let token = &self.secrets.admin_token;
        let flags_name_registry = remote.registry.is_some()
            || ["DATA_DIR", "PORT", "HEALTH_ADDR"]
                .iter()
                .any(|name| is_flag(sources, name));
        anyhow::ensure!(
            !(flags_name_registry && self.names_local_chain(sources)),
            UsageError(NAMED_TWICE.to_owned())
        );

        if let Some(urls) = &remote.registry {
            return Ok(LocatedChain::Url { url: urls.reveal() });
        }

        let address = SocketAddr::new(self.registry_address.addr, self.registry_address.port);
        let is_default_address = address == DEFAULT_ADDRESS;
        let should_use_configured_port = sources
            .get(Role::Client, "REGISTRY_PORT")
            .is_some_and(|port| port.source != SettingSource::Variable)
            && !token.data_dir.exists();
        let should_search = self.names_local_chain(sources)
            || (!flags_name_registry
                && is_default_address
                && (should_use_configured_port || !token.is_given(sources)));
        if should_search {
            return self.chain().find(sources, ChainSearchPurpose::Operate);
        }

        if control_socket::find(&token.data_dir).is_ok() {
            return Ok(LocalChain::in_data_dir(&token.data_dir).into());
        }

        let url_from_env = remote
            .urls_from_cli_env
            .as_ref()
            .or(remote.urls_from_node_env.as_ref());
        Ok(LocatedChain::Url {
            url: url_from_env
                .filter(|_| is_default_address)
                .cloned()
                .unwrap_or_else(|| format!("http://{address}")),
        })
    }

    /// Returns a client with an operator's rights.
    pub(super) fn connect(&self, sources: &SettingSources) -> anyhow::Result<RegistryClient> {
        let target = self.find(sources)?;
        let token_file = self.secrets.admin_token.path();
        anyhow::ensure!(
            matches!(target, LocatedChain::Local(_)) || token_file.try_exists().unwrap_or(true),
            "{}: there is no admin token for {target}; specify it with --admin-token-file, or name a chain on this machine with \
             --home, --docker or --data-dir",
            token_file.display()
        );

        self.chain().operator(&target)
    }

    /// Returns the secrets of the chain's registry.
    pub(super) fn secrets(&self, sources: &SettingSources) -> anyhow::Result<SecretArgs> {
        let mut secrets = self.secrets.clone();
        let target = self.find(sources)?;
        let is_in_container =
            matches!(&target, LocatedChain::Local(chain) if chain.data_dir().is_none());
        anyhow::ensure!(
            !is_in_container || secrets.authority_key_file.is_some(),
            "this command needs the registry's files; run it in the container: docker exec registry axolotl registry …"
        );

        secrets.admin_token.follow(&target);
        Ok(secrets)
    }
}

impl SecretArgs {
    /// Returns the file of the authority key.
    pub fn key_path(&self) -> PathBuf {
        self.authority_key_file
            .clone()
            .unwrap_or_else(|| self.admin_token.data_dir.join("authority_key"))
    }

    /// Returns the external signing command if one is configured, or else reads the authority key.
    ///
    /// # Errors
    /// When the key file is missing or cannot be read.
    pub fn authority(&self) -> anyhow::Result<AuthorityKeyLocation> {
        if let Some(command) = self.authority_signing_program.command() {
            return Ok(AuthorityKeyLocation::Outside(command));
        }

        let path = self.key_path();
        let password = read_key_password(self.key_password_file.as_deref())?;
        let key = read_key(&path, password.as_ref().map(|password| password.as_str()))?
            .with_context(|| format!("{}: there is no authority key", path.display()))?;
        Ok(AuthorityKeyLocation::Here(key))
    }
}
