//! Starts a chain of containers, and waits until it takes transactions.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    output::{self, UsageError},
    registry::RegistryClient,
};
use axolotl_common::registry_api::StatusResponse;
use axolotl_files::create_private_dir;
use axolotl_genesis::{read_served, read_template};
use axolotl_registry_core::features::health::conditions::has_target_nodes;
use axolotl_service::{backup_url::BackupUrl, http_url};
use axolotl_settings::{Role, SettingSource, SettingsPlan, marks::SecurityMark};
use axolotl_userfile::time::format_duration;
use tokio::time::sleep;

use super::{
    existing, images, installation,
    project::{ComposeRunner, LockedComposeProject, NODE_SERVICES},
    size, survivors,
};
use crate::{
    local::docker::{
        NETWORK,
        client::{self, docker, log_tail},
        running,
    },
    settings::{ProcessSettings, report},
    status::gateway::GatewayStatus,
    up::{
        StartupOptions,
        chain::ReadyChain,
        check,
        ready::{await_archiver, needs_take_over, problems_of, progress},
        staging::StagingDir,
        template,
    },
};

/// Interval at which a starting chain is checked. Each check runs Docker's client.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of one request.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether Docker holds the data of this chain.
pub(in crate::up) fn has_chain(sources: &axolotl_settings::SettingSources) -> anyhow::Result<bool> {
    Ok(LockedComposeProject::lock(sources)?.chain_exists())
}

/// Starts the chain unless it runs, and prints how to reach it.
pub(in crate::up) async fn run(
    args: &StartupOptions,
    settings: &ProcessSettings,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    let mut plan = if args.is_restore {
        restored_plan(args, settings.clone())?
    } else {
        args.role_settings.clone()
    };
    let catalogue = &settings.sources.catalogue;
    let mut variables = plan.flatten();
    report(
        &plan.findings,
        check::faults(settings, &args.site, &plan, args.validator_count)?,
    )?;

    let project = LockedComposeProject::lock(&settings.sources)?;
    let compose = ComposeRunner::new(&args.site, &project, &settings.sources)?;
    let is_running = project.runs("registry")? && project.runs("gateway")?;
    let chain_exists = project.chain_exists();
    StagingDir::of(&args.site)?.check_absent(chain_exists)?;

    match args.template() {
        // Only parse the template. It is compared below, once the registry serves the genesis.
        Some(file) if chain_exists => drop(read_template(file)?),
        file => template::check(args, file, None)?,
    }
    if let Some(spares) = args.spare_count {
        compose.save_variable("SPARE_NODES", &spares.to_string())?;
    }

    if !is_running {
        let lost = args.site.lost_protection(&plan)?;
        let is_real = !lost.is_empty() && existing::real_chain(&project).await?.is_some();
        args.track_protection(&plan, &lost, is_real)?;
        args.site.remember(&settings.sources)?;
        args.site
            .remember_ports(&project.network_name, args.gateway_port, args.registry_port)?;

        let services = prepare(args, &project, &compose, chain_exists, &mut variables)?;
        args.note(&format!(
            "Starting a registry, a gateway and {} nodes …",
            services.len() - 2
        ));
        compose
            .up(settings, &variables, &services)
            .map_err(|error| {
                anyhow::anyhow!("{error}\n{}", log_tail(&project.container("settings")))
            })?;
    } else {
        // Report the settings that the running containers do not have.
        let running = client::variables(&project.container("settings"))
            .or_else(|_| client::variables(&project.container("registry")))?;
        let mut unapplied = Vec::new();
        for role in Role::SERVICES {
            unapplied.extend(plan.unapplied(role, |name| {
                running_value(&plan, &variables, &running, role, name)
            }));
        }
        report(&unapplied, Vec::new())?;
        args.site.remember(&settings.sources)?;
    }

    let registry = await_registry(&project, args.startup_timeout).await?;
    if args.is_restore && is_running {
        survivors::start(&project, &compose, &registry, settings, variables).await?;
    }
    let (status, gateway) = await_ready(args, &project, &registry).await?;

    if chain_exists {
        let genesis = match registry.fetch("/genesis/summary").await {
            Ok(summary) => summary,
            Err(_) => registry.fetch("/genesis").await?,
        };
        template::check(
            args,
            args.template(),
            read_served(&genesis.body).ok().as_ref(),
        )?;
    }

    for warning in status.warnings.iter().chain(&gateway.warnings) {
        // Nodes with stale settings are an error if a security setting may be among them.
        let is_unprotected = warning.code == "stale_settings"
            && plan
                .of(Role::Node)
                .keys()
                .any(|name| catalogue.has_mark::<SecurityMark>(name));
        ensure!(
            !is_unprotected,
            "{}\nRun `{}`, then this command again.",
            warning.message,
            args.command("down")
        );
        output::note(&format!("warning: {}", warning.message));
    }

    let chain = ReadyChain {
        gateway_url: gateway.url,
        registry_url: registry.urls().reveal(),
        status,
        has_started_anything: !is_running,
        startup_duration: started_at.elapsed(),
    };
    await_archiver(&registry, &chain.status).await;
    chain.print(
        args,
        &format!(
            "Containers  docker ps --filter label={NETWORK}={}",
            project.network_name
        ),
    )?;

    let line = compose.command_line();
    args.note(&format!(
        "\nSee it heal:\n  {line} logs -f registry\n  {line} stop node2\n  axolotl scale 5\n\n\
         Stop it with `{}`, or in a checkout with ./scripts/stop-auto-scaling.sh",
        args.command("down")
    ));
    Ok(())
}

