//! Nodes that send heartbeats, and do not vote.

use std::{env, fs, path::Path, time::Duration};

use anyhow::{Context, ensure};
use tokio::process::{Child, Command};

use crate::{binaries, cluster::START, processes, wait};

/// A delay that no test outlasts.
pub const FOR_EVER: Duration = Duration::from_mins(15);

/// Delays every sync of a process, until the returned tracer is dropped.
pub async fn slow_disk(pid: u32, delay: Duration) -> anyhow::Result<Child> {
    let fault = format!("delay_enter={}ms", delay.as_millis());
    inject(pid, "fsync,fdatasync", &fault).await
}

/// Fails the writes and syncs of a process for lack of space, after this many of each kind and
/// thread, until the returned tracer is dropped.
pub async fn full_disk(pid: u32, writes_left: u64) -> anyhow::Result<Child> {
    let fault = format!("error=ENOSPC:when={}+", writes_left + 1);
    inject(pid, "pwrite64,fallocate,fsync,fdatasync", &fault).await
}

async fn inject(pid: u32, calls: &str, fault: &str) -> anyhow::Result<Child> {
    let arguments =
        format!("-qq -f -o /dev/null -e trace={calls} -e inject={calls}:{fault} -p {pid}");
    let tracer = Command::new("strace")
        .args(arguments.split(' '))
        .kill_on_drop(true)
        .spawn()
        .context("starting strace")?;
    wait::until("strace to attach", START, async || {
        // The fault may have ended the process already.
        if !processes::is_alive(pid) {
            return Ok(());
        }
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            ensure!(!fs::read_to_string(thread?.path().join("status"))?.contains("TracerPid:\t0"));
        }
        Ok(())
    })
    .await?;
    Ok(tracer)
}

/// Returns the shell script of a faulty release that registers and sends heartbeats, but never
/// votes.
pub fn mute(program: &Path) -> anyhow::Result<String> {
    let tracer = binaries::repository().join("tests/src/mute.py");
    // The registry recognises its nodes by their environment, so the tracer gets a different one.
    let home = env::var("HOME")?;
    let path = env::var("PATH")?;
    Ok(format!(
        "env -i HOME='{home}' PATH='{path}' python3 '{}' $$ &\nexec '{}' \"$@\"",
        tracer.display(),
        program.display()
    ))
}

/// Keeps a core busy until the returned process is dropped.
pub fn busy_loop() -> std::io::Result<Child> {
    Command::new("sh")
        .args(["-c", "while :; do :; done"])
        .kill_on_drop(true)
        .spawn()
}
