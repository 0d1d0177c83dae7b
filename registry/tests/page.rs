//! The files of the dashboard, and the stream that it reads.

use std::collections::BTreeSet;

use crate::support::{Calls, DEADLINE, TestRegistry, beat, key};
use reqwest::{Response, StatusCode, Url, header, redirect::Policy};

async fn registry() -> (tempfile::TempDir, TestRegistry, Calls) {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &["--gateway-port", "18545"]).await;
    let api = registry.api();
    (dir, registry, api)
}

fn header_of(response: &Response, name: header::HeaderName) -> String {
    let value = response.headers().get(&name);
    let value = value.unwrap_or_else(|| panic!("{name} is missing: {response:?}"));
    value.to_str().unwrap().to_owned()
}

/// Returns the quoted texts that follow `before`.
fn quoted_after<'a>(text: &'a str, before: &'a str) -> impl Iterator<Item = String> + 'a {
    let parts = text.split(before).skip(1);
    parts.filter_map(|part| Some(part.split_once('"')?.0.to_owned()))
}

/// Loads a file, and checks the headers that all files have.
async fn load(api: &Calls, path: &str) -> String {
    let get = || api.http.get(format!("{}/{path}", api.url));
    let response = get().send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK, "{path}");
    let kind = match path.rsplit_once('.').map(|(_, ending)| ending) {
        None => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some(other) => panic!("{path}: unexpected {other}"),
    };
    assert_eq!(header_of(&response, header::CONTENT_TYPE), kind, "{path}");
    let nosniff = header_of(&response, header::X_CONTENT_TYPE_OPTIONS);
    assert_eq!(nosniff, "nosniff");
    let referrer = header_of(&response, header::REFERRER_POLICY);
    assert_eq!(referrer, "no-referrer");
    let policy = header_of(&response, header::CONTENT_SECURITY_POLICY);
    assert!(policy.starts_with("default-src 'none';"), "{policy}");
    assert!(!policy.contains("unsafe"), "{policy}");
    let gateway = "connect-src 'self' http://127.0.0.1:18545;";
    assert!(policy.contains(gateway), "{policy}");

    let tag = header_of(&response, header::ETAG);
    let again = get().header(header::IF_NONE_MATCH, &tag);
    let again = again.send().await.unwrap();
    assert_eq!(again.status(), StatusCode::NOT_MODIFIED, "{path}");
    assert_eq!(header_of(&again, header::ETAG), tag);
    let other = get().header(header::IF_NONE_MATCH, "\"another\"");
    assert_eq!(other.send().await.unwrap().status(), StatusCode::OK);
    response.text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_file_that_the_page_names_is_there_and_nothing_runs_inline() {
    let (_dir, registry, api) = registry().await;
    let page = load(&api, "").await + &load(&api, "docs").await;
    for inline in [" style=", "<style", " onclick=", " onload=", "javascript:"] {
        assert!(!page.contains(inline), "{inline} in the page");
    }
    let mut wanted: Vec<String> = quoted_after(&page, "src=\"")
        .chain(quoted_after(&page, "href=\"dashboard"))
        .map(|path| match path.strip_prefix('/') {
            Some(rest) => format!("dashboard/{rest}"),
            None => path,
        })
        .collect();
    let mut loaded = BTreeSet::new();
    while let Some(path) = wanted.pop() {
        if !loaded.insert(path.clone()) {
            continue;
        }
        let text = load(&api, &path).await;
        let url = Url::parse(&format!("{}/{path}", api.url)).unwrap();
        for import in quoted_after(&text, "from \".") {
            let module = url.join(&format!(".{import}")).unwrap();
            wanted.push(module.path()[1..].to_owned());
        }
        for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "eval("] {
            assert!(!text.contains(markup), "{path} uses {markup}");
        }
    }
    assert!(loaded.contains("dashboard/modules/dom.js"), "{loaded:?}");
    let nested = "dashboard/modules/explorer/keccak.js";
    assert!(loaded.contains(nested), "{loaded:?}");
    let settings: serde_json::Value = api.get("/dashboard/settings.json").await.json();
    assert_eq!(settings["gateway_url"], "http://127.0.0.1:18545");
    api.get("/dashboard/modules/none.js").await.problem(404);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_block_address_and_token_links_redirect_to_the_explorer() {
    let (_dir, registry, api) = registry().await;
    let client = axolotl_service::http_client::builder().no_proxy();
    let client = client.redirect(Policy::none()).build().unwrap();
    for (link, view) in [
        ("/tx/0xAb", "/#/tx/0xAb"),
        ("/block/42/", "/#/block/42"),
        ("/address/0x12", "/#/address/0x12"),
        ("/token/0x12?a=0x34/5", "/#/token/0x12?a=0x34/5"),
        ("/token/0x12?a=é", "/#/token/0x12?a=%C3%A9"),
        ("/tx//other.example/%0d%0a", "/#/tx//other.example/%0d%0a"),
    ] {
        let response = client.get(format!("{}{link}", api.url)).send().await;
        let response = response.unwrap();
        assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT, "{link}");
        let location = header_of(&response, header::LOCATION);
        // As a browser resolves it behind a proxy.
        let base = "https://proxy.example/chain";
        let opened = Url::parse(&format!("{base}{link}")).unwrap();
        let target = opened.join(&location).unwrap();
        assert_eq!(target.as_str(), format!("{base}{view}"));
    }
    api.get("/transaction/0xab").await.problem(404);
    registry.stop().await;
}

