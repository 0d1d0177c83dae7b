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
const POLL: Duration = Duration::from_millis(10);
/// Lines of its log that are shown when a service exits.
const LOG_LINES: usize = 15;

/// The services of a home.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) gateway: Member,
    pub(super) registry: Member,
}

/// Starts what is missing. The caller holds the lock of the home.
///
/// # Errors
/// When a service exits at its start. Those that run are supervised even then.
pub(super) async fn ensure(
    home: &Home,
    args: &Startup,
    description: &Description,
) -> anyhow::Result<Services> {
    let runs = |role| members::find(home, role).is_some();
    if !Role::SERVICES.into_iter().all(runs) {
        stop::end(home, &[Role::Supervisor]).await;
    }
    let start = async |role, launch: Launch| match members::find(home, role) {
        Some(running) => Ok(running),
        None => start(home, role, &launch, args.timeout).await,
    };
    let services = async {
        // The gateway first: wrong settings of it then leave no chain behind, and no node takes its port.
        let gateway = start(Role::Gateway, gateway(home, args, description)?).await?;
        let launch = registry(home, args, description)?;
        let running = members::find(home, Role::Registry).map(|running| running.launch);
        let saved = in_effect(
            args.plan.catalogue(),
            running.as_ref().unwrap_or(&launch),
            &gateway.launch,
            description,
        );
        // A full disk must not keep the registry from starting.
        if let Err(error) = hand_over(home, &saved.located_in(home.path())) {
            let _ = remove_if_there(&home.join("registry").join(PLAN_FILE));
            output::note(&format!(
                "warning: {error:#}; backups lack the gateway's settings until the next `axolotl up`"
            ));
        }
        let registry = start(Role::Registry, launch).await?;
        anyhow::Ok(Services { gateway, registry })
    };
    let services = services.await;
    if services.is_err() && !home.has_store() {
        // The directory would pass for a chain. It stays if anything else is in it.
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

/// Returns the settings that these services run with. The plan may lack some, if an earlier command started one of them.
fn in_effect(
    catalogue: &Catalogue,
    registry: &Launch,
    gateway: &Launch,
    description: &Description,
) -> SavedSettings {
    let [registry, gateway] = [registry, gateway]
        .map(|launch| Sources::new(catalogue.clone(), launch.environment.clone()));
    let least = least_nodes(description.nodes);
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
            let is_default = name == "MIN_NODES" && value.text == least;
            !is_default && !Launcher::Processes.decides(catalogue, role, name)
        });
        values
    })
}

/// Gives the registry the settings of every role, for its backups.
fn hand_over(home: &Home, saved: &SavedSettings) -> anyhow::Result<()> {
    let directory = home.join("registry");
    let (file, json) = (directory.join(PLAN_FILE), saved.to_json());
    if fs::read(&file).is_ok_and(|old| old == json) {
        return Ok(());
    }
    create_private_dir(&directory)?;
    Ok(write_atomic(&file, &json)?)
}

/// Returns the default of `MIN_NODES` for this number of validators.
fn least_nodes(nodes: usize) -> String {
    nodes.min(2).to_string()
}

/// Starts a service, and waits until it listens or the timeout has passed.
async fn start(
    home: &Home,
    role: Role,
    launch: &Launch,
    timeout: Duration,
) -> anyhow::Result<Member> {
    let started = Instant::now();
    let log_from = fs::metadata(role.log(home)).map_or(0, |log| log.len());
    if let Some(service) = members::spawn(home, role, launch).await? {
        while service.is_alive() {
            if started.elapsed() >= timeout || TcpStream::connect(service.address).await.is_ok() {
                return Ok(service);
            }
            sleep(POLL).await;
        }
    }
    Err(exit_error(home, role, log_from))
}

/// Returns the error for a service that exited, with the last lines that it logged from this byte on.
pub(super) fn exit_error(home: &Home, role: Role, log_from: u64) -> anyhow::Error {
    anyhow!("the {role} exited. {}", log_tail(&role.log(home), log_from))
}

/// Quotes the last lines of a log from this byte on.
pub(super) fn log_tail(path: &Path, log_from: u64) -> String {
    let mut text = String::new();
    let read = File::open(path).and_then(|mut log| {
        log.seek(SeekFrom::Start(log_from))?;
        log.read_to_string(&mut text)
    });
    let text = read.map_or_else(|error| error.to_string(), |_| text);
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    format!("Last lines of {}:\n{tail}", path.display())
}

