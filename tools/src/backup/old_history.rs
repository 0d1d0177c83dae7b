//! Stores the blocks of the chain that this one continues in the archive, once.
//!
//! Any source will do, because each block is proven by the hash that its child names, up to the
//! genesis. Once all are stored, a run only lists their names. All calls block.

pub(super) mod report;
mod settings;
mod sources;
#[cfg(test)]
mod tests;

use anyhow::{anyhow, bail};
use axolotl_archive::{Archive, OldHistory, OldHistoryError, OldHistoryPart};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, error_chain, registry_api::OldHistoryGap};
use axolotl_genesis::import::UnprovenOldBlock;
use axolotl_old_chain::{BlockRun, BlockRunBuilder, ChainCopyError};
use tokio::{runtime::Handle, task::block_in_place};

use self::{
    settings::OldHistorySettings,
    sources::{OldBlockReader, OldBlockSource},
};
use super::{BackupJob, scrub::ScrubThrottle, session::ArchiveSession, single::CLEAR};

/// The size at which a part takes no further blocks. It bounds the memory, and the work that an
/// interruption loses.
const PART_BYTES: usize = 16 << 20;
/// The most blocks that are read at once: one batch of calls.
const MAX_STEP_BLOCKS: u64 = 256;

const OTHER_ENGINE: &str = "Only chains of QBFT, IBFT, Clique and Axolotl can be stored; for another engine, keep the old node, and back up its data directory yourself";

/// The archive lacks old blocks that are not given up.
#[derive(Debug, thiserror::Error)]
#[error(
    "the archive lacks {blocks} of the old history: {cause}. {}",
    OldHistoryGap::ADVICE
)]
pub(super) struct OldHistoryMissing {
    blocks: BlockRanges,
    cause: String,
}

/// Stores what the archive lacks of the old history.
///
/// # Errors
/// With [`OldHistoryMissing`], unless `WITHOUT` gives up what cannot be stored.
pub(super) fn store(job: &BackupJob, session: &ArchiveSession) -> anyhow::Result<()> {
    store_with_progress(job, session, &|_| {})
}

/// Works like [`store`] for the archiver, and passes each change of the gap to `publish`. Returns
/// whether it has succeeded.
pub(super) fn store_and_publish(
    job: &BackupJob,
    session: &ArchiveSession,
    known_gap: Option<&OldHistoryGap>,
    publish: &dyn Fn(Option<OldHistoryGap>),
) -> bool {
    // An attempt that stores nothing must not clear the failure of the last one.
    let known_count = known_gap.map(|gap| gap.missing_blocks);
    let on_progress = |missing_blocks: u64| {
        if known_count != Some(missing_blocks) {
            publish(OldHistoryGap::in_progress(missing_blocks));
        }
    };

    let Err(error) = store_with_progress(job, session, &on_progress) else {
        publish(None);
        return true;
    };

    // Other threads report a storage that cannot be listed.
    if let Some(missing) = error.downcast_ref::<OldHistoryMissing>() {
        if known_gap.and_then(|gap| gap.cause.as_ref()) != Some(&missing.cause) {
            output::note(&format!("warning: {missing}"));
        }
        publish(Some(OldHistoryGap {
            missing_blocks: missing.blocks.count(),
            cause: Some(missing.cause.clone()),
        }));
    }
    false
}

/// Calls `on_progress` with the number of blocks that are neither stored nor given up.
fn store_with_progress(
    job: &BackupJob,
    session: &ArchiveSession,
    on_progress: &dyn Fn(u64),
) -> anyhow::Result<()> {
    let archive = &session.archive;
    let listed = OldHistory::list(archive, &session.spec)?;
    let Some(mut history) = listed.filter(|history| !history.is_complete()) else {
        return Ok(());
    };

    // An entry of WITHOUT only permits an absence, so what a source still has is stored anyway.
    let settings = OldHistorySettings::of(job, archive);
    let is_given_up =
        settings.is_given_up() || (settings.saved.is_none() && is_given_up_at_registry(session));
    let spinner = output::spinner("storing the old history").with_finish(CLEAR);
    let show = |history: &OldHistory| {
        let count = history.missing().count();
        spinner.set_message(format!("storing the old history: {count} blocks to go"));
        on_progress(if is_given_up { 0 } else { count });
    };
    show(&history);

    let pace = ScrubThrottle::new(session.options.cpu_percent);
    let copier = OldBlockCopier {
        archive,
        part_bytes: PART_BYTES,
        on_bytes: &|bytes| pace.read(bytes),
    };
    let filled = with_any(&settings.sources(), |reader| {
        copier.fill(&mut history, reader, &show)
    });

    match filled {
        Err(error) if !is_excused(&error, is_given_up) => bail!(OldHistoryMissing {
            blocks: history.missing(),
            cause: error_chain(error.as_ref()),
        }),
        _ => Ok(()),
    }
}

