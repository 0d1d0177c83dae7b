//! Settings: every one is a flag and an environment variable; all faults are reported at once.
//!
//! Only this module reads the environment, through clap.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use axolotl_common::registry_api::MAX_SPARES;
use axolotl_registry::{
    alerts::AlertSettings,
    http::{BackupConfig, GatewayAddress, OwnHosts},
    runtime::PortBases,
    signing::SigningCommand,
};
use axolotl_registry_core::{Rules, Timings, types::rules::Trust};
use axolotl_service::{
    password,
    telemetry::{LogFormat, check_filter},
};
use axolotl_settings::node_env;
use clap::{Args, Parser, Subcommand};
use reqwest::Url;

mod alerts;
mod backups;
mod deprecated;
mod docker;
mod engines;
mod environment;
mod faults;
mod gateway;
mod genesis;
mod hosts;
mod kubernetes;
mod limits;
mod observers;
mod operator;
mod owners;
mod params;
mod signing;
mod store;
mod tls;
mod traces;

pub use alerts::{AlertArgs, AlertsCommand};
pub use backups::OnlineBackupArgs;
pub(crate) use docker::is_name;
pub use docker::{DockerArgs, DockerConfig, DockerFilterArgs};
pub use engines::EngineConfig;
pub use environment::{unknown_variables, with_environment};
pub use faults::Faults;
pub use gateway::GatewayArgs;
pub use genesis::{GenesisArgs, GenesisConfig, Prepared};
pub use hosts::HostArgs;
pub use kubernetes::{CheckArgs, KubernetesArgs, KubernetesCommand, KubernetesConfig};
pub use limits::{LimitArgs, NodeLimits};
pub use observers::ObserverArgs;
pub use operator::{
    BackUpArgs, ForksArgs, NodesCommand, OperatorArgs, ScaleArgs, SecretArgs, TokensCommand,
    UpgradeCommand,
};
pub use owners::OwnersCommand;
pub(crate) use params::read_update;
pub use params::{ParamsArgs, ParamsCommand};
pub use signing::SigningArgs;
pub use store::{ReplicaArgs, ReplicaConfig, StoreArgs, StoreCommand, StoreCommandArgs, StoreHome};
pub use tls::TlsArgs;
pub use traces::TraceArgs;

/// Most nodes that MAX_NODES may allow.
const MAX_MAX_NODES: usize = axolotl_common::membership::MAX_MEMBERS;

/// The registry of an Axolotl network: node discovery, health monitoring and orchestration.
#[derive(Debug, Parser)]
#[command(name = "axolotl-registry", version, about)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the registry.
    #[command(after_help = "Examples:
  axolotl registry serve --runtime process       # starts four nodes on this machine
  axolotl registry serve --tls-port 9443         # you start the nodes, on other machines")]
    Serve(Box<ServeArgs>),
    /// Liveness check of the registry on this machine; exits 0 if it is alive.
    Health {
        /// The registry.
        #[command(flatten)]
        at: HealthArgs,
        /// Check readiness instead: whether it can start nodes and change the validator set.
        #[arg(long)]
        ready: bool,
    },
    /// Print the admin token, which operator commands (scale, drain, shutdown) require.
    AdminToken(TokenArgs),
    /// Set the desired number of validators or observers.
    #[command(after_help = "Examples:
  axolotl registry scale 5
  axolotl registry scale --observers 2")]
    Scale(ScaleArgs),
    /// Approve, drain and remove nodes, and prune the data of removed ones.
    #[command(subcommand)]
    Nodes(NodesCommand),
    /// Perform a rolling upgrade of all nodes while the chain keeps running.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Show the active Ethereum fork, or schedule the next one at a block height.
    #[command(after_help = "Examples:
  axolotl registry forks                             # active and scheduled forks
  axolotl registry forks --fork osaka --at 120000    # every validator must run a release that supports the fork
  axolotl registry forks --cancel                    # only before that height is reached")]
    Forks(ForksArgs),
    /// Show or change the gas limit, sizes, block intervals, fees and permissions of the running chain.
    #[command(subcommand)]
    Params(ParamsCommand),
    /// Gracefully stop all nodes that the registry manages.
    Shutdown(OperatorArgs),
    /// Propose a change of the owners of the seats, which the owners then approve.
    #[command(
        subcommand,
        after_help = "Examples:
  axolotl registry owners add acme 0xKEY      # acme's `axolotl owner new-key` printed the key
  axolotl registry owners move acme globex
  axolotl registry owners remove acme
