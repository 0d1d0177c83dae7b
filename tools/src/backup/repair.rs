//! Repairs what the scrub has found, from the running chain. A repair counts once it has been read
//! back.

use anyhow::{Context, anyhow, bail, ensure};
use axolotl_archive::{
    ArchiveDamage, ArchiveError, ArchiveHole, ArchiveScrubFinding, ArchiveScrubber, Base,
    SegmentWriter,
};
use axolotl_chain::{BlockFeedFrame, RawBlock, TimelineAncestry};
use axolotl_client::output;
use axolotl_common::{NodeId, error_chain};

use super::{
    BackupJob, old_history, packing,
    scrub::{PendingRepair, ScrubThrottle},
    session::ArchiveSession,
    source,
};

/// A repair that waits for a new base.
#[derive(Debug, thiserror::Error)]
#[error("it needs a new base snapshot")]
struct RepairNeedsBase;

/// A repair that waits until packs hold the blocks of a damaged base.
#[derive(Debug, thiserror::Error)]
#[error("its blocks are not packed yet")]
struct RepairNeedsPacks;

/// Tries every pending repair. Returns whether any of them needs a base newer than `newest`.
pub(super) async fn repair_pending(
    job: &BackupJob,
    session: &ArchiveSession,
    line: &TimelineAncestry,
    newest: &Base,
) -> bool {
    let pace = ScrubThrottle::new(session.options.cpu_percent);
    let read = |bytes| pace.read(bytes);
    let scrub = session.scrub(line, &read);
    let repair = ArchiveRepairer {
        job,
        session,
        scrub,
        newest_base: newest,
    };

    let mut needs_base = false;
    for mut pending in session.scrub_findings.pending() {
        let outcome = Box::pin(repair.attempt(&mut pending)).await;
        let damage = &pending.finding.damage;
        match outcome {
            Ok(is_repaired) => {
                session.scrub_findings.remove(damage);
                if is_repaired {
                    output::note(&format!(
                        "warning: {}; it has been replaced",
                        pending.finding.cause
                    ));
                }
            }
            Err(error) if error.is::<RepairNeedsBase>() => needs_base = true,
            Err(error) if error.is::<RepairNeedsPacks>() => {}
            Err(error) => record_failure(session, damage, &error),
        }
    }
    needs_base
}

fn record_failure(session: &ArchiveSession, damage: &ArchiveDamage, error: &anyhow::Error) {
    let cause = error_chain(error.as_ref());
    session.scrub_findings.update(damage, |entry| {
        entry.last_repair_failure = Some(cause.clone());
    });
}

struct ArchiveRepairer<'a> {
    job: &'a BackupJob,
    session: &'a ArchiveSession,
    scrub: ArchiveScrubber<'a>,
    newest_base: &'a Base,
}

