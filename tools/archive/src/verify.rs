//! Checks an archive against the validators' certificates, and finds ways around lost objects.

use std::{io::Read, sync::Arc};

use axolotl_chain::{History, Position, Timelines, verify_history};
use axolotl_common::Height;
use axolotl_ledger::ChainSpec;

use crate::{Archive, ArchiveError, Base, Catalog, Route};

/// Verifies objects, and moves those that fail from the catalog to `lost`.
pub struct Verifier<'a> {
    /// The archive.
    pub archive: &'a Archive,
    /// Its chain.
    pub spec: &'a Arc<ChainSpec>,
    /// The objects that are not known to be lost.
    pub catalog: &'a mut Catalog,
    /// What is wrong with the others.
    pub lost: &'a mut Vec<ArchiveError>,
    /// Called with the height of each object before it is read.
    pub progress: &'a dyn Fn(Height),
}

impl Verifier<'_> {
    /// Returns the intact route that comes nearest to `target`, and where it ends.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn route(
        &mut self,
        line: &Timelines,
        target: Height,
    ) -> Result<Option<(Route, Position)>, ArchiveError> {
        self.first_intact(|catalog| catalog.route(line, target))
    }

    /// Verifies every object that some height of a chain needs.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn all(&mut self, line: &Timelines) -> Result<(), ArchiveError> {
        let bases: Vec<_> = self.catalog.bases_of(line).into_iter().cloned().collect();
        let mut target = Catalog::LATEST;
        for base in bases.iter().rev() {
            let route = |catalog: &Catalog| {
                catalog
                    .bases
                    .contains(base)
                    .then(|| catalog.route_from(base, line, target))
            };
            if self.first_intact(route)?.is_some() {
                target = base.height();
            }
        }
        Ok(())
    }

    fn first_intact(
        &mut self,
        find: impl Fn(&Catalog) -> Option<Route>,
    ) -> Result<Option<(Route, Position)>, ArchiveError> {
        while let Some(route) = find(self.catalog) {
            match self.follow(&route) {
                Ok(position) => return Ok(Some((route, position))),
                Err(error)
                    if error
                        .lost_object()
                        .is_some_and(|name| self.catalog.remove(name)) =>
                {
                    self.lost.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn follow(&self, route: &Route) -> Result<Position, ArchiveError> {
        let base = &route.base;
        (self.progress)(base.height());
        let mut history = self
            .archive
            .read_base(base, |snapshot| verify_base(self.spec, base, snapshot))??;
        for (blocks, (segment, last)) in self.archive.blocks(route).zip(&route.legs) {
            (self.progress)(*last);
            for block in blocks? {
                history
                    .follow(&block)
                    .map_err(|error| ArchiveError::damaged(&segment.name(), error))?;
            }
        }
        Ok(history.position())
    }
}

/// Verifies the snapshot of a base, and compares it with the manifest.
pub(crate) fn verify_base(
    spec: &Arc<ChainSpec>,
    base: &Base,
    snapshot: &mut dyn Read,
) -> Result<History, ArchiveError> {
    let (contents, history) = verify_history(spec, snapshot)
        .map_err(|error| ArchiveError::damaged(&base.name(), error))?;
    if (history.position().hash, contents.oldest_block())
        != (base.holdings.position.hash, base.holdings.oldest_block)
    {
        return Err(ArchiveError::damaged(
            &base.name(),
            "it is another snapshot than its manifest says",
        ));
    }
    Ok(history)
}
