//! Gives the settings layer this process's environment variables and files, and the settings that
//! each role declares.

use std::{env, path::Path};

use axolotl_client::{
    options::{EndpointArgs, WalletArgs},
    output::UsageError,
};
use axolotl_gateway::GatewayArgs;
use axolotl_node::config::NodeArgs;
use axolotl_registry_server::config::ServeArgs;
use axolotl_settings::{
    RawCommandLine, Role, SettingSources, SettingsCatalogue, SettingsFile, Values,
    catalogue::command_of, value,
};
use axolotl_tools::{
    backup::credentials_fault,
    local::Environment,
    locate::ChainArgs,
    settings::{ProcessSettings, SettingsValidation},
    up::UpArgs,
};
use clap::{Arg, Args};

/// Variable that names the settings file.
const CONFIG_VARIABLE: &str = "AXOLOTL_CONFIG";
/// Variable with which a systemd unit names its `EnvironmentFile`. The program reads that file
/// itself, because systemd drops a first line that has a byte order mark.
const ENV_FILE_VARIABLE: &str = "AXOLOTL_ENV_FILE";
/// Variable that marks a service of the Compose file, which gives all roles the same variables.
const IN_COMPOSE_VARIABLE: &str = "AXOLOTL_IN_COMPOSE";
/// Where a Compose service finds copies of the files that its settings name.
const STAGED_FILES_DIR: &str = "/etc/axolotl";
/// Lists `--config` just before `--help`, whose `display_order` in clap is 999.
const CONFIG_FLAG_DISPLAY_ORDER: usize = 998;

/// Returns whether this process is a service of the Compose file.
pub(crate) fn is_in_compose() -> bool {
    env::var_os(IN_COMPOSE_VARIABLE).is_some()
}

/// Returns the `--config` flag, which every command takes.
pub(crate) fn config_flag() -> Arg {
    Arg::new("config")
        .long("config")
        .env(CONFIG_VARIABLE)
        .value_name("FILE")
        .value_parser(value::optional_path())
        .global(true)
        .display_order(CONFIG_FLAG_DISPLAY_ORDER)
        .help("Settings file: TOML, or KEY=VALUE lines. Flags and variables outrank it")
}

/// Returns the variables of this process.
pub(crate) fn environment() -> Environment {
    env::vars_os().collect()
}

/// Returns the settings of all roles.
pub(crate) fn catalogue() -> SettingsCatalogue {
    let client_command =
        WalletArgs::augment_args(EndpointArgs::augment_args(command_of::<ChainArgs>()));
    SettingsCatalogue::new(&[
        (Role::Registry, &command_of::<ServeArgs>()),
        (Role::Gateway, &command_of::<GatewayArgs>()),
        (Role::Node, &command_of::<NodeArgs>()),
        (Role::Launcher, &command_of::<UpArgs>()),
        (Role::Client, &client_command),
    ])
}

/// Reads the flags, variables and files of this process.
pub(crate) fn load(line: &RawCommandLine) -> anyhow::Result<ProcessSettings> {
    let mut sources =
        SettingSources::new(catalogue(), environment()).with_flags(line.setting_flags.clone());

    if let Some(config_path) = sources.get(Role::Client, CONFIG_VARIABLE) {
        anyhow::ensure!(
            !config_path.text.is_empty(),
            UsageError("--config is empty; name a file, or omit the flag".to_owned())
        );
        let file = sources.original_bytes(CONFIG_VARIABLE, &sources.expand(&config_path.text).0);
        sources.config_file =
            Some(SettingsFile::read(file.as_ref()).map_err(|error| UsageError(error.to_string()))?);
    }

    // Ignore a failure to read the `EnvironmentFile`: perhaps only root may open it, or only
    // systemd understands its syntax. Either way, systemd has already passed on its variables.
    sources.env_file = sources
        .variable(ENV_FILE_VARIABLE)
        .and_then(|file| SettingsFile::read(Path::new(file)).ok());

    sources.is_in_compose = is_in_compose();
    if sources.is_in_compose {
        sources.relocate(Path::new(STAGED_FILES_DIR));
    }

    Ok(ProcessSettings {
        sources,
        validate_role: validate,
    })
}

/// Checks exactly these values in the way that `role` checks them when it starts.
fn validate(role: Role, values: &Values, sources: &SettingSources) -> SettingsValidation {
    let mut validation = match role {
        Role::Registry => SettingsValidation::of::<ServeArgs>(values, sources),
        Role::Gateway => SettingsValidation::of::<GatewayArgs>(values, sources),
        Role::Node => SettingsValidation::of::<NodeArgs>(values, sources),
        Role::Launcher => SettingsValidation::of::<UpArgs>(values, sources),
        Role::Client => SettingsValidation::default(),
    };
    if role == Role::Registry {
        validation.faults.extend(credentials_fault(values, sources));
    }
    validation
}

#[cfg(test)]
mod tests;
