//! Connects the settings layer to this process: its variables, its settings file, and the command line of each role.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use axolotl_client::output::Usage;
use axolotl_gateway::GatewayArgs;
use axolotl_node::config::NodeArgs;
use axolotl_registry_cli::config::{Config, ServeArgs, with_environment};
use axolotl_settings::{
    Catalogue, Role, SettingsFile, Source, Sources, Values, catalogue::shown, plan, sources::apply,
};
use axolotl_tools::{
    config::{Settings, report},
    up::UpArgs,
};
use clap::{Arg, Args, Command, FromArgMatches, value_parser};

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
    flag.value_parser(value_parser!(OsString))
        .global(true)
        .display_order(LAST_FLAG)
        .help(help)
}

/// Splits the command line into the value of `--config` and the other words. The file is needed before clap can parse them.
fn arguments() -> (Option<PathBuf>, Vec<OsString>) {
    let (mut file, mut others) = (None, Vec::new());
    let mut words = env::args_os().skip(1);
    while let Some(word) = words.next() {
        match word.to_str().and_then(|word| word.strip_prefix("--config")) {
            Some("") => file = words.next().map(PathBuf::from),
            Some(rest) if rest.starts_with('=') => file = Some(rest[1..].into()),
            _ => others.push(word),
        }
    }
    (file, others)
}

/// Returns the first word of this command line.
pub(crate) fn command_name() -> String {
    let first = arguments().1.into_iter().next().unwrap_or_default();
    first.to_string_lossy().into_owned()
}

/// Returns the role whose table in the settings file applies to a command.
pub(crate) fn role_of(command: &str) -> Role {
    match command {
        "registry" => Role::Registry,
        "gateway" => Role::Gateway,
        "node" | "health" | "doctor" | "keys" | "snapshot" | "conflict" => Role::Node,
        _ => Role::Launcher,
    }
}

/// Reads the variables and files of this process.
pub(crate) fn load() -> anyhow::Result<Settings> {
    let mut sources = Sources::new(env::vars_os());
    let named = arguments()
        .0
        .or_else(|| sources.variable(CONFIG).map(PathBuf::from));
    if let Some(file) = named {
        sources.config = Some(SettingsFile::read(&file).map_err(|error| Usage(error.to_string()))?);
    }
    // Only root may be able to read it, or only systemd its syntax. Its variables have arrived then.
    sources.env_file = sources
        .variable(ENV_FILE)
        .and_then(|file| SettingsFile::read(Path::new(file)).ok());
    if is_in_compose() {
        sources.relocate(Path::new(STAGED));
    }
    let catalogue = Catalogue::new(&[
        (Role::Registry, &command_of::<ServeArgs>()),
        (Role::Gateway, &command_of::<GatewayArgs>()),
        (Role::Node, &command_of::<NodeArgs>()),
        (Role::Launcher, &command_of::<UpArgs>()),
    ]);
    Ok(Settings {
        catalogue,
        sources,
        faults,
    })
}

fn command_of<A: Args>() -> Command {
    A::augment_args(Command::new("axolotl"))
}

/// Returns a command line whose variables are replaced by the effective settings of a role.
pub(crate) fn resolved(command: Command, role: Role, settings: &Settings) -> Command {
    let Settings {
        catalogue, sources, ..
    } = settings;
    let values = match role {
        Role::Gateway if is_in_compose() => plan::of_gateway(catalogue, sources),
        Role::Node if is_in_compose() => plan::of_nodes(catalogue, sources),
        role => plan::of_service(catalogue, sources, role),
    };
    let effective = |name: &str| {
        let wanted = values
            .get(name)
            .cloned()
            .or_else(|| sources.get(role, name));
        match (wanted, env::var_os(name)) {
            (Some(wanted), Some(raw)) if raw == *wanted.text => None,
            (Some(wanted), _) => Some(Some(wanted.text)),
            // Compose passes on what `.env` leaves empty.
            (None, Some(raw)) if raw.is_empty() && is_in_compose() => Some(None),
            (None, _) => None,
        }
    };
    with_environment(apply(command, &effective))
}

/// Reports what a service was given and cannot use. `starts_nodes`: it passes node settings on.
pub(crate) fn check_service(
    role: Role,
    starts_nodes: bool,
    settings: &Settings,
) -> anyhow::Result<()> {
    let Settings {
        catalogue, sources, ..
    } = settings;
    let mut findings = sources.unknown_keys(catalogue);
    if !is_in_compose() {
        let is_inherited = |name: &str| {
            starts_nodes && catalogue.has(Role::Node, name) && plan::nodes_inherit(name)
        };
        findings.extend(sources.misspelt(catalogue));
        findings.extend(sources.strays(catalogue, |name| {
            catalogue.has(role, name) || is_inherited(name)
        }));
    }
    report(&findings, Vec::new())
}

/// Gives a registry the settings for its nodes, once they are checked.
pub(crate) fn prepare_registry(args: &mut ServeArgs, settings: &Settings) -> anyhow::Result<()> {
    let starts_nodes = !args.runtime.trim().eq_ignore_ascii_case("none");
    check_service(Role::Registry, starts_nodes, settings)?;
    if !starts_nodes {
        return Ok(());
    }
    let mut values = plan::of_nodes(&settings.catalogue, &settings.sources);
    // The registry itself passes on NODE_ENV and the settings that it has too: its flags may outrank them.
    values.retain(|name, value| match &value.source {
        Source::NodeEnv => false,
        source => source.is_for_one_role() || !settings.catalogue.has(Role::Registry, name),
    });
    report(&[], settings.launched_faults(Role::Node, &values))?;
    args.inherited = values
        .into_iter()
        .map(|(name, value)| (name, value.text))
        .collect();
    Ok(())
}

/// Returns the faults that a role finds in exactly these values.
fn faults(role: Role, values: &Values) -> Vec<String> {
    fn check<A: Args + FromArgMatches>(
        values: &Values,
        then: impl FnOnce(A) -> Option<String>,
    ) -> Option<String> {
        let only = |name: &str| Some(values.get(name).map(|value| value.text.clone()));
        let matches = apply(command_of::<A>(), &only).try_get_matches_from(["axolotl"]);
        match matches.and_then(|matches| A::from_arg_matches(&matches)) {
            Ok(args) => then(args),
            Err(error) => error
                .to_string()
                .lines()
                .next()
                .map(|line| line.trim_start_matches("error: ").to_owned()),
        }
    }
    let text = match role {
        Role::Registry => check(values, |args: ServeArgs| {
            Config::read(&args).err().map(|faults| faults.to_string())
        }),
        Role::Gateway => check(values, |args: GatewayArgs| {
            args.tls().err().map(|fault| fault.to_string())
        }),
        Role::Node => check(values, |args: NodeArgs| {
            args.into_config().err().map(|faults| faults.to_string())
        }),
        Role::Launcher => None,
    };
    let mut text = text.unwrap_or_default();
    // The messages show `NAME=value`, with or without quotes.
    for (name, value) in values {
        let (given, safe) = (&value.text, shown(name, &value.text));
        for quote in ["", "\""] {
            let [given, safe] = [given, &safe].map(|value| format!("{name}={quote}{value}"));
            text = text.replace(&given, &safe);
        }
    }
    text.lines().map(str::to_owned).collect()
}
