//! Which signals stop a service.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// Installs the handlers, and returns a future that resolves at SIGTERM or SIGINT. SIGHUP is
/// ignored, so that a service outlives its terminal and a log rotation.
///
/// # Errors
/// When a handler cannot be installed.
pub fn stop_requested() -> io::Result<impl Future<Output = ()> + Send> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;

    Ok(async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => return,
                _ = interrupt.recv() => return,
                _ = hangup.recv() => tracing::info!("SIGHUP is ignored"),
            }
        }
    })
}
