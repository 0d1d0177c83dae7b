//! An operator's commands find their chain, and take the same arguments for processes, containers and a remote chain.

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{NodeState, Role, StatusResponse};
use axolotl_tests::{DockerCluster, binaries, docker::docker, isolation, wait};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

/// Time for one command, an upgrade of all nodes included.
const TIMEOUT: Duration = Duration::from_mins(3);
const UP: &str = "axolotl up --detach --silent";
const BOB: &str = "0x000000000000000000000000000000000000b0b0";

/// A user's shell, in an empty home directory.
struct Shell {
    home: TempDir,
    variables: Vec<(String, String)>,
}

impl Shell {
    fn new(variables: &[(&str, &str)]) -> anyhow::Result<Self> {
        let home = tempfile::tempdir()?;
        fs::write(home.path().join("password"), "an example password")?;
        let path = format!(
            "{}:{}",
            binaries::directory()?.display(),
            std::env::var("PATH")?
        );
        let all = [("PATH", &*path)]
            .into_iter()
            .chain(variables.iter().copied());
        Ok(Self {
            home,
            variables: all
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        })
    }

    /// Returns a shell that sees no containers: other tests share the engine.
    fn without_docker() -> anyhow::Result<Self> {
        Self::new(&[
            ("DOCKER_HOST", "unix:///nowhere"),
            ("TEST_TIMER_DIVISOR", "2"),
        ])
    }

    /// Expects an exit code. Returns standard output after a success, and else standard error.
    async fn exits(&self, code: i32, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new("bash");
        command
            .args(["-ec", line])
            .env_clear()
            .envs(self.variables.iter().cloned())
            .env("HOME", self.home.path())
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(TIMEOUT, command.output())
            .await
            .with_context(|| line.to_owned())??;
        let [out, error] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        println!("$ {line}\n{error}{out:.600}");
        ensure!(
            output.status.code() == Some(code),
            "{line}: {}\n{error}",
            output.status
        );
        Ok(if code == 0 { out } else { error })
    }

    async fn run(&self, line: &str) -> anyhow::Result<String> {
        self.exits(0, line).await
    }

    async fn says(&self, code: i32, line: &str, expected: &str) -> anyhow::Result<()> {
        let text = self.exits(code, line).await?;
        ensure!(text.contains(expected), "{line}: no {expected:?} in {text}");
        Ok(())
    }

    async fn status(&self) -> anyhow::Result<StatusResponse> {
        Ok(serde_json::from_str(
            &self.run("axolotl status --json").await?,
        )?)
    }

    async fn validators(&self) -> anyhow::Result<Vec<String>> {
        let nodes = self.status().await?.nodes.into_values();
        Ok(nodes
            .filter(|node| node.role == Role::Validator)
            .map(|node| node.id.to_string())
            .collect())
    }

    async fn state(&self, label: &str) -> anyhow::Result<Option<NodeState>> {
        Ok(self
            .status()
            .await?
            .nodes
            .get(&label.parse()?)
            .map(|node| node.state))
    }
}

