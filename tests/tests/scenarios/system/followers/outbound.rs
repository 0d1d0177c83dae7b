//! `OUTBOUND_PROXY` for a follower, a gateway's old node and the importer.
//!
//! Each is given a URL at which nothing listens, so only the proxy can lead it to its server.

use std::{fs, io, process::Output, sync::Arc};

use anyhow::{Context, ensure};
use axolotl_tests::{
    Cluster, Options, Timers, binaries,
    cluster::START,
    files,
    followers::{Credentials, Follower},
    ports::free_port,
};
use axum::{Json, Router, routing::post};
use parking_lot::Mutex;
use reqwest::Url;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    process::Command,
    task::JoinSet,
    time::timeout,
};

use super::{access::follower_of, start_chain, start_tls_gateway};

const PASSWORD: &str = "open%2Fsesame";
const WRONG_PASSWORD: &str = "wrong-sesame";
/// `ann:open/sesame` in Base64.
const CREDENTIALS: &str = "YW5uOm9wZW4vc2VzYW1l";
/// Height of the old node's head.
const OLD_HEAD: u64 = 700;

/// A proxy that requires a password, and leads every request to one port of this machine.
struct ForwardProxy {
    port: u16,
    /// The first line of each connection.
    requests: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl ForwardProxy {
    async fn start(target: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let requests = Arc::default();

        let mut task = JoinSet::new();
        let seen = Arc::clone(&requests);
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, target, Arc::clone(&seen)));
            }
        });

        Ok(Self {
            port,
            requests,
            _task: task,
        })
    }

    fn url(&self, password: &str) -> String {
        format!("http://ann:{password}@127.0.0.1:{}", self.port)
    }

    /// Returns how errors begin that blame it.
    fn blamed(&self) -> String {
        format!("the proxy http://127.0.0.1:{} failed", self.port)
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }
}

async fn relay(client: TcpStream, target: u16, seen: Arc<Mutex<Vec<String>>>) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if client.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    seen.lock().extend(head.lines().next().map(str::to_owned));

    // Like Squid's, the error page repeats the request. The rest is read, or closing would reset the connection.
    if !head.contains(CREDENTIALS) {
        let refusal = format!(
            "HTTP/1.1 407 Refused\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{head}",
            head.len()
        );
        client.write_all(refusal.as_bytes()).await?;
        return tokio::io::copy(&mut client, &mut tokio::io::sink())
            .await
            .map(drop);
    }

    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
    if head.starts_with("CONNECT") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    } else {
        server.write_all(head.as_bytes()).await?;
    }
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

fn closed_url(scheme: &str) -> anyhow::Result<String> {
    Ok(format!("{scheme}://127.0.0.1:{}", free_port()?))
}

fn port_of(url: &str) -> anyhow::Result<u16> {
    Url::parse(url)?.port().context("no port")
}

/// Returns the hash of an old block. That of the head is the parent that [`files::set_origin`] names.
fn old_hash(height: u64) -> String {
    let last = (OLD_HEAD - height) ^ 0x0101;
    format!("0x{}{last:04x}", "01".repeat(30))
}

