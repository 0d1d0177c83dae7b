//! Tests that need network, mount and pid namespaces of their own.

use anyhow::{Context, ensure};
use tokio::process::Command;

/// Set for the test process inside the namespaces.
const ISOLATED: &str = "TEST_IS_ISOLATED";

/// Reruns the calling test in new namespaces, where it executes `scenario`.
///
/// # Errors
/// When the test fails inside the namespaces.
pub async fn run(scenario: impl AsyncFnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    if std::env::var_os(ISOLATED).is_some() {
        return scenario().await;
    }
    let thread = std::thread::current();
    let output = Command::new("unshare")
        .args(["--net", "--pid", "--kill-child", "--mount-proc"])
        // The shell stays as process 1, and reaps orphans.
        .args(["bash", "-c", "ip link set lo up && \"$@\"; exit", "init"])
        .arg(std::env::current_exe()?)
        .args([
            "--exact",
            "--nocapture",
            thread.name().context("no test name")?,
        ])
        .env(ISOLATED, "1")
        .kill_on_drop(true)
        .output()
        .await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success() && printed.contains(" 1 passed"));
    Ok(())
}
