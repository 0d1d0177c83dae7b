//! Repairs what the scrub has found, from the running chain. A repair counts once it has been read back.

use anyhow::{Context, anyhow, bail, ensure};
use axolotl_archive::{ArchiveError, Base, Damage, Finding, Hole, Scrub, SegmentWriter};
use axolotl_chain::{BlockFeedFrame, RawBlock, TimelineAncestry};
use axolotl_client::output;
use axolotl_common::{NodeId, error_chain};

use super::{
    packing,
    scrub::{Pace, Pending},
    session::Session,
    source,
};

/// A repair that waits for a new base.
#[derive(Debug, thiserror::Error)]
#[error("it needs a new base snapshot")]
struct NeedsBase;

/// A repair that waits until packs hold the blocks of a damaged base.
#[derive(Debug, thiserror::Error)]
#[error("its blocks are not packed yet")]
struct NeedsPacks;

/// Tries every pending repair; returns whether one needs a base after `newest`.
pub(super) async fn all(session: &Session, line: &TimelineAncestry, newest: &Base) -> bool {
    let pace = Pace::new(session.options.cpu_percent);
    let read = |bytes| pace.read(bytes);
    let scrub = session.scrub(line, &read);
    let (repair, mut needs_base) = (
        Repair {
            session,
            scrub,
            newest,
        },
        false,
    );
    for mut pending in session.findings.pending() {
        let outcome = Box::pin(repair.attempt(&mut pending)).await;
        let damage = &pending.finding.damage;
        match outcome {
            Ok(is_repaired) => {
                session.findings.remove(damage);
                if is_repaired {
                    output::note(&format!(
                        "warning: {}; it has been replaced",
                        pending.finding.cause
                    ));
                }
            }
            Err(error) if error.is::<NeedsBase>() => needs_base = true,
            Err(error) if error.is::<NeedsPacks>() => {}
            Err(error) => fail(session, damage, &error),
        }
    }
    needs_base
}

fn fail(session: &Session, damage: &Damage, error: &anyhow::Error) {
    let cause = error_chain(error.as_ref());
    session
        .findings
        .update(damage, |known| known.failure = Some(cause.clone()));
}

struct Repair<'a> {
    session: &'a Session,
    scrub: Scrub<'a>,
    newest: &'a Base,
}

impl Repair<'_> {
    /// Returns whether there was anything to repair. Updates the finding if an unreadable part turns out to be damaged.
    async fn attempt(&self, pending: &mut Pending) -> anyhow::Result<bool> {
        let (session, damage) = (self.session, &pending.finding.damage.clone());
        let has_newer_base = self.newest.taken >= pending.since;
        match damage {
            Damage::Unreadable(part) => match self.scrub.examine(Damage::clone(part)) {
                Ok(None) => return Ok(false),
                Ok(Some((Damage::Unreadable(_), error))) | Err(error) => {
                    if matches!(**part, Damage::Base(_) | Damage::Blocks(_)) {
                        self.bypass(damage, has_newer_base)?;
                    }
                    if matches!(error, ArchiveError::Cold { .. }) {
                        return Err(error.into());
                    }
                    // The object may be intact, and the last copy of its blocks.
                    return Err(error).context(
                        "fix the storage or the object's permissions, or move the object out of the archive",
                    );
                }
                Ok(Some((found, error))) => {
                    (pending.finding.damage, pending.finding.cause) = (found, error.to_string());
                    pending.failure = None;
                    session
                        .findings
                        .update(damage, |known| known.clone_from(pending));
                    return Box::pin(self.attempt(pending)).await;
                }
            },
            Damage::Base(base) => {
                self.bypass(damage, has_newer_base)?;
                if self.scrub.discard(base)? {
                    return Ok(true);
                }
                let nodes = source::nodes(&session.registry, &session.options).await?;
                let oldest = base.holdings.oldest_block;
                ensure!(
                    nodes.iter().all(|node| node.oldest_block > oldest),
                    NeedsPacks
                );
                bail!(
                    "no node has its oldest blocks. Replace it from a copy of the archive and restart, or delete bases/{}.* to accept the loss",
                    base.id
                );
            }
            Damage::Blocks(hole) => {
                let Some(loss) = self.scrub.check(damage)? else {
                    return Ok(false);
                };
                let filled = self.fill(hole).await;
                if let Err(error) = &filled {
                    fail(session, damage, error);
                }
                if !matches!(filled, Ok(true)) {
                    self.bypass(damage, self.newest.height() >= *hole.heights.end())?;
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
            Damage::Pack(pack) => packing::rewrite(session, self.scrub.line, *pack).await?,
            Damage::Genesis => session.save_genesis().await?,
            Damage::Registry => drop(session.save_registry(self.scrub.line.current()).await?),
            Damage::Manifest { id } => self.scrub.rebuild_manifest(id).map_err(
                |error| match error.lost_object() {
                    Some(_) => {
                        anyhow!(
                            "{error}. Delete bases/{id}.* to accept the loss of this base snapshot"
                        )
                    }
                    None => error.into(),
                },
            )?,
        }
        match self.scrub.check(damage)? {
            Some(error) => Err(error).context("the storage does not keep what is written"),
            None => Ok(true),
        }
    }

    /// Asks for a base that makes the newest block restorable in spite of the damage, unless there is one.
    fn bypass(&self, damage: &Damage, has_base: bool) -> anyhow::Result<()> {
        ensure!(has_base && self.is_newest_intact()?, NeedsBase);
        self.session
            .findings
            .update(damage, |known| known.finding.lost_from = None);
        Ok(())
    }

    /// Reads the newest base back, unless its condition is known.
    fn is_newest_intact(&self) -> anyhow::Result<bool> {
        let (findings, base) = (&self.session.findings, self.newest);
        if let Some(is_intact) = findings.is_intact(base) {
            return Ok(is_intact);
        }
        let Some((damage, error)) = self.scrub.examine(Damage::Base(base.clone().into()))? else {
            findings.note_intact(base);
            return Ok(true);
        };
        // Another upload does not help a storage that fails to read.
        if matches!(damage, Damage::Base(_)) {
            findings.add(Finding {
                damage,
                cause: error.to_string(),
                lost_from: None,
            });
        }
        Err(error).context("the newest base snapshot cannot be read back")
    }

    /// Copies the blocks of a hole; returns whether any node still has them.
    async fn fill(&self, hole: &Hole) -> anyhow::Result<bool> {
        let mut outcome = Ok(false);
        let nodes = source::nodes(&self.session.registry, &self.session.options).await?;
        for source in nodes
            .iter()
            .filter(|source| source.oldest_block <= *hole.heights.start())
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

    async fn copy(&self, hole: &Hole, node: &NodeId) -> anyhow::Result<()> {
        let (session, last) = (self.session, *hole.heights.end());
        let mut writer = SegmentWriter::filling(
            session.archive.clone(),
            session.spec.clone(),
            self.scrub.line.clone(),
            hole,
        );
        let mut transfer = session.blocks(node, writer.begin_stream()).await?;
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
            if frame.is_at_head {
                break;
            }
        }
        bail!("its stream ended before block {last}")
    }
}
