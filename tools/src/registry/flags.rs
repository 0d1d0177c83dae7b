//! The flags with which `axolotl registry …` names a registry and its secrets.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::Context;
use axolotl_client::{
    options::{LocalArgs, RegistryArgs},
    output::Usage,
    registry::RegistryClient,
};
use axolotl_registry::{authority::read_key, signing::AuthorityKey};
use axolotl_registry_server::config::SigningArgs;
use axolotl_service::{control_socket, password::of_keys, registry_urls::RegistryUrls};
use axolotl_settings::{Role, Source, Sources};
use clap::Args;

use crate::{
    local::LocalChain,
    locate::{ChainArgs, NAMED_TWICE, Purpose, Target, is_flag},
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

    /// Whether a data directory or a token is named, or the default directory exists.
    pub(super) fn is_given(&self, sources: &Sources) -> bool {
        sources.get(Role::Registry, "DATA_DIR").is_some()
            || self.data_dir.exists()
            || self.admin_token_file.is_some()
    }

    /// Uses the data directory of a chain that was found.
    pub(super) fn follow(&mut self, target: &Target) {
        if let Target::Local(chain) = target
            && let Some(found) = chain.data_dir()
        {
            found.clone_into(&mut self.data_dir);
            self.admin_token_file = chain.admin_token_file();
        }
    }
}

/// Where the registry is, and its secrets.
#[derive(Clone, Debug, Args)]
pub struct OperatorArgs {
    #[command(flatten)]
    local: LocalArgs,
    /// Address and port.
    #[command(flatten)]
    pub at: HealthArgs,
    /// A registry on another machine, or its replicas.
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// Its data directory and its secrets.
    #[command(flatten)]
    pub secrets: SecretArgs,
}

/// The data directory of a registry, and its secrets.
#[derive(Clone, Debug, Args)]
pub struct SecretArgs {
    /// The admin token.
    #[command(flatten)]
    pub token: TokenArgs,
    /// File with the authority key [default: <DATA_DIR>/authority_key].
    #[arg(long, env = "AUTHORITY_KEY_FILE")]
    pub authority_key_file: Option<PathBuf>,
    /// File whose first line is the password of the authority key, if it is encrypted.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    pub key_password_file: Option<PathBuf>,
    /// The authority key behind a program.
    #[command(flatten)]
    pub signing: SigningArgs,
}

/// The URLs of a registry. The variables are arguments of their own, since they rank below the control socket and the flag
/// above it.
#[derive(Clone, Debug, Args)]
pub struct RemoteArgs {
    /// Registry URL, or those of its replicas, comma-separated. AXOLOTL_REGISTRY or REGISTRY_URL is used instead if no
    /// registry is active in the data directory, and --addr and --port have their defaults.
    #[arg(long, alias = "registry-url", value_name = "URL")]
    pub registry: Option<RegistryUrls>,
    /// The variable of the command line tools.
    #[arg(long, env = "AXOLOTL_REGISTRY", hide = true)]
    pub registry_of_tools: Option<String>,
    /// The variable of nodes.
    #[arg(long, env = "REGISTRY_URL", hide = true)]
    pub registry_of_nodes: Option<String>,
    /// For HTTPS: file with the registry's CA, or with a join token, which pins it [default: <DATA_DIR>/ca.pem if it exists,
    /// or else the system's CAs].
    #[arg(long, env = "CA_FILE", value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

impl OperatorArgs {
    fn chain(&self) -> ChainArgs {
        let own_ca = Some(self.secrets.token.data_dir.join("ca.pem")).filter(|file| file.is_file());
        ChainArgs {
            registry: RegistryArgs {
                local: self.local.clone(),
                ca: self.remote.ca.clone().or(own_ca),
                ..RegistryArgs::default()
            },
            data_dir: None,
            admin_token_file: Some(self.secrets.token.path()),
        }
    }

    /// Whether `--home` or `--docker` was given.
    pub(super) fn names_local_chain(&self, sources: &Sources) -> bool {
        self.local.docker || is_flag(sources, "AXOLOTL_HOME")
    }

    /// Finds the chain. Where these flags name a registry, they keep the order that they have always had.
    pub(super) fn find(&self, sources: &Sources) -> anyhow::Result<Target> {
        let (remote, token) = (&self.remote, &self.secrets.token);
        let is_named = remote.registry.is_some()
            || ["DATA_DIR", "PORT", "HEALTH_ADDR"]
                .iter()
                .any(|name| is_flag(sources, name));
        anyhow::ensure!(
            !(is_named && self.names_local_chain(sources)),
            Usage(NAMED_TWICE.to_owned())
        );
        if let Some(urls) = &remote.registry {
            return Ok(Target::Url { url: urls.reveal() });
        }
        let address = SocketAddr::new(self.at.addr, self.at.port);

        let has_port = sources
            .get(Role::Client, "REGISTRY_PORT")
            .is_some_and(|port| port.source != Source::Variable)
            && !token.data_dir.exists();
        if self.names_local_chain(sources)
            || (!is_named && address == DEFAULT_ADDRESS && (has_port || !token.is_given(sources)))
        {
            return self.chain().find(sources, Purpose::Operate);
        }
        if control_socket::find(&token.data_dir).is_ok() {
            return Ok(LocalChain::in_data_dir(&token.data_dir).into());
        }
        let variable = remote
            .registry_of_tools
            .as_ref()
            .or(remote.registry_of_nodes.as_ref());
        Ok(Target::Url {
            url: variable
                .filter(|_| address == DEFAULT_ADDRESS)
                .cloned()
                .unwrap_or_else(|| format!("http://{address}")),
        })
    }

    /// Returns a client with an operator's rights.
    pub(super) fn connect(&self, sources: &Sources) -> anyhow::Result<RegistryClient> {
        let (target, token) = (self.find(sources)?, self.secrets.token.path());
        anyhow::ensure!(
            matches!(target, Target::Local(_)) || token.try_exists().unwrap_or(true),
            "{}: there is no admin token for {target}; specify it with --admin-token-file, or name a chain on this machine with \
             --home, --docker or --data-dir",
            token.display()
        );
        self.chain().operator(&target)
    }

    /// Returns the secrets of the chain's registry.
    pub(super) fn secrets(&self, sources: &Sources) -> anyhow::Result<SecretArgs> {
        let (mut secrets, target) = (self.secrets.clone(), self.find(sources)?);
        anyhow::ensure!(
            !matches!(&target, Target::Local(chain) if chain.data_dir().is_none())
                || secrets.authority_key_file.is_some(),
            "this command needs the registry's files; run it in the container: docker exec registry axolotl registry …"
        );
        secrets.token.follow(&target);
        Ok(secrets)
    }
}

impl SecretArgs {
    /// Returns the file of the authority key.
    pub fn key_path(&self) -> PathBuf {
        let file = self.authority_key_file.clone();
        file.unwrap_or_else(|| self.token.data_dir.join("authority_key"))
    }

    /// Reads the authority key, unless it lies behind a program.
    ///
    /// # Errors
    /// When there is none, or it cannot be read.
    pub fn authority(&self) -> anyhow::Result<AuthorityKey> {
        if let Some(command) = self.signing.command() {
            return Ok(AuthorityKey::Outside(command));
        }
        let path = self.key_path();
        let password = of_keys(self.key_password_file.as_deref())?;
        let key = read_key(&path, password.as_ref().map(|password| password.as_str()))?;
        let key = key.with_context(|| format!("{}: there is no authority key", path.display()))?;
        Ok(AuthorityKey::Here(key))
    }
}