/// Runs each command on a chain of four validators. Each result is checked once, with no wait: the command has waited.
/// `destroy` removes nodes with their disks.
async fn daily_work(
    shell: &Shell,
    release: &str,
    destroy: impl AsyncFn(&[String]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    shell
        .run(&format!("axolotl send --dev 0 {BOB} 7ether"))
        .await?;
    shell
        .says(0, "axolotl params set gas-limit=25000000", "Done: in force")
        .await?;
    shell.says(0, "axolotl params", "25000000").await?;
    shell
        .says(
            0,
            "axolotl params set gas-limit=26000000 --at 1000000",
            "Done: scheduled",
        )
        .await?;
    shell.run("axolotl params cancel").await?;
    shell
        .says(2, &format!("axolotl params set permissions={BOB}"), "--yes")
        .await?;
    let params = shell.status().await?.params.context("no parameters")?;
    ensure!(
        params.scheduled_params.is_none() && params.pending_record.is_none(),
        "{params:?}"
    );

    shell.run(&format!("axolotl upgrade {release}")).await?;
    shell
        .says(0, "axolotl upgrade status --json", "completed")
        .await?;

    shell
        .says(1, "axolotl scale 5 --timeout 0s", "may still take effect")
        .await?;
    let scaled: Value = serde_json::from_str(&shell.run("axolotl scale 5 --json").await?)?;
    ensure!(
        scaled["state"] == "done" && shell.validators().await?.len() == 5,
        "{scaled}"
    );
    shell.says(0, "axolotl logs -n 1000", "node5").await?;
    shell
        .says(0, "axolotl logs node5 --json", r#""source":"node5""#)
        .await?;
    shell.says(1, "axolotl logs node99 >&2", "node99").await?;
    shell.run("axolotl scale 4").await?;
    ensure!(shell.validators().await?.len() == 4);

    shell.run("axolotl nodes drain node2").await?;
    ensure!(shell.state("node2").await? == Some(NodeState::Stopped));
    shell.run("axolotl nodes start node2").await?;
    ensure!(shell.state("node2").await? == Some(NodeState::Healthy));
    shell.run("axolotl nodes approve node3").await?;
    shell.says(2, "axolotl nodes remove node3", "--yes").await?;
    ensure!(shell.state("node3").await? == Some(NodeState::Healthy));
    shell.run("axolotl nodes remove node3 --yes").await?;
    ensure!(shell.state("node3").await?.is_none());

    shell
        .run("axolotl scale 4; axolotl registry forks; axolotl registry tokens list; axolotl nodes")
        .await?;
    shell
        .run("axolotl backup backups --password-file password --cpu-percent 100")
        .await?;

    let recover = "axolotl recover --accept-data-loss";
    shell
        .says(1, &format!("{recover} --yes"), "no lost quorum")
        .await?;
    destroy(&shell.validators().await?[1..]).await?;
    wait::until_polling(
        "a recovery that needs the operator",
        TIMEOUT,
        Duration::from_secs(1),
        async || {
            let recovery = shell.status().await?.recovery.context("no recovery")?;
            ensure!(
                recovery.survivor_count == 1 && recovery.advice.is_some(),
                "{recovery:?}"
            );
            Ok(())
        },
    )
    .await?;
    shell.says(2, recover, "1 of its 4 validators").await?;
    shell
        .run(&format!(
            "{recover} --yes; axolotl send --dev 0 {BOB} 1ether"
        ))
        .await?;
    shell.says(0, &format!("axolotl balance {BOB}"), " 8").await
}

/// Starts a chain of processes at unusual ports. Returns the shell of its user, and another release.
async fn processes(settings: &str) -> anyhow::Result<(Shell, String)> {
    let host = Shell::without_docker()?;
    host.run(&format!("{settings} {UP} --home chain --port 8645 --registry-port 9190; cp \"$(command -v axolotl)\" axolotl-next")).await?;
    let release = host.home.path().join("axolotl-next").display().to_string();
    Ok((host, release))
}

async fn destroy_processes(host: &Shell, labels: &[String]) -> anyhow::Result<()> {
    let directories = format!("chain/nodes/{{{}}}/data", labels.join(","));
    host.run(&format!(
        "pids=$(awk 1 {directories}/lock); kill -STOP $pids; rm -r {directories}; kill -KILL $pids"
    ))
    .await
    .map(drop)
}

#[tokio::test]
async fn everyday_operator_commands_work_on_a_chain_of_local_processes() -> anyhow::Result<()> {
    isolation::run(async || {
        let (host, _) = processes("").await?;
        daily_work(&host, "./axolotl-next", async |labels| {
            destroy_processes(&host, labels).await
        })
        .await
    })
    .await
}

#[tokio::test]
async fn everyday_operator_commands_work_on_a_remote_chain() -> anyhow::Result<()> {
    isolation::run(async || {
let (host, release) = processes("TLS_PORT=9443 READ_TOKEN_FILE=$PWD/read BACKUP_PASSWORD_FILE=$PWD/password").await?;
let laptop = Shell::new(&[("AXOLOTL_CONFIG", "~/remote.toml")])?;
host.run(&format!("cp chain/registry/{{ca.pem,admin_token}} {}", laptop.home.path().display())).await?;
let file = laptop.home.path().join("remote.toml");
let registry = "axolotl_registry = 'https://127.0.0.1:9443'\nca_file = 'ca.pem'\nadmin_token_file = 'admin_token'\n";
fs::write(&file, registry)?;
laptop.says(2, &format!("axolotl send --dev 0 {BOB} 1"), "lacks axolotl_rpc").await?;
fs::write(&file, format!("{registry}axolotl_rpc = 'http://127.0.0.1:8645'"))?;
daily_work(&laptop, &release, async |labels| destroy_processes(&host, labels).await).await
}).await
}

#[tokio::test]
async fn everyday_operator_commands_work_on_a_chain_of_containers() -> anyhow::Result<()> {
    let cluster = DockerCluster::prepare(&[]).await?;
    let mut shell = Shell::new(&[("AXOLOTL_HOME", "chain")])?;
    shell
        .variables
        .extend(std::env::vars().filter(|(name, _)| name == "DOCKER_HOST"));
    let settings: Vec<String> = cluster
        .environment()
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    fs::write(
        shell.home.path().join("chain.env"),
        settings.join("\n") + "\nBACKUP_PASSWORD_FILE=password",
    )?;
    shell.run("axolotl up --docker --config chain.env").await?;
    let release = "axolotl-node:test-operator";
    shell
        .run(&format!(
            "printf 'FROM axolotl-node:test\\nLABEL next=1' | docker build -q -t {release} -"
        ))
        .await?;
    daily_work(&shell, release, async |labels| {
        let (mut containers, mut volumes) = (Vec::new(), Vec::new());
        for label in labels {
            containers.push(cluster.container(label));
            volumes.push(cluster.volume(label).await?);
        }
        shell
            .run(&format!(
                "docker pause {0}; docker rm -f {0}; docker volume rm {1}",
                containers.join(" "),
                volumes.join(" ")
            ))
            .await
            .map(drop)
    })
    .await?;
    cluster.finish().await?;
    docker(&["rmi", release]).await.map(drop)
}

#[tokio::test]
async fn a_command_reaches_the_named_one_of_two_chains() -> anyhow::Result<()> {
    isolation::run(async || {
let shell = Shell::without_docker()?;
fs::write(shell.home.path().join("second.toml"), "gateway_port = 8645\nregistry_port = 9190")?;
let (send, balance) = (format!("axolotl send --dev 0 {BOB}"), format!("axolotl balance {BOB}"));
shell.run(&format!("{UP} --nodes 1; axolotl params show; axolotl log-level info; axolotl registry admin-token")).await?;
shell.says(1, &format!("{send} 1ether --config second.toml"), "8645").await?;
let beside_url = format!("REGISTRY_URL=http://127.0.0.1:9090 {send} 1 --config second.toml");
shell.says(1, &beside_url, "8645").await?;
shell.says(2, "axolotl scale 2 --config second.toml", "9190").await?;
shell.says(1, &format!("{send} 1ether --config <(echo registry_port = 9190)"), "belongs to another").await?;

shell.run(&format!("{UP} --nodes 1 --home second --config second.toml")).await?;
shell.run(&format!("{send} 2ether --config second.toml; {send} 3ether --home second; {send} 4ether")).await?;
shell.says(0, &format!("{balance} --rpc http://127.0.0.1:8645"), " 5").await?;
shell.says(0, &format!("{balance} --rpc http://127.0.0.1:8545"), " 4").await?;
for named in ["--config second.toml", "--home second", "--data-dir second/registry"] { shell.says(0, &format!("axolotl status {named}"), ":8645").await?; }
for change in ["scale 2", "registry tokens rotate", "nodes drain node1"] {
let choices = shell.exits(2, &format!("axolotl {change}")).await?;
ensure!(choices.matches("--home /").count() == 2, "{choices}");
}

shell.says(2, "axolotl down --wipe --config second.toml", "another home").await?;
shell.says(2, "axolotl scale 2 --home second --data-dir x", "name the chain once").await?;
shell.run("axolotl doctor --home second; REGISTRY_PORT=5000 axolotl status").await?;

// The second chain does not stand in for the first while that is down.
shell.run("axolotl down").await?;
shell.says(1, "axolotl status --check", "9090").await?;
shell.says(1, &format!("{send} 1ether"), "8545").await?;
shell.says(0, "axolotl logs node1 --home ~/.axolotl/chain", "stopped").await?;
shell.says(2, "axolotl scale 2 --config <(echo min_nodes = 1)", "no running chain was started with").await?;
shell.run("axolotl down --wipe").await?;
shell.says(0, &balance, " 5").await
}).await
}

#[tokio::test]
async fn up_remembers_its_ports_leaks_no_file_descriptor_and_works_in_a_long_home_path()
-> anyhow::Result<()> {
    isolation::run(async || {
let shell = Shell::without_docker()?;
let home = format!("{}/first chain", "Shared Documents ".repeat(8));
fs::write(shell.home.path().join("a.toml"), format!("axolotl_home = '~/{home}'"))?;
shell.run(&format!("flock -n lock {UP} --nodes 1 --config a.toml --port 8645 --registry-port 9190; flock -n lock true")).await?;
shell.run(&format!("axolotl down --home '{home}'; {UP} --home '{home}'")).await?;
shell.says(0, "axolotl status --registry http://127.0.0.1:9190", ":8645: ready").await?;
shell.run(&format!("axolotl params show --data-dir '{home}/registry'")).await?;
shell.run(&format!("axolotl send --dev 0 {BOB} 1; axolotl backup b --password-file password")).await.map(drop)
}).await
}

#[tokio::test]
async fn root_operates_another_users_chain_and_does_not_start_it() -> anyhow::Result<()> {
    isolation::run(async || {
        let shell = Shell::without_docker()?;
        fs::set_permissions(shell.home.path(), fs::Permissions::from_mode(0o777))?;
        let up = format!("setpriv --reuid 65534 --regid 65534 --clear-groups ./{UP} --nodes 1");
        shell
            .run(&format!(
                "cp \"$(command -v axolotl)\" .; {up}; axolotl scale 1; axolotl down"
            ))
            .await?;
        shell.says(1, UP, "belongs to another user").await?;
        ensure!(shell.run("find .axolotl -user root").await?.is_empty());
        shell.run(&up).await.map(drop)
    })
    .await
}
