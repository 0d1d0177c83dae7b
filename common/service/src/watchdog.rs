//! Keep-alive notifications for systemd's `WatchdogSec=`; see sd_notify(3).

use sd_notify::NotifyState;
use tokio_util::task::AbortOnDropHandle;

/// Checks per watchdog timeout. A slow check may therefore take three quarters of the timeout.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// Notifies systemd until it is dropped.
#[derive(Debug)]
#[must_use = "notifications stop when this is dropped"]
pub struct SystemdWatchdog {
    _task: Option<AbortOnDropHandle<()>>,
}

impl SystemdWatchdog {
    /// Runs `check` periodically on the current runtime, and notifies systemd each time `check`
    /// returns. Does nothing in a process without a watchdog.
    ///
    /// `check` should pass through the locks and threads that the process needs for its work. It
    /// must not depend on other processes, because restarting this process would not repair them.
    ///
    /// # Panics
    /// Outside a runtime.
    pub fn start<F>(check: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future + Send,
    {
        let task = sd_notify::watchdog_enabled().map(|timeout| {
            AbortOnDropHandle::new(tokio::spawn(async move {
                loop {
                    check().await;
                    if let Err(error) = sd_notify::notify(&[NotifyState::Watchdog]) {
                        tracing::warn!(%error, "cannot notify systemd's watchdog");
                    }
                    tokio::time::sleep(timeout / CHECKS_PER_TIMEOUT).await;
                }
            }))
        });
        Self { _task: task }
    }
}