/// Answers as a geth with one account.
async fn answer_as_old_node(Json(calls): Json<Value>) -> Json<Value> {
    const ROOT: &str = "0xa26dfbe0d7b0646dc6d8140826cf3a144d17880288696edea93449d141b1ac5c";
    const OWNER: &str = "0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266";

    let block = |tag: &Value| {
        let number = tag.as_str().and_then(|tag| tag.strip_prefix("0x"));
        let number = number.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let height = Some(number.unwrap_or(OLD_HEAD)).filter(|height| *height <= OLD_HEAD)?;
        Some(json!({
            "number": format!("{height:#x}"),
            "hash": old_hash(height),
            "parentHash": old_hash(height.saturating_sub(1)),
            "stateRoot": ROOT,
            "timestamp": format!("{:#x}", 1_700_000_000 + height),
            "miner": format!("0x{}", "00".repeat(20)),
            "transactions": [],
        }))
    };
    let answer = |call: &Value| {
        let account = json!({ "balance": "1000000000000000000000", "nonce": 0 });
        let result = match call["method"].as_str() {
            Some("eth_chainId") => json!("0x10f7"),
            Some("eth_syncing") => json!(false),
            Some("eth_blockNumber") => json!(format!("{OLD_HEAD:#x}")),
            Some("eth_getBlockByNumber") => json!(block(&call["params"][0])),
            Some("debug_accountRange") => json!({ "root": ROOT, "accounts": { OWNER: account } }),
            _ => {
                let error = json!({ "code": -32601, "message": "no such method" });
                return json!({ "jsonrpc": "2.0", "id": call["id"], "error": error });
            }
        };
        json!({ "jsonrpc": "2.0", "id": call["id"], "result": result })
    };

    Json(match calls.as_array() {
        Some(batch) => batch.iter().map(answer).collect(),
        None => answer(&calls),
    })
}

/// Starts an old node, and a proxy that leads to it.
async fn proxy_to_old_node() -> anyhow::Result<ForwardProxy> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let routes = Router::new().route("/", post(answer_as_old_node));
    tokio::spawn(async move { axum::serve(listener, routes).await });

    ForwardProxy::start(port).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_tunnels_to_an_https_upstream_and_blames_a_proxy_that_refuses()
-> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let credentials = Credentials::create(&cluster)?;
    let proxy = ForwardProxy::start(start_tls_gateway(&mut cluster, &credentials).await?).await?;
    let upstream = closed_url("https")?;

    let follower = follower_of(&cluster, &upstream)?
        .with("FOLLOW_CA_FILE", credentials.certificate())
        .with("OUTBOUND_PROXY", proxy.url(WRONG_PASSWORD))
        .started(&mut cluster)?;
    follower.wait_refused(&proxy.blamed()).await?;
    let reason = json!(follower.unready().await?).to_string();
    follower.stop().await?;
    let shown = reason + &cluster.log("follower")?;
    ensure!(!shown.contains("sesame"), "{shown}");

    let follower = follower
        .with("OUTBOUND_PROXY", proxy.url(PASSWORD))
        .started(&mut cluster)?;
    follower.answers_like(&cluster.rpc("node1")?).await?;

    let tunnel = format!("CONNECT 127.0.0.1:{} HTTP/1.1", port_of(&upstream)?);
    let requests = proxy.requests();
    ensure!(requests.iter().all(|line| *line == tunnel), "{requests:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_an_http_upstream_uses_only_outbound_proxy_and_respects_no_proxy()
-> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let node = cluster.rpc("node1")?;
    let proxy = ForwardProxy::start(port_of(node.url())?).await?;
    let upstream = closed_url("http")?;

    let follower = follower_of(&cluster, &upstream)?
        .with("HTTPS_PROXY", proxy.url(PASSWORD))
        .with("HTTP_PROXY", proxy.url(PASSWORD))
        .started(&mut cluster)?;
    follower.wait_refused("set OUTBOUND_PROXY").await?;
    follower.stop().await?;

    let follower = follower_of(&cluster, node.url())?
        .with("OUTBOUND_PROXY", proxy.url(PASSWORD))
        .with("NO_PROXY", "corp.example 127.0.0.0/8")
        .started(&mut cluster)?;
    follower.wait_ready().await?;
    follower.stop().await?;
    ensure!(proxy.requests().is_empty(), "{:?}", proxy.requests());

    let start = |cluster: &mut Cluster, password| -> anyhow::Result<Follower> {
        follower_of(cluster, &upstream)?
            .with("OUTBOUND_PROXY", proxy.url(password))
            .started(cluster)
    };
    let follower = start(&mut cluster, WRONG_PASSWORD)?;
    follower.wait_refused(&proxy.blamed()).await?;
    follower.stop().await?;

    start(&mut cluster, PASSWORD)?.answers_like(&node).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_and_a_follower_call_the_old_node_through_the_proxy_and_nothing_else()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_template(1, Timers::Short, |template| {
        files::set_origin(template, OLD_HEAD + 1);
        template["axolotl"]["development"] = json!(true);
    })
    .await?;
    let proxy = proxy_to_old_node().await?;
    let old_node = closed_url("http")?;

    let mut old_block = async |password| -> anyhow::Result<_> {
        let proxy = proxy.url(password);
        let settings = [("HISTORY_URL", &*old_node), ("OUTBOUND_PROXY", &*proxy)];
        let gateway = cluster.start_gateway_with(free_port()?, &settings).await?;
        Ok(gateway
            .call("eth_getBlockByNumber", json!(["0x7", false]))
            .await)
    };

    let block = old_block(PASSWORD).await??;
    ensure!(block["hash"] == old_hash(7), "{block}");

    let refusal = old_block(WRONG_PASSWORD)
        .await?
        .err()
        .context("it passed")?;
    let refusal = refusal.to_string();
    ensure!(refusal.contains(&proxy.blamed()), "{refusal}");
    // That is `ann:` in Base64.
    ensure!(
        !refusal.contains("sesame") && !refusal.contains("YW5uO"),
        "{refusal}"
    );

    let node = cluster
        .rpc("node1")?
        .url()
        .replace("127.0.0.1", "localhost");
    let follower = follower_of(&cluster, &node)?
        .with("HISTORY_URL", &old_node)
        .with("OUTBOUND_PROXY", proxy.url(PASSWORD))
        .with("NO_PROXY", "localhost")
        .started(&mut cluster)?;
    follower.wait_ready().await?;
    let at_follower = follower
        .client()
        .call("eth_getBlockByNumber", json!(["0x7", false]))
        .await?;
    ensure!(at_follower == block, "{at_follower}");

    let forwarded = format!("POST {old_node}/ HTTP/1.1");
    let requests = proxy.requests();
    ensure!(
        requests.iter().all(|line| *line == forwarded),
        "{requests:?}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reads_the_old_node_through_the_proxy_and_never_shows_its_password()
-> anyhow::Result<()> {
    let cluster = Cluster::prepare(Options::default())?;
    let proxy = proxy_to_old_node().await?;
    let old_node = closed_url("http")?;
    let config = json!({ "chainId": 4343, "londonBlock": 0, "clique": { "period": 1 } });
    let genesis = json!({ "config": config, "gasLimit": "0x1000000", "alloc": {} });
    fs::write(cluster.home().join("old.json"), genesis.to_string())?;

    let import = async |proxy: &str| -> anyhow::Result<Output> {
        let mut command = Command::new(binaries::axolotl()?);
        command
            .args(["genesis", "import", "old.json", "--out", "new.json"])
            .args(["--from-rpc", &old_node, "--outbound-proxy", proxy])
            .env_clear()
            .env("HOME", cluster.home())
            .current_dir(cluster.home())
            .kill_on_drop(true);
        Ok(timeout(START, command.output()).await??)
    };

    for (password, cause) in [
        (WRONG_PASSWORD, proxy.blamed()),
        ("open/sesame", "percent-encode".to_owned()),
    ] {
        let said = String::from_utf8(import(&proxy.url(password)).await?.stderr)?;
        ensure!(said.contains(&cause), "{said}");
        ensure!(
            !said.contains("sesame") && !said.contains("YW5uO"),
            "{said}"
        );
    }

    let output = import(&proxy.url(PASSWORD)).await?;
    ensure!(output.status.success(), "{output:?}");
    let template: Value = serde_json::from_slice(&fs::read(cluster.home().join("new.json"))?)?;
    ensure!(template["parentHash"] == old_hash(OLD_HEAD), "{template}");
    cluster.finish().await
}