impl ArchiveRepairer<'_> {
    /// Repairs one finding, and returns whether there was anything to repair. Updates the finding
    /// if an unreadable part turns out to be damaged.
    async fn attempt(&self, pending: &mut PendingRepair) -> anyhow::Result<bool> {
        let session = self.session;
        let damage = &pending.finding.damage.clone();

        let newest_id = &self.newest_base.id;
        let first_id = pending
            .base_at_first_attempt
            .get_or_insert_with(|| newest_id.clone());
        let has_newer_base = first_id != newest_id;
        session.scrub_findings.update(damage, |entry| {
            entry.base_at_first_attempt = Some(first_id.clone());
        });

        match damage {
            ArchiveDamage::Unreadable(part) => match self.scrub.examine(ArchiveDamage::clone(part))
            {
                Ok(None) => return Ok(false),
                Ok(Some((ArchiveDamage::Unreadable(_), error))) | Err(error) => {
                    if matches!(**part, ArchiveDamage::Base(_) | ArchiveDamage::Blocks(_)) {
                        self.bypass(damage, has_newer_base)?;
                    }
                    if matches!(error, ArchiveError::Cold { .. }) {
                        return Err(error.into());
                    }
                    // Leave an unreadable object alone: it may be intact, and may hold the last
                    // copy of its blocks.
                    return Err(error).context(
                        "fix the storage or the object's permissions, or move the object out of the archive",
                    );
                }
                Ok(Some((found, error))) => {
                    pending.finding.damage = found;
                    pending.finding.cause = error.to_string();
                    pending.last_repair_failure = None;
                    session
                        .scrub_findings
                        .update(damage, |entry| entry.clone_from(pending));
                    return Box::pin(self.attempt(pending)).await;
                }
            },
            ArchiveDamage::Base(base) => {
                self.bypass(damage, has_newer_base)?;
                if self.scrub.discard(base)? {
                    return Ok(true);
                }

                // The base may hold the only copy of some blocks. If a node has those blocks, wait
                // until they are packed.
                let nodes = source::nodes(&session.registry, &session.options).await?;
                let oldest = base.held_blocks.oldest_block_height;
                ensure!(
                    nodes.iter().all(|node| node.oldest_held_block > oldest),
                    RepairNeedsPacks
                );
                bail!(
                    "no node has its oldest blocks. Replace it from a copy of the archive and restart, or delete bases/{}.* to accept the loss",
                    base.id
                );
            }
            ArchiveDamage::Blocks(hole) => {
                let Some(loss) = self.scrub.check(damage)? else {
                    return Ok(false);
                };
                let filled = self.fill(hole).await;
                if let Err(error) = &filled {
                    record_failure(session, damage, error);
                }
                if !matches!(filled, Ok(true)) {
                    self.bypass(damage, self.newest_base.height() >= *hole.heights.end())?;
                    filled?;
                    // A gap below a base is normal where nodes pruned while nothing was archived.
                    ensure!(
                        matches!(loss, ArchiveError::Missing { .. }),
                        "no healthy node has its blocks. Replace it from a copy of the archive, or delete it to accept the gap"
                    );
                    return Ok(false);
                }
            }
            _ if self.scrub.check(damage)?.is_none() => return Ok(false),
            ArchiveDamage::Pack(pack) => {
                packing::rewrite(session, self.scrub.ancestry, *pack).await?;
            }
            ArchiveDamage::OldHistory(part) => old_history::rewrite(self.job, session, part)?,
            ArchiveDamage::Genesis => session.save_genesis().await?,
            ArchiveDamage::Registry => {
                session.save_registry(self.scrub.ancestry.current()).await?;
            }
            ArchiveDamage::Manifest { id } => self.scrub.rebuild_manifest(id).map_err(|error| {
                match error.lost_object() {
                    Some(_) => {
                        anyhow!(
                            "{error}. Delete bases/{id}.* to accept the loss of this base snapshot"
                        )
                    }
                    None => error.into(),
                }
            })?,
        }

        // Read the repaired part back.
        match self.scrub.check(damage)? {
            Some(error) => Err(error).context("the storage does not keep what is written"),
            None => Ok(true),
        }
    }

    /// Records that the newest block is restorable despite the damage, if an intact base covers the
    /// damage. Otherwise fails, with [`RepairNeedsBase`] if a new base would help.
    fn bypass(&self, damage: &ArchiveDamage, has_covering_base: bool) -> anyhow::Result<()> {
        ensure!(
            has_covering_base && self.is_newest_intact()?,
            RepairNeedsBase
        );
        self.session.scrub_findings.update(damage, |entry| {
            entry.finding.first_unrestorable_height = None;
        });
        Ok(())
    }

    /// Returns whether the newest base is intact. Reads it back unless its condition is known.
    fn is_newest_intact(&self) -> anyhow::Result<bool> {
        let findings = &self.session.scrub_findings;
        let base = self.newest_base;
        if let Some(is_intact) = findings.is_intact(base) {
            return Ok(is_intact);
        }
        let Some((damage, error)) = self
            .scrub
            .examine(ArchiveDamage::Base(base.clone().into()))?
        else {
            findings.note_intact(base);
            return Ok(true);
        };

        // Record only real damage. If the storage merely fails to read, another upload does not
        // help.
        if matches!(damage, ArchiveDamage::Base(_)) {
            findings.add(ArchiveScrubFinding {
                damage,
                cause: error.to_string(),
                first_unrestorable_height: None,
            });
        }
        Err(error).context("the newest base snapshot cannot be read back")
    }

    /// Copies the blocks of a hole; returns whether any node still has them.
    async fn fill(&self, hole: &ArchiveHole) -> anyhow::Result<bool> {
        let mut outcome = Ok(false);
        let nodes = source::nodes(&self.session.registry, &self.session.options).await?;
        for source in nodes
            .iter()
            .filter(|source| source.oldest_held_block <= *hole.heights.start())
        {
            match self.copy(hole, &source.node).await {
                Ok(()) => return Ok(true),
                Err(error) => {
                    outcome = Err(error.context(format!("while reading from {}", source.node)));
                }
            }
        }
        outcome
    }

    async fn copy(&self, hole: &ArchiveHole, node: &NodeId) -> anyhow::Result<()> {
        let session = self.session;
        let last = *hole.heights.end();
        let mut writer = SegmentWriter::filling(
            session.archive.clone(),
            session.spec.clone(),
            self.scrub.ancestry.clone(),
            hole,
        );

        let mut transfer = session
            .open_block_stream(node, writer.begin_stream())
            .await?;
        let mut stream = transfer.reader(session.options.cpu_percent);
        while let Some(frame) = BlockFeedFrame::read(&mut stream)? {
            for block in frame.blocks.into_iter().map(RawBlock::from) {
                let height = block.proof.height();
                writer.take(block)?;
                if height == last {
                    writer.flush()?;
                    return Ok(());
                }
            }
            if frame.is_sender_at_head {
                break;
            }
        }
        bail!("its stream ended before block {last}")
    }
}
