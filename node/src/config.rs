//! Configuration of the node: flags and environment variables, read here and nowhere else.
//!
//! Every value is read as text first and checked afterwards, so that all faults are reported at
//! once, with exit code 2. A variable that is set to nothing counts as not set where a setting may
//! be absent, and is a fault elsewhere: it is mostly a slip in a template.

pub(crate) mod checks;
mod fault;
mod history;
mod line;
mod memory;
mod rpc;
mod traces;

use std::{
    ffi::OsString,
    fmt,
    net::{IpAddr, SocketAddr},
    num::NonZeroU8,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use axolotl_chain::{StateHistory, TrustedBlock};
use axolotl_common::{Hash, NodeId, PublicKey, Zone, registry_api::Role};
use axolotl_engine::sync::SyncMode;
use axolotl_rpc::{Origins, RpcLimits};
use axolotl_service::{
    bearer::BearerToken,
    rpc_access::RpcAccess,
    telemetry::{LogFormat, check_filter},
    tls::ServerTls,
    user_file,
};
use clap::Args;

pub use fault::{SettingFault, ValueFault};
pub use history::{Lookups, Retention};
pub use line::{Line, unknown_variables};
pub use traces::TraceSettings;

use history::{BlocksKept, BytesKept, StateKept};
use memory::MemoryBudget;

/// A value as it was given, with the result of parsing it.
#[derive(Clone, Debug)]
pub struct Given<T> {
    text: String,
    value: Result<T, ValueFault>,
}

impl<T> FromStr for Given<T>
where
    T: FromStr,
    T::Err: fmt::Display,
{
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let value = match text {
            "" => Err(ValueFault::Empty),
            text => text.parse().map_err(|e: T::Err| ValueFault::unreadable(&e)),
        };
        Ok(Self {
            text: text.to_owned(),
            value,
        })
    }
}

/// A duration with its unit, such as `5s` or `250ms`.
#[derive(Clone, Copy, Debug)]
pub struct Span(Duration);

impl FromStr for Span {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match user_file::value::duration(text) {
            Ok(span)
                if span >= Duration::from_millis(50) && span <= Duration::from_secs(86_400) =>
            {
                Ok(Self(span))
            }
            Ok(_) => Err("expected a time from 50ms to 24h"),
            Err(_) => Err("expected a time with its unit, such as 5s or 250ms"),
        }
    }
}

