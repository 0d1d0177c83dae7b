//! The explorer on a JSON-RPC port, at the same paths as on the registry's.
//!
//! An `Origin` that equals the `Host` is not enough to admit the page's calls. An attacker's page
//! can achieve the same by pointing its own name at this machine (DNS rebinding).

use axum::{
    Router,
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};

use crate::{StaticWebFile, files::EXPLORER, redirect_to_view, serve};

/// Returns the routes of the page's files, and of the links that wallets build.
pub fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/dashboard/{*path}", get(file))
        .route("/tx/{*id}", get(link))
        .route("/block/{*id}", get(link))
        .route("/address/{*id}", get(link))
        .route("/token/{*id}", get(link))
}

/// Answers a GET of the root: with the page for a browser, and with `greeting` for other clients.
pub fn page_or(greeting: &'static str, request: &HeaderMap) -> Response {
    let accepted = request.get(header::ACCEPT).map(HeaderValue::to_str);
    let is_browser = matches!(accepted, Some(Ok(types)) if types.contains("text/html"));

    let vary = [(header::VARY, "accept")];
    if is_browser {
        (vary, serve(&EXPLORER, None, request)).into_response()
    } else {
        (vary, greeting).into_response()
    }
}

async fn file(uri: Uri, request: HeaderMap) -> Response {
    match StaticWebFile::at(uri.path()) {
        Some(file) => serve(file, None, &request),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn link(uri: Uri) -> Redirect {
    redirect_to_view(&uri)
}