/// Returns whether a failure is accepted. `WITHOUT` covers the sources, and never the archive.
fn is_excused(error: &anyhow::Error, is_given_up: bool) -> bool {
    is_given_up && !error.is::<OldHistoryError>()
}

/// Returns whether the registry's `WITHOUT` gives up the old history. A command without the
/// password cannot read that setting from the registry's backup.
fn is_given_up_at_registry(session: &ArchiveSession) -> bool {
    let status = block_in_place(|| Handle::current().block_on(session.registry.status()));
    status.is_ok_and(|status| status.is_old_history_waived)
}

/// Writes a damaged part again, under the same name.
pub(super) fn rewrite(
    job: &BackupJob,
    session: &ArchiveSession,
    part: &OldHistoryPart,
) -> anyhow::Result<()> {
    let archive = &session.archive;
    let Some(mut history) = OldHistory::list(archive, &session.spec)? else {
        return Ok(());
    };

    let pace = ScrubThrottle::new(session.options.cpu_percent);
    let copier = OldBlockCopier {
        archive,
        part_bytes: usize::MAX,
        on_bytes: &|bytes| pace.read(bytes),
    };
    let sources = OldHistorySettings::of(job, archive).sources();
    let rewritten = with_any(&sources, |reader| {
        let mut run = part.empty_run();
        copier.extend(&mut run, part.first_height, reader)?;
        Ok(history.store(archive, &run)?)
    });
    rewritten.map_err(|error| {
        anyhow!("{error:#}. Replace it from a copy of the archive, or delete it to learn what is missing")
    })
}

/// Tries `work` with each source until it succeeds. Otherwise the error names each failure.
fn with_any(
    sources: &[OldBlockSource],
    mut work: impl FnMut(&mut OldBlockReader) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for source in sources {
        // The client of a server has a runtime of its own, which cannot run inside of ours.
        let Err(error) = block_in_place(|| work(&mut source.open()?)) else {
            return Ok(());
        };

        // No other source would help against a failure of the archive, or an unknown engine.
        if error.is::<OldHistoryError>() {
            return Err(error);
        }
        failures.push(format!("{source}: {}", error_chain(error.as_ref())));
        if error
            .downcast_ref()
            .is_some_and(UnprovenOldBlock::is_of_other_engine)
        {
            bail!("{}. {OTHER_ENGINE}", failures.join("; "));
        }
    }

    if failures.is_empty() {
        bail!("no HISTORY_URL or gateway is known here");
    }
    bail!("{}", failures.join("; "))
}

/// Copies old blocks from a source into an archive.
struct OldBlockCopier<'a> {
    archive: &'a Archive,
    part_bytes: usize,
    /// Called with the bytes that were copied; it may sleep.
    on_bytes: &'a dyn Fn(usize),
}

impl OldBlockCopier<'_> {
    /// Fills every gap, the highest first.
    fn fill(
        &self,
        history: &mut OldHistory,
        reader: &mut OldBlockReader,
        on_stored: &dyn Fn(&OldHistory),
    ) -> anyhow::Result<()> {
        while let Some((first, mut run)) = history.next_gap() {
            // Store even after a failure: the source may have only the later blocks.
            let extended = self.extend(&mut run, first, reader);
            if !run.chunks.is_empty() {
                history.store(self.archive, &run)?;
                on_stored(history);
            }
            extended?;
        }
        Ok(())
    }

    /// Extends a run down to block `first`, or until it fills a part.
    ///
    /// The steps grow from one block, and start there again after a failure. So the run gets every
    /// block above the first one that the source cannot supply, and the error is about that one.
    fn extend(
        &self,
        run: &mut BlockRun,
        Height(first): Height,
        reader: &mut OldBlockReader,
    ) -> anyhow::Result<()> {
        let mut step_blocks = 1;
        while run.first_height > first && run.bytes() < self.part_bytes {
            let last = run.first_height - 1;
            let heights = run.first_height.saturating_sub(step_blocks).max(first)..=last;

            let mut blocks = BlockRunBuilder::default();
            match reader.for_each_block(heights, |block| Ok(blocks.push(block)?)) {
                Ok(()) => step_blocks = MAX_STEP_BLOCKS.min(2 * step_blocks),
                Err(error) if step_blocks == 1 => return Err(error),
                Err(_) => {
                    step_blocks = 1;
                    continue;
                }
            }

            let bytes_before = run.bytes();
            run.prepend(blocks).map_err(|error| match error {
                ChainCopyError::Unlinked(_) => {
                    anyhow!("its block {last} is not the one that this chain continues")
                }
                error => error.into(),
            })?;
            (self.on_bytes)(run.bytes() - bytes_before);
        }
        Ok(())
    }
}
