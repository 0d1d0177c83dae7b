//! The archive as a source of blocks that no running node holds.

use std::{path::Path, sync::Arc, time::Duration};

use axolotl_chain::{Timelines, stored::StoredHistory};
use axolotl_client::output;
use axolotl_common::BlockRanges;
use tokio::time::Instant;

use super::session::Session;
use crate::history::{Reader, archive::ArchivedBlocks};

/// Blocks that the archive could not supply are tried again after this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Serves missing blocks from an archive whenever there are some.
#[derive(Default)]
pub(super) struct Restorer {
    /// The blocks that were still missing after the last attempt, and when that ended.
    left: Option<(BlockRanges, Instant)>,
}

impl Restorer {
    /// Asks the registry, and serves until the archive has nothing more to give.
    pub(super) async fn run(
        &mut self,
        session: &Session,
        line: &Timelines,
        spare_dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        let reader = Reader::new(&session.registry, None);
        let missing = reader.ask().await?.missing;
        let left = self
            .left
            .take()
            .filter(|(_, at)| at.elapsed() < RETRY_INTERVAL);
        if missing.is_empty()
            || left
                .as_ref()
                .is_some_and(|(left, _)| missing.without(left).is_empty())
        {
            self.left = left;
            return Ok(());
        }
        let (archive, spec) = (Arc::clone(&session.archive), Arc::clone(&session.spec));
        let mut history = ArchivedBlocks::new(
            archive,
            spec,
            &session.archive.catalog(&mut Vec::new())?,
            line,
        );
        history.spare_dir = spare_dir.map(Path::to_owned);
        let found = missing.within(&history.holds());
        if !found.is_empty() {
            output::note(&format!("Offering {found}, which no running node holds"));
        }
        let left = reader.serve(Box::new(history)).await?;
        self.left = Some((left, Instant::now()));
        Ok(())
    }
}
