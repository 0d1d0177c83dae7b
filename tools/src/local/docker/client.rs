//! Docker's command line client, which knows the user's contexts and credentials.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    process::{Command, Stdio},
};

use anyhow::{Context, anyhow, ensure};

/// Runs a command to its end, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                anyhow!("{program} is missing; see docs/install.md for the packages")
            }
            _ => anyhow!("{program}: {error}"),
        })?;

    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs `docker`, and returns its standard output.
pub(crate) fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new("docker").args(arguments))
}

/// Runs `docker`, and returns the lines that it prints.
pub(crate) fn list(arguments: &[&str]) -> anyhow::Result<Vec<String>> {
    Ok(docker(arguments)?.lines().map(str::to_owned).collect())
}

/// Runs a `docker` command on each of these containers or volumes, if there are any.
pub(crate) fn each(command: &[&str], objects: &[String]) -> anyhow::Result<()> {
    if !objects.is_empty() {
        output(Command::new("docker").args(command).args(objects))?;
    }
    Ok(())
}

/// Checks that the Docker engine answers.
pub(crate) fn check_engine() -> anyhow::Result<()> {
    docker(&["version", "--format", "{{.Server.Version}}"])
        .map(drop)
        .context("the Docker engine does not answer; start it, and be root or in the group docker")
}

/// Returns the last lines of a container's log.
pub(crate) fn log_tail(container: &str) -> String {
    let output = Command::new("docker")
        .args(["logs", "--tail", "15", container])
        .output();
    let bytes = output.map(|output| [output.stdout, output.stderr].concat());
    format!(
        "Last lines of `docker logs {container}`:\n{}",
        String::from_utf8_lossy(&bytes.unwrap_or_default()).trim_end()
    )
}

/// Returns the environment variables of a container.
pub(crate) fn variables(container: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let lines = list(&[
        "inspect",
        "--format",
        "{{range .Config.Env}}{{println .}}{{end}}",
        container,
    ])?;

    Ok(lines
        .iter()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