Each owner then runs `axolotl owner changes` and `axolotl owner approve`. `axolotl status` lists the owners."
    )]
    Owners(OwnersCommand),
    /// List, create, rotate and revoke join tokens.
    #[command(subcommand)]
    Tokens(TokensCommand),
    /// Create a new store for an existing chain from its genesis and a backup of its authority key.
    Adopt(AdoptArgs),
    /// Back up the registry, running or stopped, to one encrypted file.
    #[command(after_help = "Example:
  axolotl registry backup registry.backup --password-file backup.pass
Store the file and the password off this machine: together they reveal the authority key.")]
    Backup(BackUpArgs),
    /// Restore the registry's data directory from a backup.
    #[command(after_help = "Example:
  axolotl registry restore registry.backup --password-file backup.pass --data-dir NEW_DIRECTORY
Nodes reject the restored registry until an operator runs `take-over`: see docs/disasters.md.")]
    Restore(BackUpArgs),
    /// Take over from a permanently lost registry that the nodes still follow.
    #[command(after_help = "Example, after a registry was restored:
  axolotl registry take-over
Never run this while the old registry may be alive. `axolotl status` shows which registry the nodes follow.")]
    TakeOver(OperatorArgs),
    /// Create, move or recover the store in etcd that replicas of the registry share.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Run a proxy that allows only the Docker API calls a registry needs, protecting the host if the registry is
    /// compromised.
    #[command(after_help = "See docker-compose.filter.yml.")]
    DockerFilter(DockerFilterArgs),
    /// Run this registry, and the nodes, on a Kubernetes cluster.
    #[command(subcommand)]
    Kubernetes(KubernetesCommand),
    /// Test the delivery of alerts.
    #[command(subcommand)]
    Alerts(AlertsCommand),
    /// Print the OpenAPI document.
    Openapi,
}

/// Arguments of `adopt`.
#[derive(Debug, Args)]
pub struct AdoptArgs {
    /// Genesis document of the chain; every node keeps it as genesis.json.
    #[arg(long)]
    pub genesis: PathBuf,
    /// Backup of the authority key, or a new key appointed by the offline keys.
    #[arg(long, required_unless_present = "authority_command")]
    pub authority_key: Option<PathBuf>,
    /// Appointment of a new authority key, from `axolotl authority appoint`.
    #[arg(long)]
    pub appointment: Option<PathBuf>,
    /// Restart record from `axolotl snapshot restart`, if the chain was restarted from a snapshot.
    #[arg(long)]
    pub restart: Option<PathBuf>,
    /// Epoch records from `axolotl snapshot verify --records`. Without them, the registry learns each epoch from those
    /// of its validators that are still running.
    #[arg(long, conflicts_with = "restart")]
    pub records: Option<PathBuf>,
    /// Registry data directory: empty, or created with this authority key and not used for another chain.
    #[arg(long, env = "DATA_DIR", default_value = "registry-data")]
    pub data_dir: PathBuf,
    /// Where `serve` will look for the authority key [default: <DATA_DIR>/authority_key].
    #[arg(long, env = "AUTHORITY_KEY_FILE")]
    pub authority_key_file: Option<PathBuf>,
    /// File whose first line is the password of the authority key, if it is encrypted.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    pub key_password_file: Option<PathBuf>,
    /// The authority key behind a program.
    #[command(flatten)]
    pub signing: SigningArgs,
}

