//! Commands of the operator: calls to the registry by the socket in its directory, or else by HTTP with its admin token.
//!
//! Most commands are not idempotent. So a read picks a replica that works, and the command is sent there exactly once.

pub(crate) mod params;

use std::{fmt::Write as _, time::Duration};

use anyhow::{Context, anyhow, bail};
use axolotl_common::{
    ForkActivation, Height, NodeId,
    registry_api::{
        MembershipResponse, Notice, OwnerChange, Problem, RecoverRequest, ScaleRequest,
        StatusResponse, TokenIssued, TokenRequest, TokensResponse, UpgradeRequest,
    },
    tokens::{TokenId, ca_hash_in},
};
use axolotl_registry::{authority::read_bearer_token, store::StoreCopy};
use axolotl_service::{
    bearer::BearerToken,
    control_socket,
    http_client::{self, Trust, root_cause},
    registry_urls::{NO_REPLICA_ADVICE, Retry},
};
use reqwest::{Method, RequestBuilder};
use serde::de::DeserializeOwned;

use crate::config::{
    ForksArgs, NodesCommand, OperatorArgs, OwnersCommand, ScaleArgs, TokensCommand, UpgradeCommand,
};

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time that each replica of a list has to show that it works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Advice after a command whose outcome is unknown.
const UNKNOWN_OUTCOME: &str =
    "The command may have taken effect; check `axolotl status` before you repeat it";

struct Client {
    http: reqwest::Client,
    url: String,
    /// Absent where the socket makes the caller an operator.
    token: Option<BearerToken>,
}

impl Client {
    async fn connect(args: &OperatorArgs) -> anyhow::Result<Self> {
        let builder = |trust| http_client::trusting(trust).timeout(TIMEOUT).no_proxy();
        // A container publishes no socket, and another user may not use it.
        if args.remote.registry.is_none()
            && let Ok(socket) = control_socket::find(&args.secrets.token.data_dir)
        {
            return Ok(Self {
                http: builder(Trust::System).unix_socket(socket).build()?,
                url: "http://localhost".to_owned(),
                token: None,
            });
        }
        let path = args.secrets.token.path();
        let token = read_bearer_token(&path)?.with_context(|| {
            format!(
                "{}: there is no admin token; run this on the registry's machine, and specify its directory with \
                 --data-dir (for `axolotl up`: ~/.axolotl/chain/registry), or the token with --admin-token-file",
                path.display()
            )
        })?;
        let urls = args.urls()?;
        let http = builder(trust(args, urls.all())?).build()?;
        if urls.is_list() {
            let probe = |url: &str| {
                http.get(format!("{url}/status"))
                    .bearer_auth(token.reveal())
            };
            let probed = urls.send(Retry::OtherUrls, PROBE_TIMEOUT, probe).await;
            probed.map_err(|error| {
                anyhow!("no registry replica is available: {error}\n{NO_REPLICA_ADVICE}")
            })?;
        }
        Ok(Self {
            http,
            url: urls.current().to_owned(),
            token: Some(token),
        })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.url));
        match &self.token {
            Some(token) => request.bearer_auth(token.reveal()),
            None => request,
        }
    }

    /// Sends a request; returns the body of the answer.
    async fn send(&self, request: RequestBuilder) -> anyhow::Result<Vec<u8>> {
        let (request, url) = (request.build()?, &self.url);
        let is_read = request.method().is_safe();
        let interrupted = |error: reqwest::Error| {
            let cause = root_cause(&error);
            match is_read || error.is_connect() {
                true => anyhow!(
                    "no registry is reachable at {url}: {cause}; is it running, and is PORT or --registry right?"
                ),
                false => anyhow!("no response from {url}: {cause}\n{UNKNOWN_OUTCOME}"),
            }
        };
        let answer = self.http.execute(request).await.map_err(interrupted)?;
        let status = answer.status();
        let body = answer.bytes().await.map_err(interrupted)?;
        if status.is_success() {
            return Ok(body.into());
        }
        let refusal = match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => problem.detail,
            Err(_) => format!("{url} returned {status}"),
        };
        // A standby may have forwarded the command before the active replica failed.
        if status.is_server_error() && !is_read {
            bail!("{refusal}\n{UNKNOWN_OUTCOME}");
        }
        bail!("{refusal}")
    }

    async fn read<T: DeserializeOwned>(&self, request: RequestBuilder) -> anyhow::Result<T> {
        Ok(serde_json::from_slice(&self.send(request).await?)?)
    }

    async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.read(self.request(Method::GET, "/status")).await
    }

    /// Sends a request that the registry decides on; returns the decision as a line.
    async fn decide(&self, request: RequestBuilder) -> anyhow::Result<String> {
        let decided: Notice = self.read(request).await?;
        Ok(format!("{}\n", decided.message))
    }
}