/// `axolotl node`: run a node.
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// Node label; if unset, the registry assigns the next number.
    #[arg(long, env = "NODE_ID")]
    node_id: Option<Given<NodeId>>,
    /// Act as the initial leader at genesis; set `true` on at most one node.
    #[arg(long, env = "IS_LEADER", default_value = "false")]
    is_leader: Given<bool>,
    /// Peer-to-peer (libp2p) port.
    #[arg(long, env = "PORT", default_value = "50051")]
    port: Given<u16>,
    /// HTTP port for /livez, /readyz, /metrics and /status.
    #[arg(long, env = "HTTP_PORT", default_value = "8080")]
    http_port: Given<u16>,
    /// File with the token required to read /metrics and /status; if unset, no token is required.
    #[arg(long, env = "READ_TOKEN_FILE")]
    read_token_file: Option<OsString>,
    /// JSON-RPC port.
    #[arg(long, env = "RPC_PORT", default_value = "8545")]
    rpc_port: Given<u16>,
    /// Allowed CORS origins for JSON-RPC, comma-separated: `local` (this machine), origins such as https://app.example,
    /// `*` (all) or `none`. Browser wallets are always allowed.
    #[arg(long, env = "RPC_CORS", default_value = "local")]
    rpc_cors: Given<Origins>,
    #[command(flatten)]
    rpc: rpc::RpcArgs,
    /// File whose first line is the password of the node's key; a new key is encrypted with it.
    #[arg(long, env = "KEY_PASSWORD_FILE")]
    key_password_file: Option<OsString>,
    /// Listen address for all three ports; use 0.0.0.0 in a container or if peers run on other machines.
    #[arg(long, env = "BIND_ADDR", default_value = "127.0.0.1")]
    bind_addr: Given<IpAddr>,
    /// Host name or address advertised to others; if unset, the listen address, or the host name if that is 0.0.0.0.
    #[arg(long, env = "ADVERTISE_ADDR")]
    advertise_addr: Option<String>,
    /// Failure zone of this machine, such as `eu-west-1a`. The registry spreads validators across zones.
    #[arg(long, env = "ZONE")]
    zone: Option<Given<Zone>>,
    /// Registry URL, or those of its replicas, comma-separated; if unset, the node runs standalone from GENESIS_FILE and BOOTSTRAP_PEERS.
    #[arg(long, env = "REGISTRY_URL")]
    registry_url: Option<String>,
    /// Discover admitted peers through the registry: `true` or `false`.
    #[arg(long, env = "AUTO_DISCOVER", default_value = "true")]
    auto_discover: Given<bool>,
    /// File with the join token, which admits a new node key to the registry.
    #[arg(long, env = "JOIN_TOKEN_FILE")]
    join_token_file: Option<OsString>,
    /// Peers to dial at start: libp2p addresses with /p2p/…, separated by commas.
    #[arg(long, env = "BOOTSTRAP_PEERS", value_delimiter = ',')]
    bootstrap_peers: Vec<String>,
    /// Genesis document (geth's JSON with an `axolotl` object); `axolotl genesis make` writes one.
    #[arg(long, env = "GENESIS_FILE")]
    genesis_file: Option<OsString>,
    /// Expected SHA-256 of the genesis, as printed by `axolotl genesis show`; any other genesis is rejected. If unset,
    /// the first start trusts the response from REGISTRY_URL.
    #[arg(long, env = "GENESIS_HASH")]
    genesis_hash: Option<Given<Hash>>,
    /// Comma-separated peer IDs to allow in addition to members and registered nodes, such as observers on a chain
    /// without a registry.
    #[arg(long, env = "ALLOW_PEERS", value_delimiter = ',')]
    allow_peers: Vec<String>,
    /// `validator` or `observer`. An observer follows the chain and serves reads, and is never promoted to validator.
    #[arg(long, env = "ROLE", default_value = "validator")]
    role: Given<RoleName>,
    /// Data directory: key, logs and state.
    #[arg(long, env = "DATA_DIR", default_value = "data")]
    data_dir: OsString,
    /// Interval between heartbeats to the registry.
    #[arg(long, env = "HEARTBEAT_INTERVAL", default_value = "5s")]
    heartbeat_interval: Given<Span>,
    /// Report a stall to the registry after this long with pending work but no new block.
    #[arg(long, env = "CONSENSUS_TIMEOUT", default_value = "10s")]
    consensus_timeout: Given<Span>,
    /// Interval between integrity checks of all blocks and the state store; corrupt blocks are fetched again from
    /// peers.
    #[arg(long, env = "SCRUB_INTERVAL", default_value = "24h")]
    scrub_interval: Given<Span>,
    /// How a node that is far behind catches up: `full` executes every block, `snapshot` uses state sync and backfills
    /// the blocks, `auto` picks the faster one (always `full` on an archive node).
    #[arg(long, env = "SYNC", default_value = "auto")]
    sync: Given<SyncName>,
    /// Trusted block for state sync without a registry, as `height:hash`: state is accepted only from a peer whose
    /// blocks link to it. Use a recent block, since all later ones are read.
    #[arg(long, env = "TRUSTED_BLOCK")]
    trusted_block: Option<Given<TrustedBlock>>,
    /// Number of blocks to retain with their receipts, or `all`; older ones are pruned once no other node needs them.
    #[arg(long, env = "HISTORY_BLOCKS", default_value = "all")]
    history_blocks: Given<BlocksKept>,
    /// Size budget for the data directory, such as `100g`; unlimited if unset. Above it the node prunes old blocks that the
    /// registry's full copies hold. Full copies and archive nodes ignore it.
    #[arg(long, env = "DATA_BUDGET")]
    data_budget: Option<Given<BytesKept>>,
    /// Retention of historical state for calls, balances and proofs: a duration such as `30m`, a number of blocks, or
    /// `all` (archive node). The minimum is 128 blocks. If unset, `30m`, or a day on a development chain.
    #[arg(long, env = "STATE_HISTORY")]
    state_history: Option<Given<StateKept>>,
    /// Index transactions by address, for explorers: `true` or `false`; if unset, observers and the nodes of a development
    /// chain do. If enabled later, indexing starts at the current block.
    #[arg(long, env = "ADDRESS_INDEX")]
    address_index: Option<Given<bool>>,
    /// Memory that the node plans for, such as `2g`; caches of a large state use what exceeds 320 MiB. If unset, the limit
    /// of its container, or `512m`.
    #[arg(long, env = "MEMORY_BUDGET")]
    memory_budget: Option<Given<MemoryBudget>>,
    /// Maximum number of transactions in the pool.
    #[arg(long, env = "MEMPOOL_MAX_TRANSACTIONS", default_value = "20000")]
    mempool_max_transactions: Given<usize>,
    /// Maximum number of transactions per sender in the pool.
    #[arg(long, env = "MEMPOOL_MAX_PER_SENDER", default_value = "2048")]
    mempool_max_per_sender: Given<usize>,
    /// Termination log path. After a failure that rules out a restart, the node writes the reason there and exits 0.
    /// Kubernetes reads /dev/termination-log.
    #[arg(long, env = "END_MESSAGE_FILE")]
    end_message_file: Option<OsString>,
    /// Exit code when the disk is full, so that a supervisor can tell that from a crash. The registry expects 28.
    #[arg(long, env = "DISK_FULL_EXIT_CODE", default_value = "1")]
    disk_full_exit_code: Given<NonZeroU8>,
    #[command(flatten)]
    traces: traces::TraceArgs,
    /// Log format: `text` or `json`.
    #[arg(long, env = "LOG_FORMAT", default_value = "text")]
    log_format: Given<LogFormat>,
    /// Log filter, such as `info` or `axolotl_rpc=debug`.
    #[arg(long, env = "RUST_LOG", default_value = "info")]
    log: String,
}

