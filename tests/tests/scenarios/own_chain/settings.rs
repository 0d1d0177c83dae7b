//! What is configured is what runs: through `up`, and through a service that reads its own env file as a systemd unit does.

use std::{collections::BTreeMap, fs, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_service::http_client::{TlsTrust, trusting};
use axolotl_tests::{
    Timers,
    cluster::{CALL, START},
    processes::{self, Process},
    settings::{Secrets, declared, http_status, sample},
    wait,
};
use serde_json::Value;

use super::Machine;

/// Returns a process of each role.
fn process_of(machine: &Machine, role: &str) -> anyhow::Result<Process> {
    let program = match role {
        "node" => "axolotl".to_owned(),
        role => format!("axolotl-{role}"),
    };
    let found = machine
        .left()
        .into_iter()
        .find(|process| process.program == program);
    found.with_context(|| format!("no {role} runs"))
}

#[tokio::test(flavor = "multi_thread")]
async fn up_passes_every_setting_to_its_process_or_reports_the_setting_by_name()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let directory = machine.cluster.home();
    let secrets = Secrets::write(directory)?;
    let mut tables: BTreeMap<String, String> = BTreeMap::new();
    let mut arriving = Vec::new();
    for setting in declared().await? {
        let (role, name) = (&setting.role, &setting.name);
        let value = sample(&setting, &secrets)?;
        let line = format!("{name} = {:?}\n", value.as_deref().unwrap_or("1"));
        // Alone, so that a setting which stops the start does not hide the others.
        let table = if role == "launcher" {
            String::new()
        } else {
            format!("[{role}]\n")
        };
        fs::write(directory.join("one.toml"), format!("{table}{line}"))?;
        let mut show = machine.command(&["config", "show", "--json", "--config", "one.toml"])?;
        let shown = show
            .env_clear()
            .env("AXOLOTL_HOME", &machine.home)
            .output()
            .await?;
        let rows: Value = serde_json::from_slice(&shown.stdout)?;
        let mut rows = rows["settings"].as_array().context("no settings")?.iter();
        let is_planned = rows.any(|row| row["role"] == **role && row["name"] == **name);
        let is_named = String::from_utf8(shown.stderr)?.contains(&format!("{name} (from"));
        ensure!(
            is_planned || is_named,
            "{name} of the {role} is dropped in silence"
        );
        let is_the_tests = name.ends_with("_PORT_BASE") || name == "GATEWAY_PORT";
        if let Some(value) = value.filter(|_| is_planned && role != "launcher" && !is_the_tests) {
            tables.entry(table).or_default().push_str(&line);
            arriving.push((setting, value));
        }
    }
    ensure!(
        arriving.len() > 60,
        "only {} settings arrive",
        arriving.len()
    );

    let text: String = tables
        .iter()
        .flat_map(|(table, lines)| [table.as_str(), lines])
        .collect();
    fs::write(directory.join("all.toml"), text)?;
    machine
        .type_in("up --detach --nodes 2 --config all.toml")
        .await?;
    for (setting, value) in arriving {
        let process = process_of(&machine, &setting.role)?;
        let found = process.variable(&setting.name);
        ensure!(
            found == Some(&value),
            "{setting:?} is {found:?}, not {value}"
        );
    }
    machine.type_in("down").await.map(drop)
}

