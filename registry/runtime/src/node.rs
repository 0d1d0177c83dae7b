//! What all runtimes agree on with the node's program: settings and exit codes.

use std::path::PathBuf;

use axolotl_common::{Hash, NodeId, registry_api::Notice, tokens::Token};
use axolotl_registry_core::instance::{CrashCause, SpawnSpec};

use crate::RuntimeFault;

/// Exit code that nodes are asked to use when their disk is full, and so has no room for a message.
/// The number is that of `ENOSPC`.
const EXIT_DISK_FULL: i32 = 28;
/// An archive node executes every block since the genesis, and prunes nothing.
const ARCHIVE_NODE_SETTINGS: [(&str, &str); 3] = [
    ("SYNC", "full"),
    ("STATE_HISTORY", "all"),
    ("HISTORY_BLOCKS", "all"),
];

/// A file that a node setting names. The runtime puts the file where the node can read it, and sets
/// the variable to that path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFile {
    pub environment_variable_name: String,
    /// Where the registry finds the file.
    pub source_path: PathBuf,
    /// Whether nodes notice a new content without a restart.
    pub is_hot_reloaded: bool,
}

impl NodeFile {
    /// Returns the name of a node's copy.
    pub fn name(&self) -> String {
        self.environment_variable_name.to_lowercase()
    }

    /// Returns the content.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(&self) -> Result<Vec<u8>, RuntimeFault> {
        let text = axolotl_userfile::read(&self.source_path)
            .map_err(RuntimeFault::file(&self.source_path))?;
        Ok(text.into_bytes())
    }
}

/// A reader to be started: it offers the blocks in the data of a node to the registry.
#[derive(Clone, Debug)]
pub struct BlockReaderSpec {
    pub node: NodeId,
    /// Lets the reader offer blocks to this process of the registry, and nothing else.
    pub block_offer_token: Token,
    /// Path of the program, or its image; `None`: the one of the settings.
    pub program_or_image: Option<String>,
}

impl BlockReaderSpec {
    /// The environment variable with the reader's token. The token is not passed in a file, because
    /// a reader may run release 0.7, which does not support one.
    pub const TOKEN_VARIABLE: &str = "READER_TOKEN";

    /// Returns the arguments of the program, for data at this path.
    pub fn arguments(&self, data: &str) -> Vec<String> {
        let all = ["snapshot", "serve", data, "--managed", self.node.as_str()];
        all.map(str::to_owned).into()
    }

    /// Returns the reader's environment variables.
    pub fn environment(&self, registry_url: &str) -> [(&'static str, String); 2] {
        [
            ("REGISTRY_URL", registry_url.to_owned()),
            (
                Self::TOKEN_VARIABLE,
                self.block_offer_token.reveal().to_string(),
            ),
        ]
    }
}

/// Returns a digest that changes when nodes need a restart to get their settings.
pub fn settings_digest(environment: &[(String, String)], files: &[NodeFile]) -> String {
    // The content of a file that nodes reload is left out, because changing it needs no restart.
    let content = |file: &NodeFile| file.read().ok().filter(|_| !file.is_hot_reloaded);
    let files: Vec<_> = files
        .iter()
        .map(|file| (&file.environment_variable_name, content(file)))
        .collect();
    hex::encode(Hash::sha256(format!("{environment:?}{files:?}").as_bytes()).0)
}

/// Returns the variables of a node that do not depend on its runtime: `configured`, overridden by
/// the variables that the registry relies on.
pub fn node_settings(spec: &SpawnSpec, configured: &[(String, String)]) -> Vec<(String, String)> {
    let mut required = vec![("DISK_FULL_EXIT_CODE".to_owned(), EXIT_DISK_FULL.to_string())];
    if spec.is_archive_node {
        required
            .extend(ARCHIVE_NODE_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    let mut settings = configured.to_vec();
    settings.retain(|(name, _)| required.iter().all(|(other, _)| other != name));
    settings.extend(required);
    settings
}

/// Interprets a node's non-zero exit code.
pub fn crash_of(status: i32) -> CrashCause {
    match status {
        EXIT_DISK_FULL => CrashCause::StartFailed {
            fault: Notice::new(RuntimeFault::DiskFull.code(), RuntimeFault::DiskFull),
        },
        _ => CrashCause::ExitCode { status },
    }
}
