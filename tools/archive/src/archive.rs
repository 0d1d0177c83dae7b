//! Reads and writes the objects of an archive.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use axolotl_chain::{
    ChainEndSummary, HeldBlocks, RawBlock, ServedBlock, SnapshotContents, SnapshotFileError,
    Timeline, TimelineAncestry, verify_history,
};
use axolotl_common::{FinalityProof, Hash, Height, crypto::random_bytes};
use axolotl_ledger::ChainSpec;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    ArchiveError, Base, Catalog, Manifest, Pack, Route, Segment, Store, TimelineId,
    catalog::{BASES, BLOCKS, DISOWNED, PACKS},
    compare,
    key::{KEY, Key, check_new_password, is_damaged_copy},
    store::{Download, relay},
};

const GENESIS: &str = "genesis.age";
const REGISTRY: &str = "registry";
const MAX_KEY_BYTES: u64 = 4 << 10;
/// Backups of the registry that each timeline keeps.
const KEPT_REGISTRIES: usize = 3;
/// Most names that are held at a time where their number grows with the chain.
const BATCH: usize = 10_000;
/// An unfinished upload that nobody has written to for this long is removed.
const ABANDONED: Duration = Duration::from_secs(3_600);

/// A timeline of an archive.
#[derive(Clone, Debug)]
pub struct Branch {
    /// Which one.
    pub id: TimelineId,
    /// Its highest block, by the names of its objects.
    pub end: Height,
    /// Its highest block in an object that can be read.
    pub newest: Option<ChainEndSummary>,
    /// Whether the operator has given it up, so that a restore does not choose it.
    pub is_disowned: bool,
}

/// An archive whose key is unlocked. Every call may fail with an [`ArchiveError`].
pub struct Archive {
    pub(crate) store: Store,
    key: Key,
    /// The key's object, to notice when the archive is replaced.
    locked_key: Vec<u8>,
    /// IDs of the bases that a scrub found damaged. They are left out of listings, so retention does not count them.
    damaged_bases: Mutex<BTreeSet<String>>,
    has_refused_write: AtomicBool,
    /// Set from the discovery of a fork until a node agrees with the archive again.
    fork: Mutex<Option<FinalityProof>>,
}

fn locked_key(store: &Store) -> Result<Vec<u8>, ArchiveError> {
    let mut download = match store.download(KEY) {
        Err(missing @ ArchiveError::Missing { .. }) => {
            // Unlike a read, a listing tells a missing bucket from a missing object on every server. Segments and packs do not
            // count: an archiver writes a few more before it notices that its place was emptied.
            let names: Vec<String> = store.list(BASES, None).collect::<Result<_, _>>()?;
            let is_empty = !names
                .iter()
                .any(|name| Base::id_of_manifest(name).is_some())
                && !store.has(GENESIS)?;
            return Err(if is_empty {
                ArchiveError::NoArchive
            } else {
                missing
            });
        }
        download => download?,
    };
    let mut bytes = Vec::new();
    let read = (&mut download).take(MAX_KEY_BYTES).read_to_end(&mut bytes);
    read.map(|_| bytes).map_err(|error| {
        download
            .failure
            .unwrap_or_else(|| ArchiveError::storage(error))
    })
}

/// Returns the number of the newest archive that the playbooks' rotations have started below this one.
fn last_rotation(store: &Store) -> Option<u32> {
    let exists = |number: &u32| matches!(store.has(&format!("rotation-{number}/{KEY}")), Ok(true));
    (1..).take_while(exists).last()
}

impl Archive {
    /// Whether a directory holds an archive.
    pub fn is_in(directory: &Path) -> bool {
        [KEY, GENESIS]
            .iter()
            .any(|name| directory.join(name).exists())
    }