/// Arguments of `health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Port of the registry.
    #[arg(long, env = "PORT", default_value_t = 9090)]
    pub port: u16,
    /// Address of the registry.
    #[arg(long, env = "HEALTH_ADDR", default_value = "127.0.0.1")]
    pub addr: IpAddr,
}

/// Arguments of `admin-token`.
#[derive(Debug, Args)]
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
        admin_token_path(&self.data_dir, self.admin_token_file.as_deref())
    }
}

fn admin_token_path(data_dir: &Path, file: Option<&Path>) -> PathBuf {
    file.map_or_else(|| data_dir.join("admin_token"), Path::to_owned)
}

impl AdoptArgs {
    /// Returns the file of the authority key.
    pub fn key_path(&self) -> PathBuf {
        let file = self.authority_key_file.clone();
        file.unwrap_or_else(|| self.data_dir.join("authority_key"))
    }
}

/// Arguments of `serve`, as they were written: they are read later, so that every fault is found.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Port of the HTTP API.
    #[arg(long, env = "PORT", default_value = "9090")]
    pub port: String,
    /// Address to listen on; local nodes that the registry starts listen there too.
    #[arg(long, env = "BIND_ADDR", default_value = "127.0.0.1")]
    pub bind_addr: String,
    /// Minimum number of nodes when scaling.
    #[arg(long, env = "MIN_NODES", default_value = "2")]
    pub min_nodes: String,
    /// Maximum number of nodes when scaling; spares come on top, and a replacement in progress may add one.
    #[arg(long, env = "MAX_NODES", default_value = "10")]
    pub max_nodes: String,
    /// Desired number of voting nodes [default: GENESIS_NODES].
    #[arg(long, env = "TARGET_NODES")]
    pub target_nodes: Option<String>,
    /// Synced non-voting nodes that are kept to replace validators at once, 0 to 16.
    #[arg(long, env = "SPARE_NODES", default_value = "0")]
    pub spare_nodes: String,
    /// Nodes that must register before the genesis is built.
    #[arg(long, env = "GENESIS_NODES", default_value = "4")]
    pub genesis_nodes: String,
    /// Node runtime: process (on this machine), docker (containers), kubernetes (pods) or none (you start the nodes).
    #[arg(long, env = "RUNTIME", default_value = "none")]
    pub runtime: String,
    /// Registry data directory: store, keys and tokens.
    #[arg(long, env = "DATA_DIR", default_value = "registry-data")]
    pub data_dir: PathBuf,
    /// Interval at which nodes send heartbeats.
    #[arg(long, env = "HEALTH_CHECK_INTERVAL", default_value = "5s")]
    pub health_check_interval: String,
    /// Mark a node unhealthy after this long without a heartbeat.
    #[arg(long, env = "UNHEALTHY_AFTER", default_value = "15s")]
    pub unhealthy_after: String,
    /// For tests: divides the [`Timings`], and the seal veto and idle block interval of a new development chain.
    #[arg(long, env = "TEST_TIMER_DIVISOR", hide = true, default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=5))]
    pub test_timer_divisor: u32,
    /// Maximum interval between reconciliations of observed and desired state.
    #[arg(long, env = "SCALE_INTERVAL", default_value = "10s")]
    pub scale_interval: String,
    /// Fault model for quorum recovery: crash (survivors are honest; recovery is automatic when survivors + quorum >
    /// validators) or byzantine (as many may be malicious as the chain tolerates; recovery needs that many more
    /// survivors).
    #[arg(long, env = "RECOVERY_TRUST", default_value = "crash")]
    pub recovery_trust: String,
    /// Who may join: token (nodes that have a token) or open (any node that reaches the port). Neither makes a node a
    /// validator.
    #[arg(long, env = "REGISTRATION", default_value = "token")]
    pub registration: String,
    /// Comma-separated keys of externally managed nodes that may become validators.
    #[arg(long, env = "APPROVED_KEYS", value_delimiter = ',')]
    pub approved_keys: Vec<String>,
    /// Retention period for a replaced validator's data, if space allows; extended while the data may still be needed.
    #[arg(long, env = "KEEP_REPLACED", default_value = "24h")]
    pub keep_replaced: String,
    /// File with the admin token [default: <DATA_DIR>/admin_token]; created if missing.
    #[arg(long, env = "ADMIN_TOKEN_FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// File with the token required to read /status, /events, /metrics and similar endpoints; created if missing. If
    /// unset, no token is required.
    #[arg(long, env = "READ_TOKEN_FILE")]
    pub read_token_file: Option<PathBuf>,
    /// File with the authority key [default: <DATA_DIR>/authority_key]; created on first start.
    #[arg(long, env = "AUTHORITY_KEY_FILE")]
    pub authority_key_file: Option<PathBuf>,
    /// File whose first line is the password of the authority key; a new key is encrypted with it.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    pub key_password_file: Option<PathBuf>,
    /// The authority key behind a program.
    #[command(flatten)]
    pub signing: SigningArgs,
    /// Where the dashboard finds the gateway.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// Names of the registry.
    #[command(flatten)]
    pub hosts: HostArgs,
    /// The listener for other machines.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The store in etcd, for replicas.
    #[command(flatten)]
    pub replica: ReplicaArgs,
    /// What a genesis formed here is made from.
    #[command(flatten)]
    pub genesis: GenesisArgs,
    /// RUNTIME=process: node binary [default: `axolotl` next to this binary].
    #[arg(long, env = "NODE_BINARY")]
    pub node_binary: Option<PathBuf>,
    /// RUNTIME=process: directory of the nodes' data and logs [default: <DATA_DIR>/nodes].
    #[arg(long, env = "NODES_DIR")]
    pub nodes_dir: Option<PathBuf>,
    /// Settings for the registry's nodes only, as KEY=VALUE separated by commas. Most node settings also reach them as plain
    /// variables.
    #[arg(long, env = "NODE_ENV")]
    pub node_env: Vec<String>,
    /// Node settings among this process's variables and in its settings file.
    #[arg(skip)]
    pub inherited: Vec<(String, String)>,
    /// RUNTIME=process: libp2p port of node1; node k uses this port + k - 1, or the next free one.
    #[arg(long, env = "P2P_PORT_BASE", default_value = "50051")]
    pub p2p_port_base: String,
    /// RUNTIME=process: HTTP port of node1.
    #[arg(long, env = "HTTP_PORT_BASE", default_value = "8080")]
    pub http_port_base: String,
    /// RUNTIME=process: JSON-RPC port of node1. 8545 is reserved for `axolotl gateway`.
    #[arg(long, env = "RPC_PORT_BASE", default_value = "8546")]
    pub rpc_port_base: String,
    /// Observers that the registry starts.
    #[command(flatten)]
    pub observers: ObserverArgs,
    /// Limits of each node.
    #[command(flatten)]
    pub limits: LimitArgs,
    /// Settings of containers.
    #[command(flatten)]
    pub docker: DockerArgs,
    /// Settings of pods.
    #[command(flatten)]
    pub kubernetes: KubernetesArgs,
    /// Alerts that the registry posts.
    #[command(flatten)]
    pub alerts: AlertArgs,
    /// Online backups.
    #[command(flatten)]
    pub backups: OnlineBackupArgs,
    /// Traces that the registry sends.
    #[command(flatten)]
    pub traces: TraceArgs,
    /// Log format: text or json.
    #[arg(long, env = "LOG_FORMAT", default_value = "text")]
    pub log_format: String,
    /// Log filter, such as `info` or `axolotl_registry=debug`.
    #[arg(long, env = "RUST_LOG", default_value = "info")]
    pub rust_log: String,
    /// Deprecated settings.
    #[command(flatten)]
    pub deprecated: deprecated::DeprecatedArgs,
}

