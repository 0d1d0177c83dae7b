//! A reader of all traffic of a cluster, or of its logs, learns no secret of it.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{Problem, TokenIssued};
use axolotl_tests::{
    Cluster, Options, binaries,
    capture::{Capture, Traffic},
    cluster::START,
    machines::Machines,
    processes, wait,
};
use tokio::process::Command;

/// Files that hold secrets in one line; every cluster has them.
const FILES: [&str; 4] = ["authority_key", "admin_token", "join_token", "node.key"];
/// Longest of such a line, bytes.
const MAX_LINE: u64 = 200;

/// Secrets in the files below a directory: 32 bytes as hexadecimal digits, in a line of its own or in a token, in a file
/// that others may not read.
fn secrets(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    // Nodes make and remove files meanwhile.
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        let Ok(about) = fs::symlink_metadata(&path) else {
            continue;
        };
        let is_private = about.permissions().mode() & 0o077 == 0;
        if about.is_dir() {
            found.extend(secrets(&path));
        } else if about.is_file() && is_private && about.len() < MAX_LINE {
            let line = fs::read_to_string(&path).unwrap_or_default();
            // A token's secret stands between its id and the hash of the registry's CA.
            let mut parts = line.trim().split('.');
            let first = parts.next().unwrap_or_default();
            let digits = parts.next().unwrap_or(first);
            match hex::decode(digits) {
                Ok(secret) if secret.len() == 32 => found.push((path, secret)),
                _ => {}
            }
        }
    }
    found
}

/// None of these secrets was sent, neither as bytes nor as digits.
fn none_sent(traffic: &Traffic, found: &[(PathBuf, Vec<u8>)]) -> anyhow::Result<()> {
    println!(
        "{} secrets, {} bytes of traffic",
        found.len(),
        traffic.len()
    );
    for (path, secret) in found {
        let digits = hex::encode(secret);
        for form in [
            &secret[..],
            digits.as_bytes(),
            digits.to_uppercase().as_bytes(),
        ] {
            ensure!(
                !traffic.holds(form),
                "the secret in {} was sent",
                path.display()
            );
        }
    }
    Ok(())
}

/// No log of the cluster has one of these secrets.
fn none_logged(cluster: &Cluster, found: &[(PathBuf, Vec<u8>)]) -> anyhow::Result<()> {
    let logs = processes::logs_under(cluster.home());
    ensure!(logs.len() > 4, "one of each node: {logs:?}");
    for log in logs {
        let text = fs::read_to_string(&log)?.to_lowercase();
        for (path, secret) in found {
            ensure!(
                !text.contains(&hex::encode(secret)),
                "{} has the secret in {}",
                log.display(),
                path.display()
            );
        }
    }
    Ok(())
}

/// Each of these tokens was proven, by its id.
fn were_proven(traffic: &Traffic, ids: &[&str]) -> anyhow::Result<()> {
    for id in ids {
        let proof = format!("x-axolotl-token: {id}.");
        ensure!(traffic.holds(proof.as_bytes()), "no proof of {id} was seen");
    }
    Ok(())
}

fn id_of(token: &str) -> anyhow::Result<&str> {
    let (id, _) = token
        .split_once('.')
        .context("a token begins with its id")?;
    Ok(id)
}

