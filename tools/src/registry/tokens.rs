//! `axolotl registry tokens`: manages the tokens with which nodes join or become validators.

use std::{fmt::Write as _, time::Duration};

use axolotl_common::{
    PublicKey,
    registry_api::{TokenIssued, TokenRequest, TokensResponse},
    tokens::TokenId,
};
use axolotl_service::user_file;
use axolotl_settings::SettingSources;
use clap::Subcommand;
use reqwest::Method;
use serde_json::json;

use super::flags::OperatorArgs;

/// Commands about tokens.
#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    /// Show all tokens, without their secrets.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Create and print a token that lets one node become a validator without further approval.
    #[command(after_help = "Example:
  axolotl registry tokens create --valid-for 1h > validator_token    # the node's JOIN_TOKEN_FILE")]
    Create {
        /// The only key that may use the token, as `axolotl keys show` prints it.
        #[arg(long)]
        key: Option<PublicKey>,
        /// The token must be used within this time.
        #[arg(long, default_value = "1day", value_parser = user_file::value::duration)]
        valid_for: Duration,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Revoke a validator token. A node that already used it stays approved: see `nodes revoke`.
    Revoke {
        /// The token, without its secret.
        id: TokenId,
        #[command(flatten)]
        operator: OperatorArgs,
    },
    /// Replace the join token and invalidate the old one.
    Rotate {
        #[command(flatten)]
        operator: OperatorArgs,
    },
}

/// Runs a command, and returns the text to print.
pub(super) async fn run(
    command: TokensCommand,
    sources: &SettingSources,
) -> anyhow::Result<String> {
    match command {
        TokensCommand::List { operator, json } => {
            let tokens: TokensResponse = operator.connect(sources)?.read("/tokens").await?;
            if json {
                return Ok(serde_json::to_string_pretty(&tokens)? + "\n");
            }
            table(&tokens)
        }
        TokensCommand::Create {
            operator,
            key,
            valid_for,
        } => {
            let authority = operator.secrets(sources)?.authority()?;
            let request = json!(TokenRequest {
                bound_node_key: key,
                valid_for_s: valid_for.as_secs()
            });
            let issued: TokenIssued = operator
                .connect(sources)?
                .command(Method::POST, "/tokens", Some(request))
                .await?
                .json()?;

            // The registry returns only the token's ID. The secret derives from the authority key.
            let token = authority.derive().await?.token_key.token(issued.id);
            Ok(format!("{}\n", *token.reveal()))
        }
        TokensCommand::Revoke { operator, id } => {
            operator
                .connect(sources)?
                .command(Method::DELETE, &format!("/tokens/{id}"), None)
                .await?;
            Ok(format!("{id} is revoked\n"))
        }
        TokensCommand::Rotate { operator } => {
            let registry = operator.connect(sources)?;

            // Only the active registry rewrites its `join_token` file. Name the local file only if
            // the control socket proves that this data directory is the active registry's.
            let file = if registry.is_on_socket() {
                operator
                    .secrets(sources)?
                    .admin_token
                    .data_dir
                    .join("join_token")
                    .display()
                    .to_string()
            } else {
                "join_token from the active registry's data directory".to_owned()
            };

            let TokenIssued { id } = registry
                .command(Method::POST, "/tokens/rotate", None)
                .await?
                .json()?;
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
    for token in &tokens.validator_tokens {
        let usage = match (&token.used_by, &token.bound_node_key) {
            (Some(node), _) => format!("used by {node}"),
            (None, Some(key)) => format!("one validator, key {key}, until {}", token.expires_at),
            (None, None) => format!("one validator, until {}", token.expires_at),
        };
        writeln!(text, "{}  {usage}", token.id)?;
    }
    Ok(text)
}