/// The runtime that starts nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeKind {
    /// Children of the registry.
    Process,
    /// Containers of a Docker engine.
    Docker,
    /// Pods of a Kubernetes cluster.
    Kubernetes,
    /// None: the registry only watches.
    None,
}

/// Settings of local nodes.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// The node's program.
    pub binary: PathBuf,
    /// Directory of the nodes' data and logs.
    pub nodes_dir: PathBuf,
    /// Ports of node1.
    pub ports: PortBases,
}

/// Settings of `serve`, read and checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Address to listen on.
    pub listen: SocketAddr,
    /// Address to listen on with TLS, for other machines.
    pub tls: Option<SocketAddr>,
    /// Settings of a replica; `None`: the store is embedded.
    pub replica: Option<ReplicaConfig>,
    /// Settings of the rules.
    pub rules: Rules,
    /// Where browsers find the gateway.
    pub gateway: GatewayAddress,
    /// Names at which browsers may open the registry.
    pub hosts: OwnHosts,
    /// What a genesis formed here is made from.
    pub genesis: GenesisConfig,
    /// Longest time between two runs of the reconciler.
    pub scale_interval: Duration,
    /// The runtime that starts nodes.
    pub runtime: RuntimeKind,
    /// Settings of local nodes.
    pub process: ProcessConfig,
    /// Limits of each node that the registry starts.
    pub limits: NodeLimits,
    /// Settings of containers.
    pub docker: DockerConfig,
    /// Settings of pods.
    pub kubernetes: KubernetesConfig,
    /// Where alerts are posted to, if they are.
    pub alerts: Option<AlertSettings>,
    /// Settings of online backups.
    pub backups: BackupConfig,
    /// Collector of traces, if there is one.
    pub traces: Option<Url>,
    /// Share of transactions that nodes trace, if it is set.
    pub trace_share: Option<f64>,
    /// Settings of the nodes that the registry starts; of two with one name, the later one counts.
    pub node_environment: Vec<(String, String)>,
    /// Whether `NODE_ENV` holds something else than settings, such as Node.js's `production`.
    pub ignores_node_env: bool,
    /// Directory of the registry's data.
    pub data_dir: PathBuf,
    /// Deprecated settings.
    pub deprecated: deprecated::DeprecatedArgs,
    /// File of the admin token.
    pub admin_token_file: PathBuf,
    /// File of the token that readers must show, if they must show one.
    pub read_token_file: Option<PathBuf>,
    /// File of the authority key.
    pub authority_key_file: PathBuf,
    /// File with the password of the authority key, if it has one.
    pub key_password_file: Option<PathBuf>,
    /// Program that signs with the authority key, in place of its file.
    pub signing: Option<SigningCommand>,
    /// Format of log lines.
    pub log_format: LogFormat,
    /// Filter of log lines.
    pub rust_log: String,
}