/// Returns the CAs to trust at these URLs.
fn trust(args: &OperatorArgs, urls: &[String]) -> anyhow::Result<Trust> {
    let own = Some(args.secrets.token.data_dir.join("ca.pem")).filter(|file| file.is_file());
    match args.remote.ca.clone().or(own) {
        Some(file) if urls.iter().any(|url| url.starts_with("https:")) => {
            Trust::from_file(&file, ca_hash_in).context("--ca")
        }
        _ => Ok(Trust::System),
    }
}

/// Returns a copy of the store of a running registry.
pub(crate) async fn copied_store(args: &OperatorArgs) -> anyhow::Result<StoreCopy> {
    let client = Client::connect(args).await?;
    client.read(client.request(Method::GET, "/backup")).await
}

/// Runs `axolotl-registry nodes …`; returns what it prints.
pub(crate) async fn nodes(command: &NodesCommand) -> anyhow::Result<String> {
    let post = Method::POST;
    let (labels, method, what, args): (&[NodeId], _, _, _) = match command {
        NodesCommand::Approve { labels, operator } => (labels, post, "/approve", operator),
        NodesCommand::Revoke { labels, operator } => (labels, post, "/revoke", operator),
        NodesCommand::Drain { labels, operator } => (labels, post, "/drain", operator),
        NodesCommand::Start { labels, operator } => (labels, post, "/start", operator),
        NodesCommand::Kill { labels, operator } => (labels, post, "/kill", operator),
        NodesCommand::Remove { labels, operator } => (labels, Method::DELETE, "", operator),
        NodesCommand::Prune {
            labels,
            force,
            operator,
        } => {
            let what = if *force {
                "/prune?force=true"
            } else {
                "/prune"
            };
            (labels, post, what, operator)
        }
    };
    let client = Client::connect(args).await?;
    let mut text = String::new();
    for label in labels {
        let request = client.request(method.clone(), &format!("/nodes/{label}{what}"));
        match client.decide(request).await {
            Ok(decided) => text.push_str(&decided),
            // What was done before the failure must not go unreported.
            Err(error) if !text.is_empty() => bail!("{text}{error:#}"),
            Err(error) => return Err(error),
        }
    }
    Ok(text)
}

/// Runs `axolotl-registry scale`; returns what it prints.
pub(crate) async fn scale(args: &ScaleArgs) -> anyhow::Result<String> {
    let client = Client::connect(&args.operator).await?;
    let wish = ScaleRequest {
        target_nodes: args.validators,
        target_observers: args.observers,
    };
    let post = client.request(Method::POST, "/scale").json(&wish);
    client.decide(post).await
}

/// Runs `axolotl-registry take-over`; returns what it prints.
pub(crate) async fn take_over(args: &OperatorArgs) -> anyhow::Result<String> {
    let client = Client::connect(args).await?;
    let chain: MembershipResponse = client
        .read(client.request(Method::GET, "/membership"))
        .await?;
    let request = RecoverRequest {
        epoch: chain.epoch.context("there is no chain yet")?,
        take_over: true,
        ..RecoverRequest::default()
    };
    let post = client.request(Method::POST, "/recover").json(&request);
    client.decide(post).await
}

/// Runs `axolotl-registry upgrade …`; returns what it prints.
pub(crate) async fn upgrade(command: &UpgradeCommand) -> anyhow::Result<String> {
    let (path, args) = match command {
        UpgradeCommand::Start {
            release,
            allow_stop,
            node_timeout,
            operator,
        } => {
            let request = UpgradeRequest {
                release: release.clone(),
                max_unavailable: 1,
                allow_stop: *allow_stop,
                node_timeout_s: node_timeout.as_secs(),
            };
            let client = Client::connect(operator).await?;
            let post = client.request(Method::POST, "/upgrade").json(&request);
            return client.decide(post).await;
        }
        UpgradeCommand::Status { json, operator } => {
            let client = Client::connect(operator).await?;
            return match (json, client.status().await?.upgrade) {
                (true, upgrade) => Ok(serde_json::to_string_pretty(&upgrade)? + "\n"),
                (false, Some(upgrade)) => Ok(format!("{upgrade}\n")),
                (false, None) => Ok("no upgrade so far\n".to_owned()),
            };
        }
        UpgradeCommand::Pause(args) => ("/upgrade/pause", args),
        UpgradeCommand::Resume(args) => ("/upgrade/resume", args),
        UpgradeCommand::Abort(args) => ("/upgrade/abort", args),
    };
    let client = Client::connect(args).await?;
    client.decide(client.request(Method::POST, path)).await
}

