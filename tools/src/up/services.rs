//! Starts whichever of gateway, registry and supervisor does not run.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{Read, Seek, SeekFrom},
    net::{IpAddr, SocketAddr, TcpListener},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};
use axolotl_client::{options::asked_at, output};
use axolotl_files::{create_private_dir, remove_if_there, write_atomic};
use axolotl_settings::{
    self as settings, Catalogue, Finding, Launcher, Plan, Source, Sources, Value,
    marks::Security,
    node_env, plan,
    saved::{PLAN_FILE, SavedSettings},
};
use tokio::{net::TcpStream, time::sleep};

use super::{Startup, stop, supervisor};
use crate::local::{
    home::{Description, FORMING_TEMPLATE, Home},
    launch::{Environment, Launch},
    members::{self, HOME_VARIABLE, Member, Role},
};

/// Interval at which a starting service is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Lines of its log that are shown when a service exits.
const LOG_LINES: usize = 15;

/// The services of a home.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) gateway: Member,
    pub(super) registry: Member,
}

/// Starts the services that do not run. The caller must hold the home's lock.
///
/// # Errors
/// When a service exits at its start. The running services are supervised even then.
pub(super) async fn ensure(
    home: &Home,
    args: &Startup,
    description: &Description,
) -> anyhow::Result<Services> {
    let runs = |role| members::find(home, role).is_some();

    // Stop the supervisor first, so that only one process at a time starts services.
    if !Role::SERVICES.into_iter().all(runs) {
        stop::terminate(home, &[Role::Supervisor]).await;
    }

    let find_or_start = async |role, launch: Launch| match members::find(home, role) {
        Some(running) => Ok(running),
        None => start(home, role, &launch, args.timeout).await,
    };
    let services = async {
        // Start the gateway first. If its settings are wrong, no chain is left behind, and no node
        // can take its port.
        let gateway =
            find_or_start(Role::Gateway, gateway_launch(home, args, description)?).await?;

        let launch = registry_launch(home, args, description)?;
        let running = members::find(home, Role::Registry).map(|running| running.launch);
        let saved = settings_in_effect(
            args.plan.catalogue(),
            running.as_ref().unwrap_or(&launch),
            &gateway.launch,
            description,
        );
        // A full disk must not keep the registry from starting.
        if let Err(error) = save_for_backups(home, &saved.located_in(home.path())) {
            let _ = remove_if_there(&home.join("registry").join(PLAN_FILE));
            output::note(&format!(
                "warning: {error:#}; backups lack the gateway's settings until the next `axolotl up`"
            ));
        }

        let registry = find_or_start(Role::Registry, launch).await?;
        anyhow::Ok(Services { gateway, registry })
    };
    let services = services.await;

    if services.is_err() && !home.has_store() {
        // A leftover `registry` directory would be mistaken for a chain. The directory stays if it
        // holds anything besides the saved settings.
        let _ = fs::remove_file(home.join("registry").join(PLAN_FILE))
            .and_then(|()| fs::remove_dir(home.join("registry")));
    }

    if runs(Role::Supervisor) {
        return services;
    }
    let supervised = supervisor::spawn(home, &args.environment, args.liveness_timeout).await;
    let services = services?;
    supervised.map(|()| services)
}

/// Returns the settings that the registry and the gateway run with. This command's plan may lack
/// some of the settings, if an earlier command started one of the services.
fn settings_in_effect(
    catalogue: &Catalogue,
    registry: &Launch,
    gateway: &Launch,
    description: &Description,
) -> SavedSettings {
    let [registry, gateway] = [registry, gateway]
        .map(|launch| Sources::new(catalogue.clone(), launch.environment.clone()));
    let default_min_nodes = default_min_nodes(description.nodes);

    SavedSettings::new(catalogue, |role| {
        let mut values = match role {
            settings::Role::Gateway => gateway.of(role),
            settings::Role::Launcher => [
                ("GATEWAY_PORT", description.port),
                ("REGISTRY_PORT", description.registry_port),
            ]
            .into_iter()
            .map(|(name, port)| (name.to_owned(), Value::new(port.to_string(), Source::Flag)))
            .collect(),
            _ => plan::given(&registry, role),
        };
        values.retain(|name, value| {
            let is_default = name == "MIN_NODES" && value.text == default_min_nodes;
            !is_default && !Launcher::Processes.decides(catalogue, role, name)
        });
        values
    })
}

