//! Named JSON-RPC tokens at a node and its gateway, while their file changes.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_service::{basic_auth, http_client};
use axolotl_tests::{
    cluster::{CALL, START},
    settings::http_status,
    wait,
};
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async,
    tungstenite::{Error, Message, client::IntoClientRequest},
};

use super::Machine;

const ADMIN: &str = "secret-of-the-admin";
const NEXT: &str = "the-admins-next-secret";
const SHOP: &str = "secret-of-the-shop";
const AUDIT: &str = "secret-of-the-audit";

type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

fn call(method: &str, params: &[&str]) -> Value {
    json!({ "jsonrpc": "2.0", "id": method, "method": method, "params": params })
}

async fn connect(url: &str, token: &str) -> anyhow::Result<Socket> {
    let mut request = url.replace("http:", "ws:").into_client_request()?;
    request
        .headers_mut()
        .insert("authorization", format!("Bearer {token}").parse()?);
    Ok(Box::pin(connect_async(request)).await?.0)
}

async fn receive(socket: &mut Socket) -> anyhow::Result<Message> {
    Ok(socket.next().await.context("no close frame")??)
}

/// Returns whether a call has a result.
async fn succeeds(socket: &mut Socket, method: &str, params: &[&str]) -> anyhow::Result<bool> {
    socket
        .send(Message::text(call(method, params).to_string()))
        .await?;
    loop {
        if let Message::Text(text) = timeout(CALL, receive(socket)).await?? {
            return Ok(serde_json::from_str::<Value>(text.as_str())?
                .get("result")
                .is_some());
        }
    }
}

async fn close_code(socket: &mut Socket) -> anyhow::Result<u16> {
    loop {
        if let Message::Close(frame) = receive(socket).await? {
            return Ok(frame.context("no close code")?.code.into());
        }
    }
}

