//! Keeps the credentials in `HISTORY_URL` out of what the gateway quotes: a proxy's error page may repeat the request.

use std::cmp::Reverse;

use axolotl_common::text::printable;
use axolotl_service::basic_auth::{self, percent_decoded};
use reqwest::Url;

/// A shorter part of a URL, such as `v1` or `rpc`, is no key, and occurs in ordinary text.
const MIN_SECRET_BYTES: usize = 6;
/// Longest quote, characters: a sentence, or the title of a page.
const MAX_QUOTE_CHARS: usize = 200;
/// Bytes of a body that are searched, so that a secret which begins within the quote is found whole.
const SEARCHED_BYTES: usize = 16 << 10;

/// The parts of a URL that may be credentials, longest first.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn of(url: &Url) -> Self {
        let (_, header) = basic_auth::split(url.as_str());
        let basic = header
            .as_ref()
            .and_then(|header| header.to_str().ok()?.strip_prefix("Basic "));
        let pairs = url.query().unwrap_or_default().split('&');
        let mut secrets: Vec<String> = url
            .path()
            .split('/')
            .chain(pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value)))
            .chain([url.username()])
            .chain(url.password())
            .chain(basic)
            .flat_map(|part| {
                let decoded = String::from_utf8_lossy(&percent_decoded(part)).into_owned();
                [part.to_owned(), decoded]
            })
            .filter(|part| part.len() >= MIN_SECRET_BYTES)
            .collect();
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        Self(secrets)
    }

    /// Returns a text with `…` in place of each secret.
    pub(super) fn hide(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| {
            text.replace(secret.as_str(), "…")
        })
    }

    /// Returns the beginning of a body on one line, without secrets or control characters.
    pub(super) fn quote(&self, body: &[u8]) -> String {
        let text = self.hide(&String::from_utf8_lossy(
            &body[..body.len().min(SEARCHED_BYTES)],
        ));
        let beginning: String = text.chars().take(MAX_QUOTE_CHARS).collect();
        printable(beginning.trim()).into_owned()
    }
}

#[cfg(test)]
mod tests;
