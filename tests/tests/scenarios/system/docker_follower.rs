//! The Compose recipe of docs/followers.md, typed as it stands, against a chain of containers that
//! demands a token and has a private CA.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use alloy_primitives::{Address, U256};
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_service::http_client;
use axolotl_tests::{
    DockerCluster, binaries,
    cluster::{CALL, START},
    docker::{self, COMPOSE_NODES, run},
    document,
    ports::free_port,
    settings::http_status,
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

/// The token that the chain demands.
const UPSTREAM_TOKEN: &str = "token-of-the-private-chain";
const RECIPIENT: Address = Address::repeat_byte(0x5e);

/// A member's directory with the follower's Compose project, which is removed on drop.
struct Member {
    directory: TempDir,
    /// Keeps the project's names and ports apart from those of other tests.
    variables: Vec<(&'static str, String)>,
    rpc_port: u16,
}

impl Member {
    fn new() -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        fs::copy(
            binaries::repository().join("docker-compose.follower.yml"),
            directory.path().join("docker-compose.yml"),
        )?;

        let rpc_port = free_port()?;
        let project = format!("axt{}-member", std::process::id());
        Ok(Self {
            directory,
            variables: vec![
                ("COMPOSE_PROJECT_NAME", project),
                ("DOCKER_IMAGE", docker::node_image()),
                ("RPC_PORT", rpc_port.to_string()),
                ("HTTP_PORT", free_port()?.to_string()),
            ],
            rpc_port,
        })
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Writes a file that only its owner can read, and thus not the user of a container.
    fn write_secret(&self, name: &str, text: &str) -> anyhow::Result<String> {
        let path = self.path().join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        Ok(path.display().to_string())
    }

    fn shell(&self, script: &str) -> std::process::Command {
        // The tests have Compose as a program, not as a plugin.
        let script = script.replace("docker compose", "docker-compose");
        let mut shell = std::process::Command::new("sh");
        shell
            .args(["-ec", &script])
            .current_dir(self.path())
            .envs(self.variables.iter().cloned());
        shell
    }

    async fn run(&self, script: &str) -> anyhow::Result<String> {
        run(&mut self.shell(script).into()).await
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.rpc_port)
    }

    async fn status_with(&self, token: Option<&str>) -> anyhow::Result<u16> {
        let http = http_client::builder().no_proxy().timeout(CALL).build()?;
        http_status(&http, &self.url(), token).await
    }

    /// Waits until Docker's health check has this verdict.
    async fn wait_until(&self, verdict: &str) -> anyhow::Result<()> {
        let container = self.run("docker compose ps -q follower").await?;
        let inspect = ["inspect", "--format={{json .State.Health}}", &container];
        wait::until(&format!("a {verdict} follower"), START, async || {
            let health: Value = serde_json::from_str(&docker::docker(&inspect).await?)?;
            ensure!(health["Status"] == verdict, "{health}");
            Ok(())
        })
        .await
    }

    /// Sends one wei to [`RECIPIENT`] through the follower, and waits for the receipt.
    async fn send(&self) -> anyhow::Result<()> {
        let mut send = Command::new(binaries::axolotl()?);
        send.args(["send", "--rpc", &self.url(), "--dev", "0"])
            .args(["--rpc-token-file", "client_token"])
            .args([&RECIPIENT.to_string(), "1wei"])
            .current_dir(self.path());
        run(&mut send).await.map(drop)
    }

    /// Returns the balance of [`RECIPIENT`] at the follower.
    async fn received(&self, token: &str) -> anyhow::Result<U256> {
        let url = format!("http://default:{token}@127.0.0.1:{}", self.rpc_port);
        Ok(JsonRpcClient::new(&url, CALL)?.balance(RECIPIENT).await?)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let script = "docker compose logs --tail 40; docker compose down --volumes";
        if let Ok(output) = self.shell(script).output() {
            println!("{}", String::from_utf8_lossy(&output.stdout));
        }
    }
}

/// Starts a chain whose gateway demands [`UPSTREAM_TOKEN`], and gives the member `token` and
/// `ca.pem`. Returns the genesis hash.
async fn start_private_chain(chain: &mut DockerCluster, member: &Member) -> anyhow::Result<String> {
    let issued = rcgen::generate_simple_self_signed([chain.container("gateway")])?;
    for (setting, name, text) in [
        ("RPC_TOKEN_FILE", "token", UPSTREAM_TOKEN),
        ("TLS_CERT_FILE", "ca.pem", &issued.cert.pem()),
        (
            "TLS_KEY_FILE",
            "key.pem",
            &issued.signing_key.serialize_pem(),
        ),
    ] {
        chain.set(setting, &member.write_secret(name, text)?);
    }

    chain.up(&[]).await?;
    let status = chain.wait_healthy(COMPOSE_NODES.into(), START).await?;
    let genesis_hash = status.genesis_hash.context("no genesis")?;
    Ok(genesis_hash.to_string())
}

/// Follows the manual, with this chain in place of its example.
async fn follow_the_manual(
    member: &Member,
    chain: &DockerCluster,
    genesis_hash: &str,
) -> anyhow::Result<()> {
    // The chain publishes its gateway on loopback only, which another container cannot reach.
    let network = json!({ "name": chain.container("net"), "external": true });
    fs::write(
        member.path().join("docker-compose.override.yml"),
        json!({ "networks": { "default": network } }).to_string(),
    )?;

    let manual = fs::read_to_string(binaries::repository().join("docs/followers.md"))?;
    let mut steps = document::steps(&manual).into_iter();
    let recipe = steps
        .find(|step| step.mark.as_deref() == Some("compose"))
        .context("the manual has no Compose recipe")?
        .text
        .replace("rpc.acme.example", &chain.container("gateway"))
        .replace("0x9a68…", genesis_hash);
    member.run(&recipe).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_compose_follower_serves_a_private_chain_to_its_clients_across_a_restart()
-> anyhow::Result<()> {
    // The member is dropped first, because its container keeps the chain's network in use.
    let mut chain = DockerCluster::prepare(&[]).await?;
    let member = Member::new()?;
    let genesis_hash = start_private_chain(&mut chain, &member).await?;
    follow_the_manual(&member, &chain, &genesis_hash).await?;

    member.wait_until("healthy").await?;
    let token = member.run("cat client_token").await?;
    assert_eq!(member.status_with(None).await?, 401);
    assert_eq!(member.status_with(Some(UPSTREAM_TOKEN)).await?, 401);
    member.send().await?;

    // With the gateway down, a new container can have the transfer only from its volume.
    chain.stop(&["gateway"]).await?;
    member.run("docker compose down").await?;
    member.run("docker compose up -d").await?;
    member.wait_until("unhealthy").await?;
    assert_eq!(member.received(&token).await?, U256::from(1));

    chain.do_to(&["start"], "gateway").await?;
    member.wait_until("healthy").await?;
    member.send().await?;
    assert_eq!(member.received(&token).await?, U256::from(2));

    member
        .run("openssl rand -hex 32 > client_token; docker compose up -d")
        .await?;
    wait::until("the old token to be refused", START, async || {
        let status = member.status_with(Some(&token)).await?;
        ensure!(status == 401, "HTTP {status}");
        Ok(())
    })
    .await?;
    member.send().await?;

    drop(member);
    chain.finish().await
}

#[tokio::test]
async fn without_a_token_for_clients_or_a_genesis_hash_no_follower_starts() -> anyhow::Result<()> {
    docker::images().await?;
    let member = Member::new()?;

    member.write_secret(".env", "FOLLOW=http://127.0.0.1:1\n")?;
    let refusal = member.run("docker compose up -d").await.unwrap_err();
    assert!(refusal.to_string().contains("RPC_TOKEN_FILE"), "{refusal}");

    member.write_secret("client_token", UPSTREAM_TOKEN)?;
    member
        .run("echo RPC_TOKEN_FILE=./client_token >> .env")
        .await?;
    assert!(member.run("docker compose up -d").await.is_err());
    let log = member.run("docker compose logs follower-settings").await?;
    assert!(log.contains("FOLLOW needs GENESIS_HASH"), "{log}");
    assert_eq!(member.run("docker compose ps -q follower").await?, "");
    Ok(())
}
