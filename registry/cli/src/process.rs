//! The registry as a process: `axolotl registry …`, or the program under the name `axolotl-registry`.

use std::{io::Write, process::ExitCode, time::Duration};

use anyhow::{Context, bail, ensure};
use axolotl_common::{KeyPair, error_chain, tokens::TokenKey};
use axolotl_registry::{alerts, authority::read_bearer_token, openapi};
use axolotl_registry_kubernetes::{check as check_cluster, destroy_key};
use axolotl_service::{
    log_files, password, signals,
    telemetry::{self, LogFormat},
    watchdog::Watchdog,
};
use rustix::thread::disable_transparent_huge_pages;
use tokio_util::sync::CancellationToken;

use crate::{
    adopt::{adopt, adopt_outside, adopt_records, adopt_restart},
    app::App,
    backup,
    config::{
        self, AdoptArgs, AlertsCommand, CheckArgs, Command, Config, DockerFilterArgs, HealthArgs,
        KubernetesCommand, ServeArgs, TokenArgs,
    },
    docker_filter, operator, replica, store_commands,
};

/// Exit code for wrong settings.
const EXIT_SETTINGS: u8 = 2;
/// Longest time for the shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout of `health`.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// Threads for blocking work on the disk: more would only wait for the same lock.
const BLOCKING_THREADS: usize = 8;

