//! Commands of the operator.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::Context;
use axolotl_common::{Fork, NodeId, PublicKey, tokens::TokenId};
use axolotl_registry::{authority::read_key, signing::AuthorityKey};
use axolotl_service::{password::of_keys, registry_urls::RegistryUrls, user_file};
use clap::{Args, Subcommand};

use super::{HealthArgs, SigningArgs, TokenArgs};

/// The defaults of [`HealthArgs`].
const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9090);

/// Arguments of `scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Number of validators, from MIN_NODES to MAX_NODES.
    #[arg(required_unless_present = "observers", conflicts_with = "observers")]
    pub validators: Option<usize>,
    /// Set the minimum number of observers instead, regardless of load, from MIN_OBSERVERS to MAX_OBSERVERS.
    #[arg(long)]
    pub observers: Option<usize>,
    /// The registry.
    #[command(flatten)]
    pub operator: OperatorArgs,
}

/// Commands about upgrades.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Start a rolling upgrade; each node keeps its data.
    #[command(after_help = "Examples:
  axolotl registry upgrade start /opt/axolotl-0.2/axolotl     # RUNTIME=process: a binary
  axolotl registry upgrade start axolotl-node:0.2             # containers and pods: an image")]
    Start {
        /// Binary path or image name.
        release: String,
        /// Allow the chain to pause while a validator restarts; required with three validators or fewer.
        #[arg(long)]
        allow_stop: bool,
        /// Time within which an upgraded node must vote; increase it if the release migrates a lot of data.
        #[arg(long, default_value = "60s", value_parser = user_file::value::duration)]
        node_timeout: Duration,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Show the progress of the upgrade.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Pause the upgrade before the next node.
    Pause(OperatorArgs),
    /// Resume a paused upgrade.
    Resume(OperatorArgs),
    /// Roll back all upgraded nodes to the previous release.
    Abort(OperatorArgs),
}

/// Arguments of `forks`.
#[derive(Debug, Args)]
pub struct ForksArgs {
    /// Fork of Ethereum to activate.
    #[arg(long, requires = "height")]
    pub fork: Option<Fork>,
    /// Activation height: the first block under the fork's rules.
    #[arg(long = "at", value_name = "HEIGHT", requires = "fork", value_parser = user_file::value::number)]
    pub height: Option<u64>,
    /// Cancel the scheduled activation.
    #[arg(long, conflicts_with = "fork")]
    pub cancel: bool,
    /// The registry.
    #[command(flatten)]
    pub operator: OperatorArgs,
}

/// Arguments of `backup` and `restore`.
#[derive(Debug, Args)]
pub struct BackUpArgs {
    /// Backup file.
    pub file: PathBuf,
    /// File whose first line is the password of the backup.
    #[arg(long, value_name = "FILE")]
    pub password_file: PathBuf,
    /// The registry.
    #[command(flatten)]
    pub operator: OperatorArgs,
}

/// Commands about nodes: their right to become validators, taking them out, and the data of removed ones.
#[derive(Debug, Subcommand)]
pub enum NodesCommand {
    /// Allow externally managed nodes to become validators.
    #[command(after_help = "Example:
  axolotl registry nodes approve node1 node2 node3 node4")]
    Approve {
        /// Labels of the nodes, as `axolotl nodes` shows them.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Delete the data of removed nodes before the retention period expires.
    #[command(after_help = "Example:
  axolotl registry nodes prune node3        # `axolotl status` shows what is kept, and why")]
    Prune {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// Delete the data even if a recovery, a conflict or other nodes need it.
        #[arg(long)]
        force: bool,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Prevent nodes from becoming validators. A current validator is drained first.
    Revoke {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Replace nodes in the validator set, then stop them. Their data is kept.
    Drain {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Start stopped or drained nodes with their data.
    Start {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Kill nodes to simulate a crash and watch the network recover; development chains only.
    Kill {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Like `drain`, but nodes that a registry created are then deleted with their data.
    Remove {
        /// Labels of the nodes.
        #[arg(required = true)]
        labels: Vec<NodeId>,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
}

/// Commands about tokens.
#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    /// Show all tokens, without their secrets.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Create and print a token that lets one node become a validator without further approval.
    #[command(after_help = "Example:
  axolotl registry tokens create --valid-for 1h > validator_token    # the node's JOIN_TOKEN_FILE")]
    Create {
        /// The only key that may use the token, as `axolotl keys show` prints it.
        #[arg(long)]
        key: Option<PublicKey>,
        /// The token must be used within this time.
        #[arg(long, default_value = "1day", value_parser = user_file::value::duration)]
        valid_for: Duration,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Revoke a validator token. A node that already used it stays approved: see `nodes revoke`.
    Revoke {
        /// The token, without its secret.
        id: TokenId,
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Replace the join token and invalidate the old one.
    Rotate {
        /// The registry.
        #[command(flatten)]
        operator: OperatorArgs,
    },
}

/// Where the registry is, and its secrets.
#[derive(Debug, Args)]
pub struct OperatorArgs {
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
#[derive(Debug, Args)]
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
#[derive(Debug, Args)]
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
    /// Returns the registry's URLs, for use without its control socket.
    ///
    /// # Errors
    /// When a variable holds something else than URLs.
    pub fn urls(&self) -> anyhow::Result<RegistryUrls> {
        if let Some(urls) = &self.remote.registry {
            return Ok(urls.clone());
        }
        let local = SocketAddr::new(self.at.addr, self.at.port);
        let variable = match (
            &self.remote.registry_of_tools,
            &self.remote.registry_of_nodes,
        ) {
            _ if local != DEFAULT_ADDRESS => None,
            (Some(list), _) => Some(("AXOLOTL_REGISTRY", list)),
            (None, Some(list)) => Some(("REGISTRY_URL", list)),
            (None, None) => None,
        };
        match variable {
            Some((name, list)) => list.parse::<RegistryUrls>().context(name),
            None => Ok(format!("http://{local}").parse()?),
        }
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