async fn until_status(
    http: &reqwest::Client,
    urls: &[String],
    token: &str,
    expected: u16,
) -> anyhow::Result<()> {
    for url in urls {
        wait::until("the edit to apply", START, async || {
            let status = http_status(http, url, Some(token)).await?;
            ensure!(status == expected, "{url}: {status}, not {expected}");
            Ok(())
        })
        .await?;
        ensure!(http_status(http, url, None).await? == 401, "{url} is open");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn named_tokens_are_limited_counted_and_revoked_without_a_restart() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.variables = vec![("RPC_TOKEN_FILE".to_owned(), "tokens".to_owned())];
    let file = machine.cluster.home().join("tokens");
    fs::write(&file, format!("admin {ADMIN} *\nshop {SHOP}\n"))?;
    let said = machine.refuses("config check", "line 2").await?;
    ensure!(!said.contains(SHOP), "{said}");

    let limited = format!("shop\t{SHOP}\teth_chainId,eth_subscribe\r\naudit {AUDIT} eth_");
    fs::write(
        &file,
        format!("\u{feff}# Partners\r\n{limited}\r\n\r\nadmin {ADMIN} *\r\n"),
    )?;
    machine.type_in("up --detach --nodes 1").await?;
    machine.type_in("block").await?;
    let http = http_client::builder().no_proxy().timeout(CALL).build()?;
    let ports = machine.cluster.ports();
    let [gateway, node, node_http] =
        [ports.registry + 1, ports.rpc, ports.http].map(|port| format!("http://127.0.0.1:{port}"));

    let (mut ending, mut staying) = (Vec::new(), Vec::new());
    for (url, metrics) in [(&gateway, &gateway), (&node, &node_http)] {
        // The gateway answers `eth_accounts` itself.
        let batch = ["eth_chainId", "net_version", "eth_accounts"].map(|method| call(method, &[]));
        let request = http.post(url).bearer_auth(SHOP).json(&batch);
        let answers: Vec<Value> = request.send().await?.json().await?;
        let is_denied = |answer: &Value| answer["error"]["data"]["reason"] == "method_not_allowed";
        let denied: Vec<bool> = answers.iter().map(is_denied).collect();
        ensure!(denied == [false, true, true], "{url}: {answers:?}");
        let series = r#"axolotl_rpc_token_calls_total{token="shop",outcome="denied"} 2"#;
        wait::until("the count of denied calls", START, async || {
            let text = http
                .get(format!("{metrics}/metrics"))
                .send()
                .await?
                .text()
                .await?;
            ensure!(text.contains(series), "{text}");
            Ok(())
        })
        .await?;

        let mut subscribed = connect(url, AUDIT).await?;
        ensure!(succeeds(&mut subscribed, "eth_subscribe", &["newHeads"]).await?);
        ending.push(subscribed);
        ending.push(connect(url, SHOP).await?);
        staying.push(connect(url, AUDIT).await?);
    }
    let faucet = http.post(format!("{gateway}/faucet")).bearer_auth(SHOP);
    let status = faucet.send().await?.status().as_u16();
    ensure!(status == 403, "the faucet answers {status}");

    let draft = file.with_extension("new");
    fs::write(&draft, format!("admin {ADMIN} *\naudit {AUDIT} net_\n"))?;
    fs::rename(&draft, &file)?;
    for socket in &mut ending {
        let code = timeout(START, close_code(socket)).await??;
        ensure!(code == 1008, "closed with {code}");
    }
    for socket in &mut staying {
        ensure!(succeeds(socket, "net_version", &[]).await?);
        ensure!(!succeeds(socket, "eth_chainId", &[]).await?);
    }
    drop((ending, staying));
    let urls = [node, gateway];
    until_status(&http, &urls, SHOP, 401).await?;

    fs::remove_file(&file)?;
    until_status(&http, &urls, ADMIN, 401).await?;
    // The gateway must send the new secret too.
    fs::write(&file, NEXT)?;
    until_status(&http, &urls, NEXT, 200).await?;
    machine.type_in("down --wipe --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_as_the_password_of_a_url_and_is_never_printed() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    fs::write(
        machine.cluster.home().join("tokens"),
        format!("admin {ADMIN} *\nshop {SHOP} eth_\n"),
    )?;
    machine.variables = [("RPC_TOKEN_FILE", "tokens"), ("RUST_LOG", "debug")]
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    machine.type_in("up --detach --nodes 1").await?;
    machine.variables.clear();
    let http = http_client::builder().no_proxy().timeout(CALL).build()?;
    let ports = machine.cluster.ports();
    let at = |secret: &str, port: u16| format!("http://shop:{secret}@127.0.0.1:{port}");
    let authorization = basic_auth::split(&at(SHOP, ports.rpc))
        .1
        .context("no credentials")?;
    for port in [ports.registry + 1, ports.rpc] {
        let batch = ["eth_chainId", "net_version"].map(|method| call(method, &[]));
        let post = |secret| http.post(at(secret, port)).json(&batch).send();
        let answers: Value = post(SHOP).await?.json().await?;
        ensure!(answers[0]["result"] == "0x1e61", "{answers}");
        ensure!(
            answers[1]["error"]["data"]["reason"] == "method_not_allowed",
            "{answers}"
        );
        let refused = post(AUDIT).await?;
        let challenges = Vec::from_iter(refused.headers().get_all("www-authenticate"));
        ensure!(
            refused.status() == 401 && challenges == ["Bearer", r#"Basic realm="JSON-RPC""#],
            "{refused:?}"
        );

        let mut request = format!("ws://127.0.0.1:{port}").into_client_request()?;
        request
            .headers_mut()
            .insert("authorization", authorization.clone());
        let mut socket = Box::pin(connect_async(request.clone())).await?.0;
        ensure!(succeeds(&mut socket, "eth_chainId", &[]).await?);
        ensure!(!succeeds(&mut socket, "net_version", &[]).await?);
        request
            .headers_mut()
            .insert("origin", "http://localhost:3000".parse()?);
        let of_page = Box::pin(connect_async(request)).await.map(drop);
        ensure!(
            matches!(&of_page, Err(Error::Http(response)) if response.status() == 401),
            "{of_page:?}"
        );
    }

    let url = at(ADMIN, ports.registry + 1);
    let plain = format!("http://127.0.0.1:{}", ports.registry + 1);
    let mut texts = Vec::new();
    for command in [
        "status --json --gateway",
        "bench --json --rate 5 --duration 1s --websocket --rpc",
    ] {
        texts.push(machine.type_in(&format!("{command} {url}")).await?);
    }
    for (line, reason) in [
        (format!("block 99999 --rpc {url}"), "there is no block"),
        (
            format!("block --rpc {}", url.replace('@', "/@")),
            "percent-encode",
        ),
    ] {
        texts.push(machine.refuses(&line, reason).await?);
    }
    machine.type_in("down").await?;
    texts.push(
        machine
            .refuses(&format!("block --rpc {url}"), "unreachable")
            .await?,
    );
    ensure!(texts.iter().all(|text| text.contains(&plain)), "{texts:#?}");
    texts.extend(logs(&machine)?);
    for secret in [ADMIN, SHOP, AUDIT, authorization.to_str()?] {
        ensure!(
            !texts.iter().any(|text| text.contains(secret)),
            "{secret} was printed"
        );
    }
    machine.type_in("down --wipe --yes").await.map(drop)
}

/// Returns the logs of the gateway and the node.
fn logs(machine: &Machine) -> anyhow::Result<[String; 2]> {
    let read = |path| fs::read_to_string(machine.home.join(path)).context(path);
    Ok([read("gateway.log")?, read("nodes/node1/log/node.log")?])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allow_list_entry_that_matches_no_rpc_method_causes_a_warning() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let file = machine.cluster.home().join("tokens");
    let write = |method| {
        fs::write(
            &file,
            format!("gateway {ADMIN} *\nindexer {SHOP} eth_blockNumber,net_,{method}\n"),
        )
    };
    write("eth_getlogs")?;
    let typo = "lists eth_getlogs in line 2, which matches no method";
    for (scope, name, value, warning) in [
        ("--role gateway", "GATEWAY_TOKEN_FILE", "tokens", typo),
        (
            "--role gateway",
            "GATEWAY_METHODS",
            "net_,eth_get",
            "lists eth_get, ",
        ),
        (
            "--role gateway",
            "GATEWAY_METHODS",
            "personal_sign,eht_",
            "lists eht_, ",
        ),
        ("", "RPC_TOKEN_FILE", "tokens", typo),
    ] {
        machine.variables = vec![(name.to_owned(), value.to_owned())];
        let checked: Value = serde_json::from_str(
            &machine
                .type_in(&format!("config check --json {scope}"))
                .await?,
        )?;
        let warnings = checked["warnings"].to_string();
        ensure!(
            warnings.contains(&format!("{name} {warning}")),
            "{warnings}"
        );
        ensure!(
            warnings.matches("matches no method").count() == 1,
            "{warnings}"
        );
    }
    machine.type_in("up --detach --nodes 1").await?;
    write("eth_cal")?;
    wait::until(
        "a warning from the start and one from the reload",
        START,
        async || {
            for log in logs(&machine)? {
                ensure!(
                    log.contains(typo) && log.contains("lists eth_cal in line 2"),
                    "{log}"
                );
            }
            Ok(())
        },
    )
    .await?;
    machine.type_in("down --wipe --yes").await.map(drop)
}

/// Starts a chain whose node and gateway require different tokens.
async fn chain_with_two_tokens() -> anyhow::Result<Machine> {
    let mut machine = Machine::prepare()?;
    machine.variables = vec![("AXOLOTL_CONFIG".to_owned(), "chain.toml".to_owned())];
    let settings = "rpc_token_file = 'nodes.token'\ngateway_token_file = 'gateway.token'\n";
    for (file, text) in [
        ("chain.toml", settings),
        ("nodes.token", ADMIN),
        ("gateway.token", SHOP),
    ] {
        fs::write(machine.cluster.home().join(file), text)?;
    }
    machine.type_in("up --detach --nodes 1").await?;
    Ok(machine)
}

#[tokio::test(flavor = "multi_thread")]
async fn genesis_verify_sends_the_gateways_token() -> anyhow::Result<()> {
    let machine = chain_with_two_tokens().await?;

    // Only the chain's answer shows that it continues no other.
    machine
        .refuses(
            "genesis verify --history copy --home chain",
            "begins at block 0",
        )
        .await?;

    machine.type_in("down").await?;
    machine.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_asks_for_the_token_of_a_node_that_refuses_the_gateways() -> anyhow::Result<()> {
    let machine = chain_with_two_tokens().await?;

    let ports = machine.cluster.ports();
    let doctor = format!(
        "doctor --without-registry --rpc-token-file gateway.token --rpc-port {} --http-port {} --port {}",
        ports.rpc, ports.http, ports.p2p
    );
    let words = Vec::from_iter(doctor.split(' '));
    let report = String::from_utf8(machine.command(&words)?.output().await?.stdout)?;
    ensure!(report.contains("requires its token"), "{report}");

    machine.type_in("down").await?;
    machine.cluster.finish().await
}
