//! Commands of the operator: calls to the registry of this machine, by the socket in its directory, or else with its admin token.

use std::{fmt::Write as _, net::SocketAddr, time::Duration};

use anyhow::{Context, bail};
use axolotl_common::{
    ForkActivation, Height, NodeId,
    registry_api::{
        MembershipResponse, Notice, Problem, RecoverRequest, ScaleRequest, StatusResponse,
        TokenIssued, TokenRequest, TokensResponse, UpgradeRequest,
    },
    tokens::TokenId,
};
use axolotl_service::{bearer::BearerToken, control_socket, http_client};
use reqwest::{Method, RequestBuilder};
use serde::de::DeserializeOwned;

use crate::{
    authority::read_bearer_token,
    config::{ForksArgs, NodesCommand, OperatorArgs, ScaleArgs, TokensCommand, UpgradeCommand},
    store::StoreCopy,
};

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(10);

struct Client {
    http: reqwest::Client,
    url: String,
    /// Absent where the socket makes the caller an operator.
    token: Option<BearerToken>,
}

impl Client {
    fn new(args: &OperatorArgs) -> anyhow::Result<Self> {
        let http = http_client::builder().timeout(TIMEOUT).no_proxy();
        // A container publishes no socket, and another user may not use it.
        if let Ok(socket) = control_socket::find(&args.token.data_dir) {
            return Ok(Self {
                http: http.unix_socket(socket).build()?,
                url: "http://localhost".to_owned(),
                token: None,
            });
        }
        let path = args.token.path();
        let token = read_bearer_token(&path)?.with_context(|| {
            format!(
                "{}: there is no admin token; run this on the registry's machine, and specify its directory with \
                 --data-dir (for `axolotl up`: ~/.axolotl/chain/registry)",
                path.display()
            )
        })?;
        Ok(Self {
            http: http.build()?,
            url: format!("http://{}", SocketAddr::new(args.at.addr, args.at.port)),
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
        let answer = request.send().await.with_context(|| {
            format!(
                "no registry is reachable at {}; is it running, and is PORT its port?",
                self.url
            )
        })?;
        let status = answer.status();
        let body = answer.bytes().await?;
        if status.is_success() {
            return Ok(body.into());
        }
        match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => bail!("{}", problem.detail),
            Err(_) => bail!("{} returned {status}", self.url),
        }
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

/// Returns a copy of the store of a running registry.
pub(crate) async fn copied_store(args: &OperatorArgs) -> anyhow::Result<StoreCopy> {
    let client = Client::new(args)?;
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
    let client = Client::new(args)?;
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
    let client = Client::new(&args.operator)?;
    let wish = ScaleRequest {
        target_nodes: args.validators,
        target_observers: args.observers,
    };
    let post = client.request(Method::POST, "/scale").json(&wish);
    client.decide(post).await
}

/// Runs `axolotl-registry take-over`; returns what it prints.
pub(crate) async fn take_over(args: &OperatorArgs) -> anyhow::Result<String> {
    let client = Client::new(args)?;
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
            let client = Client::new(operator)?;
            let post = client.request(Method::POST, "/upgrade").json(&request);
            return client.decide(post).await;
        }
        UpgradeCommand::Status { json, operator } => {
            let client = Client::new(operator)?;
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
    let client = Client::new(args)?;
    client.decide(client.request(Method::POST, path)).await
}

/// Runs `axolotl-registry forks`; returns what it prints.
pub(crate) async fn forks(args: &ForksArgs) -> anyhow::Result<String> {
    let client = Client::new(&args.operator)?;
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

/// Runs `axolotl-registry shutdown`; returns what it prints.
pub(crate) async fn shutdown(args: &OperatorArgs) -> anyhow::Result<String> {
    let client = Client::new(args)?;
    client
        .decide(client.request(Method::POST, "/shutdown"))
        .await
}

/// Runs `axolotl-registry tokens …`; returns what it prints.
pub(crate) async fn tokens(command: &TokensCommand) -> anyhow::Result<String> {
    match command {
        TokensCommand::List { operator, json } => {
            let client = Client::new(operator)?;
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
            let authority = operator.authority()?;
            let request = TokenRequest {
                key: *key,
                valid_for_s: valid_for.as_secs(),
            };
            let client = Client::new(operator)?;
            let post = client.request(Method::POST, "/tokens").json(&request);
            let issued: TokenIssued = client.read(post).await?;
            let token = authority.derive().await?.tokens.token(issued.id);
            Ok(format!("{}\n", *token.reveal()))
        }
        TokensCommand::Revoke { operator, id } => {
            let client = Client::new(operator)?;
            let path = format!("/tokens/{id}");
            client.send(client.request(Method::DELETE, &path)).await?;
            Ok(format!("{id} is revoked\n"))
        }
        TokensCommand::Rotate { operator } => {
            let client = Client::new(operator)?;
            let post = client.request(Method::POST, "/tokens/rotate");
            let issued: TokenIssued = client.read(post).await?;
            let file = operator.token.data_dir.join("join_token");
            let id: TokenId = issued.id;
            Ok(format!(
                "{id} is the join token now; copy {} to machines whose nodes are to join\n",
                file.display()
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
