//! Name servers that fall silent, on the loopback of a private network namespace.

use std::{fs, net::Ipv4Addr};

use anyhow::ensure;
use axolotl_tests::{Cluster, binaries, cluster::START, docker::run, isolation, wait};
use tokio::{net::UdpSocket, process::Command};

/// Answers each query for an IPv4 address with 127.0.0.1, and any other with no record (RFC 1035, section 4.1).
async fn answer(socket: &UdpSocket) -> anyhow::Result<()> {
    let mut query = [0; 512];
    loop {
        let (_, client) = socket.recv_from(&mut query).await?;
        let name_end = 12 + query[12..].iter().take_while(|byte| **byte != 0).count();
        let wants_ipv4 = query[name_end + 2] == 1;
        let mut reply = query[..name_end + 5].to_vec();
        reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, wants_ipv4.into(), 0, 0, 0, 0]);
        if wants_ipv4 {
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            reply.extend(Ipv4Addr::LOCALHOST.octets());
        }
        socket.send_to(&reply, client).await?;
    }
}

#[tokio::test]
async fn a_silent_name_server_is_skipped_and_a_failed_lookup_is_reported() -> anyhow::Result<()> {
    isolation::run(async || {
        let mut cluster = Cluster::start(1).await?;
        let file = cluster.home().join("resolv.conf");
        fs::write(&file, "nameserver 127.0.0.2\nnameserver 127.0.0.3\n")?;
        run(Command::new("mount")
            .arg("--bind")
            .arg(file)
            .arg("/etc/resolv.conf"))
        .await?;
        let (_first, second) = (
            UdpSocket::bind("127.0.0.2:53").await?,
            UdpSocket::bind("127.0.0.3:53").await?,
        );

        let url = cluster
            .registry_url()
            .replace("127.0.0.1", "registry.chain.internal");
        let mut status = Command::new(binaries::axolotl()?);
        status.args(["status", "--timeout", "4s", "--registry", &url]);
        let mut node = Command::new(binaries::axolotl()?);
        node.arg("node")
            .current_dir(cluster.home())
            .envs([("NODE_ID", "far"), ("REGISTRY_URL", &url)]);
        node.env(
            "JOIN_TOKEN_FILE",
            cluster.registry_data().join("join_token"),
        );
        let _node = node
            .stderr(fs::File::create(cluster.home().join("far.log"))?)
            .spawn()?;
        let reports = async |cluster: &Cluster| {
            wait::until("heartbeats by name", START, async || {
                let status: serde_json::Value = cluster.get("/status").await?;
                ensure!(status["nodes"]["far"]["is_healthy"] == true);
                Ok(())
            })
            .await
        };

        let cause = "DNS lookup of registry.chain.internal";
        let said = String::from_utf8(status.output().await?.stderr)?;
        ensure!(said.contains(cause), "{said}");
        wait::until("the cause in the log", START, async || {
            ensure!(fs::read_to_string(cluster.home().join("far.log"))?.contains(cause));
            Ok(())
        })
        .await?;
        tokio::select! {
            failed = answer(&second) => failed?,
            served = async { run(&mut status).await?; reports(&cluster).await } => served?,
        }
        // Both are silent again, and the node needs a new connection.
        cluster.kill_registry().await?;
        cluster.start_registry()?;
        reports(&cluster).await
    })
    .await
}