/// Returns the settings of each role for a chain that a restore has just put in place.
fn restored_plan(
    args: &StartupOptions,
    mut settings: ProcessSettings,
) -> anyhow::Result<SettingsPlan> {
    size::recall(&args.site, &mut settings.sources)?;

    // Compose cannot mount a template that was lost with the site, and an existing chain does not
    // need its template.
    let template = args.role_settings.text(Role::Registry, check::TEMPLATE);
    if template.is_some_and(|file| !Path::new(file).exists()) {
        settings.sources.set(check::TEMPLATE, String::new());
    }
    args.site.plan(&settings)
}

/// Creates the directory of `BACKUP_URL`, if it names one, and has Compose mount it.
fn mount_backup(variables: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    let mut directory = String::new();
    if let Some(Ok(BackupUrl::Directory(path))) = variables
        .get("BACKUP_URL")
        .map(|url| url.parse::<BackupUrl>())
    {
        create_private_dir(&path).context("BACKUP_URL")?;
        directory = path.display().to_string();
    }
    variables.insert("AXOLOTL_BACKUP_DIR".to_owned(), directory);
    Ok(())
}

/// Has Compose mount the directory of `HISTORY_URL`, if it names one, at the same path. Docker
/// would not start the gateway with a directory that is lost, so that is left to the gateway's warning.
fn mount_history(variables: &mut BTreeMap<String, String>) {
    let directory = variables
        .get("HISTORY_URL")
        .and_then(|url| http_url::parse_directory(url))
        .filter(|directory| directory.try_exists().unwrap_or(true))
        .unwrap_or_default();
    let directory = directory.display().to_string();
    variables.insert("AXOLOTL_HISTORY_DIR".to_owned(), directory);
}

/// Returns the planned value of a role's setting if the running chain has that value too. `wanted`
/// and `running` are the Compose file's variables, as planned and as the containers have them.
fn running_value(
    plan: &SettingsPlan,
    wanted: &BTreeMap<String, String>,
    running: &BTreeMap<String, String>,
    role: Role,
    name: &str,
) -> Option<String> {
    let value = plan.of(role).get(name)?;
    let variable = match &value.source {
        SettingSource::Implied(origin) => origin,
        _ if wanted.get(name) == Some(&value.text) => name,
        _ => "NODE_ENV",
    };

    // The genesis is compared by its content instead, and a running gateway keeps its port.
    let is_exempt = ["GENESIS_TEMPLATE_FILE", "GATEWAY_PORT"].contains(&name);
    (is_exempt || wanted.get(variable) == running.get(variable)).then(|| value.text.clone())
}

