//! Deprecated settings, which are accepted for compatibility with release 6eadb4c.

use std::path::PathBuf;

use axolotl_settings::marks::{InputFileMark, UnusedByLauncherMark};
use clap::Args;

/// Deprecated arguments of `serve`.
#[derive(Clone, Debug, Args)]
pub struct DeprecatedArgs {
    /// Deprecated: a second file for the join token. A secret in it becomes the join token; a missing file is written.
    #[arg(long, env = "JOIN_TOKEN_FILE", add = InputFileMark::OrCreated, add = UnusedByLauncherMark::NEEDS_OVERRIDE)]
    join_token_file: Option<PathBuf>,
    /// Deprecated: containers get their tokens in their data volumes, so this volume is not mounted.
    #[arg(long, env = "DOCKER_JOIN_VOLUME", add = UnusedByLauncherMark::ENGINE)]
    docker_join_volume: Option<String>,
}

impl DeprecatedArgs {
    /// Returns the second file for the join token.
    pub fn join_token_file(&self) -> Option<PathBuf> {
        std::path::absolute(self.join_token_file.as_ref()?).ok()
    }

    /// Logs a warning for each argument in use.
    pub fn warn(&self) {
        if self.join_token_file().is_some() {
            tracing::warn!(
                "JOIN_TOKEN_FILE is deprecated for the registry; give nodes a copy of DATA_DIR/join_token"
            );
        }
        if self.docker_join_volume.is_some() {
            tracing::warn!(
                "DOCKER_JOIN_VOLUME is deprecated and can be unset; containers get their tokens in their data volumes"
            );
        }
    }
}
