//! Serves the files of dashboard and explorer, which lie in this package's `static` directory.
//!
//! The files are the same for everybody and show nothing of a chain, so they need no token. A page
//! then calls its servers like any other client, and must pass their checks of token and origin.
//! The registry serves the whole dashboard. Gateways and followers serve the [`explorer`] alone.

pub mod etag;
pub mod explorer;
mod files;

use axum::{
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
};

pub use self::files::{DASHBOARD, REFERENCE, StaticWebFile};

/// Answers with a file, or with 304 if the browser has it. `other_server` is a source, in the terms
/// of a Content-Security-Policy, that the page may call beside its own server.
pub fn serve(file: &StaticWebFile, other_server: Option<&str>, request: &HeaderMap) -> Response {
    let policy = content_policy(other_server);
    let headers = [
        (header::CONTENT_TYPE, file.media_type),
        (header::ETAG, file.etag.as_str()),
        // Browsers must revalidate, so that they show the page of a newer release at once.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];

    if etag::is_cached(request, &file.etag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, file.content).into_response()
    }
}

/// Returns the Content-Security-Policy. Scripts and styles come from files only, so that a text
/// which reached the page as markup could not run.
fn content_policy(other_server: Option<&str>) -> String {
    let other_server = other_server.map(|source| format!(" {source}"));
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'{}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        other_server.unwrap_or_default()
    )
}

/// Redirects a route of EIP-3091, such as `/tx/HASH`, to that view of the page. The target is
/// relative, so that it holds below a proxy's prefix and cannot name another host.
pub fn redirect_to_view(uri: &Uri) -> Redirect {
    let root = "../".repeat(uri.path().matches('/').skip(1).count());
    let view = uri.path().trim_end_matches('/');
    let query = uri.query().map(|query| format!("?{query}"));
    Redirect::temporary(&format!("{root}#{view}{}", query.unwrap_or_default()))
}
