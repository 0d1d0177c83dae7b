//! Host names that appear late or move to another address, in the `/etc/hosts` of a private mount
//! namespace.

use std::{fs, path::PathBuf};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    Cluster, Options, binaries, checks,
    cluster::{CALL, START},
    docker::run,
    followers::{Follower, genesis_hash},
    isolation,
    ports::free_port,
    wait,
};
use axum::{Router, http::StatusCode};
use tokio::{net::TcpListener, process::Command};

const NAME: &str = "site.chain.test";
/// The address of a site that fails. The working one has the same port on [`NEW_SITE`].
const OLD_SITE: &str = "127.0.0.2";
const NEW_SITE: &str = "127.0.0.1";

/// The file that this test's processes see as `/etc/hosts`.
struct Hosts(PathBuf);

impl Hosts {
    /// Replaces the resolver's files with ones that do not know [`NAME`].
    async fn mount(cluster: &Cluster) -> anyhow::Result<Self> {
        for (name, text) in [
            ("hosts", "127.0.0.1 localhost\n"),
            ("resolv.conf", "nameserver 127.0.0.1\n"),
        ] {
            let file = cluster.home().join(name);
            fs::write(&file, text)?;
            let mut mount = Command::new("mount");
            run(mount.arg("--bind").arg(file).arg(format!("/etc/{name}"))).await?;
        }
        Ok(Self(cluster.home().join("hosts")))
    }

    fn point_at(&self, address: &str) -> anyhow::Result<()> {
        let text = format!("127.0.0.1 localhost\n{address} {NAME}\n");
        Ok(fs::write(&self.0, text)?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn validators_find_each_other_once_their_names_resolve() -> anyhow::Result<()> {
    isolation::run(async || {
        let mut cluster = Cluster::prepare(Options {
            nodes: 2,
            registry_env: vec![("RUNTIME".to_owned(), "none".to_owned())],
        })?;
        let hosts = Hosts::mount(&cluster).await?;
        cluster.restart_registry().await?;

        let mut clients = Vec::new();
        for label in ["node1", "node2"] {
            let mut node = cluster.hand(label)?;
            let settings = [("NODE_ID", label), ("ADVERTISE_ADDR", NAME)];
            node.env
                .extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
            cluster.start_hand(&node)?;
            clients.push(JsonRpcClient::new(&local_url(node.rpc), CALL)?);
        }
        wait::until("the approval of both nodes", START, async || {
            let mut approve = Command::new(binaries::axolotl()?);
            approve.args(["nodes", "approve", "node1", "node2", "--registry"]);
            approve
                .arg(cluster.registry_url())
                .arg("--admin-token-file");
            run(approve.arg(cluster.registry_data().join("admin_token"))).await
        })
        .await?;

        // A node serves calls only after it has started its network.
        for client in &clients {
            let height = wait::until("a node", START, async || Ok(client.block_number().await?));
            ensure!(height.await? == 0, "the nodes have met without their name");
        }
        hosts.point_at(NEW_SITE)?;
        checks::reach(&clients[0], 1).await
    })
    .await
}

fn local_url(port: u16) -> String {
    format!("http://{NEW_SITE}:{port}")
}

/// A chain, and a follower and a gateway that know its JSON-RPC port only by [`NAME`].
struct Clients {
    cluster: Cluster,
    hosts: Hosts,
    node: JsonRpcClient,
    port: u16,
}

impl Clients {
    async fn prepare() -> anyhow::Result<Self> {
        let cluster = Cluster::start(1).await?;
        let hosts = Hosts::mount(&cluster).await?;
        hosts.point_at(OLD_SITE)?;

        let node = cluster.rpc("node1")?;
        let port = node.url().rsplit(':').next().context("no port")?.parse()?;
        Ok(Self {
            cluster,
            hosts,
            node,
            port,
        })
    }

    async fn start_follower(&mut self, label: &str, url: &str) -> anyhow::Result<Follower> {
        Follower::new(&self.cluster, label, &[url])?
            .with("GENESIS_HASH", genesis_hash(&self.node).await?)
            .started(&mut self.cluster)
    }

    /// Starts the follower and the gateway.
    async fn start(&mut self) -> anyhow::Result<(Follower, JsonRpcClient)> {
        let url = format!("http://{NAME}:{}", self.port);
        let follower = self.start_follower("follower", &url).await?;

        let port = free_port()?;
        let settings = [("REGISTRY_URL", ""), ("GATEWAY_NODES", &url)];
        self.cluster.spawn_gateway(port, &settings)?;
        Ok((follower, JsonRpcClient::new(&local_url(port), CALL)?))
    }

    /// Moves the name, and waits until both have a block that the old site cannot have.
    async fn fail_over(&self, follower: &Follower, gateway: &JsonRpcClient) -> anyhow::Result<()> {
        self.hosts.point_at(NEW_SITE)?;
        let height = self.node.block_number().await? + 1;
        checks::reach(gateway, height).await?;
        checks::reach(follower.client(), height).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_a_gateway_leave_a_failing_proxy_when_its_name_moves() -> anyhow::Result<()>
{
    isolation::run(async || {
        let mut clients = Clients::prepare().await?;
        let listener = TcpListener::bind((OLD_SITE, clients.port)).await?;
        let proxy = Router::new().fallback(async |_: String| StatusCode::BAD_GATEWAY);
        tokio::spawn(axum::serve(listener, proxy).into_future());

        let (follower, gateway) = clients.start().await?;
        wait::until("both to meet the proxy", START, async || {
            ensure!(clients.cluster.log("follower")?.contains("HTTP 502"));
            ensure!(clients.cluster.log("gateway")?.contains("node_unreachable"));
            Ok(())
        })
        .await?;

        clients.fail_over(&follower, &gateway).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_a_gateway_leave_a_cut_off_site_when_its_name_moves() -> anyhow::Result<()> {
    isolation::run(async || {
        let mut clients = Clients::prepare().await?;
        let node_url = clients.node.url().to_owned();
        let line = clients.start_follower("line", &node_url).await?;
        let old_site = clients.start_follower("old", line.url()).await?;
        old_site.wait_ready().await?;
        let settings = [
            ("REGISTRY_URL", ""),
            ("GATEWAY_NODES", old_site.url()),
            ("BIND_ADDR", OLD_SITE),
        ];
        clients.cluster.spawn_gateway(clients.port, &settings)?;

        let (follower, gateway) = clients.start().await?;
        follower.wait_ready().await?;
        checks::reach(&gateway, 1).await?;
        line.kill().await?;
        old_site.wait_unready("no_upstream").await?;

        clients.fail_over(&follower, &gateway).await
    })
    .await
}
