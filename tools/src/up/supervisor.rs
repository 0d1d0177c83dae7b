//! The process that restarts a home's registry and gateway when they exit or hang (decision 33).
//!
//! The supervisor keeps nothing on disk. It reads from `/proc` how each service was started, and
//! restarts the service in the same way. `up` and `down` stop the supervisor before they start or
//! stop a service, so that only one process at a time does so.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::{
    http::{client_with_token, get_local},
    output,
};
use axolotl_registry::runtime::ProcessHandle;
use axolotl_service::{http_client::TlsTrust, log_files};
use axolotl_userfile::time::format_duration;
use futures::future::join_all;
use rustix::process::Signal;
use tokio::{
    io::AsyncReadExt,
    time::{Instant, sleep, sleep_until},
};

use super::liveness::{LivenessProbeOutcome, PROBES_PER_TIMEOUT, ServiceLiveness};
use crate::local::{
    home::ChainHome,
    launch::{Environment, ProcessSpec},
    members::{self, ChainProcess, HOME_VARIABLE, ProcessRole},
};

/// Interval at which a process is polled if its exit cannot be awaited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the supervisor of a home, and waits until it has found the services.
pub(super) async fn spawn(
    home: &ChainHome,
    environment: &Environment,
    liveness_timeout: Duration,
) -> anyhow::Result<()> {
    let timeout = format!("--liveness-timeout={}", format_duration(liveness_timeout));
    let mut launch =
        ProcessSpec::of_subcommand(&["supervise", &timeout], environment.clone(), home.path())?;
    launch.set_variable(HOME_VARIABLE, home.path());

    let log = ProcessRole::Supervisor.log(home);
    let child = launch
        .background_command(&log)?
        .stdout(Stdio::piped())
        .spawn();
    let stdout = child.context("starting the supervisor")?.stdout;

    // The supervisor prints a line once it has found the services.
    let greeting = stdout.expect("it is piped").read_u8().await;
    ensure!(
        greeting.is_ok(),
        "the supervisor exited at its start; see {}",
        log.display()
    );
    Ok(())
}

/// Supervises the services that run in a home, until none is left to restart.
pub(super) async fn run(home: &ChainHome, liveness_timeout: Duration) -> anyhow::Result<()> {
    let probe_interval = liveness_timeout / PROBES_PER_TIMEOUT;
    let supervisor = Supervisor {
        home,
        http: client_with_token(TlsTrust::Everybody, None, probe_interval)?,
        probe_interval,
    };
    let mut services = members::of_home(home);
    services.retain(|member| ProcessRole::SERVICES.contains(&member.role));

    // Ignore a failure to print: an `up` that was interrupted has closed the pipe.
    let _ = output::print("ready\n");
    tokio::spawn(log_files::rotate_own());
    join_all(
        services
            .into_iter()
            .map(|service| supervisor.keep_running(service)),
    )
    .await;
    Ok(())
}

struct Supervisor<'a> {
    home: &'a ChainHome,
    http: reqwest::Client,
    /// Interval and timeout of probes.
    probe_interval: Duration,
}

impl Supervisor<'_> {
    /// Restarts a service whenever it exits or hangs, until it must not be restarted.
    async fn keep_running(&self, mut service: ChainProcess) {
        let role = service.role;
        let launch = service.process_spec.clone();
        let mut liveness = ServiceLiveness::default();

        loop {
            tracing::info!(pid = service.pid, "supervising the {role}");
            tokio::select! {
                () = wait_for_exit(&service) => {}
                () = self.wait_for_hang(&service, &mut liveness) => {
                    tracing::warn!(pid = service.pid, "the {role} does not respond; killing it");
                    service.signal(Signal::KILL);
                    wait_for_exit(&service).await;
                }
            }

            service = loop {
                let delay = liveness.exited();
                let shown = format_duration(delay);
                tracing::warn!("the {role} exited (see {role}.log); restarting in {shown}");
                sleep(delay).await;
                if !self.may_restart(&service) {
                    return;
                }

                // Somebody may have started the service by hand in the meantime.
                let replacement = members::of_home(self.home)
                    .into_iter()
                    .find(|other| other.service_address == service.service_address);
                if let Some(replacement) = replacement {
                    break replacement;
                }

                match members::spawn(self.home, role, &launch).await {
                    Ok(Some(restarted)) => break restarted,
                    Ok(None) => {}
                    Err(error) => tracing::error!("cannot restart the {role}: {error:#}"),
                }
            };
        }
    }

    fn may_restart(&self, service: &ChainProcess) -> bool {
        // The supervisor may outlive its chain, as it does when the home is deleted under it.
        if !self.home.path().exists() || self.home.is_stopped() {
            tracing::info!("not restarting the {}: the chain was stopped", service.role);
            return false;
        }

        // A registry without a store would create a new authority key, which a restore then refuses
        // to overwrite.
        if service.role == ProcessRole::Registry && !self.home.has_store() {
            tracing::error!(
                "not restarting the registry: its store is gone; `axolotl up` explains how to restore it"
            );
            return false;
        }
        true
    }

    /// Probes a service, and returns once it counts as hung.
    async fn wait_for_hang(&self, service: &ChainProcess, liveness: &mut ServiceLiveness) {
        while !liveness.is_hung() {
            let next_probe_at = Instant::now() + self.probe_interval;

            // Probe /readyz because, unlike /livez, it takes the lock on the service's state. The
            // status code of the response does not matter.
            let (_, response) = get_local(&self.http, service.service_address, "/readyz").await;
            liveness.record(match response {
                Err(error) if error.is_timeout() => LivenessProbeOutcome::TimedOut,
                Err(error) if error.is_connect() => LivenessProbeOutcome::NotListening,
                _ => LivenessProbeOutcome::Responded,
            });
            sleep_until(next_probe_at).await;
        }
    }
}

async fn wait_for_exit(service: &ChainProcess) {
    if let Ok(Some(process)) = ProcessHandle::open(service.pid, service.start_time_ticks) {
        process.exited().await;
    }
    while service.is_alive() {
        sleep(EXIT_POLL_INTERVAL).await;
    }
}
