//! Basic authentication (RFC 7617), which is how clients send the credentials of a URL.

use axum::http::{HeaderMap, HeaderValue, header};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::Url;

/// Returns the password in a request's `Authorization: Basic` header.
pub(crate) fn password(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let credentials = STANDARD.decode(encoded.trim()).ok()?;
    // The user name may be in any character set.
    let credentials = String::from_utf8_lossy(&credentials);
    let (_user, password) = credentials.split_once(':')?;
    Some(password.to_owned())
}

/// Decodes the `%XX` escapes of a URL. A `%` that starts no such escape is kept.
pub(crate) fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).and_then(|digits| hex::decode(digits).ok()) {
            Some(byte) => bytes.extend(byte.into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend("%".bytes().chain(part.bytes())),
        }
    }
    bytes
}

/// Returns a URL without its credentials, and the `Authorization` header that carries them.
pub fn split(url: &str) -> (String, Option<HeaderValue>) {
    let has_credentials = |url: &Url| !url.username().is_empty() || url.password().is_some();
    let Some(mut parsed) = Url::parse(url).ok().filter(has_credentials) else {
        return (url.to_owned(), None);
    };

    let credentials = [parsed.username(), parsed.password().unwrap_or_default()].join(":");
    let encoded = STANDARD.encode(percent_decoded(&credentials));
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("Base64 is ASCII");
    value.set_sensitive(true);

    parsed
        .set_username("")
        .and(parsed.set_password(None))
        .expect("a URL that has credentials can lose them");
    (parsed.into(), Some(value))
}

/// Returns a URL that is safe to print, without anything between its scheme and its last `@`.
///
/// The URL need not be valid, because error messages often quote one that failed to parse due to an
/// unescaped `/` or `#` in its password.
pub(crate) fn redacted(url: &str) -> String {
    let Some((before, after)) = url.rsplit_once('@') else {
        return url.to_owned();
    };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{after}"),
        None => after.to_owned(),
    }
}

#[cfg(test)]
mod tests;
