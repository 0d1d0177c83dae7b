//! Signals and awaits a process that need not be a child of this one.
//!
//! A pidfd rules out signalling a reused pid. Where pidfds are unavailable (Linux before 5.3, or a
//! seccomp filter), the handle compares the start time right before each signal, and polls for the
//! exit.

use std::{io, time::Duration};

use procfs::{ProcError, process::Process};
use rustix::{
    fd::OwnedFd,
    io::Errno,
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal},
};
use tokio::{io::unix::AsyncFd, time::sleep};

/// Interval at which a process without a pidfd is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One process, identified by pid and start time.
pub struct ProcessHandle {
    pid: Pid,
    start_time_ticks: u64,
    pidfd: Option<AsyncFd<OwnedFd>>,
}

impl ProcessHandle {
    /// Returns `None` if the process has exited.
    ///
    /// # Errors
    /// When `/proc` cannot be read.
    pub fn open(pid: u32, start_time: u64) -> io::Result<Option<Self>> {
        let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
            return Ok(None);
        };
        let handle = Self {
            pid,
            start_time_ticks: start_time,
            pidfd: open_pidfd(pid).ok(),
        };

        // Check the start time only after opening the pidfd, because the pid may have been reused
        // up to that moment.
        Ok(handle.is_alive()?.then_some(handle))
    }

    /// Sends a signal, unless the process has exited.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        let sent = match &self.pidfd {
            Some(pidfd) => pidfd_send_signal(pidfd.get_ref(), signal),
            None if self.is_alive()? => kill_process(self.pid, signal),
            None => Ok(()),
        };
        match sent {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the process has exited.
    pub async fn exited(&self) {
        if let Some(pidfd) = &self.pidfd
            && pidfd.readable().await.is_ok()
        {
            return;
        }

        // An error, such as too many open files, does not prove that the process has exited.
        while self.is_alive().unwrap_or(true) {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_alive(&self) -> io::Result<bool> {
        let process = Process::new(self.pid.as_raw_nonzero().get());
        match process.and_then(|process| process.stat()) {
            Ok(stat) => {
                // A zombie counts as alive while it has other threads, because they still hold the
                // lock on the data directory.
                let is_dead = matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1;
                Ok(stat.starttime == self.start_time_ticks && !is_dead)
            }
            Err(ProcError::NotFound(_)) => Ok(false),
            Err(ProcError::Io(error, _)) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {
                Ok(false)
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

#[allow(
    deprecated,
    reason = "deprecated because a type could close its descriptor early; an OwnedFd cannot, and \
              the successor is an unsafe function"
)]
fn open_pidfd(pid: Pid) -> io::Result<AsyncFd<OwnedFd>> {
    // The descriptor is only polled, so it can do without PIDFD_NONBLOCK, which needs Linux 5.10.
    AsyncFd::new(pidfd_open(pid, PidfdFlags::empty())?)
}