/// The roles a node may ask for.
#[derive(Clone, Copy, Debug)]
struct RoleName(Role);

impl FromStr for RoleName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "validator" => Ok(Self(Role::Validator)),
            "observer" => Ok(Self(Role::Observer)),
            _ => Err("expected `validator` or `observer`"),
        }
    }
}

/// The ways to catch up.
#[derive(Clone, Copy, Debug)]
struct SyncName(SyncMode);

impl FromStr for SyncName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self(SyncMode::Auto)),
            "full" => Ok(Self(SyncMode::Full)),
            "snapshot" => Ok(Self(SyncMode::Snapshot)),
            _ => Err("expected `auto`, `full` or `snapshot`"),
        }
    }
}

/// Address of the registry and how to be admitted.
#[derive(Clone, Debug)]
pub struct RegistrySettings {
    /// Base URL without a trailing slash.
    pub url: String,
    /// Whether to ask for addresses of admitted nodes.
    pub auto_discover: bool,
    /// File with the join token.
    pub join_token_file: Option<PathBuf>,
    /// Time between heartbeats.
    pub heartbeat_interval: Duration,
}

/// The checked configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Wished label.
    pub node_id: Option<NodeId>,
    /// Whether to be first in the genesis.
    pub is_leader: bool,
    /// Listen address of libp2p.
    pub p2p: SocketAddr,
    /// Listen address of the read-only HTTP server.
    pub http: SocketAddr,
    /// Token that readers of metrics and status must show, if they must show one.
    pub read_token: Option<BearerToken>,
    /// File with the password of the node's key, if it has one.
    pub key_password_file: Option<PathBuf>,
    /// File for the reason of an end that is final.
    pub end_message_file: Option<PathBuf>,
    /// Exit code when the disk is full.
    pub disk_full_exit_code: NonZeroU8,
    /// Listen address of JSON-RPC.
    pub rpc: SocketAddr,
    /// Web pages that may use JSON-RPC.
    pub rpc_origins: Origins,
    /// Bounds of JSON-RPC.
    pub rpc_limits: RpcLimits,
    /// Who may call JSON-RPC, and which methods.
    pub rpc_access: RpcAccess,
    /// Certificate of JSON-RPC, if it is called by https.
    pub rpc_tls: Option<ServerTls>,
    /// Host under which others reach the node.
    pub advertise_host: String,
    /// Zone of the machine, if it is known.
    pub zone: Option<Zone>,
    /// The registry, if any.
    pub registry: Option<RegistrySettings>,
    /// Peers to dial at start.
    pub bootstrap_peers: Vec<String>,
    /// Genesis document.
    pub genesis_file: Option<PathBuf>,
    /// Hash of the only genesis that is taken, if it is pinned.
    pub genesis_hash: Option<Hash>,
    /// Peers let in beside members and registered nodes.
    pub allow_peers: Vec<PublicKey>,
    /// Role asked for.
    pub role: Role,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Time without a block after which a failure of consensus is reported.
    pub consensus_timeout: Duration,
    /// Time between two checks of all blocks and the state store.
    pub scrub_interval: Duration,
    /// How a node that is far behind catches up.
    pub sync: SyncMode,
    /// A block that is known to be of the chain.
    pub trusted_block: Option<TrustedBlock>,
    /// Which blocks are kept.
    pub retention: Retention,
    /// Which old state and indexes are kept.
    pub lookups: Lookups,
    /// Memory that the node plans for, bytes.
    pub memory_budget: u64,
    /// Most transactions in the pool.
    pub mempool_max_transactions: usize,
    /// Most transactions of one sender in the pool.
    pub mempool_max_per_sender: usize,
    /// Where traces go, if anywhere.
    pub traces: Option<TraceSettings>,
    /// Form of log lines.
    pub log_format: LogFormat,
    /// Log filter.
    pub log: String,
}