/// Describes a subcommand that runs in the home, with the settings of a role.
pub(super) fn in_home(
    home: &Home,
    args: &Startup,
    role: settings::Role,
    words: &[&str],
) -> anyhow::Result<Launch> {
    let mut launch = Launch::own(words, args.environment.clone(), home.path())?;
    launch.set(HOME_VARIABLE, home.path());
    for (name, value) in args.plan.of(role) {
        launch.set(name, &value.text);
    }
    Ok(launch)
}

/// Returns the registry's settings that `up` decides.
pub(super) fn of_registry(
    home: &Home,
    plan: &Plan,
    nodes: usize,
    port: u16,
) -> anyhow::Result<[(&'static str, OsString); 7]> {
    let program = Launch::own(&[], Environment::new(), home.path())?.program;
    let least = least_nodes(nodes);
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
                .unwrap_or(&least)
                .into(),
        ),
    ])
}

fn registry(home: &Home, args: &Startup, description: &Description) -> anyhow::Result<Launch> {
    let mut launch = in_home(home, args, settings::Role::Registry, &["registry", "serve"])?;
    let of_nodes = args.plan.of(settings::Role::Node).iter();
    launch.set(
        "NODE_ENV",
        node_env::join(of_nodes.map(|(name, value)| (name.as_str(), value.text.as_str()))),
    );
    for (name, value) in of_registry(
        home,
        &args.plan,
        description.nodes,
        description.registry_port,
    )? {
        launch.set(name, value);
    }
    launch.set("GATEWAY_PORT", description.port.to_string());

    let given = args.plan.text(settings::Role::Registry, "SPARE_NODES");
    if let (None, Some(spares)) = (given, description.spares) {
        launch.set("SPARE_NODES", spares.to_string());
    }
    match Some(home.join(FORMING_TEMPLATE)).filter(|copy| copy.exists()) {
        Some(copy) => launch.set("GENESIS_TEMPLATE_FILE", copy),
        None => launch.unset("GENESIS_TEMPLATE_FILE"),
    }
    Ok(launch)
}

fn gateway(home: &Home, args: &Startup, description: &Description) -> anyhow::Result<Launch> {
    let mut launch = in_home(home, args, settings::Role::Gateway, &["gateway"])?;
    let registry = match members::find(home, Role::Registry) {
        Some(running) => running.address,
        None => SocketAddr::new(host(args, Role::Registry), description.registry_port),
    };
    launch.set("GATEWAY_PORT", description.port.to_string());
    launch.set("GATEWAY_DATA_DIR", home.join("gateway"));
    launch.set("REGISTRY_URL", format!("http://{registry}"));
    Ok(launch)
}

/// Returns the settings that processes which run already do not have.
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
        let value = |name: &str| {
            let (wanted, own) = (plan.text(role, name)?, environment.get(OsStr::new(name)));
            // The genesis is compared by its content, and what runs keeps its port. The registry warns of its nodes.
            let is_exempt = ["GENESIS_TEMPLATE_FILE", "DEV_CHAIN_ID", "GATEWAY_PORT"]
                .contains(&name)
                || (member.role == Role::Node && !catalogue.is::<Security>(name));
            (is_exempt || directory.join(own?) == directory.join(wanted)).then(|| wanted.to_owned())
        };
        for finding in plan.unapplied(role, value) {
            if findings
                .iter()
                .all(|known: &Finding| known.name != finding.name)
            {
                findings.push(finding);
            }
        }
    }
    findings
}

fn host(args: &Startup, role: Role) -> IpAddr {
    let named = role
        .of_settings()
        .and_then(|role| args.plan.text(role, "BIND_ADDR")?.parse().ok());
    named.map_or(members::DEFAULT_HOST, asked_at)
}

/// Checks that the port for a new service is free; else says which chain has it.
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
    let others = members::all().into_iter();
    let others = others.filter(|other| other.role == role && other.address.port() == port);
    let others: String = others.map(|other| format!(" ({other})")).collect();
    bail!(
        "port {port}: {error}{others}. Stop the process that uses it, or choose another one with {setting}"
    )
}