    /// Whether a store holds an archive.
    pub fn exists(store: &Store) -> Result<bool, ArchiveError> {
        match locked_key(store) {
            Err(ArchiveError::NoArchive) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Opens an archive that exists.
    pub fn open(store: Store, password: &str) -> Result<Self, ArchiveError> {
        let locked_key = locked_key(&store)?;
        let key = Key::unlock(&locked_key, password).map_err(|error| match error {
            ArchiveError::Password => last_rotation(&store).map_or(error, ArchiveError::Rotated),
            error => error,
        })?;
        Ok(Self {
            key,
            store,
            locked_key,
            damaged_bases: Mutex::default(),
            has_refused_write: false.into(),
            fork: Mutex::default(),
        })
    }

    /// Opens the archive of a chain, or starts one.
    pub fn create(store: Store, password: &str, genesis: Hash) -> Result<Self, ArchiveError> {
        if !Self::exists(&store)? {
            check_new_password(password)?;
            store.put_new(KEY, Key::generate(genesis, password))?;
        }
        let archive = Self::open(store, password)?;
        match archive.genesis() {
            found if found == genesis => Ok(archive),
            found => Err(ArchiveError::OtherChain {
                found,
                expected: genesis,
            }),
        }
    }

    /// Returns the genesis hash of its chain.
    pub fn genesis(&self) -> Hash {
        self.key.genesis
    }

    /// Returns a value that tells it from other archives of its chain. Copies share it.
    pub fn fingerprint(&self) -> Hash {
        self.key.fingerprint()
    }

    /// Whether a write has failed since the last call. Storage has many ways to say that it is full.
    pub fn has_refused_write(&self) -> bool {
        self.has_refused_write.swap(false, Relaxed)
    }

    pub(crate) fn damaged_bases(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.damaged_bases.lock()
    }

    /// Writes the key's object again if it is damaged; returns whether it was. This process may have the only good copy.
    pub fn repair_key(&self) -> Result<bool, ArchiveError> {
        let found = locked_key(&self.store)?;
        // A manifest that this key opens shows that the archive is still the same.
        if found == self.locked_key
            || !is_damaged_copy(&found, &self.locked_key)
            || self.bases(&mut Vec::new())?.bases.is_empty()
        {
            return Ok(false);
        }
        let mut upload = self.store.upload(KEY)?;
        upload
            .write_all(&self.locked_key)
            .map_err(ArchiveError::storage)?;
        upload.finish().map(|()| true)
    }

    /// Checks that the objects without which segments are useless are still there.
    pub fn check_foundation(&self, base: &Base) -> Result<(), ArchiveError> {
        if locked_key(&self.store)? != self.locked_key {
            return Err(ArchiveError::damaged(KEY, "it was replaced"));
        }
        for name in [GENESIS.to_owned(), base.name(), base.manifest_name()] {
            if !self.store.has(&name)? {
                return Err(ArchiveError::Missing { name });
            }
        }
        Ok(())
    }

    /// Writes an object, unless `fill` fails. The inner result is that of `fill`.
    fn write<T, E>(
        &self,
        name: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<T, E>,
    ) -> Result<Result<T, E>, ArchiveError> {
        self.upload(name, fill)
            .inspect_err(|_| self.has_refused_write.store(true, Relaxed))
    }

    fn upload<T, E>(
        &self,
        name: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<T, E>,
    ) -> Result<Result<T, E>, ArchiveError> {
        let mut upload = self.store.upload(name)?;
        let encrypt = |object: &mut dyn Write| {
            let mut writer = self.key.writer(object)?;
            let filled = fill(&mut writer);
            writer.finish()?.finish().map(|_| filled)
        };
        let written = match name.ends_with(Base::SNAPSHOT) {
            true => relay(&mut upload, encrypt),
            false => encrypt(&mut upload),
        };
        if let Some(failure) = upload.failure.take() {
            return Err(failure);
        }
        let filled = written.map_err(ArchiveError::storage)?;
        if filled.is_ok() {
            upload.finish()?;
        }
        Ok(filled)
    }

    pub(crate) fn write_all(&self, name: &str, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.write(name, |object| object.write_all(bytes))?
            .map_err(ArchiveError::storage)
    }

    /// Reads an object. What `take` returns counts only if the object was intact as far as it read.
    pub(crate) fn read<T>(
        &self,
        mut download: Download<'_>,
        take: impl FnOnce(&mut dyn Read) -> T,
    ) -> Result<T, ArchiveError> {
        let taken = self.key.reader(&mut download).ok().and_then(|reader| {
            let mut watched = Watched {
                reader,
                has_failed: false,
            };
            let taken = take(&mut watched);
            (!watched.has_failed).then_some(taken)
        });
        taken.ok_or_else(|| {
            download
                .failure
                .unwrap_or_else(|| ArchiveError::damaged(&download.name, "it was cut or altered"))
        })
    }

    pub(crate) fn read_all(&self, download: Download<'_>) -> Result<Vec<u8>, ArchiveError> {
        let mut bytes = Vec::new();
        self.read(download, |object| object.read_to_end(&mut bytes))?
            .map_err(ArchiveError::storage)?;
        Ok(bytes)
    }

    /// Removes what killed uploads have left in a directory.
    pub(crate) fn remove_unfinished(&self, directory: &str) {
        self.store.remove_unfinished(directory, ABANDONED);
    }

    /// Whether it has the genesis document.
    pub fn has_genesis(&self) -> Result<bool, ArchiveError> {
        self.store.has(GENESIS)
    }

    /// Stores the genesis document. The inner error is that of `document`.
    pub fn put_genesis(&self, document: &mut dyn Read) -> Result<io::Result<u64>, ArchiveError> {
        self.write(GENESIS, |object| io::copy(document, object))
    }

    /// Copies the genesis document. The inner error is that of `file`.
    pub fn copy_genesis(&self, file: &mut dyn Write) -> Result<io::Result<u64>, ArchiveError> {
        self.read(self.store.download(GENESIS)?, |object| {
            io::copy(object, file)
        })
    }

    /// Lists the newest backups of the registry. A bucket that forbids deletion has all that were ever written.
    fn registries(&self) -> Result<BTreeMap<(TimelineId, u64), String>, ArchiveError> {
        let parse = |name: &str| {
            let mut parts = name.strip_suffix(".age")?.split('/');
            Some((
                (
                    TimelineId::parse(parts.nth(1)?)?,
                    parts.next()?.parse().ok()?,
                ),
                name.to_owned(),
            ))
        };
        let mut found = BTreeMap::new();
        for name in self.store.list(REGISTRY, None) {
            found.extend(parse(&name?));
            if found.len() > BATCH {
                found.pop_first();
            }
        }
        Ok(found)
    }

    /// Stores a backup of the registry.
    pub fn put_registry(&self, timeline: Timeline, backup: &[u8]) -> Result<(), ArchiveError> {
        let (timeline, mut own) = (TimelineId::from(timeline), self.registries()?);
        own.retain(|(other, _), _| *other == timeline);
        // The time separates two writers. A clock that was set back must not hide the newest.
        let after = own
            .keys()
            .next_back()
            .map_or(0, |(_, number)| number.saturating_add(1));
        let number = after.max(since_1970().as_millis() as u64);
        self.write_all(&format!("{REGISTRY}/{timeline}/{number}.age"), backup)?;
        // A bucket may forbid deletion.
        let _ = self
            .store
            .delete(own.into_values().rev().skip(KEPT_REGISTRIES - 1).collect());
        Ok(())
    }

    /// Returns the newest backup of the registry. An older one does not stand in for it, since it may lack a token.
    pub fn registry(&self) -> Result<Vec<u8>, ArchiveError> {
        let name = self
            .newest_registry()?
            .ok_or_else(|| ArchiveError::Missing {
                name: format!("{REGISTRY}/"),
            })?;
        self.read_all(self.store.download(&name)?)
    }

    /// Stores a snapshot as a base, and verifies it on the way. The inner error is that of the snapshot.
    pub fn put_base(
        &self,
        spec: &Arc<ChainSpec>,
        snapshot: &mut dyn Read,
    ) -> Result<Result<(Base, SnapshotContents), SnapshotFileError>, ArchiveError> {
        self.remove_unfinished(BASES);
        let taken = since_1970().as_secs();
        let id = format!("{taken}-{:08x}", u32::from_le_bytes(random_bytes()));
        let name = format!("{BASES}/{id}{}", Base::SNAPSHOT);
        let (contents, history) = match self.write(&name, |copy| {
            verify_history(
                spec,
                &mut Tee {
                    reader: snapshot,
                    copy,
                },
            )
        })? {
            Ok(verified) => verified,
            Err(error) => return Ok(Err(error)),
        };
        let holdings = HeldBlocks {
            oldest_block: contents.oldest_block(),
            chain_end: history.position(),
        };
        let base = Base {
            id,
            taken,
            holdings,
        };
        // Retention would let a base of another branch displace the true ones.
        let known_fork = self
            .fork()
            .as_ref()
            .map(|proof| ArchiveError::Forked(proof.height()));
        if let Some(error) = known_fork.or_else(|| compare(self, &base.holdings.chain_end).err()) {
            let _ = self.store.delete(vec![name]);
            return Err(error);
        }
        // A manifest in a place that was emptied during the upload would keep a new archive out.
        if !self.store.has(KEY)? {
            return Err(ArchiveError::Missing {
                name: KEY.to_owned(),
            });
        }
        self.describe(&base)?;
        Ok(Ok((base, contents)))
    }

    /// Writes the first manifest of a base. It inherits the others' record of the packs, since they
    /// will expire.
    pub(crate) fn describe(&self, base: &Base) -> Result<(), ArchiveError> {
        self.put_manifest(&self.bases(&mut Vec::new())?.manifest_for(base))
    }

    pub(crate) fn put_manifest(&self, manifest: &Manifest) -> Result<(), ArchiveError> {
        self.write_all(&manifest.base.manifest_name(), &json(manifest))
    }

    pub(crate) fn manifest(&self, name: &str) -> Result<Manifest, ArchiveError> {
        let bytes = self.read_all(self.store.download(name)?)?;
        let manifest =
            Manifest::parse(&bytes).map_err(|error| ArchiveError::damaged(name, error))?;
        if manifest.base.manifest_name() != name {
            return Err(ArchiveError::damaged(name, "it was renamed"));
        }
        Ok(manifest)
    }

    /// Reads the snapshot of a base.
    pub fn read_base<T>(
        &self,
        base: &Base,
        take: impl FnOnce(&mut dyn Read) -> T,
    ) -> Result<T, ArchiveError> {
        self.read(self.store.download(&base.name())?, take)
    }

    /// Stores verified, consecutive blocks of one timeline, which end at `position`. There is at least one.
    pub(crate) fn put_segment(
        &self,
        position: &ChainEndSummary,
        blocks: &[ServedBlock],
    ) -> Result<(), ArchiveError> {
        let bytes =
            borsh::to_vec(&(json(position), blocks)).expect("writing to a Vec does not fail");
        self.write_all(&segment_of(position, blocks).name(), &bytes)
    }

    pub(crate) fn read_segment(
        &self,
        download: Download<'_>,
    ) -> Result<(ChainEndSummary, Vec<ServedBlock>), ArchiveError> {
        let name = download.name.clone();
        let bytes = self.read_all(download)?;
        let decode = || {
            let (position, blocks): (Vec<u8>, Vec<ServedBlock>) = borsh::from_slice(&bytes).ok()?;
            let position = serde_json::from_slice(&position).ok()?;
            let segment = segment_of(&position, &blocks);
            let is_whole = blocks
                .iter()
                .map(|block| block.proof.height().0)
                .eq(segment.first.0..=segment.last.0);
            (is_whole && segment.name() == name).then_some((position, blocks))
        };
        decode()
            .ok_or_else(|| ArchiveError::damaged(&name, "it does not hold the blocks in its name"))
    }

    /// Reads the blocks of a route above its base, segment by segment. They are not verified.
    pub fn blocks<'a>(
        &'a self,
        route: &'a Route,
    ) -> impl Iterator<Item = Result<Vec<RawBlock>, ArchiveError>> + 'a {
        let downloads = self
            .store
            .downloads(route.legs.iter().map(|(segment, _)| segment.name()));
        let mut done = route.base.height();
        downloads
            .zip(&route.legs)
            .map(move |(download, (_, last))| {
                let wanted = std::mem::replace(&mut done, *last).next()..=*last;
                let blocks = self.read_segment(download?)?.1.into_iter();
                Ok(blocks
                    .filter(|block| wanted.contains(&block.proof.height()))
                    .map(Into::into)
                    .collect())
            })
    }

