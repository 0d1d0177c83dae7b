//! The dashboard: a page for people, whose files are part of this program.
//!
//! The files are the same for everybody and show nothing of the network, so they need no token. The page reads `/live`
//! and `/status` like any other client, and asks the gateway for blocks and transactions; the registry sees no JSON-RPC.

use std::sync::LazyLock;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
};
use serde::Serialize;

use super::{
    Api, GatewayAddress,
    admission::RequestPermit,
    error::{ApiError, RequestFault},
    etag,
};

/// Path below which the files of the page are found.
const BELOW: &str = "/dashboard/";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// A file of the page.
struct File {
    path: &'static str,
    kind: &'static str,
    text: &'static str,
    /// Entity tag, which changes with the text.
    tag: String,
}

impl File {
    fn new(path: &'static str, kind: &'static str, text: &'static str) -> Self {
        Self {
            path,
            kind,
            text,
            tag: etag::of(text),
        }
    }
}

macro_rules! modules {
    ($($name:literal),* $(,)?) => {
        [$((
            concat!("modules/", $name, ".js"),
            include_str!(concat!("../dashboard/modules/", $name, ".js")),
        )),*]
    };
}

static PAGE: LazyLock<File> = LazyLock::new(|| {
    let text = include_str!("../dashboard/index.html");
    File::new("", "text/html; charset=utf-8", text)
});

static REFERENCE: LazyLock<File> = LazyLock::new(|| {
    let text = include_str!("../dashboard/reference.html");
    File::new("", "text/html; charset=utf-8", text)
});

static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
    let style = include_str!("../dashboard/style.css");
    let explorer_style = include_str!("../dashboard/explorer.css");
    let icon = include_str!("../dashboard/icon.svg");
    let mut files = vec![
        File::new("style.css", "text/css; charset=utf-8", style),
        File::new("explorer.css", "text/css; charset=utf-8", explorer_style),
        File::new("icon.svg", "image/svg+xml", icon),
    ];
    let modules = modules![
        "main",
        "access",
        "chain",
        "chart",
        "codes_vi",
        "dom",
        "format",
        "gateway",
        "history",
        "incidents",
        "language",
        "live",
        "network",
        "nodes",
        "operate",
        "overview",
        "plots",
        "reference",
        "texts_en",
        "texts_vi",
        "timeline",
    ];
    let explorer = modules![
        "explorer/abi",
        "explorer/abis",
        "explorer/address",
        "explorer/artifacts",
        "explorer/authorizations",
        "explorer/balances",
        "explorer/block",
        "explorer/consensus",
        "explorer/decode",
        "explorer/epochs",
        "explorer/explorer",
        "explorer/hex",
        "explorer/keccak",
        "explorer/latest",
        "explorer/library",
        "explorer/lists",
        "explorer/paging",
        "explorer/parts",
        "explorer/pool",
        "explorer/proof",
        "explorer/rpc",
        "explorer/sign_in",
        "explorer/standards",
        "explorer/texts",
        "explorer/texts_en",
        "explorer/texts_vi",
        "explorer/token",
        "explorer/tokens",
        "explorer/trace",
        "explorer/transaction",
        "explorer/transfers",
        "explorer/untrusted",
        "explorer/values",
        "explorer/wallet",
    ];
    let scripts = modules.into_iter().chain(explorer);
    files.extend(scripts.map(|(path, text)| File::new(path, SCRIPT, text)));
    files
});

/// Returns the Content-Security-Policy: everything comes from the registry, except for answers of the gateway. Scripts
/// and styles come from files only, so that a text which reached the page as markup could not run.
fn policy(gateway: Option<&str>) -> String {
    let gateway = gateway.map(|url| format!(" {}", super::gateway::policy_source(url)));
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'{}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        gateway.unwrap_or_default()
    )
}

/// Returns the gateway's origin, as the browser that sent these headers reaches it.
fn gateway(api: &Api, headers: &HeaderMap) -> Option<String> {
    let host = headers.get(header::HOST);
    api.gateway
        .seen_from(host.and_then(|host| host.to_str().ok()))
}

/// Answers with a file, or with 304 if the browser has it.
fn answer(file: &File, api: &Api, headers: &HeaderMap) -> Response {
    let policy = policy(gateway(api, headers).as_deref());
    let about = [
        (header::CONTENT_TYPE, file.kind),
        (header::ETAG, file.tag.as_str()),
        // The page of a newer release is seen at once.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    if etag::is_cached(headers, &file.tag) {
        (StatusCode::NOT_MODIFIED, about).into_response()
    } else {
        (about, file.text).into_response()
    }
}

/// The web dashboard
///
/// The page itself shows nothing of the network; it asks for a token where one is needed.
#[utoipa::path(
    get, path = "/", tag = "network",
    responses(
        (status = 200, body = String, content_type = "text/html"),
        (status = 304, description = "not modified"),
    )
)]
pub(super) async fn page(
    State(api): State<Api>,
    headers: HeaderMap,
    _place: RequestPermit,
) -> Response {
    answer(&PAGE, &api, &headers)
}

/// Redirects a route of EIP-3091, such as `/tx/HASH`, to that view of the page. The target is relative, so that it holds
/// below a proxy's prefix and cannot name another host.
pub(super) async fn explorer_link(uri: Uri, _place: RequestPermit) -> Redirect {
    let root = "../".repeat(uri.path().matches('/').skip(1).count());
    let view = uri.path().trim_end_matches('/');
    let query = uri.query().map(|query| format!("?{query}"));
    Redirect::temporary(&format!("{root}#{view}{}", query.unwrap_or_default()))
}

/// Answers with the reference of the API, which the browser makes from `/openapi.json`.
pub(super) async fn reference(
    State(api): State<Api>,
    headers: HeaderMap,
    _place: RequestPermit,
) -> Response {
    answer(&REFERENCE, &api, &headers)
}

/// Answers with a file of the page.
///
/// # Errors
/// When there is no such file.
pub(super) async fn file(
    State(api): State<Api>,
    uri: Uri,
    headers: HeaderMap,
    _place: RequestPermit,
) -> Result<Response, ApiError> {
    let path = uri.path().strip_prefix(BELOW);
    let file = FILES.iter().find(|file| Some(file.path) == path);
    let file = file.ok_or_else(|| RequestFault::NoSuchPath {
        path: uri.path().to_owned(),
    })?;
    Ok(answer(file, &api, &headers))
}

/// What the page must know before it asks anybody.
#[derive(Debug, Serialize)]
pub(super) struct PageSettings {
    gateway_url: Option<String>,
    /// The setting itself, for `axolotl status`.
    gateway: GatewayAddress,
}

/// Answers with the settings of the page.
pub(super) async fn settings(
    State(api): State<Api>,
    headers: HeaderMap,
    _place: RequestPermit,
) -> Json<PageSettings> {
    Json(PageSettings {
        gateway_url: gateway(&api, &headers),
        gateway: api.gateway.clone(),
    })
}
