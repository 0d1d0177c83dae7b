//! The playbooks' Python code, without machines: `tests/machines/test_*.py`.

use std::time::Duration;

use axolotl_tests::{binaries::repository, python};
use tokio::process::Command;

/// Timeout for the tests.
const RUN: Duration = Duration::from_secs(60);

#[tokio::test]
async fn plans_follow_from_the_facts() -> anyhow::Result<()> {
    let mut tests = Command::new("python3");
    tests.arg(repository().join("tests/machines/test_plan.py"));
    python::run("unittest", &mut tests, RUN).await
}

#[tokio::test]
async fn secrets_rotate_and_files_are_durable() -> anyhow::Result<()> {
    let script = r#". scripts/lib/conda.sh; "$(ansible_environment)/bin/python" -B tests/machines/test_secrets.py"#;
    let mut tests = Command::new("bash");
    tests.args(["-ec", script]).current_dir(repository());
    python::run("unittest", &mut tests, RUN).await
}