/// Reads a stream until it contains `wanted`; returns all of it.
async fn read_until(stream: &mut Response, wanted: &str) -> String {
    let mut text = String::new();
    let read = async {
        while !text.contains(wanted) {
            let chunk = stream.chunk().await.unwrap().expect("the stream goes on");
            text.push_str(&String::from_utf8_lossy(&chunk));
        }
    };
    let read = tokio::time::timeout(DEADLINE, read).await;
    assert!(read.is_ok(), "{wanted} did not come; seen: {text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn the_live_stream_starts_with_the_current_status_and_then_sends_each_change() {
    let (_dir, registry, api) = registry().await;
    api.register_all(4).await;
    let live = || api.http.get(format!("{}/live", api.url));
    let mut stream = live().send().await.unwrap();
    let kind = header_of(&stream, header::CONTENT_TYPE);
    assert_eq!(kind, "text/event-stream");
    let first = read_until(&mut stream, "event: status").await;
    assert!(first.contains("\"code\":\"genesis_formed\""), "{first}");
    api.beat(&key(1), &beat(1, 1, 4_711)).await;
    read_until(&mut stream, "\"height\":4711").await;

    // A second reader shares what the first one has, and receives only what it lacks.
    let mut second = live().send().await.unwrap();
    let all = read_until(&mut second, "event: status").await;
    let events = all.matches("event: event").count();
    let ids = all.split("data: {\"id\":").skip(1);
    let ids: Vec<u64> = ids
        .filter_map(|part| part.split_once(',')?.0.parse().ok())
        .collect();
    assert_eq!(ids.len(), events, "{all}");
    assert!(ids.is_sorted(), "{ids:?}");
    let known = ids[events - 2].to_string();
    let later = live().header("last-event-id", known);
    let mut later = later.send().await.unwrap();
    let rest = read_until(&mut later, "event: status").await;
    assert_eq!(rest.matches("event: event").count(), 1, "{rest}");
    let wrong = live().header("last-event-id", "x");
    api.send(wrong).await.unwrap().problem(400);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn browser_requests_with_an_unknown_host_header_are_refused_against_dns_rebinding() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--registry-hosts", "registry.example"];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    let api = registry.api();
    let at = |host: &str, path: &str| {
        let request = api.http.get(format!("{}{path}", api.url));
        request.header(header::HOST, host)
    };
    let browser = |host: &str, path: &str| at(host, path).header(header::ACCEPT_LANGUAGE, "en");
    for path in ["/status", "/live", "/events", "/metrics", "/"] {
        let refused = api.send(browser("evil.example:9090", path)).await.unwrap();
        assert_eq!(refused.problem(421).code, "foreign_host", "{path}");
    }
    for host in ["localhost:9090", "registry:9090", "registry.example"] {
        let answer = api.send(browser(host, "/status")).await.unwrap();
        assert_eq!(answer.status, 200, "{host}");
    }
    // Nodes, Prometheus and curl may use any name.
    let program = api.send(at("other.example", "/status")).await.unwrap();
    assert_eq!(program.status, 200);
    registry.stop().await;
}
