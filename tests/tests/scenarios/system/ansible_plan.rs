//! The playbooks' Python code, without machines: `tests/machines/test_*.py`.

use std::time::Duration;

use axolotl_tests::{binaries::repository, python};
use tokio::process::Command;

/// Timeout for the tests.
const RUN: Duration = Duration::from_mins(1);
/// For about fifty starts of Ansible, each of which takes a second of CPU time or two.
const PLAYBOOKS_TIMEOUT: Duration = Duration::from_mins(10);

#[tokio::test]
async fn the_python_unit_tests_of_the_ansible_deployment_plan_pass() -> anyhow::Result<()> {
    let mut tests = Command::new("python3");
    tests.arg(repository().join("tests/machines/test_plan.py"));
    python::run("unittest", &mut tests, RUN).await
}

/// Runs a file of `tests/machines` with the Python that has Ansible.
async fn run_with_ansible(file: &str, timeout: Duration) -> anyhow::Result<()> {
    let script =
        r#". scripts/lib/conda.sh; "$(ansible_environment)/bin/python" -B "tests/machines/$0""#;
    let mut tests = Command::new("bash");
    tests.args(["-ec", script, file]).current_dir(repository());
    python::run("unittest", &mut tests, timeout).await
}

#[tokio::test]
async fn secrets_rotate_and_files_are_durable() -> anyhow::Result<()> {
    run_with_ansible("test_secrets.py", RUN).await
}

#[tokio::test]
async fn the_playbooks_refuse_an_old_package() -> anyhow::Result<()> {
    run_with_ansible("test_package.py", RUN).await
}

#[tokio::test]
async fn the_playbooks_respect_the_operators_own_ansible_settings() -> anyhow::Result<()> {
    run_with_ansible("test_settings.py", PLAYBOOKS_TIMEOUT).await
}
