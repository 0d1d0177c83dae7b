//! The reference of the node's HTTP API, generated from its OpenAPI document.

use std::{fmt::Write as _, sync::LazyLock};

use axum::{
    Json,
    http::header,
    response::{Html, IntoResponse},
};
use utoipa::{OpenApi, openapi::OpenApi as Document};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Axolotl node",
        description = "Health, status and metrics of a node. JSON-RPC is served on a separate port."
    ),
    paths(
        super::livez,
        super::healthz,
        super::readyz,
        super::haltz,
        super::metrics_text,
        super::node_status
    )
)]
struct NodeApi;

/// The HTML reference page. It has no script and loads no other resource.
static PAGE: LazyLock<String> = LazyLock::new(|| render_page(&NodeApi::openapi()));

/// Renders each route with its summary, followed by the response types as JSON Schema.
fn render_page(document: &Document) -> String {
    let title = &document.info.title;
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title>\n<h1>{title}</h1>\n<dl>\n"
    );

    for (path, item) in &document.paths.paths {
        let meaning = item.get.as_ref().and_then(|call| call.summary.as_deref());
        let meaning = meaning.unwrap_or_default();
        writeln!(html, "<dt><code>GET {path}</code><dd>{meaning}")
            .expect("writing to a String does not fail");
    }

    let schemas = document.components.as_ref().map(|parts| &parts.schemas);
    let schemas = serde_json::to_string_pretty(&schemas).expect("schemas have a form in JSON");
    let schemas = schemas.replace('&', "&amp;").replace('<', "&lt;");
    html + "</dl>\n<h2>Types</h2>\n<pre>" + &schemas + "</pre>\n"
}

/// Serves the HTML reference page.
pub(super) async fn page() -> impl IntoResponse {
    let policy = "default-src 'none'; frame-ancestors 'none'";
    let headers = [(header::CONTENT_SECURITY_POLICY, policy)];
    (headers, Html(PAGE.as_str()))
}

/// Serves the OpenAPI document.
pub(super) async fn document() -> Json<Document> {
    Json(NodeApi::openapi())
}
