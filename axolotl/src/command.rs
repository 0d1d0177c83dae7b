//! The command line of `axolotl`.

use axolotl_bench::BenchArgs;
use axolotl_client::wallet::WalletCommandArgs;
use axolotl_gateway::GatewayArgs;
use axolotl_genesis::GenesisArgs;
use axolotl_node::config::NodeArgs;
use axolotl_registry_cli::config::with_environment;
use axolotl_tools::{
    authority::AuthorityArgs,
    backup::BackupArgs,
    balance::BalanceArgs,
    block::BlockArgs,
    config::ConfigCommand,
    conflict::ConflictArgs,
    contract::ContractArgs,
    doctor::DoctorArgs,
    health::HealthArgs,
    keys::KeysArgs,
    log_level::LogLevelArgs,
    nodes::NodesArgs,
    owner::OwnerArgs,
    send::SendArgs,
    snapshot::SnapshotArgs,
    status::StatusArgs,
    tx::TxArgs,
    up::{BuildImagesArgs, DownArgs, PruneArgs, SiteArgs, SuperviseArgs, UpArgs},
};
use clap::{CommandFactory, Parser, Subcommand};

use crate::{completions::CompletionsArgs, manual::ManualArgs, settings::config_flag};

/// A permissioned Ethereum-compatible chain that regrows its nodes.
#[derive(Parser, Debug)]
#[command(
    name = "axolotl",
    version,
    about,
    arg_required_else_help = true,
    after_help = "First steps:
  axolotl up                                a chain of four nodes on this machine
  axolotl status                            nodes, health and current leader
  axolotl wallet create alice               create an account
  axolotl send --dev 0 alice 5ether         fund it, on a development chain
  axolotl balance alice

Exit codes: 0 success, 1 the command failed or found a problem, 2 usage error."
)]
pub(crate) struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Everything that the program does.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a local chain: registry, nodes and JSON-RPC gateway.
    #[command(after_help = "Examples:
  axolotl up                                # in the foreground, until Ctrl-C
  axolotl up --detach                       # in the background, until `axolotl down`
  axolotl up --genesis chain.json           # a custom chain: see `axolotl genesis template`
  axolotl up --docker                       # containers instead of processes
  axolotl up --config chain.toml            # with these settings, saved for later starts
  axolotl up --nodes 1 --json               # for tests: prints one JSON document when ready
  axolotl up --from-snapshot backups/axolotl-20260101T030000Z \\
    --password-file backup.pass --accept-data-loss      # after the loss of all validators")]
    Up(Box<UpArgs>),
    /// Restart the registry and the gateway of a home when they exit or hang. Started by `up`.
    #[command(hide = true)]
    Supervise(SuperviseArgs),
    /// Stop the chain that `up` started, including all its nodes.
    #[command(after_help = "Examples:
  axolotl down
  axolotl down --wipe                       # also deletes the chain's data")]
    Down(DownArgs),
    /// Remove a local chain's old logs and the leftovers of removed nodes.
    #[command(after_help = "Examples:
  axolotl prune --dry-run                   # lists what would be removed
  axolotl prune
The registry deletes removed nodes' data after the retention period. To do so now: axolotl registry nodes prune.")]
    Prune(PruneArgs),
    /// Show or check the settings.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Build the Docker images axolotl-node and axolotl-registry from this binary.
    #[command(after_help = "Example:
  axolotl build-images --tag 0.1.0")]
    BuildImages(BuildImagesArgs),
    #[command(flatten)]
    Service(Service),
    /// Show the network's status as reported by the registry, and check the gateway.
    #[command(after_help = "Examples:
  axolotl status
  axolotl status --json | jq .healthy_nodes")]
    Status(StatusArgs),
    /// List the nodes, as reported by the registry or, failing that, by one node.
    #[command(after_help = "Examples:
  axolotl nodes
  axolotl nodes --json | jq -r '.nodes[].rpc_url'")]
    Nodes(NodesArgs),
    /// Create, list, import and export accounts.
    Wallet(WalletCommandArgs),
    /// Show account balances.
    #[command(after_help = "Examples:
  axolotl balance                           # every account of the wallet
  axolotl balance alice 0x70997970C51812dc3A010C7d01b50e0d17dc79C8")]
    Balance(BalanceArgs),
    /// Send ether or call data, and wait for the final receipt.
    #[command(after_help = "Examples:
  axolotl send alice bob 1.5ether
  axolotl send alice 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 20gwei --password-file alice.pass
  axolotl send --dev 0 alice 5ether         # from a development account
  axolotl send alice 0x5FbDB2315678afecb367f032d93F642f64180aa3 0 --data 0xd09de08a")]
    Send(SendArgs),
    /// Deploy a contract, call it, or send it transactions, by its ABI.
    Contract(Box<ContractArgs>),
    /// Show a block.
    #[command(after_help = "Examples:
  axolotl block
  axolotl block 12
  axolotl block latest --json | jq -r .hash")]
    Block(BlockArgs),
    /// Show a transaction and its receipt.
    #[command(after_help = "Example:
  axolotl tx 0x50f2…                        # the full hash, as printed by `send`")]
    Tx(TxArgs),
    /// Diagnose problems with the local node.
    #[command(after_help = "Examples:
  axolotl doctor
  docker exec node1 axolotl doctor          # reads the container's environment")]
    Doctor(DoctorArgs),
    /// Liveness check of the local node; exits 0 if it is alive.
    #[command(after_help = "Examples:
  axolotl health                            # liveness
  axolotl health --ready                    # readiness")]
    Health(HealthArgs),
    /// Change the log level of a running node or registry until it restarts.
    #[command(after_help = "Examples:
  axolotl log-level debug --data-dir .axolotl/registry
  axolotl log-level info,axolotl_engine=debug --data-dir /var/lib/axolotl
  docker exec node1 axolotl log-level info  # back to the default")]
    LogLevel(LogLevelArgs),
    /// Measure throughput and latency of a running network.
    #[command(after_help = "Examples:
  axolotl bench --rate 100 --duration 10s
  axolotl bench --workload swap --in-flight 50 --plot swap.svg
  axolotl bench --find-max                  # takes several minutes
  axolotl bench --rate 0 --duration 60s     # the idle system")]
    Bench(BenchArgs),
    /// Create and manage node keys.
    Keys(KeysArgs),
    /// Create, show and validate genesis documents.
    Genesis(GenesisArgs),
    /// Back up chain and registry while they run, once or on a schedule.
    #[command(after_help = "Examples:
  axolotl backup backups --password-file backup.pass    # the chain of `axolotl up`
  axolotl backup backups --docker --every 6h --keep 8
  axolotl backup backups --registry https://10.0.0.9:9443 --ca ca.pem --admin-token-file token