/// Runs a command to its end.
pub fn run(command: Command) -> ExitCode {
    let result = match command {
        Command::Serve(args) => return serve(&args),
        Command::Health { at, ready } => health(&at, ready),
        Command::Alerts(AlertsCommand::Test(args)) => {
            answer(async { alerts::test(args.read_required()?).await })
        }
        Command::AdminToken(args) => admin_token(&args),
        Command::Scale(args) => answer(operator::scale(&args)),
        Command::Upgrade(command) => answer(operator::upgrade(&command)),
        Command::Forks(args) => answer(operator::forks(&args)),
        Command::Params(command) => answer(operator::params::run(&command)),
        Command::Nodes(command) => answer(operator::nodes(&command)),
        Command::Shutdown(args) => answer(operator::shutdown(&args)),
        Command::Owners(command) => answer(operator::owners(command)),
        Command::Tokens(command) => answer(operator::tokens(&command)),
        Command::Adopt(args) => adopt_chain(&args),
        Command::Backup(args) => answer(backup::back_up(&args)),
        Command::Restore(args) => answer(backup::restore(&args)),
        Command::TakeOver(args) => answer(operator::take_over(&args)),
        Command::Store(command) => answer(store_commands::run(&command)),
        Command::DockerFilter(args) => filter_docker(&args),
        Command::Kubernetes(KubernetesCommand::Check(args)) => answer(check(&args)),
        Command::Kubernetes(KubernetesCommand::DestroyKey { data_dir }) => {
            destroy_key(&data_dir).with_context(|| data_dir.display().to_string())
        }
        Command::Openapi => print(&openapi::text()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("axolotl registry: {}", error_chain(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

fn adopt_chain(args: &AdoptArgs) -> anyhow::Result<()> {
    let password = password::of_keys(args.key_password_file.as_deref())?;
    let (data_dir, appointment) = (&args.data_dir, args.appointment.as_deref());
    let document = match (args.signing.command(), &args.authority_key) {
        (Some(command), _) => {
            adopt_outside(data_dir, &args.genesis, command.public(), appointment)?
        }
        (None, Some(key)) => adopt(
            data_dir,
            &args.key_path(),
            &args.genesis,
            key,
            appointment,
            password.as_ref().map(|password| password.as_str()),
        )?,
        (None, None) => bail!("specify the authority key with --authority-key"),
    };
    if let Some(restart) = &args.restart {
        adopt_restart(&args.data_dir, &document, restart)?;
    }
    if let Some(records) = &args.records {
        adopt_records(&args.data_dir, &document, records)?;
    }
    print(&format!(
        "{} now holds a store for chain {} (genesis {}); start it with `axolotl registry serve`\n",
        args.data_dir.display(),
        document.chain().id,
        document.hash()
    ))
}

/// Says what a Kubernetes cluster lacks; fails when that is something that the chain needs.
async fn check(args: &CheckArgs) -> anyhow::Result<String> {
    let config = args.read()?;
    let tokens = TokenKey::derive(&KeyPair::generate());
    let options = config.options("check".to_owned(), String::new(), tokens, Vec::new());
    let report = check_cluster(&options).await?;
    ensure!(
        report.is_complete(),
        "the cluster does not meet the requirements:\n{report}"
    );
    Ok(report.to_string())
}

/// Prints the result of an operator's command.
fn answer(command: impl Future<Output = anyhow::Result<String>>) -> anyhow::Result<()> {
    print(&runtime()?.block_on(command)?)
}

fn print(text: &str) -> anyhow::Result<()> {
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(())
}

pub(crate) fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(BLOCKING_THREADS)
        .enable_all()
        .build()?;
    Ok(runtime)
}

/// Runs the filter until it is stopped. As the first process of a container it ends by no signal that it does not handle.
fn filter_docker(args: &DockerFilterArgs) -> anyhow::Result<()> {
    telemetry::init(LogFormat::Text, "", "info");
    runtime()?.block_on(async {
        let requested = signals::stop_requested()?;
        tokio::select! {
            () = requested => Ok(()),
            ended = docker_filter::run(args) => ended,
        }
    })
}

fn serve(args: &ServeArgs) -> ExitCode {
    let config = match Config::read(args) {
        Ok(config) => config,
        Err(faults) => {
            eprint!(
                "axolotl registry serve: invalid configuration:\n{faults}See `axolotl registry serve --help`.\n"
            );
            return ExitCode::from(EXIT_SETTINGS);
        }
    };
    // A huge page of which little is used stays resident as a whole. On a kernel without huge pages there is
    // nothing to turn off. Nodes that this process starts inherit the setting.
    let _ = disable_transparent_huge_pages(true);
    telemetry::init_concise(config.log_format, &config.rust_log);
    for unknown in config::unknown_variables() {
        tracing::warn!("{unknown}");
    }
    if config.ignores_node_env {
        tracing::warn!("NODE_ENV is ignored: it is not a list of KEY=VALUE");
    }
    let result = runtime().and_then(|runtime| {
        let result = runtime.block_on(serve_until_signal(config));
        runtime.shutdown_timeout(END_TIMEOUT);
        result
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("the registry exited: {}", error_chain(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

async fn serve_until_signal(config: Config) -> anyhow::Result<()> {
    let signalled = signals::stop_requested()?;
    tokio::spawn(log_files::rotate_own());
    if let Some(settings) = config.replica.clone() {
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        tokio::spawn(async move {
            signalled.await;
            stopping.cancel();
        });
        return Box::pin(replica::serve(config, settings, stop)).await;
    }
    let app = {
        // Opening or migrating the store has no time limit.
        let _starting = Watchdog::start(|| async {});
        App::start(config).await?
    };
    let registry = app.registry().clone();
    let _watchdog = Watchdog::start(move || {
        let registry = registry.clone();
        // Takes the lock on core and store. An obstacle is no reason for a restart.
        async move { registry.unready().await }
    });
    app.run_until(signalled).await
}

fn health(args: &HealthArgs, ready: bool) -> anyhow::Result<()> {
    let probe = if ready { "readyz" } else { "livez" };
    let url = format!(
        "http://{}/{probe}",
        std::net::SocketAddr::new(args.addr, args.port)
    );
    runtime()?.block_on(async {
        let client = axolotl_service::http_client::builder()
            .timeout(HEALTH_TIMEOUT)
            .no_proxy()
            .build()?;
        let answer = client.get(&url).send().await.with_context(|| {
            format!("no registry is reachable at {url}; is it running, and is PORT its port?")
        })?;
        let status = answer.status();
        ensure!(
            status.is_success(),
            "{url} returned {status}: {}",
            answer.text().await?
        );
        Ok(())
    })
}

fn admin_token(args: &TokenArgs) -> anyhow::Result<()> {
    let path = args.path();
    let token = read_bearer_token(&path)?.with_context(|| {
        format!(
            "{}: there is no token yet; the registry creates it on first start (--data-dir \
             names its directory)",
            path.display()
        )
    })?;
    print(&format!("{}\n", token.reveal()))
}
