//! The environment as a whole: variables without effect must be reported, and those that are set to nothing count as not set.

use axolotl_common::variables;
use clap::{Arg, Args};

use super::ServeArgs;

/// Returns the command with the rules of all programs for variables: help names them and never shows their values; one that is
/// set to nothing, as templates do, counts as not set where the setting may be absent.
pub fn with_environment(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| without_empty_variable(arg).hide_env_values(true))
        .mut_subcommands(with_environment)
}

fn without_empty_variable(arg: Arg) -> Arg {
    let may_be_absent = arg.get_default_values().is_empty() && !arg.is_required_set();
    let value = arg.get_env().and_then(std::env::var_os);
    match value {
        Some(value) if may_be_absent && value.is_empty() => arg.env(None::<&str>),
        _ => arg,
    }
}

/// Returns variables of this process's environment that seem meant for the registry and have no effect, one
/// line each.
pub fn unknown_variables() -> Vec<String> {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let command = ServeArgs::augment_args(clap::Command::new("serve"));
    let is_setting = |name: &str| {
        let mut all = command.get_arguments().filter_map(clap::Arg::get_env);
        all.any(|variable| variable == name)
    };
    let help = "axolotl registry serve --help";
    variables::unread(names.collect(), "registry", help, is_setting)
}