/// Runs `axolotl-registry forks`; returns what it prints.
pub(crate) async fn forks(args: &ForksArgs) -> anyhow::Result<String> {
    let client = Client::connect(&args.operator).await?;
    let request = match (args.fork, args.height) {
        (Some(fork), Some(height)) => {
            let height = Height(height);
            let post = client.request(Method::POST, "/forks");
            post.json(&ForkActivation { fork, height })
        }
        _ if args.cancel => client.request(Method::DELETE, "/forks"),
        _ => {
            let status = client.status().await?;
            let forks = status.forks.context("the genesis is not formed yet")?;
            let mut text = format!("the chain follows {}\n", forks.in_force);
            if let Some(next) = forks.next {
                writeln!(text, "next: {next}; the head is {}", status.height)?;
            }
            return Ok(text);
        }
    };
    client.decide(request).await
}

/// Runs `axolotl-registry owners …`; returns what it prints.
pub(crate) async fn owners(command: OwnersCommand) -> anyhow::Result<String> {
    let (change, operator) = command.into_parts();
    let client = Client::connect(&operator).await?;
    let post = client.request(Method::POST, "/owners").json(&change);
    let mut text = client.decide(post).await?;
    if change != OwnerChange::Withdraw {
        text.push_str(
            "This takes effect once the owners of more than two thirds of the seats approve it: `axolotl owner changes`\n",
        );
    }
    if matches!(change, OwnerChange::Init { .. }) {
        text.push_str(
            "If the chain has offline keys, their holders must approve it too: `axolotl authority changes`\n",
        );
    }
    Ok(text)
}

/// Runs `axolotl-registry shutdown`; returns what it prints.
pub(crate) async fn shutdown(args: &OperatorArgs) -> anyhow::Result<String> {
    let client = Client::connect(args).await?;
    client
        .decide(client.request(Method::POST, "/shutdown"))
        .await
}

/// Runs `axolotl-registry tokens …`; returns what it prints.
pub(crate) async fn tokens(command: &TokensCommand) -> anyhow::Result<String> {
    match command {
        TokensCommand::List { operator, json } => {
            let client = Client::connect(operator).await?;
            let tokens: TokensResponse =
                client.read(client.request(Method::GET, "/tokens")).await?;
            match json {
                true => Ok(serde_json::to_string_pretty(&tokens)? + "\n"),
                false => table(&tokens),
            }
        }
        TokensCommand::Create {
            operator,
            key,
            valid_for,
        } => {
            let authority = operator.secrets.authority()?;
            let request = TokenRequest {
                key: *key,
                valid_for_s: valid_for.as_secs(),
            };
            let client = Client::connect(operator).await?;
            let post = client.request(Method::POST, "/tokens").json(&request);
            let issued: TokenIssued = client.read(post).await?;
            let token = authority.derive().await?.tokens.token(issued.id);
            Ok(format!("{}\n", *token.reveal()))
        }
        TokensCommand::Revoke { operator, id } => {
            let client = Client::connect(operator).await?;
            let path = format!("/tokens/{id}");
            client.send(client.request(Method::DELETE, &path)).await?;
            Ok(format!("{id} is revoked\n"))
        }
        TokensCommand::Rotate { operator } => {
            let client = Client::connect(operator).await?;
            let post = client.request(Method::POST, "/tokens/rotate");
            let issued: TokenIssued = client.read(post).await?;
            // Only the active registry rewrites its file, and only the socket shows that this directory is that one's.
            let file = match client.token {
                None => operator
                    .secrets
                    .token
                    .data_dir
                    .join("join_token")
                    .display()
                    .to_string(),
                Some(_) => "join_token from the active registry's data directory".to_owned(),
            };
            let id: TokenId = issued.id;
            Ok(format!(
                "{id} is the join token now; copy {file} to machines whose nodes are to join\n"
            ))
        }
    }
}

fn table(tokens: &TokensResponse) -> anyhow::Result<String> {
    let mut text = String::new();
    if let Some(id) = &tokens.join_token {
        writeln!(text, "{id}  any node may connect")?;
    }
    for token in &tokens.validators {
        let what = match (&token.used_by, &token.key) {
            (Some(node), _) => format!("used by {node}"),
            (None, Some(key)) => format!("one validator, key {key}, until {}", token.expires),
            (None, None) => format!("one validator, until {}", token.expires),
        };
        writeln!(text, "{}  {what}", token.id)?;
    }
    Ok(text)
}