/// All faults of a configuration, one line each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct ConfigError(pub Vec<SettingFault>);

/// Collects faults, so that all are reported.
#[derive(Default)]
struct Faults(Vec<SettingFault>);

impl Faults {
    fn take<T: Clone>(&mut self, name: &'static str, given: &Given<T>) -> Option<T> {
        match &given.value {
            Ok(value) => Some(value.clone()),
            Err(why) => {
                self.0.push(why.clone().of(name, &given.text));
                None
            }
        }
    }

    /// As [`Self::take`], for a type whose own error does not say what is expected.
    fn expect<T: Clone>(
        &mut self,
        name: &'static str,
        given: &Given<T>,
        expected: &'static str,
    ) -> Option<T> {
        let value = given.value.as_ref().ok().cloned();
        if value.is_none() && !given.text.is_empty() {
            let fault = ValueFault::Expected(expected).of(name, &given.text);
            self.0.push(fault);
            return None;
        }
        self.take(name, given)
    }

    fn check(&mut self, holds: bool, fault: impl FnOnce() -> SettingFault) {
        if !holds {
            self.0.push(fault());
        }
    }

    fn add(&mut self, checked: Result<(), SettingFault>) {
        self.0.extend(checked.err());
    }
}

impl NodeArgs {
    /// Checks every value and how they fit together.
    ///
    /// # Errors
    /// All faults at once.
    pub fn into_config(self) -> Result<Config, ConfigError> {
        let mut faults = Faults::default();
        let node_id = self.node_id.as_ref().filter(|given| !given.text.is_empty());
        let is_named = node_id.is_some();
        let node_id = node_id.and_then(|given| faults.take("NODE_ID", given));
        let (a_port, a_truth, a_count) = ("a port, 0 to 65535", "true or false", "a whole number");
        let is_leader = faults.expect("IS_LEADER", &self.is_leader, a_truth);
        let bind = faults.expect("BIND_ADDR", &self.bind_addr, "an IP address");
        let port = faults.expect("PORT", &self.port, a_port);
        let http_port = faults.expect("HTTP_PORT", &self.http_port, a_port);
        let rpc_origins = faults.take("RPC_CORS", &self.rpc_cors);
        let rpc_limits = self.rpc.limits(&mut faults);
        let rpc_access = self.rpc.access(&mut faults);
        let rpc_tls = self.rpc.tls(&mut faults);
        let rpc_port = faults.expect("RPC_PORT", &self.rpc_port, a_port);
        let auto_discover = faults.expect("AUTO_DISCOVER", &self.auto_discover, a_truth);
        let role = faults.take("ROLE", &self.role);
        let heartbeat = faults.take("HEARTBEAT_INTERVAL", &self.heartbeat_interval);
        let consensus_timeout = faults.take("CONSENSUS_TIMEOUT", &self.consensus_timeout);
        let scrub_interval = faults.take("SCRUB_INTERVAL", &self.scrub_interval);
        let sync = faults.take("SYNC", &self.sync);
        let trusted_block = self.trusted_block.as_ref();
        let trusted_block = trusted_block.filter(|given| !given.text.is_empty());
        let trusted_block = trusted_block.and_then(|given| faults.take("TRUSTED_BLOCK", given));
        let history_blocks = faults.take("HISTORY_BLOCKS", &self.history_blocks);
        let data_budget = self.data_budget.as_ref();
        let data_budget = data_budget.filter(|given| !given.text.is_empty());
        let data_budget = data_budget.and_then(|given| faults.take("DATA_BUDGET", given));
        if data_budget.is_some() {
            let keeps_all = history_blocks.is_none_or(|blocks| blocks.0.is_none());
            faults.check(keeps_all, || SettingFault::TwoRetentions);
        }
        let state_history = self.state_history.as_ref();
        let state_history = state_history.filter(|given| !given.text.is_empty());
        let state_history = state_history.and_then(|given| faults.take("STATE_HISTORY", given));
        let state_history = state_history.map(|StateKept(kept)| kept);
        let address_index = self.address_index.as_ref();
        let address_index = address_index
            .filter(|given| !given.text.is_empty())
            .map(|given| faults.expect("ADDRESS_INDEX", given, a_truth));
        let memory_budget = match &self.memory_budget {
            Some(given) if !given.text.is_empty() => faults.take("MEMORY_BUDGET", given),
            _ => Some(MemoryBudget::of_this_process()),
        };
        let (all, each) = (&self.mempool_max_transactions, &self.mempool_max_per_sender);
        let pool_max = faults.expect("MEMPOOL_MAX_TRANSACTIONS", all, a_count);
        let pool_sender = faults.expect("MEMPOOL_MAX_PER_SENDER", each, a_count);
        let disk_full_exit_code = faults.expect(
            "DISK_FULL_EXIT_CODE",
            &self.disk_full_exit_code,
            "a number from 1 to 255",
        );
        let traces = self.traces.settings(&mut faults);
        let log_format = faults.take("LOG_FORMAT", &self.log_format);

        let ports = [port, http_port, rpc_port];
        let distinct = ports.iter().enumerate().all(|(i, port)| {
            port.is_none_or(|port| port == 0 || !ports[..i].contains(&Some(port)))
        });
        faults.check(distinct, || SettingFault::SamePorts);
        for limit in [
            ("MEMPOOL_MAX_TRANSACTIONS", pool_max),
            ("MEMPOOL_MAX_PER_SENDER", pool_sender),
        ] {
            faults.check(limit.1 != Some(0), || ValueFault::Zero.of(limit.0, "0"));
        }
        let read_token = path(self.read_token_file).and_then(|file| {
            let read = checks::read_secret("READ_TOKEN_FILE", &file);
            read.map_err(|fault| faults.0.push(fault)).ok()
        });
        let key_password_file = path(self.key_password_file);
        if let Some(file) = &key_password_file {
            faults.add(checks::key_password(file));
        }
        let registry_url = self.registry_url.filter(|url| !url.is_empty());
        match &registry_url {
            Some(url) => faults.add(checks::registry_url(url)),
            // A directory that was used before names its node.
            None => {
                let is_known = is_named || Path::new(&self.data_dir).join("label").exists();
                faults.check(is_known, || SettingFault::NoLabel);
            }
        }
        let advertise_addr = self.advertise_addr.filter(|host| !host.is_empty());
        if let Some(host) = &advertise_addr {
            let has_port = host.contains(':') && host.parse::<IpAddr>().is_err();
            faults.check(
                host.len() <= 253 && !host.contains(['/', ' ']) && !has_port,
                || {
                    ValueFault::Expected(
                        "a host name or an address, without a port (PORT sets that)",
                    )
                    .of("ADVERTISE_ADDR", host)
                },
            );
        }
        let zone = self.zone.as_ref().filter(|given| !given.text.is_empty());
        let zone = zone.and_then(|given| faults.take("ZONE", given));
        let genesis_hash = self.genesis_hash.as_ref();
        let genesis_hash = genesis_hash.filter(|given| !given.text.is_empty());
        let genesis_hash = genesis_hash.and_then(|given| {
            let expected = "64 hexadecimal digits, as `axolotl genesis show` prints them";
            faults.expect("GENESIS_HASH", given, expected)
        });
        if let Some(pinned) = genesis_hash {
            faults.add(checks::kept_genesis_is(&self.data_dir, pinned));
        }
        // The data directory keeps the genesis, so the file may be gone by the next start.
        let is_needed =
            |file: &PathBuf| file.exists() || checks::kept_genesis(&self.data_dir).is_err();
        let genesis_file = path(self.genesis_file).filter(is_needed);
        match &genesis_file {
            Some(path) => faults.add(checks::genesis_file(path, genesis_hash)),
            None if registry_url.is_none() => faults.add(checks::kept_genesis(&self.data_dir)),
            None => {}
        }
        faults.check(!self.data_dir.is_empty(), || SettingFault::NoDataDir);
        faults.check(check_filter(&self.log).is_ok(), || {
            let expected = "a level or target=level, separated by commas";
            ValueFault::Expected(expected).of("RUST_LOG", &self.log)
        });
        let non_empty = |list: Vec<String>| list.into_iter().filter(|item| !item.is_empty());
        let mut allow_peers = Vec::new();
        for peer in non_empty(self.allow_peers) {
            match PublicKey::from_peer_id(&peer) {
                Ok(key) => allow_peers.push(key),
                Err(e) => {
                    let expected = "a peer id (12D3KooW…), as `axolotl keys show` prints it";
                    faults
                        .0
                        .push(ValueFault::wrong(&e, expected).of("ALLOW_PEERS", &peer));
                }
            }
        }
        let bootstrap_peers: Vec<String> = non_empty(self.bootstrap_peers).collect();
        for peer in &bootstrap_peers {
            faults.add(checks::peer_address(peer));
        }

        let checked = (|| {
            let bind = bind?;
            let listens_everywhere = bind.is_unspecified();
            Some(Config {
                node_id,
                is_leader: is_leader?,
                p2p: SocketAddr::new(bind, port?),
                http: SocketAddr::new(bind, http_port?),
                rpc: SocketAddr::new(bind, rpc_port?),
                read_token,
                end_message_file: path(self.end_message_file),
                disk_full_exit_code: disk_full_exit_code?,
                key_password_file,
                rpc_origins: rpc_origins?,
                rpc_limits: rpc_limits?,
                rpc_access: rpc_access?,
                rpc_tls,
                advertise_host: advertise_addr.unwrap_or_else(|| {
                    if listens_everywhere {
                        host_name()
                    } else {
                        bind.to_string()
                    }
                }),
                zone,
                registry: match registry_url {
                    Some(url) => Some(RegistrySettings {
                        url: url.trim_end_matches('/').to_owned(),
                        auto_discover: auto_discover?,
                        join_token_file: path(self.join_token_file),
                        heartbeat_interval: heartbeat?.0,
                    }),
                    None => None,
                },
                bootstrap_peers,
                genesis_file,
                genesis_hash,
                allow_peers,
                role: role?.0,
                data_dir: self.data_dir.into(),
                consensus_timeout: consensus_timeout?.0,
                scrub_interval: scrub_interval?.0,
                sync: match (sync?.0, state_history, history_blocks?.0) {
                    // State sync would leave an archive without the earlier states.
                    (SyncMode::Auto, Some(StateHistory::All), None) => SyncMode::Full,
                    (mode, ..) => mode,
                },
                trusted_block,
                retention: Retention::of(history_blocks?, data_budget, state_history),
                lookups: Lookups {
                    state_history,
                    address_index: match address_index {
                        Some(given) => Some(given?),
                        None => (role?.0 == Role::Observer).then_some(true),
                    },
                },
                memory_budget: memory_budget?.0,
                mempool_max_transactions: pool_max?,
                mempool_max_per_sender: pool_sender?,
                traces,
                log_format: log_format?,
                log: self.log,
            })
        })();
        match checked {
            Some(config) if faults.0.is_empty() => Ok(config),
            _ => Err(ConfigError(faults.0)),
        }
    }
}

/// A path that was given and is not empty. (clap refuses empty paths by itself, one fault at a time.)
fn path(given: Option<OsString>) -> Option<PathBuf> {
    given.filter(|text| !text.is_empty()).map(PathBuf::from)
}

/// The name of this machine, which is a container's name inside its network.
fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests;
