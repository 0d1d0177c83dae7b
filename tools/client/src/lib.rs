//! Code that the CLI commands share: the JSON-RPC and registry clients, accounts and the wallet,
//! options, and output.

pub mod accounts;
pub mod fees;
pub mod http;
pub mod json_rpc;
pub mod options;
pub mod output;
pub mod password;
pub mod registry;
pub mod table;
pub mod wallet;

use std::{io::ErrorKind, path::Path};

use anyhow::anyhow;
use axolotl_service::user_file;

/// Returns the text of a file that the user named.
///
/// # Errors
/// When the file cannot be read or is too large. The message includes the path.
pub fn read_file(path: &Path, max_bytes: u64) -> anyhow::Result<String> {
    user_file::read_up_to(path, max_bytes).map_err(|error| match error.kind() {
        ErrorKind::NotFound => anyhow!("{} does not exist", path.display()),
        _ => anyhow!("{}: {error}", path.display()),
    })
}
