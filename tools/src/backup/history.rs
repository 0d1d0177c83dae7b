//! The archive as a source of blocks that no running node holds.

use std::{path::Path, sync::Arc, time::Duration};

use axolotl_chain::{TimelineAncestry, stored::StoredHistory};
use axolotl_client::output;
use axolotl_common::BlockRanges;
use tokio::time::Instant;

use super::session::Session;
use crate::history::{HistoryReader, archive::ArchivedBlocks};

/// Blocks that the archive could not supply are tried again after this long, and then at doubling
/// intervals.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause while the archive lists some of those blocks, which it then could not read.
const MAX_PAUSE_IF_LISTED: Duration = Duration::from_secs(60);
/// The longest pause otherwise. Each attempt lists the whole archive, and an accepted loss lasts
/// for ever.
const MAX_PAUSE_IF_ABSENT: Duration = Duration::from_secs(300);

/// Serves missing blocks from an archive whenever there are some.
#[derive(Default)]
pub(super) struct Restorer {
    last: Option<Attempt>,
}

/// An attempt to serve the missing blocks.
struct Attempt {
    /// The blocks that were still missing afterwards.
    left: BlockRanges,
    ended: Instant,
    /// How long those blocks are left alone.
    pause: Duration,
}

impl Restorer {
    /// Asks the registry, and serves until the archive has nothing more to give.
    pub(super) async fn run(
        &mut self,
        session: &Session,
        line: &TimelineAncestry,
        spare_dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        let reader = HistoryReader::new(&session.registry, None);
        let missing = reader.ask().await?.missing_blocks;
        if missing.is_empty() {
            self.last = None;
            return Ok(());
        }

        let has_tried_all = |last: &&Attempt| missing.without(&last.left).is_empty();
        let pause = match self.last.as_ref().filter(has_tried_all) {
            Some(last) if last.ended.elapsed() < last.pause => return Ok(()),
            Some(last) => 2 * last.pause,
            None => MIN_RETRY_PAUSE,
        };

        let (archive, spec) = (Arc::clone(&session.archive), Arc::clone(&session.spec));
        let mut history = ArchivedBlocks::new(
            archive,
            spec,
            &session.archive.catalog(&mut Vec::new())?,
            line,
        );
        history.spare_dir = spare_dir.map(Path::to_owned);
        let found = missing.intersection(&history.holds());
        if !found.is_empty() {
            output::note(&format!("Offering {found}, which no running node holds"));
        }
        let left = reader.serve(Box::new(history)).await?;

        let max_pause = if left.intersection(&found).is_empty() {
            MAX_PAUSE_IF_ABSENT
        } else {
            MAX_PAUSE_IF_LISTED
        };
        self.last = Some(Attempt {
            left,
            ended: Instant::now(),
            pause: pause.min(max_pause),
        });
        Ok(())
    }
}
