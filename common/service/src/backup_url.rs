//! The location of backups: a directory, or
//! `s3://BUCKET/PREFIX?endpoint=URL&region=NAME&credentials=instance`.

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use reqwest::Url;

/// A location for backups. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupUrl {
    /// A directory on this machine.
    Directory(PathBuf),
    /// A bucket in S3-compatible storage.
    Bucket(S3Location),
}

/// A location in S3-compatible storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Location {
    pub bucket_name: String,
    /// Path within the bucket, without leading or trailing slashes.
    pub prefix: String,
    /// The URL of the server, or `None` for AWS.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// Whether the cloud's metadata service may be asked for credentials.
    pub uses_instance_role: bool,
    /// The whole URL, for display.
    url_text: String,
}

impl BackupUrl {
    /// Parses a command-line argument, which need not be UTF-8 if it is a path.
    ///
    /// # Errors
    /// When the argument is a malformed URL. The error says what was expected.
    pub fn from_argument(path: &Path) -> Result<Self, &'static str> {
        path.to_str()
            .map_or_else(|| Ok(Self::Directory(path.to_owned())), str::parse)
    }
}

impl FromStr for BackupUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "expected a directory, or s3://BUCKET/PREFIX (with ?endpoint=https://HOST outside AWS)";

        match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
                parse_bucket(rest).map(Self::Bucket)
            }
            Some(("file", _)) => {
                let path = Url::parse(text)
                    .ok()
                    .and_then(|url| url.to_file_path().ok());
                path.map(Self::Directory)
                    .ok_or("expected file:/// and an absolute path")
            }
            // Do not take a mistyped `s3:/bucket` for a directory: a backup that was meant to leave
            // the site would stay on it.
            None if !text.is_empty() && !text.to_lowercase().starts_with("s3:") => {
                Ok(Self::Directory(text.into()))
            }
            _ => Err(EXPECTED),
        }
    }
}

/// Parses the part of a URL that follows `s3://`.
fn parse_bucket(text: &str) -> Result<S3Location, &'static str> {
    if text.contains('@') {
        return Err("credentials do not belong in the URL; use BACKUP_CREDENTIALS_FILE");
    }

    let location = text.split_once('?').map_or(text, |(location, _)| location);
    let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let is_valid_name = !name.is_empty() && name.chars().all(is_name_char);
    if !is_valid_name {
        return Err(
            "expected the bucket's name after s3://; name a server with ?endpoint=https://HOST",
        );
    }

    let mut bucket = S3Location {
        bucket_name: name.to_owned(),
        prefix: prefix.trim_matches('/').to_owned(),
        url_text: format!("s3://{text}"),
        ..S3Location::default()
    };

    let url = Url::parse(&bucket.url_text)
        .ok()
        .filter(|url| url.fragment().is_none())
        .ok_or("expected a URL without #")?;
    for (option, value) in url.query_pairs() {
        match (&*option, &*value) {
            ("endpoint", url) if is_endpoint(url) => bucket.endpoint = Some(url.to_owned()),
            ("endpoint", _) => {
                return Err("expected an endpoint that starts with https:// or http://");
            }
            ("region", region) if !region.is_empty() => bucket.region = Some(region.to_owned()),
            ("credentials", "instance") => bucket.uses_instance_role = true,
            _ => return Err("the options are endpoint=URL, region=NAME and credentials=instance"),
        }
    }
    Ok(bucket)
}

/// Returns whether `text` is an `http://` or `https://` URL.
pub fn is_endpoint(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
}

impl fmt::Display for BackupUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(bucket) => f.write_str(&bucket.url_text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_url_round_trips_through_display() {
        let url: BackupUrl = "S3://chain/a/b/?endpoint=http://127.0.0.1:8333&region=eu"
            .parse()
            .unwrap();
        assert_eq!(url.to_string().parse(), Ok(url.clone()));
        let BackupUrl::Bucket(bucket) = url else {
            panic!("{url}")
        };
        assert_eq!((&*bucket.bucket_name, &*bucket.prefix), ("chain", "a/b"));
        assert_eq!(bucket.endpoint.as_deref(), Some("http://127.0.0.1:8333"));
        assert!(!bucket.uses_instance_role);
        assert_eq!(
            "file:///a%20b".parse(),
            Ok(BackupUrl::Directory("/a b".into()))
        );
    }

    #[test]
    fn a_mistyped_url_is_not_taken_for_a_directory() {
        for text in [
            "",
            "s3:/b",
            "s3://",
            "gs://b",
            "https://host/b",
            "s3://host:9000/b",
            "s3://id:key@b",
            "s3://b?endpoint=host",
            "s3://b?regoin=eu",
            "s3://b/a#?region=eu",
        ] {
            assert!(text.parse::<BackupUrl>().is_err(), "{text}");
        }
    }
}
