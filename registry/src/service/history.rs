//! The readers of stored history that the runtime starts.

use axolotl_common::{NodeId, tokens::Token};

use super::{Registry, ServiceError};

impl Registry {
    /// Returns the token with which the readers of this process offer blocks.
    pub fn reader_token(&self) -> Token {
        self.token_key()
            .token(self.0.unlocked.history_reader_token_id.clone())
    }

    /// Returns the nodes whose data should be read, and the release that is to read it.
    pub(crate) async fn wanted_readers(
        &self,
    ) -> Result<(Vec<NodeId>, Option<String>), ServiceError> {
        self.with_core(|core, at| {
            let release = core.cluster().upgrades.proven();
            (core.history().wanted_readers(at.monotonic_now), release)
        })
        .await
    }
}
