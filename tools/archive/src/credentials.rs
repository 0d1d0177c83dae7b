//! The credentials of a bucket, from a file or else from the environment. Settings have the same
//! names as in AWS's tools.

mod file;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use axolotl_service::{
    backup_url::{S3Location, is_endpoint},
    http_client::{RenewableClient, TlsTrust, trusting},
    tls::CertificateFault,
    user_file,
    user_file::value::comma_separated,
};
use futures::{FutureExt, future::BoxFuture};
use object_store::{
    ClientOptions, RetryConfig,
    aws::AmazonS3Builder,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService},
};
use reqwest::{ClientBuilder, NoProxy, Proxy};
use zeroize::Zeroizing;

use crate::ArchiveError;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const CA: &str = "AWS_CA_BUNDLE";
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
const PROFILE: &str = "AWS_PROFILE";
const HTTPS_PROXY: &str = "HTTPS_PROXY";
const NO_PROXY: &str = "NO_PROXY";
const HTTP_PROXIES: [&str; 4] = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
/// Groups of variables that must come from one source: the file if it sets any variable of the
/// group, or else the environment. The first group is the access key.
const GROUPS: [&[&str]; 7] = [
    &[KEY_ID, SECRET, TOKEN],
    &ENDPOINTS,
    &REGIONS,
    &[CA],
    &[PROFILE],
    &[HTTPS_PROXY, NO_PROXY],
    &HTTP_PROXIES,
];

const MAX_FILE_BYTES: u64 = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why there are no credentials. No message quotes a value.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file cannot be read.
    #[error("the credentials file {}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    /// A half of the access key is absent.
    #[error(
        "the credentials lack {name}; set it in the file of --credentials-file (BACKUP_CREDENTIALS_FILE), or as a variable if \
         there is no such file. For a cloud machine's own role, add ?credentials=instance to the URL"
    )]
    Lacking { name: &'static str },
    /// The file has none of the documented forms, or no access key.
    #[error(
        "the credentials lack {KEY_ID}, or their file has other text too. Save only the lines {KEY_ID}=… and {SECRET}=…, or \
         use the console's CSV file with an access key, or the output of `aws configure export-credentials`"
    )]
    Form,
    /// The file has profiles, but not the wanted one.
    #[error("the credentials file has no profile {wanted:?}; set {PROFILE} to one of {found:?}")]
    Profile {
        wanted: String,
        /// The profiles in the file.
        found: Vec<String>,
    },
    /// A CSV file does not have exactly one key.
    #[error(
        "the credentials file is CSV, and must have exactly one row below its header, with as many columns"
    )]
    Rows,
    /// A value cannot be sent.
    #[error("{name} is invalid; check it for typing errors")]
    Invalid { name: &'static str },
    /// The CA cannot be read.
    #[error("{CA}: {0}")]
    Ca(#[from] CertificateFault),
}

/// Values by the names of AWS's variables.
type Values = BTreeMap<String, Zeroizing<String>>;

/// The key, address, CA and proxy of a bucket, and where they came from.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BucketCredentials {
    effective_values: Values,
    /// The environment's values, kept for the next reading of the file.
    environment_values: Values,
    file: Option<PathBuf>,
}

impl BucketCredentials {
    /// Reads the file, if there is one, and takes missing settings from the environment. With a
    /// file, no part of the access key comes from the environment.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(
        file: Option<&Path>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, CredentialsError> {
        let names = GROUPS.into_iter().flatten();
        let variables = names.filter_map(|name| Some((name.to_string(), variable(name)?.into())));
        let mut credentials = Self {
            environment_values: variables.collect(),
            ..Self::default()
        };

        if let Some(path) = file {
            let text = user_file::read_up_to(path, MAX_FILE_BYTES).map_err(|cause| {
                CredentialsError::File {
                    path: path.to_owned(),
                    cause,
                }
            })?;
            let profile = variable(PROFILE).filter(|name| !name.is_empty());
            credentials.effective_values = file::parse(&Zeroizing::new(text), profile.as_deref())?;
            credentials.file = Some(path.to_owned());
        }

        // With a file, skip the first group, which is the access key.
        for group in GROUPS.into_iter().skip(file.is_some().into()) {
            if credentials.first(group).is_none() {
                let from_environment = group.iter().filter_map(|name| {
                    Some((
                        name.to_string(),
                        credentials.environment_values.get(*name)?.clone(),
                    ))
                });
                credentials.effective_values.extend(from_environment);
            }
        }
        Ok(credentials)
    }

