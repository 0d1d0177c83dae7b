//! Every command, flag, variable, route, JSON field and metric in `tests/releases/surface.txt` is still offered.
//!
//! With `AXOLOTL_RECORD_SURFACE=1`, a run that passes replaces the list by this program's names.

use std::{collections::BTreeSet, env, fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_tests::{
    Cluster, binaries,
    cluster::{CALL, START},
    load, wait,
};
use serde_json::Value;
use tokio::process::Command;

const LIST: &str = "tests/releases/surface.txt";

/// Lines in the form of that list.
type Surface = BTreeSet<String>;

fn released() -> anyhow::Result<Surface> {
    let list = fs::read_to_string(binaries::repository().join(LIST))?;
    ensure!(!list.is_empty(), "the list is empty");
    Ok(list.lines().map(str::to_owned).collect())
}

/// Adds a command with the flags and variables in its help, if it exists.
async fn add_command(surface: &mut Surface, command: &str) -> anyhow::Result<()> {
    let mut program = Command::new(binaries::axolotl()?);
    program.args(command.split(' ').skip(1)).arg("--help");
    let help = String::from_utf8(program.env_clear().output().await?.stdout)?;
    if !help.contains(&format!("Usage: {command}")) {
        return Ok(());
    }
    surface.insert(format!("command {command}"));
    for line in help.lines() {
        let words = line.split_whitespace();
        let flags = words.take_while(|word| word.starts_with('-'));
        // An optional value is shown as `--flag[=<VALUE>]`.
        let flags = flags.filter_map(|flag| flag.split("[=").next());
        surface.extend(flags.map(|flag| format!("flag {command} {flag}")));
    }
    let variables = help.split("[env:").skip(1);
    let variables = variables.filter_map(|rest| rest.trim_start().split(['=', ']']).next());
    surface.extend(variables.map(|name| format!("env {command} {name}")));
    Ok(())
}

fn add_fields(surface: &mut Surface, path: &str, value: &Value) {
    let kind = match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let name = if path == "/status.nodes" {
                    "NODE"
                } else {
                    name
                };
                add_fields(surface, &format!("{path}.{name}"), value);
            }
            return;
        }
        Value::Null => return,
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "str",
        Value::Array(_) => "list",
    };
    surface.insert(format!("field {path} {kind}"));
}

/// Returns the routes, fields and metrics of a running chain.
async fn served(cluster: &Cluster) -> anyhow::Result<Surface> {
    let mut surface = Surface::new();
    let api: Value = cluster.get("/openapi.json").await?;
    for (path, methods) in api["paths"].as_object().context("no paths")? {
        let methods = methods.as_object().context("no methods")?.keys();
        surface.extend(methods.map(|method| format!("route {method} {path}")));
    }
    for path in ["/status", "/discover", "/membership"] {
        add_fields(&mut surface, path, &cluster.get(path).await?);
    }
    let (node, ports) = (cluster.node("node1")?, cluster.ports());
    for command in ["block latest", "doctor", "health"] {
        let output = Command::new(binaries::axolotl()?)
            .args(command.split(' '))
            .arg("--json")
            .env_clear()
            .env("AXOLOTL_REGISTRY", cluster.registry_url())
            .env("AXOLOTL_RPC", &node.rpc_url)
            .env("HTTP_PORT", ports.http.to_string())
            .env("RPC_PORT", ports.rpc.to_string())
            .env("PORT", ports.p2p.to_string())
            .output()
            .await?;
        let printed = serde_json::from_slice(&output.stdout).context(command)?;
        add_fields(&mut surface, command, &printed);
    }
    let http = axolotl_service::http_client::builder().no_proxy();
    let http = http.timeout(CALL).build()?;
    for url in [&node.http_url, &cluster.registry_url()] {
        let metrics = http.get(format!("{url}/metrics")).send().await?;
        let metrics = metrics.text().await?;
        let names = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        surface.extend(names.map(|name| format!("metric {name}")));
    }
    Ok(surface)
}

/// Writes the list of this program: the commands in the reference, and what a chain serves.
async fn record(cluster: &Cluster) -> anyhow::Result<()> {
    let mut surface = served(cluster).await?;
    let reference = fs::read_to_string(binaries::repository().join("docs/cli.md"))?;
    let commands = reference
        .lines()
        .filter_map(|line| line.strip_prefix("$ ")?.strip_suffix(" --help"));

    // The reference names this command, but does not show its help.
    for command in commands.chain(["axolotl registry openapi"]) {
        add_command(&mut surface, command).await?;
    }

    let list = String::from_iter(surface.into_iter().map(|line| line + "\n"));
    Ok(fs::write(binaries::repository().join(LIST), list)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_and_served_name_of_the_released_interface_still_exists() -> anyhow::Result<()>
{
    let released = released()?;
    let mut commands = Surface::new();
    for command in released
        .iter()
        .filter_map(|line| line.strip_prefix("command "))
    {
        add_command(&mut commands, command).await?;
    }
    let cluster = Cluster::start(2).await?;
    load::transact(&cluster.rpc("node1")?, 0, START).await?;
    // Some metrics appear with their first sample.
    wait::until_polling("all names", START, Duration::from_secs(1), async || {
        let missing = &(&released - &commands) - &served(&cluster).await?;
        ensure!(missing.is_empty(), "missing: {missing:#?}");
        Ok(())
    })
    .await?;

    if env::var_os("AXOLOTL_RECORD_SURFACE").is_some() {
        record(&cluster).await?;
    }
    cluster.finish().await
}
