//! Connects the settings layer to this process: its variables and files, and the declarations of every role.

use std::{env, path::Path};

use axolotl_client::{
    options::{EndpointArgs, WalletArgs},
    output::Usage,
};
use axolotl_gateway::GatewayArgs;
use axolotl_node::config::NodeArgs;
use axolotl_registry_server::config::ServeArgs;
use axolotl_settings::{
    Catalogue, Line, Role, SettingsFile, Sources, Values, catalogue::command_of, value,
};
use axolotl_tools::{
    backup::credentials_fault,
    local::Environment,
    locate::ChainArgs,
    settings::{Settings, Validation},
    up::UpArgs,
};
use clap::{Arg, Args};

/// Variable that names the settings file.
const CONFIG: &str = "AXOLOTL_CONFIG";
/// Variable with which a systemd unit names its `EnvironmentFile`. systemd drops a first line that has a byte order mark.
const ENV_FILE: &str = "AXOLOTL_ENV_FILE";
/// Variable that marks a service of the Compose file, which gives all roles the same variables.
const IN_COMPOSE: &str = "AXOLOTL_IN_COMPOSE";
/// Where such a service finds copies of the files that its settings name.
const STAGED: &str = "/etc/axolotl";
/// Place in the help just before `--help`, which clap puts at 999.
const LAST_FLAG: usize = 998;

/// Whether this process is a service of the Compose file.
pub(crate) fn is_in_compose() -> bool {
    env::var_os(IN_COMPOSE).is_some()
}

/// Returns the flag that every command takes.
pub(crate) fn config_flag() -> Arg {
    let flag = Arg::new("config")
        .long("config")
        .env(CONFIG)
        .value_name("FILE");
    let help = "Settings file: TOML, or KEY=VALUE lines. Flags and variables outrank it";
    flag.value_parser(value::optional_path())
        .global(true)
        .display_order(LAST_FLAG)
        .help(help)
}

/// Returns the variables of this process.
pub(crate) fn environment() -> Environment {
    env::vars_os().collect()
}

/// Returns the settings of all roles.
pub(crate) fn catalogue() -> Catalogue {
    let of_clients =
        WalletArgs::augment_args(EndpointArgs::augment_args(command_of::<ChainArgs>()));
    Catalogue::new(&[
        (Role::Registry, &command_of::<ServeArgs>()),
        (Role::Gateway, &command_of::<GatewayArgs>()),
        (Role::Node, &command_of::<NodeArgs>()),
        (Role::Launcher, &command_of::<UpArgs>()),
        (Role::Client, &of_clients),
    ])
}

/// Reads the flags, variables and files of this process.
pub(crate) fn load(line: &Line) -> anyhow::Result<Settings> {
    let mut sources = Sources::new(catalogue(), environment()).with_flags(line.flags.clone());
    if let Some(named) = sources.get(Role::Client, CONFIG) {
        anyhow::ensure!(
            !named.text.is_empty(),
            Usage("--config is empty; name a file, or omit the flag".to_owned())
        );
        let file = sources.original(CONFIG, &sources.expand(&named.text).0);
        sources.config =
            Some(SettingsFile::read(file.as_ref()).map_err(|error| Usage(error.to_string()))?);
    }
    // Only root may be able to read it, or only systemd its syntax. Its variables have arrived then.
    sources.env_file = sources
        .variable(ENV_FILE)
        .and_then(|file| SettingsFile::read(Path::new(file)).ok());
    sources.is_in_compose = is_in_compose();
    if sources.is_in_compose {
        sources.relocate(Path::new(STAGED));
    }
    Ok(Settings { sources, validate })
}

/// Returns what a role's start finds in exactly these values.
fn validate(role: Role, values: &Values, sources: &Sources) -> Validation {
    let mut found = match role {
        Role::Registry => Validation::of::<ServeArgs>(values, sources),
        Role::Gateway => Validation::of::<GatewayArgs>(values, sources),
        Role::Node => Validation::of::<NodeArgs>(values, sources),
        Role::Launcher => Validation::of::<UpArgs>(values, sources),
        Role::Client => Validation::default(),
    };
    if role == Role::Registry {
        found.faults.extend(credentials_fault(values, sources));
    }
    found
}

#[cfg(test)]
mod tests;
