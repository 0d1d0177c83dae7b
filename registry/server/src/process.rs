//! The registry and the Docker filter as processes: log, threads, signals and exit code.

use std::{process::ExitCode, time::Duration};

use axolotl_common::error_chain;
use axolotl_registry::store;
use axolotl_service::{
    log_files, signals,
    telemetry::{self, LogFormat},
    watchdog::SystemdWatchdog,
};
use rustix::thread::disable_transparent_huge_pages;
use tokio_util::sync::CancellationToken;

use crate::{
    app::App,
    config::{Config, DockerFilterArgs},
    docker_filter, replica,
};

/// Longest time for the shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(8);
/// Threads for blocking work on the disk: more would only wait for the same lock.
const BLOCKING_THREADS: usize = 8;

pub(crate) fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(BLOCKING_THREADS)
        .enable_all()
        .build()?;
    Ok(runtime)
}

/// Runs the filter until it is stopped. It handles the stop signals itself, because the first
/// process of a container ignores signals for which it has no handler.
pub async fn filter_docker(args: &DockerFilterArgs) -> anyhow::Result<()> {
    telemetry::init(LogFormat::Text, "", "info");

    let stop_requested = signals::stop_requested()?;
    tokio::select! {
        () = stop_requested => Ok(()),
        ended = docker_filter::run(args) => ended,
    }
}

/// Runs the registry until it is stopped. `warnings` about its settings go to its log.
pub fn run(config: Config, warnings: &[String]) -> ExitCode {
    // Save memory: a huge page stays resident as a whole, however little of it is used. Nodes that
    // this process starts inherit the setting. A kernel without huge pages has nothing to turn off,
    // so an error is ignored.
    let _ = disable_transparent_huge_pages(true);

    telemetry::init_concise(config.log_format, store::LOG_FILTER, &config.log_filter);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if config.is_node_env_variable_ignored {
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
        // Use a probe that always passes, because opening or migrating the store has no time limit.
        let _starting = SystemdWatchdog::start(|| async {});
        App::start(config).await?
    };
    let registry = app.registry().clone();
    let _watchdog = SystemdWatchdog::start(move || {
        let registry = registry.clone();
        // The probe proves that the lock on the core and the store can be taken. Its result is
        // ignored, because being unready is no reason for a restart.
        async move { registry.readiness_obstacles().await }
    });
    app.run_until(signalled).await
}