    /// Lists the bases and the disowned timelines, with which every catalog starts. Objects that
    /// cannot be used go to `lost`.
    pub(crate) fn bases(&self, lost: &mut Vec<ArchiveError>) -> Result<Catalog, ArchiveError> {
        let names: BTreeSet<String> = self.store.list(BASES, None).collect::<Result<_, _>>()?;
        let mut catalog = Catalog {
            disowned: self.disowned(lost)?,
            ..Catalog::default()
        };

        for name in names.iter().filter(|name| name.ends_with(Base::MANIFEST)) {
            match self.manifest(name) {
                Ok(manifest) => catalog.manifests.push(manifest),
                Err(error) if error.lost_object().is_some() => lost.push(error),
                Err(error) => return Err(error),
            }
        }

        for Manifest { base, .. } in &catalog.manifests {
            if self.damaged_bases().contains(&base.id) {
                continue;
            }
            if names.contains(&base.name()) {
                catalog.bases.push(base.clone());
            } else {
                lost.push(ArchiveError::Missing { name: base.name() });
            }
        }
        Ok(catalog)
    }

    /// Streams the segments whose names sort after `after`: by timeline, and then by their last block.
    pub(crate) fn segments(
        &self,
        after: Option<&str>,
    ) -> impl Iterator<Item = Result<Segment, ArchiveError>> {
        let names = self.store.list(BLOCKS, after);
        names.filter_map(|name| name.map(|name| Segment::parse(&name)).transpose())
    }