/// Gives the registry the settings of every role, for its backups.
fn save_for_backups(home: &Home, saved: &SavedSettings) -> anyhow::Result<()> {
    let directory = home.join("registry");
    let file = directory.join(PLAN_FILE);
    let json = saved.to_json();
    if fs::read(&file).is_ok_and(|old| old == json) {
        return Ok(());
    }

    create_private_dir(&directory)?;
    Ok(write_atomic(&file, &json)?)
}

/// Returns the default of `MIN_NODES` for this number of validators.
fn default_min_nodes(nodes: usize) -> String {
    nodes.min(2).to_string()
}

/// Starts a service, and waits until it listens or the timeout has passed.
async fn start(
    home: &Home,
    role: Role,
    launch: &Launch,
    timeout: Duration,
) -> anyhow::Result<Member> {
    let started_at = Instant::now();
    let log_offset = fs::metadata(role.log(home)).map_or(0, |log| log.len());

    if let Some(service) = members::spawn(home, role, launch).await? {
        while service.is_alive() {
            if started_at.elapsed() >= timeout || TcpStream::connect(service.address).await.is_ok()
            {
                return Ok(service);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Err(exit_error(home, role, log_offset))
}

/// Returns the error for a service that exited, with the last lines of its log after `log_offset`.
pub(super) fn exit_error(home: &Home, role: Role, log_offset: u64) -> anyhow::Error {
    anyhow!(
        "the {role} exited. {}",
        log_tail(&role.log(home), log_offset)
    )
}

/// Quotes the last lines of a log, ignoring its first `log_offset` bytes.
pub(super) fn log_tail(path: &Path, log_offset: u64) -> String {
    let mut text = String::new();
    let read = File::open(path).and_then(|mut log| {
        log.seek(SeekFrom::Start(log_offset))?;
        log.read_to_string(&mut text)
    });
    let text = read.map_or_else(|error| error.to_string(), |_| text);

    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    format!("Last lines of {}:\n{tail}", path.display())
}

/// Returns how to launch a subcommand of this program in the home, with the settings of a role.
pub(super) fn launch_in_home(
    home: &Home,
    args: &Startup,
    role: settings::Role,
    arguments: &[&str],
) -> anyhow::Result<Launch> {
    let mut launch = Launch::own(arguments, args.environment.clone(), home.path())?;
    launch.set(HOME_VARIABLE, home.path());
    for (name, value) in args.plan.of(role) {
        launch.set(name, &value.text);
    }
    Ok(launch)
}

/// Returns the registry's settings that `up` decides.
pub(super) fn implied_registry_settings(
    home: &Home,
    plan: &Plan,
    nodes: usize,
    port: u16,
) -> anyhow::Result<[(&'static str, OsString); 7]> {
    let program = Launch::own(&[], Environment::new(), home.path())?.program;
    let default_min_nodes = default_min_nodes(nodes);
    Ok([
        ("PORT", port.to_string().into()),
        ("RUNTIME", "process".into()),
        ("DATA_DIR", home.join("registry").into()),
        ("NODES_DIR", home.join("nodes").into()),
        ("NODE_BINARY", program.into()),
        ("GENESIS_NODES", nodes.to_string().into()),
        (
            "MIN_NODES",
            plan.text(settings::Role::Registry, "MIN_NODES")
                .unwrap_or(&default_min_nodes)
                .into(),
        ),
    ])
}

/// Returns how to launch the registry, which passes the nodes' settings on to them.
fn registry_launch(
    home: &Home,
    args: &Startup,
    description: &Description,
) -> anyhow::Result<Launch> {
    let mut launch = launch_in_home(home, args, settings::Role::Registry, &["registry", "serve"])?;

    let node_settings = args.plan.of(settings::Role::Node).iter();
    launch.set(
        "NODE_ENV",
        node_env::join(node_settings.map(|(name, value)| (name.as_str(), value.text.as_str()))),
    );
    for (name, value) in implied_registry_settings(
        home,
        &args.plan,
        description.nodes,
        description.registry_port,
    )? {
        launch.set(name, value);
    }
    launch.set("GATEWAY_PORT", description.port.to_string());

    // Without a setting, use the number of spares that an earlier start saved.
    let configured_spares = args.plan.text(settings::Role::Registry, "SPARE_NODES");
    if let (None, Some(spares)) = (configured_spares, description.spares) {
        launch.set("SPARE_NODES", spares.to_string());
    }

    let template_copy = home.join(FORMING_TEMPLATE);
    if template_copy.exists() {
        launch.set("GENESIS_TEMPLATE_FILE", template_copy);
    } else {
        launch.unset("GENESIS_TEMPLATE_FILE");
    }
    Ok(launch)
}

fn gateway_launch(
    home: &Home,
    args: &Startup,
    description: &Description,
) -> anyhow::Result<Launch> {
    let mut launch = launch_in_home(home, args, settings::Role::Gateway, &["gateway"])?;
    let registry = match members::find(home, Role::Registry) {
        Some(running) => running.address,
        None => SocketAddr::new(host(args, Role::Registry), description.registry_port),
    };
    launch.set("GATEWAY_PORT", description.port.to_string());
    launch.set("GATEWAY_DATA_DIR", home.join("gateway"));
    launch.set("REGISTRY_URL", format!("http://{registry}"));
    Ok(launch)
}

/// Returns a finding for each planned setting that a running process does not have.
pub(super) fn unapplied(catalogue: &Catalogue, plan: &Plan, running: &[Member]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in running {
        let Some(role) = member.role.of_settings() else {
            continue;
        };
        let Launch {
            environment,
            directory,
            ..
        } = &member.launch;

        let applied_value = |name: &str| {
            let wanted = plan.text(role, name)?;
            let actual = environment.get(OsStr::new(name));

            // The genesis is compared by its content instead, and a running gateway keeps its port.
            // The registry warns of nodes with stale settings, so only security settings count.
            let is_exempt = ["GENESIS_TEMPLATE_FILE", "DEV_CHAIN_ID", "GATEWAY_PORT"]
                .contains(&name)
                || (member.role == Role::Node && !catalogue.is::<Security>(name));
            // Compare the values as paths, so that a relative path equals its absolute form.
            (is_exempt || directory.join(actual?) == directory.join(wanted))
                .then(|| wanted.to_owned())
        };

        for finding in plan.unapplied(role, applied_value) {
            let is_listed = findings
                .iter()
                .any(|listed: &Finding| listed.name == finding.name);
            if !is_listed {
                findings.push(finding);
            }
        }
    }
    findings
}

/// Returns the IP address at which a service is reached from this machine.
fn host(args: &Startup, role: Role) -> IpAddr {
    let bind_address = role
        .of_settings()
        .and_then(|role| args.plan.text(role, "BIND_ADDR")?.parse().ok());
    bind_address.map_or(members::DEFAULT_HOST, asked_at)
}

/// Checks that the port for a new service is free. The error names any chain that uses the port.
pub(crate) fn check_port(args: &Startup, role: Role) -> anyhow::Result<()> {
    let (port, setting) = match role {
        Role::Registry => (args.registry_port, "--registry-port or REGISTRY_PORT"),
        _ => (args.port, "--port or GATEWAY_PORT"),
    };
    let Err(error) = TcpListener::bind((host(args, role), port)) else {
        return Ok(());
    };
    if error.kind() == std::io::ErrorKind::AddrNotAvailable {
        return Err(error).context("BIND_ADDR is not an address of this machine");
    }

    let others: String = members::all()
        .into_iter()
        .filter(|other| other.role == role && other.address.port() == port)
        .map(|other| format!(" ({other})"))
        .collect();
    bail!(
        "port {port}: {error}{others}. Stop the process that uses it, or choose another one with {setting}"
    )
}
