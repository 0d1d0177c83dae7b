//! The one program of Axolotl: a node, the registry, and the user's tools.
//!
//! Under the name `axolotl-registry`, as a link, the program is the registry alone: images, scripts and
//! service files start it that way.

mod command;
mod completions;
mod manual;
mod privileges;
mod settings;

use std::{ffi::OsStr, path::Path, process::ExitCode};

use anyhow::Context;
use axolotl_allocator as _;
use axolotl_client::output::{self, Closed, Usage};
use axolotl_common::error_chain;
use axolotl_node::config::Line;
use axolotl_registry_cli::config::{Cli as RegistryCli, Command as RegistryCommand};
use axolotl_settings::Role;
use axolotl_tools::config::Settings;
use clap::{CommandFactory, FromArgMatches};

use crate::command::{Cli, Command, Service};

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
    let mut settings = settings::load()?;
    let name = std::env::args_os().next().unwrap_or_default();
    if Path::new(&name).file_name() == Some(OsStr::new(REGISTRY_LINK)) {
        let command = RegistryCli::command().arg(settings::config_flag());
        let matches = settings::resolved(command, Role::Registry, &settings).get_matches();
        let cli = RegistryCli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        return registry(cli.command, &settings);
    }
    let first = settings::command_name();
    let read = |settings: &Settings| {
        Line::<Cli>::read(&settings::resolved(
            command::declared_for(&first),
            settings::role_of(&first),
            settings,
        ))
    };
    let mut line = read(&settings);
    // The command line names the chain, whose own files may set flags too.
    if let Some(site) = line.command.command.site() {
        site.recall(&mut settings.sources)
            .map_err(|error| Usage(format!("{error:#}")))?;
        line = read(&settings);
    }
    Ok(match line.command.command {
        Command::Service(Service::Node(args)) => {
            settings::check_service(Role::Node, false, &settings)?;
            axolotl_node::process::run(*args, line.unknown_flags)
        }
        Command::Service(Service::Gateway(args)) => {
            settings::check_service(Role::Gateway, false, &settings)?;
            axolotl_gateway::run(*args)
        }
        Command::Up(args) => ask(axolotl_tools::up::run(
            *args,
            settings,
            std::env::vars_os().collect(),
        )),
        Command::Config(command) => end(axolotl_tools::config::run(&command, &settings)),
        Command::BuildImages(args) => end(axolotl_tools::up::build_images(&args)),
        Command::Supervise(args) => ask(axolotl_tools::up::supervise(args)),
        Command::Down(args) => ask(axolotl_tools::up::down(args, settings)),
        Command::Prune(args) => end(axolotl_tools::up::prune(&args)),
        Command::Service(Service::Registry(command)) => registry(*command, &settings)?,
        Command::Status(args) => ask(axolotl_tools::status::run(args)),
        Command::Nodes(args) => ask(axolotl_tools::nodes::run(args)),
        Command::Wallet(args) => end(axolotl_client::wallet::run(args)),
        Command::Balance(args) => ask(axolotl_tools::balance::run(args)),
        Command::Send(args) => ask(axolotl_tools::send::run(args)),
        Command::Contract(args) => ask(axolotl_tools::contract::run(*args)),
        Command::Block(args) => ask(axolotl_tools::block::run(args)),
        Command::Tx(args) => ask(axolotl_tools::tx::run(args)),
        Command::Doctor(args) => ask(axolotl_tools::doctor::run(args)),
        Command::Health(args) => ask(axolotl_tools::health::run(args)),
        Command::Bench(args) => ask(axolotl_bench::run(args, axolotl_tools::up::gateway_at)),
        Command::LogLevel(args) => ask(axolotl_tools::log_level::run(args)),
        Command::Keys(args) => end(axolotl_tools::keys::run(args)),
        Command::Genesis(args) => end(axolotl_genesis::run(args)),
        Command::Backup(args) => ask(axolotl_tools::backup::run(*args, settings.sources)),
        Command::Snapshot(args) => end(axolotl_tools::snapshot::run(args)),
        Command::Authority(args) => ask(axolotl_tools::authority::run(args)),
        Command::Owner(args) => ask(axolotl_tools::owner::run(args)),
        Command::Conflict(args) => end(axolotl_tools::conflict::run(args)),
        Command::Completions(args) => end(completions::run(args)),
        Command::Manual(args) => end(manual::run(&args)),
    })
}

fn registry(mut command: RegistryCommand, settings: &Settings) -> anyhow::Result<ExitCode> {
    if let RegistryCommand::Serve(args) = &mut command {
        settings::prepare_registry(args, settings)?;
    }
    Ok(axolotl_registry_cli::process::run(command))
}

/// Runs a command that queries a system: it waits for one answer at a time.
fn ask(command: impl Future<Output = anyhow::Result<ExitCode>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    end(runtime
        .map_err(anyhow::Error::from)
        .and_then(|runtime| runtime.block_on(command)))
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
