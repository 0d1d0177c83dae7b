//! Starts a node, a gateway or a registry from its settings.
//!
//! A service never builds the clap declaration of the whole command line, because the code that
//! builds it would stay in the service's resident memory.

use std::{ffi::OsString, process::ExitCode};

use axolotl_client::output;
use axolotl_common::variables;
use axolotl_gateway::GatewayArgs;
use axolotl_node::config::NodeArgs;
use axolotl_registry_server::config::ServeArgs;
use axolotl_settings::{RawCommandLine, Service, catalogue::command_of, plan};
use axolotl_tools::settings::report;

use crate::{EXIT_USAGE, settings};

/// A command that runs until it is stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ServiceKind {
    Node,
    Gateway,
    Registry,
}

impl ServiceKind {
    /// Returns the service that a command line starts, if any, and the arguments without the
    /// service's name.
    pub(crate) fn named_by(
        arguments: &[OsString],
        is_registry_link: bool,
    ) -> Option<(Self, Vec<OsString>)> {
        let mut rest = arguments.to_vec();
        let mut index = 1;
        let mut take_command_name = || {
            // Skip `--config FILE` and `--config=FILE`, the only flag that may precede a command.
            while let Some(suffix) = rest
                .get(index)?
                .as_encoded_bytes()
                .strip_prefix(b"--config")
            {
                index += if suffix.is_empty() { 2 } else { 1 };
            }
            rest.remove(index).into_string().ok()
        };

        let service = match (is_registry_link, take_command_name()?.as_str()) {
            (false, "node") => Self::Node,
            (false, "gateway") => Self::Gateway,
            (false, "registry") if take_command_name()? == "serve" => Self::Registry,
            (true, "serve") => Self::Registry,
            _ => return None,
        };
        Some((service, rest))
    }

    pub(crate) fn command(self) -> clap::Command {
        match self {
            Self::Node => command_of::<NodeArgs>()
                .name("node")
                .about("Run a node")
                .after_help(NODE_EXAMPLES),
            Self::Gateway => command_of::<GatewayArgs>()
                .name("gateway")
                .about("Run the JSON-RPC gateway (load balancing and failover)")
                .after_help(GATEWAY_EXAMPLES),
            Self::Registry => command_of::<ServeArgs>()
                .name("serve")
                .about("Run the registry")
                .after_help(REGISTRY_EXAMPLES),
        }
    }

    pub(crate) fn run(self, line: RawCommandLine) -> anyhow::Result<ExitCode> {
        match self {
            Self::Node => start::<NodeArgs>("node", line, axolotl_node::process::run),
            Self::Gateway => start::<GatewayArgs>("gateway", line, axolotl_gateway::run),
            Self::Registry => start::<ServeArgs>(
                "registry serve",
                line,
                axolotl_registry_server::process::run,
            ),
        }
    }
}

const NODE_EXAMPLES: &str = "Examples:
  axolotl node --registry-url http://127.0.0.1:9090 --join-token-file join_token
  axolotl node --node-id node1 --genesis-file genesis.json \\
    --bootstrap-peers /dns4/node2/tcp/50051/p2p/12D3KooW…    # without a registry";
const GATEWAY_EXAMPLES: &str = "Examples:
  axolotl gateway                           # nodes of the registry on this machine
  axolotl gateway --nodes http://10.0.0.1:8545,http://10.0.0.2:8545    # without a registry";
const REGISTRY_EXAMPLES: &str = "Examples:
  axolotl registry serve --runtime process       # starts four nodes on this machine
  axolotl registry serve --tls-port 9443         # you start the nodes, on other machines";

/// Reads the configuration of a service and runs the service, or prints all faults of its settings.
fn start<S: Service>(
    name: &str,
    line: RawCommandLine,
    run: fn(S::Config, &[String]) -> ExitCode,
) -> anyhow::Result<ExitCode> {
    let settings = settings::load(&line)?;
    let sources = &settings.sources;
    let values = plan::of_service(sources, S::ROLE);
    let (findings, node_setting_faults) = settings.check_other_settings(S::ROLE, &values);
    report(&findings, Vec::new())?;

    let help = format!("axolotl {name} --help");
    let config = S::read(&values, sources);

    // Any user who can write a file with credentials decides who is admitted.
    let (writable_files, readable_files): (Vec<_>, Vec<_>) = config
        .iter()
        .flat_map(|config| S::exposed_files(config, &values))
        .partition(|file| file.is_writable_by_others);
    let writable_files = writable_files.iter().map(ToString::to_string).collect();

    let other_faults = [
        line.unknown_flag_messages,
        node_setting_faults,
        writable_files,
    ]
    .concat();
    let mut faults = match config {
        Ok(config) if other_faults.is_empty() => {
            let variable_names = settings::environment()
                .into_keys()
                .map(|name| name.to_string_lossy().into_owned());
            let unused_variables = variables::unused_variable_warnings(
                variable_names.collect(),
                S::ROLE.name(),
                &help,
                |name| sources.catalogue.has(S::ROLE, name),
            );
            let exposed_files = readable_files.iter().map(ToString::to_string).collect();
            let warnings = [S::warnings(&config), exposed_files, unused_variables].concat();

            // Free the settings first, because `run` returns only when the service stops.
            drop(settings);
            return Ok(run(config, &warnings));
        }
        result => result.err().unwrap_or_default(),
    };

    faults.lines.splice(..0, other_faults);
    output::note(&format!(
        "axolotl {name}: invalid configuration:\n{}\nSee `{help}`.",
        faults.lines.join("\n")
    ));

    // systemd does not restart a service after a usage error, so exit with a plain failure if a
    // later start may succeed with the same settings.
    Ok(if faults.is_transient() {
        ExitCode::FAILURE
    } else {
        EXIT_USAGE.into()
    })
}