/// Runs `axolotl registry tokens`, as an operator does; returns what it prints.
async fn tokens(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<String> {
    let port = cluster.ports().registry.to_string();
    let mut command = Command::new(binaries::axolotl()?);
    command.args(["registry", "tokens"]).args(arguments);
    command.args(["--port", &port, "--data-dir"]);
    let output = command.arg(cluster.registry_data()).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{arguments:?}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Starts a node with this token, which the registry must refuse; returns the token's file once the node waits.
async fn refused(cluster: &mut Cluster, label: &str, token: &str) -> anyhow::Result<PathBuf> {
    let file = cluster.home().join(format!("{label}.token"));
    fs::write(&file, token)?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    let mut node = cluster.hand(label)?;
    let path = file.display().to_string();
    node.env.push(("JOIN_TOKEN_FILE".to_owned(), path));
    cluster.start_hand(&node)?;
    let http = axolotl_service::http_client::builder().no_proxy().build()?;
    let url = format!("http://127.0.0.1:{}/readyz", node.http);
    wait::until("the registry's refusal", START, async || {
        let why: Problem = http.get(&url).send().await?.json().await?;
        ensure!(why.code == "awaiting_genesis", "{why:?}");
        Ok(())
    })
    .await?;
    Ok(file)
}

/// Waits until so many nodes are healthy.
async fn wait_nodes(cluster: &Cluster, count: usize) -> anyhow::Result<()> {
    wait::until(&format!("{count} nodes"), START, async || {
        let nodes = cluster.discover().await?.nodes;
        ensure!(nodes.len() == count, "{nodes:?}");
        Ok(())
    })
    .await
}

/// The join token is replaced, and a validator's token revoked, while the chain runs. Nodes that have the old ones
/// wait, and join once their files hold the new one.
async fn replace_tokens(cluster: &mut Cluster) -> anyhow::Result<()> {
    let join_token = cluster.registry_data().join("join_token");
    let capture = Capture::start()?;
    let known = cluster.status().await?.nodes.len();
    let old = fs::read_to_string(&join_token)?;
    let revoked = tokens(cluster, &["create"]).await?;
    tokens(cluster, &["revoke", id_of(&revoked)?]).await?;
    tokens(cluster, &["rotate"]).await?;
    let new = fs::read_to_string(&join_token)?;
    ensure!(
        id_of(&new)? != id_of(&old)?,
        "the join token is the old one"
    );

    let files = [
        refused(cluster, "late", &old).await?,
        refused(cluster, "revoked", &revoked).await?,
    ];
    let now = cluster.status().await?.nodes;
    ensure!(now.len() == known, "{:?}", now.keys());
    // Before the files change: a token that is replaced must not have been sent either.
    let mut found = secrets(cluster.home());
    for file in &files {
        let is_known = found.iter().any(|(path, _)| path == file);
        ensure!(is_known, "no secret in {}", file.display());
        fs::write(file, &new)?;
    }
    wait_nodes(cluster, known + files.len()).await?;

    let _: TokenIssued = cluster.post("/tokens", &serde_json::json!({})).await?;
    let traffic = capture.stop()?;
    // An operator's call over the network carries the admin token. That it is found shows that the search finds what was sent.
    let admin = cluster.admin_token()?;
    ensure!(
        traffic.holds(admin.as_bytes()),
        "no operator's call was seen"
    );
    found.retain(|(path, _)| !path.ends_with("admin_token"));
    none_sent(&traffic, &found)?;
    were_proven(&traffic, &[id_of(&old)?, id_of(&revoked)?, id_of(&new)?])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_traffic_of_a_cluster_holds_none_of_its_secrets() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let capture = Capture::start()?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;

    // A node with the join token, and one that comes back with that of its instance.
    let guest = cluster.hand("guest")?;
    cluster.start_hand(&guest)?;
    wait_nodes(&cluster, 5).await?;
    cluster.crash("node2").await?;

    let traffic = capture.stop()?;
    let found = secrets(cluster.home());
    for name in FILES {
        let is_known = found.iter().any(|(path, _)| path.ends_with(name));
        ensure!(is_known, "no {name} below {}", cluster.home().display());
    }
    none_sent(&traffic, &found)?;
    // The capture saw what proves them: the guest's token and that of each instance by its id.
    let token = fs::read_to_string(cluster.registry_data().join("join_token"))?;
    let ids = [
        id_of(&token)?,
        "instance-node1",
        "instance-node2",
        "instance-node3",
        "instance-node4",
    ];
    were_proven(&traffic, &ids)?;

    replace_tokens(&mut cluster).await?;
    none_logged(&cluster, &secrets(cluster.home()))?;
    cluster.finish().await
}

/// What runs on machine 9. `registry.example` is a name that its certificate has.
const REGISTRY: &str = "TLS_PORT=9443 REGISTRY_HOSTS=registry.example RUNTIME=none GENESIS_NODES=1 MIN_NODES=1 \
axolotl registry serve";
/// What runs on machines 1 and 3.
const NODE: &str = "scp 10.0.0.9:registry-data/join_token .
NODE_ID=node$K BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.$K REGISTRY_URL=https://10.0.0.9:9443 \
JOIN_TOKEN_FILE=join_token TLS_CERT_FILE=cert.pem TLS_KEY_FILE=key.pem axolotl node";
/// What runs on machine 4, whose token names another CA.
const STRANGER: &str = "scp 10.0.0.9:registry-data/join_token .
sed -i 's/0$/1/; t; s/.$/0/' join_token
REGISTRY_URL=https://10.0.0.9:9443 JOIN_TOKEN_FILE=join_token axolotl node";
/// What runs on machine 2.
const GATEWAY: &str = "scp 10.0.0.9:registry-data/ca.pem .
cat cert.pem ca.pem >trusted.pem
BIND_ADDR=0.0.0.0 REGISTRY_URL=https://10.0.0.9:9443 CA_FILE=trusted.pem \
TLS_CERT_FILE=cert.pem TLS_KEY_FILE=key.pem axolotl gateway";
/// What an operator with the admin token does on machine 2.
const OPERATE: &str = "scp 10.0.0.9:registry-data/admin_token .
curl -sSf --cacert ca.pem --resolve registry.example:9443:10.0.0.9 -H 'content-type: application/json' \
-H @<(printf 'Authorization: Bearer %s' \"$(cat admin_token)\") -d '{}' https://registry.example:9443/tokens";
/// What a user does on machine 9, through the gateway.
const PAY: &str = "SSL_CERT_FILE=cert.pem axolotl send --rpc https://10.0.0.2:8545 --dev 0 \
0x000000000000000000000000000000000000dEaD 1ether";

/// Registry, nodes, gateway, operator and user, each on another machine.
#[tokio::test(flavor = "multi_thread")]
async fn over_tls_nothing_between_machines_can_be_read() -> anyhow::Result<()> {
    let numbers = [1, 2, 3, 4, 9];
    let mut machines = Machines::connect(&numbers).await?;
    let names = numbers.map(|number| format!("10.0.0.{number}"));
    let made = rcgen::generate_simple_self_signed(names)?;
    for number in numbers {
        let home = machines.home_of(number);
        fs::write(home.join("cert.pem"), made.cert.pem())?;
        fs::write(home.join("key.pem"), made.signing_key.serialize_pem())?;
    }

    let capture = machines.capture()?;
    machines.start(9, REGISTRY)?;
    let is_up = "test -s registry-data/join_token && axolotl registry health";
    machines.until(9, is_up, START).await?;
    machines.start(1, NODE)?;
    let approve = "axolotl nodes approve node1 --no-wait";
    machines.until(9, approve, START).await?;
    machines.start(3, &format!("export ROLE=observer\n{NODE}"))?;
    machines.start(2, GATEWAY)?;
    machines.start(4, STRANGER)?;
    machines.until(3, "axolotl health --ready", START).await?;
    machines.until(9, PAY, START).await?;
    machines.run(2, OPERATE).await?;
    let refuses = "curl -s http://127.0.0.1:8080/readyz | grep 'a CA that is not trusted here'";
    machines.until(4, refuses, START).await?;
    let traffic = capture.stop()?;

    let homes = numbers.map(|number| machines.home_of(number));
    let found: Vec<_> = homes.iter().flat_map(|home| secrets(home)).collect();
    for name in FILES {
        let is_known = found.iter().any(|(path, _)| path.ends_with(name));
        ensure!(is_known, "no {name} on any machine");
    }
    none_sent(&traffic, &found)?;
    for text in ["HTTP/1.1", "jsonrpc", "peer_id", "x-axolotl"] {
        ensure!(!traffic.holds(text.as_bytes()), "{text} can be read");
    }

    // A plain call shows that the search finds what was sent.
    let capture = machines.capture()?;
    let status = "curl -sSf http://10.0.0.1:8080/status";
    machines.run(9, status).await?;
    ensure!(capture.stop()?.holds(b"HTTP/1.1"), "no plain call was seen");
    machines.finish().await
}
