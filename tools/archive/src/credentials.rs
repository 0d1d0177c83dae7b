//! Access to a bucket, under the names of AWS's tools: from a file, or else from variables.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use axolotl_service::{
    backup_url::{Bucket, is_endpoint},
    http_client::{Trust, trusting},
    tls::CertificateFault,
    user_file,
};
use object_store::{
    ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder},
    client::{HttpClient, HttpConnector},
};
use zeroize::Zeroizing;

use crate::ArchiveError;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const CA: &str = "AWS_CA_BUNDLE";
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

const MAX_FILE_BYTES: u64 = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest silence of the server, which includes the upload of one part.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// The library repeats a failed call for this long. After that the failure is reported.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Why there are no credentials. No message quotes a value.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file cannot be read.
    #[error("the credentials file {}: {cause}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        cause: io::Error,
    },
    /// A half of the access key is absent.
    #[error(
        "the credentials lack {name}; set it in the file of --credentials-file (BACKUP_CREDENTIALS_FILE), or as a variable if \
         there is no such file. For a cloud machine's own role, add ?credentials=instance to the URL"
    )]
    Lacking {
        /// Its variable.
        name: &'static str,
    },
    /// A value cannot be sent.
    #[error("{name} is invalid; check it for typing errors")]
    Invalid {
        /// Its variable.
        name: &'static str,
    },
    /// The CA cannot be read.
    #[error("{CA}: {0}")]
    Ca(#[from] CertificateFault),
}

/// Values by the names of AWS's variables.
#[derive(Default)]
pub struct Credentials(BTreeMap<String, Zeroizing<String>>);

impl Credentials {
    /// Reads the file, if there is one, and takes what it lacks from variables. A key never mixes the two.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(
        file: Option<&Path>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, CredentialsError> {
        let read = |path: &Path| match user_file::read_up_to(path, MAX_FILE_BYTES) {
            Ok(text) => Ok(Self::parse(&Zeroizing::new(text))),
            Err(cause) => Err(CredentialsError::File {
                path: path.to_owned(),
                cause,
            }),
        };
        let mut found = file.map(read).transpose()?.unwrap_or_default();
        let key = [KEY_ID, SECRET, TOKEN];
        for group in [&ENDPOINTS[..], &REGIONS, &[CA]]
            .into_iter()
            .chain(file.is_none().then_some(&key[..]))
        {
            if found.first(group).is_none() {
                found.0.extend(
                    group
                        .iter()
                        .filter_map(|name| Some((name.to_string(), variable(name)?.into()))),
                );
            }
        }
        Ok(found)
    }

    /// Parses an env file, or AWS's own: its default profile, or else its only one.
    fn parse(text: &str) -> Self {
        let lines = || text.lines().map(str::trim);
        let has_one_profile = lines().filter(|line| line.starts_with('[')).count() == 1;
        let (mut found, mut applies) = (Self::default(), true);
        for line in lines() {
            if line.starts_with('[') {
                applies = has_one_profile || line == "[default]";
            } else if let Some((name, value)) = line
                .trim_start_matches("export ")
                .split_once('=')
                .filter(|_| applies)
            {
                let name = name.trim().to_uppercase();
                // No value has a space, so a comment may follow.
                let value = value
                    .split_whitespace()
                    .next()
                    .unwrap_or_default()
                    .trim_matches(['"', '\'']);
                found.0.insert(
                    format!("AWS_{}", name.trim_start_matches("AWS_")),
                    value.to_owned().into(),
                );
            }
        }
        found
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .filter_map(|name| Some(self.0.get(*name)?.trim()))
            .find(|value| !value.is_empty())
    }

    /// Returns a client of a bucket.
    pub(crate) fn client(&self, bucket: &Bucket) -> Result<AmazonS3, ArchiveError> {
        let ca = self
            .first(&[CA])
            .map(|file| Trust::from_file(file.as_ref(), |_| None));
        let trust = ca
            .transpose()
            .map_err(CredentialsError::from)?
            .unwrap_or_default();
        let http = trusting(trust)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .build();
        let builder = self
            .builder(bucket)?
            .with_http_connector(Connector(http.map_err(ArchiveError::storage)?));
        let retry = RetryConfig {
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        };
        builder
            .with_retry(retry)
            .build()
            .map_err(ArchiveError::storage)
    }

    fn builder(&self, bucket: &Bucket) -> Result<AmazonS3Builder, CredentialsError> {
        // The library panics at what does not fit into a header or URL.
        let checked = |name, value: &str| match value.bytes().all(|byte| byte.is_ascii_graphic()) {
            true => Ok(value.to_owned()),
            false => Err(CredentialsError::Invalid { name }),
        };
        let required = |name| {
            checked(
                name,
                self.first(&[name])
                    .ok_or(CredentialsError::Lacking { name })?,
            )
        };
        // Without a key, the library asks the metadata service.
        let mut builder = match bucket.uses_instance_role {
            true => AmazonS3Builder::from_env(),
            false => AmazonS3Builder::new()
                .with_access_key_id(required(KEY_ID)?)
                .with_secret_access_key(required(SECRET)?),
        };
        if let Some(token) = self.first(&[TOKEN]) {
            builder = builder.with_token(checked(TOKEN, token)?);
        }
        if let Some(endpoint) = bucket.endpoint.as_deref().or(self.first(&ENDPOINTS)) {
            if !is_endpoint(endpoint) {
                return Err(CredentialsError::Invalid { name: ENDPOINTS[1] });
            }
            builder = builder.with_endpoint(checked(ENDPOINTS[1], endpoint)?);
        }
        if let Some(region) = bucket.region.as_deref().or(self.first(&REGIONS)) {
            builder = builder.with_region(checked(REGIONS[0], region)?);
        }
        Ok(builder.with_bucket_name(&bucket.name))
    }
}

/// Gives the library our client, which works in an image without CA certificates.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_people_write_them() {
        for text in [
            "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b=",
            "# AWS_ACCESS_KEY_ID=old\r\nexport AWS_ACCESS_KEY_ID=\"id\" # ours\r\nAWS_SECRET_ACCESS_KEY='a/b='\r\n",
            "[backup]\naws_access_key_id = id\naws_secret_access_key = a/b=\n",
            "[default]\naws_access_key_id = id\naws_secret_access_key = a/b=\n[other]\naws_access_key_id = x",
        ] {
            let found = Credentials::parse(text);
            assert_eq!(
                [KEY_ID, SECRET].map(|name| found.first(&[name])),
                [Some("id"), Some("a/b=")],
                "{text}"
            );
        }
    }

    #[test]
    fn without_a_whole_key_no_client_is_built() {
        for (text, lacking) in [
            ("", KEY_ID),
            ("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=", SECRET),
        ] {
            let built = Credentials::parse(text).builder(&Bucket::default());
            assert!(matches!(built, Err(CredentialsError::Lacking { name }) if name == lacking));
        }
    }
}
