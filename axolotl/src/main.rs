//! The one program of Axolotl: a node, the registry, and the user's tools.
//!
//! When it is started through a link named `axolotl-registry`, the program offers only the
//! registry's commands.

mod command;
mod completions;
mod help;
mod manual;
mod privileges;
mod services;
mod settings;

use std::{ffi::OsString, path::Path, process::ExitCode};

use anyhow::Context;
use axolotl_allocator as _;
use axolotl_client::output::{self, StdoutClosed, UsageError};
use axolotl_common::error_chain;
use axolotl_service::http_client;
use axolotl_settings::{
    ConfigurationFaults, RawCommandLine, Role, SettingSources, marks::InputFileMark,
};
use axolotl_tools::settings::report;
use clap::FromArgMatches;

use crate::{command::Command, services::ServiceKind};

/// Name of the link under which the program offers only the registry's commands.
const REGISTRY_LINK: &str = "axolotl-registry";
/// Exit code for a wrong command line.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    report_outcome(run())
}

fn run() -> anyhow::Result<ExitCode> {
    if settings::is_in_compose() {
        privileges::drop_root().context("giving up root")?;
    }
    if let Some(path) = std::env::var_os("SSL_CERT_FILE") {
        http_client::set_system_bundle(path.into());
    }

    let arguments: Vec<OsString> = std::env::args_os().collect();
    let is_registry_link = arguments
        .first()
        .is_some_and(|name| Path::new(name).ends_with(REGISTRY_LINK));
    let build_cli = || {
        if is_registry_link {
            command::registry_alone(REGISTRY_LINK)
        } else {
            command::command()
        }
    };
    // Prefer the error from the full clap declaration, whose help and usage messages are better.
    let exit_with_usage = |error: clap::Error| -> RawCommandLine {
        build_cli()
            .try_get_matches_from(&arguments)
            .err()
            .unwrap_or(error)
            .exit()
    };

    // Start a service without building the full declaration, which would stay in its memory.
    if let Some((service, flags)) = ServiceKind::named_by(&arguments, is_registry_link) {
        let line =
            RawCommandLine::of_service(&service.command().arg(settings::config_flag()), flags)
                .unwrap_or_else(exit_with_usage);
        return service.run(line);
    }

    let cli = build_cli();
    let line = RawCommandLine::of_client(&cli, &arguments).unwrap_or_else(exit_with_usage);
    let role = match line.subcommands.first() {
        Some(name) if !is_registry_link => command::role_of(name),
        _ => Role::Registry,
    };
    let parse_command = |sources: &SettingSources| {
        let mut faults = ConfigurationFaults::default();
        let matches = line
            .resolve(cli.clone(), sources, role, &mut faults)
            .get_matches_from(&arguments);
        report(&[], faults.lines)?;

        let command = if is_registry_link {
            FromArgMatches::from_arg_matches(&matches).map(Command::Registry)
        } else {
            Command::from_arg_matches(&matches)
        };
        anyhow::Ok(command.unwrap_or_else(|error| error.exit()))
    };

    let mut settings = settings::load(&line)?;
    let mut command = parse_command(&settings.sources)?;

    // The command may name a chain whose saved settings set flags too. Load those, and parse again.
    if let Some(site) = command.site() {
        site.recall(&mut settings.sources)
            .map_err(|error| UsageError(format!("{error:#}")))?;
        command = parse_command(&settings.sources)?;
    }

    let mut findings = line.findings(&settings.sources, role);
    for finding in &mut findings {
        // A problem with an input file is not fatal for a client command, which may not need every
        // file that the chain's settings name. If it needs the file, it fails when it reads it.
        let is_client_input_file = role == Role::Client
            && settings
                .sources
                .catalogue
                .has_mark::<InputFileMark>(&finding.setting_name);
        finding.is_fatal &= !is_client_input_file;
    }
    report(&findings, Vec::new())?;

    if role == Role::Client {
        // A misspelt key for a port or URL would select another chain. This is only a warning,
        // because a client may read the file of a newer service.
        for unknown_key in settings.sources.unknown_keys() {
            output::note(&format!("warning: {unknown_key}"));
        }
    }

    command.run(settings)
}

/// Prints the error, if there is one, and returns the exit code. A closed output is not a failure.
fn report_outcome(outcome: anyhow::Result<ExitCode>) -> ExitCode {
    match outcome {
        Ok(code) => code,
        Err(error) if error.is::<StdoutClosed>() => ExitCode::SUCCESS,
        Err(error) => {
            output::note(&format!("axolotl: {}", error_chain(error.as_ref())));
            if error.is::<UsageError>() {
                ExitCode::from(EXIT_USAGE)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}
