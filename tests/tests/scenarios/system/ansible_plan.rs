//! The layouts and refusals of the playbooks, without machines: `tests/machines/test_plan.py`.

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
