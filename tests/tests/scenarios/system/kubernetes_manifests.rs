//! The manifests of `deploy/kubernetes` and the Helm chart, against strict schemas: the tests of `tests/kubernetes`, in Python.

use std::time::Duration;

use axolotl_tests::python;

/// Timeout for the tests.
const RUN: Duration = Duration::from_mins(2);

#[tokio::test]
async fn manifests_pass_strict_schemas() -> anyhow::Result<()> {
    let environment = python::kubernetes_environment().await?;
    let mut pytest = python::pytest(&environment, &python::kubernetes());
    python::run("pytest", &mut pytest, RUN).await
}
