//! The node as a process: settings, log, limits of the system, exit code.

use std::{num::NonZero, process::ExitCode, thread};

use axolotl_common::error_chain;
use axolotl_service::telemetry;
use axolotl_settings::ConfigurationFaults;
use rustix::{
    process::{Resource, getrlimit, setrlimit},
    thread::disable_transparent_huge_pages,
};

use crate::{app, config::Config, registry_link::forbids_restart, resources::is_disk_full};

/// The base log filter. It quiets libraries that log every vote and every connection at `info`,
/// unless the configured filter names them.
const QUIET_LIBRARIES: &str = "info,arc_malachitebft_core_consensus=warn,arc_malachitebft_core_driver=warn,libp2p_gossipsub=error,libp2p_swarm=warn";
/// Exit code for a wrong configuration.
const EXIT_CONFIG: u8 = 2;
/// The most threads of the node's shared runtime. Consensus, execution, storage and the HTTP
/// servers have their own.
const MAX_RUNTIME_THREADS: usize = 2;

/// Runs a node to its end. `warnings` about its settings go to its log.
pub fn run(config: Config, warnings: &[String]) -> ExitCode {
    telemetry::init(config.log_format, QUIET_LIBRARIES, &config.log_filter);

    // Disable huge pages, because one that is barely used still stays resident as a whole. The call
    // fails on a kernel without huge pages, where there is nothing to turn off.
    let _ = disable_transparent_huge_pages(true);

    for warning in warnings {
        tracing::warn!("{warning}");
    }

    if let Err(fault) = raise_open_file_limit() {
        tracing::error!("{fault}");
        return ExitCode::FAILURE;
    }

    let end_message_file = config.fatal_error_file.clone();
    let data_dir = config.data_dir.clone();
    let disk_full_code = config.disk_full_exit_code;
    let outcome = runtime().and_then(|runtime| {
        let outcome = runtime.block_on(app::run(config));
        // Work on blocking threads (a replay, a checkpoint) must not delay the exit: unfinished
        // work is repeated at the next start.
        runtime.shutdown_background();
        outcome
    });

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error_chain(error.as_ref());
            tracing::error!("{text}");

            // Container engines restart a process that failed. If the node must stay down, write
            // the reason to a file and exit with code 0.
            if let Some(file) = end_message_file.filter(|_| forbids_restart(&error)) {
                match std::fs::write(&file, format!("other_process: {text}")) {
                    Ok(()) => return ExitCode::SUCCESS,
                    Err(error) => tracing::error!(%error, "END_MESSAGE_FILE {}", file.display()),
                }
            }

            if error.downcast_ref::<ConfigurationFaults>().is_some() {
                ExitCode::from(EXIT_CONFIG)
            } else if is_disk_full(&error, &data_dir) {
                ExitCode::from(disk_full_code.get())
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// Files that a node must be allowed to open: its own, some peers, some clients.
const MIN_OPEN_FILES: u64 = 64;

/// The system allows too few open files.
#[derive(Debug, thiserror::Error)]
#[error(
    "the limit of open files is {0}, and at least {MIN_OPEN_FILES} are needed: raise it (`ulimit -n`)"
)]
struct OpenFileLimitTooLow(u64);

/// Raises the limit of open files to what the system allows. The default limit is too low for a
/// server with many clients.
fn raise_open_file_limit() -> Result<(), OpenFileLimitTooLow> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // A limit that cannot be raised is checked below.
    let _ = setrlimit(Resource::Nofile, limit);
    match getrlimit(Resource::Nofile).current {
        Some(max) if max < MIN_OPEN_FILES => Err(OpenFileLimitTooLow(max)),
        _ => Ok(()),
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let cores = thread::available_parallelism().map_or(MAX_RUNTIME_THREADS, NonZero::get);
    Ok(tokio::runtime::Builder::new_multi_thread()
        // Use at most half of the cores. An idle thread that is woken for a message wakes another
        // one to look for more work. On two cores, that second thread would displace the threads
        // that do the real work.
        .worker_threads((cores / 2).clamp(1, MAX_RUNTIME_THREADS))
        .enable_all()
        .build()?)
}