    /// Reads the file again, unless it is a pipe.
    pub(crate) fn read_again(&self) -> Result<Self, CredentialsError> {
        match &self.file {
            Some(path) if path.is_file() => Self::read(Some(path), &|name| {
                Some(self.environment_values.get(name)?.to_string())
            }),
            _ => Ok(self.clone()),
        }
    }

    /// Checks that requests to a bucket could be signed. Sends none.
    ///
    /// # Errors
    /// When the key is incomplete, or a value is invalid.
    pub fn check(&self, bucket: &S3Location) -> Result<(), CredentialsError> {
        self.builder(bucket).map(drop)
    }

    /// Returns the value of the first of these variables that is set and not blank.
    fn first(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .filter_map(|name| Some(self.effective_values.get(*name)?.trim()))
            .find(|value| !value.is_empty())
    }

    /// Returns the builder of a client that sends each request once.
    pub(crate) fn client(&self, bucket: &S3Location) -> Result<AmazonS3Builder, ArchiveError> {
        let ca = self
            .first(&[CA])
            .map(|file| TlsTrust::from_file(file.as_ref(), |_| None));
        let trust = ca
            .transpose()
            .map_err(CredentialsError::from)?
            .unwrap_or_default();

        // Set the HTTPS proxy explicitly, because it may come from a settings file. The client then
        // ignores all proxies in the environment, so set the HTTP proxy as well.
        let mut proxies = Vec::new();
        if let Some(url) = self.first(&[HTTPS_PROXY]) {
            let secure =
                Proxy::https(url).map_err(|_| CredentialsError::Invalid { name: HTTPS_PROXY })?;
            let plain = self
                .first(&HTTP_PROXIES)
                .and_then(|url| Proxy::http(url).ok());
            let exceptions = comma_separated(self.first(&[NO_PROXY]).unwrap_or_default());
            for proxy in plain.into_iter().chain([secure]) {
                proxies.push(proxy.no_proxy(NoProxy::from_string(&exceptions)));
            }
        }

        let http = RenewableClient::new(move || {
            let http = trusting(trust.clone()).connect_timeout(CONNECT_TIMEOUT);
            proxies
                .iter()
                .cloned()
                .fold(http, ClientBuilder::proxy)
                .build()
        });
        let connector = ObjectStoreHttpConnector(http.map_err(ArchiveError::storage)?);
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        Ok(self
            .builder(bucket)?
            .with_http_connector(connector)
            .with_retry(retry))
    }

    fn builder(&self, bucket: &S3Location) -> Result<AmazonS3Builder, CredentialsError> {
        // `object_store` panics on a value that is not valid in a header or URL.
        let checked = |name, value: &str| {
            if value.bytes().all(|byte| byte.is_ascii_graphic()) {
                Ok(value.to_owned())
            } else {
                Err(CredentialsError::Invalid { name })
            }
        };
        let required = |name| match (self.first(&[name]), &self.file) {
            // Quotes and separators are left over from a syntax that the file's parser does not
            // know. Check only the key ID, because a secret may contain such characters.
            (Some(value), _) if name == KEY_ID && value.contains(['"', '\'', ',', ';']) => {
                Err(CredentialsError::Invalid { name })
            }
            (Some(value), _) => checked(name, value),
            (None, Some(_)) if name == KEY_ID => Err(CredentialsError::Form),
            (None, _) => Err(CredentialsError::Lacking { name }),
        };

        // Without a key, `object_store` asks the instance metadata service.
        let mut builder = if bucket.uses_instance_role {
            AmazonS3Builder::from_env()
        } else {
            AmazonS3Builder::new()
                .with_access_key_id(required(KEY_ID)?)
                .with_secret_access_key(required(SECRET)?)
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
        Ok(builder.with_bucket_name(&bucket.bucket_name))
    }
}

/// Gives `object_store` our HTTP client, which works in an image without CA certificates.
#[derive(Clone, Debug)]
struct ObjectStoreHttpConnector(RenewableClient);

impl HttpConnector for ObjectStoreHttpConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for ObjectStoreHttpConnector {
    fn call<'client, 'call>(
        &'client self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'client: 'call,
        Self: 'call,
    {
        async move {
            let outcome = HttpService::call(&self.0.current(), request).await;

            // A missing object or a lost race gives a 4xx status from a store that works.
            let is_served = outcome
                .as_ref()
                .is_ok_and(|response| !response.status().is_server_error());
            if !is_served {
                self.0.retire_connections();
            }
            outcome
        }
        .boxed()
    }
}
