//! Finds the registry, and calls it as its operator.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, anyhow, bail};
use axolotl_client::{http::cause, options::RegistryArgs, output::Usage};
use axolotl_common::registry_api::{Problem, RegistryBackupRequest};
use axolotl_service::{
    bearer::BearerToken,
    control_socket, http_client,
    password::Password,
    registry_urls::{NO_REPLICA_ADVICE, RegistryUrls, Retry, SendError},
    user_file,
};
use axolotl_settings::Sources;
use clap::Args;
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde::Serialize;
use tokio::time::timeout;

use crate::up::{AdminAccess, SiteArgs};

/// Time for the head of a response: the registry gives up on a request earlier.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for a whole response. It only must not end a download that makes progress.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 86_400);

/// Which registry is asked: by default that of `axolotl up`.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Which chain")]
#[command(mut_arg("read_token_file", |flag| flag.hide(true)))]
#[command(mut_arg("compose_file", |flag| flag.help("With --docker: the Compose file, for the `.env` beside it")))]
#[command(mut_arg("docker", |flag| flag.help("The chain of `axolotl up --docker`, or of Compose")))]
#[command(mut_arg("registry", |flag| flag.help("URL of a registry on any machine, or those of its replicas, comma-separated; also read from REGISTRY_URL")))]
pub(super) struct AccessArgs {
    #[command(flatten)]
    site: SiteArgs,
    /// Data directory of a registry that this user runs on this machine.
    #[arg(long, value_name = "DIR", conflicts_with = "docker")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// With --registry: file with its admin token.
    #[arg(long, env = "ADMIN_TOKEN_FILE", value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

/// The way to a registry. `--data-dir` and `--docker` outrank a URL, which often comes from a variable.
enum Way<'a> {
    Socket(&'a Path),
    Url(&'a str),
    Site,
}

impl AccessArgs {
    fn way(&self) -> Way<'_> {
        match (&self.data_dir, self.registry.named()) {
            (Some(directory), _) => Way::Socket(directory),
            (None, Some(url)) if !self.site.is_docker() => Way::Url(url),
            (None, _) => Way::Site,
        }
    }

    pub(super) fn site(&self) -> Option<&SiteArgs> {
        matches!(self.way(), Way::Site).then_some(&self.site)
    }

    /// Finds the mistakes that no later attempt gets past.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        match self.way() {
            Way::Url(_) => RegistryClient::find(self, &Sources::default()).map(drop),
            Way::Socket(_) | Way::Site => Ok(()),
        }
    }

    fn token(&self, url: &str) -> anyhow::Result<BearerToken> {
        let file = self.admin_token_file.as_deref().ok_or_else(|| {
            Usage(format!(
                "a backup from {url} needs --admin-token-file; for the chain of `axolotl up`, name no registry"
            ))
        })?;
        let read = || anyhow::Ok(user_file::read(file)?.parse::<BearerToken>()?);
        read().with_context(|| format!("--admin-token-file {}", file.display()))
    }
}

/// The registry answered with an error.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.detail)]
struct Refused(Box<Problem>);

/// A registry, and the right to call it.
pub(super) struct RegistryClient {
    http: Client,
    urls: RegistryUrls,
    /// Absent on the control socket.
    token: Option<BearerToken>,
}

impl RegistryClient {
    pub(super) fn find(args: &AccessArgs, sources: &Sources) -> anyhow::Result<Self> {
        match args.way() {
            Way::Socket(directory) => {
                Self::on_socket(control_socket::find(directory).with_context(|| {
                    format!(
                        "{}: no registry runs there that this user may call; run this as its user, or use --registry, for which the \
                         registry needs BACKUP_PASSWORD_FILE",
                        directory.display()
                    )
                })?)
            }
            Way::Url(url) => {
                let urls = args.registry.urls()?;
                let http = args.registry.client(TRANSFER_TIMEOUT)?;
                Ok(Self::at(http, urls, args.token(url)?))
            }
            Way::Site => match args.site.admin_access(sources)? {
                AdminAccess::Socket(socket) => Self::on_socket(socket),
                AdminAccess::Token(url, token) => {
                    Ok(Self::at(axolotl_client::http::http_client(TRANSFER_TIMEOUT)?, url.parse()?, token))
                }
            },
        }
    }

    pub(super) fn at(http: Client, urls: RegistryUrls, token: BearerToken) -> Self {
        let token = Some(token);
        Self { http, urls, token }
    }

    fn on_socket(socket: PathBuf) -> anyhow::Result<Self> {
        let http = http_client::builder().no_proxy().unix_socket(socket);
        Ok(Self {
            http: http.build()?,
            urls: "http://localhost".parse()?,
            token: None,
        })
    }

    /// Sends a request to the first replica that serves it; returns a successful response before its body has arrived.
    async fn send(&self, request: impl Fn(&str) -> RequestBuilder) -> anyhow::Result<Response> {
        let authorised = |url: &str| match &self.token {
            Some(token) => request(url).bearer_auth(token.reveal()),
            None => request(url),
        };
        let urls = &self.urls;
        let sent = urls
            .send(Retry::OtherUrls, RESPONSE_TIMEOUT, authorised)
            .await;
        let (url, response) = sent.map_err(|error| match &error {
            SendError::Http(error) => {
                anyhow!("no registry is reachable at {urls}: {}", cause(error))
            }
            SendError::Dns(error) => anyhow!("no registry is reachable at {urls}: {error}"),
            SendError::Late => anyhow!("the registry at {urls} does not answer"),
            SendError::NoReplica(_) => {
                anyhow!("no registry replica is available: {error}\n{NO_REPLICA_ADVICE}")
            }
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        match timeout(RESPONSE_TIMEOUT, response.json::<Problem>()).await {
            Ok(Ok(problem)) if problem.code == "no_such_path" => {
                bail!("the registry's release has no online backups; upgrade it")
            }
            _ if status == StatusCode::UNAUTHORIZED => bail!(
                "the registry at {url} refuses the admin token; `axolotl registry admin-token` prints it on its machine"
            ),
            Ok(Ok(problem)) => bail!(Refused(problem.into())),
            _ => bail!("{url} returned {status}; is it a registry?"),
        }
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Response> {
        self.send(|url| self.http.get(format!("{url}{path}"))).await
    }

    pub(super) async fn post(&self, path: &str, body: &impl Serialize) -> anyhow::Result<Response> {
        self.send(|url| self.http.post(format!("{url}{path}")).json(body))
            .await
    }

    /// Asks for the registry's own backup. The password is sent only to a registry without one, and only by its socket.
    pub(super) async fn own_backup(&self, password: Option<&Password>) -> anyhow::Result<Response> {
        const PATH: &str = "/backup/registry";
        let asked = self.post(PATH, &RegistryBackupRequest::default()).await;
        let refused = asked
            .as_ref()
            .err()
            .and_then(|e| e.downcast_ref::<Refused>());
        let lacks_password = refused.is_some_and(|refused| refused.0.code == "no_backup_password");
        match password.filter(|_| lacks_password) {
            // The registry's own error would advise --password-file.
            Some(_) if self.token.is_some() => bail!(
                "the registry needs BACKUP_PASSWORD_FILE to encrypt its authority key; restart it with that setting. It accepts \
                 --password-file only on its control socket, which is unavailable with --registry or --docker, and where the \
                 socket's path exceeds 107 bytes"
            ),
            Some(password) => {
                let password = Some(password.to_string());
                self.post(PATH, &RegistryBackupRequest { password }).await
            }
            None => asked,
        }
    }
}
