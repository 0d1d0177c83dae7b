//! The user's commands of the `axolotl` program: those that query a running system, and the few that work on
//! files (wallet, keys, genesis).
//!
//! Each command is a struct of arguments and an `async fn run` that returns the exit code. Commands that
//! query a system use the HTTP interfaces of registry and nodes, so they can do only what any client can.
//!
//! | exit code | means |
//! |---|---|
//! | 0 | done; also when the reader of standard output went away |
//! | 1 | it could not be done, or what was looked at is not healthy |
//! | 2 | the command line is wrong: a [`Usage`] fault, or clap's own |
//!
//! Results go to standard output, everything else to standard error. No secret is read from an argument or a
//! variable, and only `wallet export --private-key` prints one.

pub mod accounts;
pub mod authority;
pub mod backup;
pub mod balance;
pub mod bench;
pub mod block;
pub mod config;
pub mod conflict;
pub mod contract;
pub mod doctor;
pub mod fees;
pub mod genesis;
pub mod health;
pub mod json_rpc;
pub mod keys;
pub mod log_level;
pub mod nodes;
pub mod options;
pub mod output;
pub mod owner;
pub mod password;
pub mod registry;
pub mod send;
pub mod snapshot;
pub mod status;
pub mod table;
pub mod transact;
pub mod tx;
pub mod up;
pub mod wallet;

pub use axolotl_ledger::amount;
pub use bench::BenchArgs;
pub use health::HealthArgs;
pub use output::{Closed, Usage};
pub use status::StatusArgs;

use std::{io::ErrorKind, net::SocketAddr, path::Path, time::Duration};

use anyhow::anyhow;
use axolotl_service::{
    bearer::BearerToken,
    http_client::{ServerFault, Trust, trusting},
    user_file,
};
use reqwest::{
    Client, Response, StatusCode,
    header::{AUTHORIZATION, HeaderMap},
};

/// Returns the text of a file that the user named.
pub(crate) fn read_file(path: &Path, max_bytes: u64) -> anyhow::Result<String> {
    user_file::read_up_to(path, max_bytes).map_err(|error| match error.kind() {
        ErrorKind::NotFound => anyhow!("{} does not exist", path.display()),
        _ => anyhow!("{}: {error}", path.display()),
    })
}

/// Returns an HTTP client for addresses of this system, which ignores the proxy of the environment.
pub(crate) fn http_client(timeout: Duration) -> reqwest::Result<Client> {
    client_of(Trust::System, None, timeout)
}

/// As [`http_client`], with trust in these servers, which are shown the token.
pub(crate) fn client_of(
    trust: Trust,
    token: Option<&BearerToken>,
    timeout: Duration,
) -> reqwest::Result<Client> {
    let mut headers = HeaderMap::new();
    headers.extend(token.map(|token| (AUTHORIZATION, token.header())));
    let client = trusting(trust).no_proxy().default_headers(headers);
    client.timeout(timeout).build()
}

/// Asks a server of this machine, by https if it has a certificate. Returns the address that was used, too.
pub(crate) async fn ask_here(
    http: &Client,
    at: SocketAddr,
    path: &str,
) -> (String, reqwest::Result<Response>) {
    let url = format!("http://{at}{path}");
    let plain = http.get(&url).send().await;
    // What a port that speaks TLS answers to plain HTTP.
    let refuses = |answer: &Response| answer.status() == StatusCode::BAD_REQUEST;
    if !plain.as_ref().is_ok_and(refuses) {
        return (url, plain);
    }
    let url = format!("https://{at}{path}");
    let answer = http.get(&url).send().await;
    (url, answer)
}

/// Formats a failed call in one line: reqwest's own text names only the outermost cause.
pub(crate) fn cause(error: &reqwest::Error) -> String {
    if let Some(fault) = ServerFault::behind(error) {
        return fault.to_string();
    }
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        source = inner.source();
    }
    text
}