fn default_binary() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("axolotl-registry"));
    own.with_file_name("axolotl")
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

impl Config {
    /// Reads and checks the settings.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read(args: &ServeArgs) -> Result<Self, Faults> {
        let mut faults = Faults(Vec::new());
        let f = &mut faults;
        let port = f.parse::<u16>("PORT", &args.port, "a port, 0 to 65535");
        let ip = f.parse::<IpAddr>("BIND_ADDR", &args.bind_addr, "an IP address");
        let count = "a whole number";
        let min = f.parse::<usize>("MIN_NODES", &args.min_nodes, count);
        let max = f.parse::<usize>("MAX_NODES", &args.max_nodes, count);
        let genesis = f.parse::<usize>("GENESIS_NODES", &args.genesis_nodes, count);
        let target = match &args.target_nodes {
            Some(text) => f.parse::<usize>("TARGET_NODES", text, count),
            None => genesis,
        };
        if let (Some(min), Some(genesis), Some(target), Some(max)) = (min, genesis, target, max) {
            if !(1 <= min && min <= genesis && genesis <= target && target <= max) {
                f.add(format!(
                    "expected 1 <= MIN_NODES <= GENESIS_NODES <= TARGET_NODES <= MAX_NODES, got \
                     MIN_NODES={min}, GENESIS_NODES={genesis}, TARGET_NODES={target}, \
                     MAX_NODES={max}"
                ));
            }
            if max > MAX_MAX_NODES {
                f.add(format!("MAX_NODES={max}: at most {MAX_MAX_NODES}"));
            }
        }
        let spares = f.parse::<usize>("SPARE_NODES", &args.spare_nodes, count);
        if let Some(spares) = spares.filter(|spares| *spares > usize::from(MAX_SPARES)) {
            f.add(format!("SPARE_NODES={spares}: at most {MAX_SPARES}"));
        }
        let kinds = [
            ("process", RuntimeKind::Process),
            ("docker", RuntimeKind::Docker),
            ("kubernetes", RuntimeKind::Kubernetes),
            ("none", RuntimeKind::None),
        ];
        let runtime = f.choice("RUNTIME", &args.runtime, &kinds);
        let least = Duration::from_millis(10);
        let heartbeat = f.duration("HEALTH_CHECK_INTERVAL", &args.health_check_interval, least);
        let unhealthy = f.duration("UNHEALTHY_AFTER", &args.unhealthy_after, least);
        if let (Some(heartbeat), Some(unhealthy)) = (heartbeat, unhealthy)
            && unhealthy < heartbeat * 2
        {
            f.add(format!(
                "UNHEALTHY_AFTER={}: must be at least twice HEALTH_CHECK_INTERVAL ({}), or one \
                 lost heartbeat is a failure",
                args.unhealthy_after, args.health_check_interval
            ));
        }
        let scale = f.duration("SCALE_INTERVAL", &args.scale_interval, least);
        let trusts = [("crash", Trust::Crash), ("byzantine", Trust::Byzantine)];
        let trust = f.choice("RECOVERY_TRUST", &args.recovery_trust, &trusts);
        let open = f.choice(
            "REGISTRATION",
            &args.registration,
            &[("token", false), ("open", true)],
        );
        let keys = args.approved_keys.iter().filter(|key| !key.is_empty());
        let approved_keys = keys
            .filter_map(|key| f.parse("APPROVED_KEYS", key, "a public key, 64 hexadecimal digits"))
            .collect();
        let gateway = args.gateway.read(f);
        let hosts = args.hosts.read(f);
        let tls = args.tls.read(f);
        let replica = args
            .replica
            .read(ip.zip(port).map(SocketAddr::from), tls, f);
        let insecure = args.tls.read_insecure(f);
        let has_store =
            replica.is_some() || axolotl_registry::store::directory(&args.data_dir).is_dir();
        let formed = GenesisConfig::read(&args.genesis, args.test_timer_divisor, has_store, f);
        let keep_replaced = f.duration("KEEP_REPLACED", &args.keep_replaced, Duration::ZERO);
        let p2p = f.port("P2P_PORT_BASE", &args.p2p_port_base);
        let http = f.port("HTTP_PORT_BASE", &args.http_port_base);
        let rpc = f.port("RPC_PORT_BASE", &args.rpc_port_base);
        let listed = node_env::parse(&args.node_env.join(","));
        if args.signing.authority_command.is_some() != args.signing.authority_public_key.is_some() {
            f.add("AUTHORITY_COMMAND and AUTHORITY_PUBLIC_KEY must be set together".to_owned());
        }
        let (observers, limits) = (args.observers.read(f), args.limits.read(f));
        let docker = DockerConfig::read(&args.docker, f);
        let kubernetes = KubernetesConfig::read(&args.kubernetes, f);
        let (alerts, traces) = (args.alerts.read(f), args.traces.read(f));
        let (backups, backup_rules) = (args.backups.read(f), args.backups.read_rules(f));
        let trace_share = args.traces.read_share(f);
        let formats = [("text", LogFormat::Text), ("json", LogFormat::Json)];
        let log_format = f.choice("LOG_FORMAT", &args.log_format, &formats);
        if let Err(e) = check_filter(&args.rust_log) {
            f.add(format!("RUST_LOG={:?}: {e}", args.rust_log));
        }
        let binary = args.node_binary.clone().unwrap_or_else(default_binary);
        if runtime == Some(RuntimeKind::Process) && !binary.is_file() {
            f.add(format!(
                "NODE_BINARY={}: no such binary; RUNTIME=process requires it",
                binary.display()
            ));
        }
        if let Some(Err(error)) = args.key_password_file.as_deref().map(password::check) {
            f.add(error.to_string());
        }
        if formed.as_ref().is_some_and(GenesisConfig::names_validators)
            && runtime.is_some_and(|kind| kind != RuntimeKind::None)
        {
            f.add(GenesisConfig::OWNERS_NEED_NO_RUNTIME.to_owned());
        }
        let data_dir = absolute(&args.data_dir);
        let config = (|| {
            let timings = Timings {
                heartbeat_interval: heartbeat?,
                unhealthy_after: unhealthy?,
                ..Timings::PRODUCTION
            };
            Some(Self {
                listen: SocketAddr::new(ip?, port?),
                tls,
                replica,
                rules: Rules {
                    min_nodes: min?,
                    max_nodes: max?,
                    target_nodes: target?,
                    spare_nodes: spares?,
                    genesis_nodes: genesis?,
                    timings: timings.divided_by(args.test_timer_divisor),
                    // A registry that runs the nodes of the genesis itself waits for no others.
                    genesis_timeout: match runtime? {
                        RuntimeKind::Docker => docker.as_ref()?.genesis_timeout,
                        RuntimeKind::Process | RuntimeKind::Kubernetes | RuntimeKind::None => {
                            Duration::ZERO
                        }
                    },
                    trust: trust?,
                    open_registration: open?,
                    template_differences: None,
                    plain_http: !ip?.is_loopback() && !insecure?,
                    approved_keys,
                    keep_replaced: keep_replaced?,
                    backups: backup_rules?,
                    zones: docker.as_ref()?.zones(runtime?),
                    observers: observers?,
                    node_disk: limits.disk,
                    shares_disk: match runtime? {
                        RuntimeKind::Process => true,
                        RuntimeKind::Docker => docker.as_ref()?.engines.len() <= 1,
                        RuntimeKind::Kubernetes | RuntimeKind::None => false,
                    },
                    disk_forecast_window: limits.disk_forecast_window,
                    full_copies: limits.full_copies,
                    takes_lease: runtime? == RuntimeKind::Kubernetes,
                },
                gateway: gateway?,
                hosts: hosts?,
                genesis: formed?,
                scale_interval: scale?,
                runtime: runtime?,
                process: ProcessConfig {
                    binary: absolute(&binary),
                    nodes_dir: args
                        .nodes_dir
                        .as_deref()
                        .map_or_else(|| data_dir.join("nodes"), absolute),
                    ports: PortBases {
                        p2p: p2p?,
                        http: http?,
                        rpc: rpc?,
                    },
                },
                limits,
                docker: docker?,
                kubernetes: kubernetes?,
                alerts: alerts.map(|alerts| AlertSettings {
                    timer_divisor: args.test_timer_divisor,
                    ..alerts
                }),
                backups,
                traces,
                trace_share,
                ignores_node_env: listed.is_none(),
                node_environment: args
                    .inherited
                    .iter()
                    .cloned()
                    .chain(listed.into_iter().flatten())
                    .collect(),
                deprecated: args.deprecated.clone(),
                admin_token_file: absolute(&admin_token_path(
                    &data_dir,
                    args.admin_token_file.as_deref(),
                )),
                read_token_file: args.read_token_file.as_deref().map(absolute),
                authority_key_file: args
                    .authority_key_file
                    .as_deref()
                    .map_or_else(|| data_dir.join("authority_key"), absolute),
                key_password_file: args.key_password_file.as_deref().map(absolute),
                signing: args.signing.command(),
                data_dir,
                log_format: log_format?,
                rust_log: args.rust_log.clone(),
            })
        })();
        match config {
            Some(config) if faults.0.is_empty() => Ok(config),
            _ => Err(faults),
        }
    }
}

#[cfg(test)]
mod tests;