`axolotl up --from-snapshot` restores one. With --every, --json prints one line for each backup.")]
    Backup(Box<BackupArgs>),
    /// Export, verify and import state snapshots.
    Snapshot(SnapshotArgs),
    /// Use a chain's offline keys: appoint a new authority, approve changes, accept data loss.
    #[command(after_help = "Examples:
  axolotl authority new-key offline1.key    # on an offline machine
  axolotl authority changes                 # pending validator set changes")]
    Authority(AuthorityArgs),
    /// Act as the owner of validator seats: endorse and revoke nodes, and approve changes.
    #[command(after_help = "Examples:
  axolotl owner new-key owner.key
  axolotl owner endorse node6,0xKEY,0xVOLUME --key owner.key --genesis genesis.json
  axolotl owner changes                     # changes that are waiting for the owners
  axolotl owner approve 0xRECORD --key owner.key")]
    Owner(OwnerArgs),
    /// Show or clear a conflict between a node's chain and an authority record, which stops the node from voting.
    #[command(after_help = "Examples:
  axolotl conflict show --data-dir /var/lib/axolotl
  axolotl conflict clear --data-dir /var/lib/axolotl    # with the node stopped")]
    Conflict(ConflictArgs),
    /// Print a shell completion script.
    #[command(after_help = "Examples:
  axolotl completions bash > ~/.local/share/bash-completion/completions/axolotl
  axolotl completions zsh  > ~/.zfunc/_axolotl
  axolotl completions fish > ~/.config/fish/completions/axolotl.fish")]
    Completions(CompletionsArgs),
    /// Write man pages for all commands to a directory.
    #[command(after_help = "Example:
  axolotl manual ~/.local/share/man/man1    # then: man axolotl-send")]
    Manual(ManualArgs),
}

/// The commands that run until they are stopped, and those of the registry.
#[derive(Subcommand, Debug)]
pub(crate) enum Service {
    /// Run a node.
    #[command(after_help = "Examples:
  axolotl node --registry-url http://127.0.0.1:9090 --join-token-file join_token
  axolotl node --node-id node1 --genesis-file genesis.json \\
    --bootstrap-peers /dns4/node2/tcp/50051/p2p/12D3KooW…    # without a registry")]
    Node(Box<NodeArgs>),
    /// Run the JSON-RPC gateway (load balancing and failover).
    #[command(after_help = "Examples:
  axolotl gateway                           # nodes of the registry on this machine
  axolotl gateway --nodes http://10.0.0.1:8545,http://10.0.0.2:8545    # without a registry")]
    Gateway(Box<GatewayArgs>),
    /// Run or administer the registry of a network.
    #[command(subcommand)]
    Registry(Box<axolotl_registry_cli::config::Command>),
}

impl Command {
    /// Returns the chain that the command is about, if that chain keeps settings.
    pub(crate) fn site(&self) -> Option<&SiteArgs> {
        match self {
            Self::Up(args) => Some(&args.site),
            // A stop must work whatever has become of the settings file, unless that names the containers.
            Self::Down(args) => Some(&args.site).filter(|site| site.is_docker()),
            Self::Config(command) => command.site(),
            Self::Backup(args) => args.site(),
            _ => None,
        }
    }
}

/// Returns the command line as it is declared.
pub(crate) fn declared() -> clap::Command {
    Cli::command().arg(config_flag())
}

/// Returns as much of the command line as one that begins with this word needs. The code that declares the other commands
/// would stay in a service's resident memory.
pub(crate) fn declared_for(first: &str) -> clap::Command {
    if !Service::has_subcommand(first) {
        return declared();
    }
    Service::augment_subcommands(clap::Command::new("axolotl")).arg(config_flag())
}

/// Returns the command line, with the rules of all programs for variables.
pub(crate) fn command() -> clap::Command {
    with_environment(declared())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn a_service_has_the_same_help_without_the_other_commands() {
        for service in ["node", "gateway", "registry"] {
            let help = |line: clap::Command| {
                let read = line.try_get_matches_from(["axolotl", service, "--help"]);
                read.unwrap_err().to_string()
            };
            assert!(declared_for(service).find_subcommand("send").is_none());
            assert_eq!(help(declared_for(service)), help(declared()));
        }
    }
}
