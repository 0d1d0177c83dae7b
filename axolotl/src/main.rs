//! The one program of Axolotl: a node, the registry, and the user's tools.
//!
//! Under the name `axolotl-registry`, as a link, the program is the registry alone: images, scripts and
//! service files start it that way.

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
use axolotl_client::output::{self, Closed, Usage};
use axolotl_common::error_chain;
use axolotl_service::http_client;
use axolotl_settings::{Faults, Line, Role, Sources, marks::Input};
use axolotl_tools::settings::report;
use clap::FromArgMatches;

use crate::{command::Command, services::ServiceKind};

/// Name of the link under which the program is the registry alone.
const REGISTRY_LINK: &str = "axolotl-registry";
/// Exit code for a wrong command line.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    end(run())
}

fn run() -> anyhow::Result<ExitCode> {
    if settings::is_in_compose() {
        privileges::drop_root().context("giving up root")?;
    }
    if let Some(path) = std::env::var_os("SSL_CERT_FILE") {
        http_client::set_system_bundle(path.into());
    }
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let is_registry = arguments
        .first()
        .is_some_and(|name| Path::new(name).ends_with(REGISTRY_LINK));
    let declared = || {
        if is_registry {
            command::registry_alone(REGISTRY_LINK)
        } else {
            command::command()
        }
    };
    // The declared command line has the better help and usage messages.
    let exit = |error: clap::Error| -> Line {
        declared()
            .try_get_matches_from(&arguments)
            .err()
            .unwrap_or(error)
            .exit()
    };
    if let Some((service, flags)) = ServiceKind::named_by(&arguments, is_registry) {
        let line = Line::of_service(&service.command().arg(settings::config_flag()), flags)
            .unwrap_or_else(exit);
        return service.run(line);
    }
    let declared = declared();
    let line = Line::of_client(&declared, &arguments).unwrap_or_else(exit);
    let role = match line.commands.first() {
        Some(name) if !is_registry => command::role_of(name),
        _ => Role::Registry,
    };
    let parse = |sources: &Sources| {
        let mut faults = Faults::default();
        let matches = line
            .resolve(declared.clone(), sources, role, &mut faults)
            .get_matches_from(&arguments);
        report(&[], faults.lines)?;
        let command = if is_registry {
            FromArgMatches::from_arg_matches(&matches).map(Command::Registry)
        } else {
            Command::from_arg_matches(&matches)
        };
        anyhow::Ok(command.unwrap_or_else(|error| error.exit()))
    };
    let mut settings = settings::load(&line)?;
    let mut command = parse(&settings.sources)?;
    // The command line names the chain, whose own files may set flags too.
    if let Some(site) = command.site() {
        site.recall(&mut settings.sources)
            .map_err(|error| Usage(format!("{error:#}")))?;
        command = parse(&settings.sources)?;
    }
    let mut findings = line.findings(&settings.sources, role);
    for finding in &mut findings {
        // A client may not need a file that its chain's settings name. If it does, it fails to read it.
        finding.is_fatal &=
            role != Role::Client || !settings.sources.catalogue.is::<Input>(&finding.name);
    }
    report(&findings, Vec::new())?;
    if role == Role::Client {
        // A misspelt port or URL would select another chain. Earlier releases ignored such keys, so they stop nothing.
        for unknown in settings.sources.unknown_keys() {
            output::note(&format!("warning: {unknown}"));
        }
    }
    command.run(settings)
}

fn end(outcome: anyhow::Result<ExitCode>) -> ExitCode {
    match outcome {
        Ok(code) => code,
        Err(error) if error.is::<Closed>() => ExitCode::SUCCESS,
        Err(error) => {
            output::note(&format!("axolotl: {}", error_chain(error.as_ref())));
            match error.is::<Usage>() {
                true => ExitCode::from(EXIT_USAGE),
                false => ExitCode::FAILURE,
            }
        }
    }
}