/// Checks the ports, completes `variables`, and provides the images. Returns the services to start.
fn prepare(
    args: &StartupOptions,
    project: &LockedComposeProject,
    compose: &ComposeRunner,
    chain_exists: bool,
    variables: &mut BTreeMap<String, String>,
) -> anyhow::Result<Vec<String>> {
    let configured_nodes = variables
        .get("GENESIS_NODES")
        .and_then(|text| text.parse().ok());
    let requested_nodes = args.validator_count.map(usize::from);
    let nodes = requested_nodes
        .filter(|_| !chain_exists)
        .or(configured_nodes)
        .unwrap_or(NODE_SERVICES);
    ensure!(
        requested_nodes.is_none_or(|requested| requested == nodes),
        "the existing chain was created with {nodes} validators. Omit --nodes, or delete it: {}",
        args.command("down --wipe")
    );
    ensure!(
        nodes <= NODE_SERVICES,
        UsageError(format!(
            "--docker starts at most {NODE_SERVICES} validators; then run `axolotl scale {nodes}`"
        ))
    );

    for (service, port, setting) in [
        ("registry", args.registry_port, "REGISTRY_PORT"),
        ("gateway", args.gateway_port, "GATEWAY_PORT"),
    ] {
        ensure!(
            project.runs(service)? || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok(),
            "port {port} is in use, perhaps by a chain of processes; stop that, or set {setting}"
        );
    }

    if nodes != NODE_SERVICES || configured_nodes.is_some() {
        compose.save_variable("GENESIS_NODES", &nodes.to_string())?;
        variables.insert("GENESIS_NODES".to_owned(), nodes.to_string());
    }
    if nodes == 1 {
        compose.save_variable("MIN_NODES", "1")?;
        variables.insert("MIN_NODES".to_owned(), "1".to_owned());
    }

    let host = args.environment.get(std::ffi::OsStr::new("DOCKER_HOST"));
    let socket = installation::socket(
        variables.remove("DOCKER_SOCKET"),
        host.and_then(|host| host.to_str()),
    )?;
    variables.insert("DOCKER_SOCKET".to_owned(), socket);
    mount_backup(variables)?;
    mount_history(variables);

    let named_images = ["DOCKER_IMAGE", "REGISTRY_IMAGE"].map(|setting| variables.get(setting));
    if named_images.contains(&None) {
        args.note("Building the images …");
        images::build("latest")?;
    }
    for image in named_images
        .into_iter()
        .flatten()
        .filter(|image| docker(&["image", "inspect", image]).is_err())
    {
        // Never pull a bare name: it would resolve to somebody else's image on Docker Hub.
        ensure!(
            image.contains('/'),
            "there is no image {image}; `axolotl build-images --tag TAG` builds ours"
        );
        args.note(&format!("Pulling {image} …"));
        client::docker(&["pull", image])?;
    }

    let nodes = (1..=nodes).map(|number| format!("node{number}"));
    Ok(["registry".to_owned(), "gateway".to_owned()]
        .into_iter()
        .chain(nodes)
        .collect())
}

/// Returns a client of the registry once the registry has created its admin token. Even reads may
/// need a token.
async fn await_registry(
    project: &LockedComposeProject,
    timeout: Duration,
) -> anyhow::Result<RegistryClient> {
    let container = project.container("registry");
    let deadline = Instant::now() + timeout;

    loop {
        check_running(project)?;
        match project
            .published("registry", 9090)
            .and_then(|address| running::operator(&container, address))
        {
            Ok(client) => return Ok(client.with_timeout(CALL_TIMEOUT)),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

fn check_running(project: &LockedComposeProject) -> anyhow::Result<()> {
    let running = project.containers(&["status=running"])?;
    for container in ["registry", "gateway"].map(|service| project.container(service)) {
        ensure!(
            running.contains(&container),
            "the container {container} exited. {}",
            log_tail(&container)
        );
    }
    Ok(())
}

/// Waits until the chain takes transactions. Returns the status of the registry and the gateway.
async fn await_ready(
    args: &StartupOptions,
    project: &LockedComposeProject,
    registry: &RegistryClient,
) -> anyhow::Result<(StatusResponse, GatewayStatus)> {
    let deadline = Instant::now() + args.startup_timeout;
    let gateway_address = project.published("gateway", 8545)?;
    let mut last_progress = String::new();

    loop {
        check_running(project)?;

        let mut problems = vec!["the registry is unreachable".to_owned()];
        if let Ok(status) = registry.status().await {
            if let Some(warning) = status
                .warnings
                .iter()
                .find(|warning| warning.code == "orphaned_data")
            {
                bail!("{} ({})", warning.message, warning.code);
            }
            problems = problems_of(&status)
                .into_iter()
                .map(|(_, text)| text)
                .collect();

            let awaits_take_over = args.is_restore && needs_take_over(&status);
            if !awaits_take_over
                && has_target_nodes(&status, |_| false)
                && status.is_consensus_possible
            {
                let gateway = GatewayStatus::local(gateway_address, CALL_TIMEOUT).await?;
                if gateway.is_ready() {
                    return Ok((status, gateway));
                }
                problems.push(gateway.to_string());
            } else if progress(&status) != last_progress {
                last_progress = progress(&status);
                args.note(&format!("  {last_progress}"));
            }
        }

        ensure!(
            Instant::now() < deadline,
            "not ready after {}:\n  {}\n{}\nThe containers keep running. Run this command again to keep waiting, or `{}` \
             to stop them.",
            format_duration(args.startup_timeout),
            problems.join("\n  "),
            log_tail(&project.container("registry")),
            args.command("down")
        );
        sleep(POLL_INTERVAL).await;
    }
}