/// Checks that the gateway and every validator want TLS and the token. Returns the validators.
async fn protected(machine: &Machine, token: &str) -> anyhow::Result<Vec<String>> {
    let status: Value = serde_json::from_str(
        &machine
            .type_in("status --json --read-token-file token")
            .await?,
    )?;
    let warnings = status["warnings"].to_string();
    ensure!(
        warnings.contains("trust_never_met"),
        "RECOVERY_TRUST did not arrive: {warnings}"
    );
    let mut nodes: Vec<&Value> = status["nodes"]
        .as_object()
        .context("no nodes")?
        .values()
        .collect();
    nodes.retain(|node| node["voting"] == true && node["is_healthy"] == true);
    ensure!(nodes.len() == 4, "{} validators", nodes.len());
    let http = trusting(TlsTrust::from_file(
        &machine.cluster.home().join("cert.pem"),
        |_| None,
    )?);
    let http = http.no_proxy().timeout(CALL).build()?;
    let gateway = format!("https://127.0.0.1:{}", machine.cluster.ports().registry + 1);
    for url in nodes
        .iter()
        .filter_map(|node| node["rpc_url"].as_str())
        .chain([&*gateway])
    {
        ensure!(url.starts_with("https://"), "{url}");
        ensure!(http_status(&http, url, None).await? == 401, "{url} is open");
        ensure!(
            http_status(&http, url, Some(token)).await? == 200,
            "{url} refuses the token"
        );
    }
    for url in nodes
        .iter()
        .filter_map(|node| node["http_url"].as_str())
        .chain([&*machine.cluster.registry_url()])
    {
        ensure!(
            http.get(format!("{url}/status")).send().await?.status() == 401,
            "{url} is open"
        );
    }
    Ok(nodes.iter().map(|node| node["id"].to_string()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_and_token_settings_apply_to_a_replacement_node_and_after_a_restart_without_config()
-> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.variables.push(Timers::Short.variable());
    let file = machine.cluster.home().join("chain.toml");
    let secrets = Secrets::write(machine.cluster.home())?;
    let certificate = "tls_cert_file = 'cert.pem'\ntls_key_file = 'key.pem'\n";
    let chain = "rpc_token_file = 'token'\nread_token_file = 'token'\nca_file = 'cert.pem'\nrecovery_trust = 'byzantine'\n";
    fs::write(&file, format!("{chain}{certificate}[node]\n{certificate}"))?;
    machine.type_in("up --detach --config chain.toml").await?;
    // `up` returns once a quorum votes.
    wait::until_polling("protection", START, CALL / 10, async || {
        protected(&machine, &secrets.token).await
    })
    .await?;

    machine
        .type_in("nodes drain node2 --no-wait --data-dir chain/registry")
        .await?;
    wait::until_polling("a protected replacement", START, CALL / 10, async || {
        let validators = protected(&machine, &secrets.token).await?;
        ensure!(
            validators.iter().any(|id| id.contains("node5")),
            "{validators:?}"
        );
        Ok(())
    })
    .await?;

    machine.type_in("down").await?;
    fs::remove_file(&file)?;
    machine.type_in("up --detach").await?;
    wait::until_polling("protection", START, CALL / 10, async || {
        protected(&machine, &secrets.token).await
    })
    .await?;
    // Commands find the chain's token and CA by themselves.
    machine.type_in("block").await?;
    machine.type_in("down --wipe --yes").await?;
    ensure!(
        !machine.home.exists(),
        "the wipe left the remembered settings"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn up_passes_valid_environment_variables_to_the_nodes_and_refuses_invalid_ones()
-> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let secrets = Secrets::write(machine.cluster.home())?;
    let up = "up --detach --nodes 1";
    for (name, value, reason) in [
        ("STATE_HISTORY", "nonsense", "STATE_HISTORY=nonsense"),
        (
            "NODE_ENV",
            "STATE_HISTORY=nonsense",
            "STATE_HISTORY=nonsense",
        ),
        (
            "NODE_ENV",
            "RPC_TOKN_FILE=token",
            "did you mean RPC_TOKEN_FILE",
        ),
        ("RPC_METHODS", "ETH_", "RPC_METHODS=ETH_"),
    ] {
        machine.variables = vec![(name.to_owned(), value.to_owned())];
        machine.refuses(up, reason).await?;
        ensure!(
            machine.left().is_empty(),
            "{name}={value} started something"
        );
    }

    machine.variables = vec![(
        "NODE_ENV".to_owned(),
        "RPC_METHODS=eth_,axolotl_status".to_owned(),
    )];
    machine.type_in(up).await?;
    ensure!(process_of(&machine, "node")?.variable("RPC_METHODS") == Some("eth_,axolotl_status"));
    let variables = [("NODE_ENV", "development"), ("RPC_TOKEN_FILE", "token")];
    machine.variables = variables
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    machine
        .refuses(up, "already running with another value")
        .await?;
    machine.type_in("down").await?;
    let started = machine.output(&["up", "--detach"]).await?;
    ensure!(
        started.status.success()
            && String::from_utf8(started.stderr)?.contains("NODE_ENV has no effect")
    );
    let http = trusting(TlsTrust::System)
        .no_proxy()
        .timeout(CALL)
        .build()?;
    let ports = machine.cluster.ports();
    for url in [ports.registry + 1, ports.rpc].map(|port| format!("http://127.0.0.1:{port}")) {
        ensure!(
            http_status(&http, &url, None).await? == 401,
            "{url} is open"
        );
        ensure!(http_status(&http, &url, Some(&secrets.token)).await? == 200);
    }
    machine.type_in("down").await?;
    machine.variables.clear();
    let said = String::from_utf8(machine.output(&["up", "--detach"]).await?.stderr)?;
    ensure!(said.contains("the last start had RPC_TOKEN_FILE"), "{said}");
    machine.type_in("down").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_passes_the_node_settings_of_its_env_file_on() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let secrets = Secrets::write(machine.cluster.home())?;
    let file = machine.cluster.home().join("registry.env");
    let port = machine.cluster.ports().registry.to_string();
    let serve = || {
        let words = [
            "registry",
            "serve",
            "--runtime=process",
            "--genesis-nodes=1",
            "--min-nodes=1",
            "--port",
            &port,
        ];
        let mut command = machine.command(&words)?;
        command
            .env("AXOLOTL_ENV_FILE", &file)
            .env("DATA_DIR", machine.home.join("registry"));
        anyhow::Ok(command)
    };
    fs::write(&file, "GATEWAY_TOKEN_FILE=token\n")?;
    let refused = serve()?.output().await?;
    ensure!(
        refused.status.code() == Some(2)
            && String::from_utf8(refused.stderr)?.contains("a setting of the gateway")
    );

    let mut expected = Vec::new();
    for setting in declared()
        .await?
        .iter()
        .filter(|setting| setting.role == "node" && setting.is_inherited())
    {
        expected.extend(sample(setting, &secrets)?.map(|value| (setting.name.clone(), value)));
    }
    let lines: String = expected
        .iter()
        .map(|(name, value)| format!("{name}=\"{value}\"\r\n"))
        .collect();
    fs::write(&file, format!("\u{feff}{lines}"))?;
    let mut registry = serve()?.stderr(Stdio::null()).spawn()?;
    let node = wait::until("a node", START, async || process_of(&machine, "node")).await?;
    for (name, value) in &expected {
        ensure!(
            node.variable(name) == Some(value),
            "{name} is {:?}, not {value}",
            node.variable(name)
        );
    }

    // The node outlives its registry, and the next one has other settings.
    registry.kill().await?;
    fs::write(&file, "STATE_HISTORY=2h\n")?;
    let mut registry = serve()?.stderr(Stdio::null()).spawn()?;
    let is_stale = async || {
        anyhow::Ok(
            machine
                .type_in("status --json")
                .await?
                .contains("stale_settings"),
        )
    };
    wait::until_polling("a warning", START, CALL / 10, async || {
        ensure!(is_stale().await?);
        Ok(())
    })
    .await?;
    processes::kill(node.pid).await?;
    wait::until_polling("the new settings", START, CALL / 10, async || {
        ensure!(
            process_of(&machine, "node")?.variable("STATE_HISTORY") == Some("2h")
                && !is_stale().await?
        );
        Ok(())
    })
    .await?;
    Ok(registry.kill().await?)
}