    /// Streams the packs with blocks of a chain that end at `from` or above, the lowest first.
    pub fn packs<'a>(
        &'a self,
        line: &'a TimelineAncestry,
        from: Height,
    ) -> impl Iterator<Item = Result<Pack, ArchiveError>> + 'a {
        let timelines = [&Timeline::ORIGINAL].into_iter().chain(&line.0);
        let names = timelines.flat_map(move |timeline| {
            let timeline = TimelineId::from(*timeline);
            self.store.list(
                &format!("{PACKS}/{timeline}"),
                Some(&Pack::stem(timeline, from)),
            )
        });
        let parse =
            move |name: String| Pack::parse(&name).filter(|pack| !pack.blocks_on(line).is_empty());
        names.filter_map(move |name| name.map(parse).transpose())
    }

    /// Visits a timeline's segments that end at `from` or above, in batches, while `visit` returns true.
    pub(crate) fn batches(
        &self,
        timeline: TimelineId,
        from: Height,
        mut visit: impl FnMut(Vec<Segment>) -> Result<bool, ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let stem = timeline.stem(from);
        let mut segments = self.segments(Some(&stem));
        loop {
            let mut batch: Vec<Segment> =
                segments.by_ref().take(BATCH).collect::<Result<_, _>>()?;
            batch.retain(|segment| segment.timeline == timeline);
            if batch.is_empty() || !visit(batch)? {
                return Ok(());
            }
        }
    }

    /// Lists the archive. Bases that cannot be used go to `lost`.
    pub fn catalog(&self, lost: &mut Vec<ArchiveError>) -> Result<Catalog, ArchiveError> {
        let mut catalog = self.bases(lost)?;
        catalog.segments = self.segments(None).collect::<Result<_, _>>()?;
        for name in self.store.list(PACKS, None) {
            catalog.packs.extend(Pack::parse(&name?));
        }
        Ok(catalog)
    }

    /// Lists the archive with its segments and packs [merged](Catalog::merge).
    pub fn outline(&self) -> Result<Catalog, ArchiveError> {
        let mut catalog = self.bases(&mut Vec::new())?;
        for segment in self.segments(None) {
            catalog.merge(segment?);
        }
        for name in self.store.list(PACKS, None) {
            Pack::parse(&name?)
                .into_iter()
                .for_each(|pack| catalog.merge_pack(pack));
        }
        Ok(catalog)
    }

    /// Lists what [`Catalog::resume`] needs, which does not grow with the chain.
    pub fn recent(&self, line: &TimelineAncestry) -> Result<Catalog, ArchiveError> {
        let mut catalog = self.bases(&mut Vec::new())?;
        if let Some(from) = catalog.recent_bases(line).first().map(|base| base.height()) {
            let stem = TimelineId::from(line.at(from)).stem(from);
            catalog.segments = self.segments(Some(&stem)).collect::<Result<_, _>>()?;
        }
        Ok(catalog)
    }

    /// Whether a timeline has a backup of the registry.
    pub fn has_registry(&self, timeline: TimelineId) -> Result<bool, ArchiveError> {
        Ok(self
            .registries()?
            .keys()
            .any(|(other, _)| *other == timeline))
    }

    /// Returns the name of the newest backup of the registry, of the latest live timeline that has
    /// one.
    fn newest_registry(&self) -> Result<Option<String>, ArchiveError> {
        let disowned = self.disowned(&mut Vec::new())?;
        let mut all = self.registries()?.into_iter();
        let newest = all.rfind(|((timeline, _), _)| !disowned.contains(timeline));
        Ok(newest.map(|(_, name)| name))
    }

    /// Marks a timeline as given up. Its objects stay.
    pub(crate) fn disown(&self, timeline: TimelineId) -> Result<(), ArchiveError> {
        self.write_all(&timeline.mark(), timeline.mark().as_bytes())
    }

    /// Writes the marks of the disowned timelines again, since Object Lock protects only recent
    /// uploads. It leaves out that of the writer's own timeline, which an operator may be deleting.
    pub fn renew_marks(&self, own: TimelineId) -> Result<(), ArchiveError> {
        let mut others = self.disowned(&mut Vec::new())?;
        others.remove(&own);
        others
            .into_iter()
            .try_for_each(|timeline| self.disown(timeline))
    }

    /// Lists the disowned timelines. Damaged marks do not count, and go to `lost`.
    fn disowned(&self, lost: &mut Vec<ArchiveError>) -> Result<BTreeSet<TimelineId>, ArchiveError> {
        let mut disowned = BTreeSet::new();
        for name in self.store.list(DISOWNED, None) {
            let name = name?;
            match TimelineId::of_mark(&name) {
                Some(timeline) if self.is_disowned(timeline)? => {
                    disowned.insert(timeline);
                }
                Some(_) => lost.push(ArchiveError::damaged(
                    &name,
                    "it does not mark its timeline as disowned",
                )),
                None => {}
            }
        }
        Ok(disowned)
    }

    /// Whether [`Catalog::disowned`] would have a timeline. It needs no listing.
    pub fn is_disowned(&self, timeline: TimelineId) -> Result<bool, ArchiveError> {
        if timeline == Timeline::ORIGINAL.into() {
            return Ok(false);
        }
        let name = timeline.mark();
        let mark = unless_lost(
            self.store
                .download(&name)
                .and_then(|download| self.read_all(download)),
        )?;
        // A copy of another mark decrypts too.
        Ok(mark.is_some_and(|mark| mark == name.as_bytes()))
    }

    /// Returns the proof of an archived block for which a node has shown another.
    pub(crate) fn fork(&self) -> MutexGuard<'_, Option<FinalityProof>> {
        self.fork.lock()
    }

    /// Reads a segment; `None` if it is missing or damaged.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn intact_segment(
        &self,
        segment: &Segment,
    ) -> Result<Option<(ChainEndSummary, Vec<ServedBlock>)>, ArchiveError> {
        unless_lost(
            self.store
                .download(&segment.name())
                .and_then(|download| self.read_segment(download)),
        )
    }

    /// Returns the timelines of a catalog, the latest last. Segments that it finds damaged move to `lost`.
    pub fn branches(
        &self,
        catalog: &mut Catalog,
        lost: &mut Vec<ArchiveError>,
    ) -> Result<Vec<Branch>, ArchiveError> {
        let branch = |(id, end)| {
            Ok(Branch {
                id,
                end,
                newest: self.newest(catalog, id, lost)?,
                is_disowned: catalog.disowned.contains(&id),
            })
        };
        let branches = catalog.ends().into_iter().map(branch).collect();
        for name in lost.iter().filter_map(ArchiveError::lost_object) {
            catalog.remove(name);
        }
        branches
    }

    fn newest(
        &self,
        catalog: &Catalog,
        timeline: TimelineId,
        lost: &mut Vec<ArchiveError>,
    ) -> Result<Option<ChainEndSummary>, ArchiveError> {
        let base = catalog
            .bases
            .iter()
            .filter(|base| base.timeline() == timeline)
            .max_by_key(|base| base.height());
        let is_later = |segment: &&Segment| {
            segment.timeline == timeline && Some(segment.last) > base.map(Base::height)
        };
        let mut segments: Vec<&Segment> = catalog.segments.iter().filter(is_later).collect();
        segments.sort_by_key(|segment| segment.last);
        for segment in segments.into_iter().rev() {
            match self
                .store
                .download(&segment.name())
                .and_then(|download| self.read_segment(download))
            {
                Err(error) if error.lost_object().is_some() => lost.push(error),
                read => return Ok(Some(read?.0)),
            }
        }
        Ok(base.map(|base| base.holdings.chain_end.clone()))
    }
}

fn unless_lost<T>(read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    match read {
        Err(error) if error.lost_object().is_some() => Ok(None),
        read => read.map(Some),
    }
}

fn segment_of(position: &ChainEndSummary, blocks: &[ServedBlock]) -> Segment {
    Segment {
        timeline: position.timelines.current().into(),
        first: blocks
            .first()
            .map_or(position.height, |block| block.proof.height()),
        last: position.height,
        hash: position.hash,
    }
}

fn since_1970() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data of ours is always JSON")
}

/// Copies what is read.
struct Tee<'a> {
    reader: &'a mut dyn Read,
    copy: &'a mut dyn Write,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(buffer)?;
        self.copy.write_all(&buffer[..length]).map(|()| length)
    }
}

/// Remembers a failed read.
struct Watched<R> {
    reader: R,
    has_failed: bool,
}

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader
            .read(buffer)
            .inspect_err(|_| self.has_failed = true)
    }
}
