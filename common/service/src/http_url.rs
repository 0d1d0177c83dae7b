//! Parses a setting that holds one HTTP URL, or a directory instead of a URL.

use std::path::{Path, PathBuf};

use reqwest::Url;

/// Parses an `http://` or `https://` URL. Returns `None` for any other text, including a list of
/// URLs: `Url::parse` alone would take the second URL for a part of the first one's path, and calls
/// would go to an address that nobody meant.
pub fn parse(text: &str) -> Option<Url> {
    let text = text.trim();
    let is_separator = |c: char| c.is_whitespace() || c == ',' || c == ';';
    let has_second_url = text.split(is_separator).skip(1).any(has_http_scheme);
    if has_second_url {
        return None;
    }

    let url = Url::parse(text).ok()?;
    matches!(url.scheme(), "http" | "https").then_some(url)
}

/// Parses a directory that a setting names instead of a URL, as a path or a `file:` URL. A relative
/// path is refused, because a supervisor starts the process in another directory than its user's.
pub fn parse_directory(text: &str) -> Option<PathBuf> {
    let text = text.trim();
    if Path::new(text).is_absolute() {
        return Some(text.into());
    }

    let url = Url::parse(text).ok().filter(|url| url.scheme() == "file")?;
    url.to_file_path().ok()
}

fn has_http_scheme(text: &str) -> bool {
    text.split_once("://").is_some_and(|(scheme, _)| {
        scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_urls_joined_by_a_separator_do_not_parse_as_one_url() {
        for separator in [" ", "\n", "\r\n", ",", ";", "; "] {
            let text = format!("http://a/{separator}HTTPS://b/");
            assert_eq!(parse(&text), None, "{text}");
        }
    }

    #[test]
    fn a_url_may_have_separators_and_another_url_in_its_query() {
        for text in ["https://a/rpc;v=1", "http://a/?to=http://b,c"] {
            assert_eq!(parse(text).unwrap().as_str(), text);
        }
    }
}
