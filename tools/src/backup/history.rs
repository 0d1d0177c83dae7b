//! The archive as a source of blocks that no running node holds.

use std::{path::Path, sync::Arc, time::Duration};

use axolotl_chain::{TimelineAncestry, stored::StoredHistory};
use axolotl_client::output;
use axolotl_common::BlockRanges;
use tokio::time::Instant;

use super::session::ArchiveSession;
use crate::history::{HistoryReader, archive::ArchivedBlocks};

/// Blocks that the archive could not supply are tried again after this long, and then at doubling
/// intervals.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause while the archive lists some of the missing blocks, but could not read them.
const MAX_PAUSE_IF_LISTED: Duration = Duration::from_mins(1);
/// The longest pause otherwise. Each attempt lists the whole archive, and an accepted loss lasts
/// for ever.
const MAX_PAUSE_IF_ABSENT: Duration = Duration::from_mins(5);

/// Serves missing blocks from an archive whenever there are some.
#[derive(Default)]
pub(super) struct MissingBlocksRestorer {
    last_attempt: Option<BlockRestoreAttempt>,
}

/// An attempt to serve the missing blocks.
struct BlockRestoreAttempt {
    still_missing_blocks: BlockRanges,
    ended_at: Instant,
    /// How long to wait before the blocks in `still_missing` are tried again.
    retry_pause: Duration,
}

impl MissingBlocksRestorer {
    /// Asks the registry which blocks are missing, and serves all of them that the archive has.
    pub(super) async fn run(
        &mut self,
        session: &ArchiveSession,
        line: &TimelineAncestry,
        spare_dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        let reader = HistoryReader::new(&session.registry, None);
        let missing = reader.query_missing_blocks().await?.blocks_no_node_holds;
        if missing.is_empty() {
            self.last_attempt = None;
            return Ok(());
        }

        // Back off only if the last attempt covered every block that is missing.
        let has_tried_all =
            |last: &&BlockRestoreAttempt| missing.without(&last.still_missing_blocks).is_empty();
        let pause = match self.last_attempt.as_ref().filter(has_tried_all) {
            Some(last) if last.ended_at.elapsed() < last.retry_pause => return Ok(()),
            Some(last) => 2 * last.retry_pause,
            None => MIN_RETRY_PAUSE,
        };

        let archive = Arc::clone(&session.archive);
        let spec = Arc::clone(&session.spec);
        let mut history = ArchivedBlocks::new(
            archive,
            spec,
            &session.archive.catalog(&mut Vec::new())?,
            line,
        );
        history.fallback_temp_dir = spare_dir.map(Path::to_owned);

        let found = missing.intersection(&history.holds());
        if !found.is_empty() {
            output::note(&format!("Offering {found}, which no running node holds"));
        }
        let still_missing = reader.serve(Box::new(history)).await?;

        let max_pause = if still_missing.intersection(&found).is_empty() {
            MAX_PAUSE_IF_ABSENT
        } else {
            MAX_PAUSE_IF_LISTED
        };
        self.last_attempt = Some(BlockRestoreAttempt {
            still_missing_blocks: still_missing,
            ended_at: Instant::now(),
            retry_pause: pause.min(max_pause),
        });
        Ok(())
    }
}
