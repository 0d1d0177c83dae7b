//! Lists the copies of blocks on disks, in single backups and in archives, from their files.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use axolotl_chain::stored::{StoppedNodeBlocks, StoredHistory};
use axolotl_common::{
    BlockCopies, BlockRanges, Hash, Height, Origin, TimelineAncestry, copies::shared_blocks,
};

use super::{
    host::{Host, OFFSITE},
    ledger::Ledger,
    world::{ARCHIVE, BACKUPS, World},
};

/// The blocks of a holder, and what shows to which chain they belong.
#[derive(Clone)]
enum Contents {
    /// The hash of each block that can be read.
    Disk(BTreeMap<Height, Hash>),
    Backup(TimelineAncestry, BlockRanges),
    /// An object of the archive, with the name of its timeline.
    Object(String, BlockRanges),
}

/// A data directory, a single backup, or a pack or segment of the archive.
#[derive(Clone)]
pub(super) struct Holder {
    /// As it is typed on the host.
    pub(super) path: String,
    /// Whether the run has damaged it, so that a restore may get less than it lists.
    pub(super) is_damaged: bool,
    contents: Contents,
}

impl Holder {
    /// Returns the blocks that it has of the chain on `line`. In doubt, a block does not count.
    pub(super) fn blocks_on(&self, line: &TimelineAncestry, ledger: &Ledger) -> BlockRanges {
        match &self.contents {
            Contents::Disk(hashes) => {
                let mut downwards = hashes.iter().rev();
                let last_shared =
                    downwards.find(|(height, hash)| ledger.hash_on(line, **height) == Some(**hash));
                last_shared.map_or_else(BlockRanges::default, |(last, _)| {
                    hashes.range(..=last).map(|(height, _)| *height).collect()
                })
            }
            Contents::Backup(own_line, blocks) => shared_blocks(line, own_line, blocks),
            Contents::Object(timeline, blocks) => ledger
                .line_named(timeline)
                .map_or_else(BlockRanges::default, |own| shared_blocks(line, own, blocks)),
        }
    }

    /// Returns the name of its timeline, if it is an object of an archive.
    pub(super) fn timeline(&self) -> Option<&str> {
        match &self.contents {
            Contents::Object(timeline, _) => Some(timeline),
            _ => None,
        }
    }

    pub(super) fn is_in(&self, directory: &str) -> bool {
        Path::new(&self.path).starts_with(directory)
    }
}

/// Returns which of these holders have which blocks of the chain on `line`.
pub(super) fn copies<'a>(
    holders: impl IntoIterator<Item = &'a Holder>,
    line: &TimelineAncestry,
    ledger: &Ledger,
) -> BlockCopies<&'a str> {
    let holders = holders.into_iter();
    holders
        .map(|holder| (holder.path.as_str(), holder.blocks_on(line, ledger)))
        .collect()
}

/// Returns every holder that the site's host can reach.
pub(super) fn take(world: &World) -> Vec<Holder> {
    let host = &world.site.host;
    let mut holders = Vec::new();

    for disk in ["chain", "follower", OFFSITE]
        .map(|place| disks_in(host, place))
        .concat()
    {
        holders.push(Holder {
            contents: Contents::Disk(read_hashes(&host.path(&disk), world.deployment.origin)),
            is_damaged: false,
            path: disk,
        });
    }

    for backup in world.existing_backups() {
        let blocks = BlockRanges::of(backup.oldest_block, backup.height);
        holders.push(Holder {
            path: backup.path.clone(),
            is_damaged: backup.is_damaged,
            contents: Contents::Backup(backup.line.clone(), blocks),
        });
    }

    holders.extend(objects_in(host, BACKUPS));

    // Damage to one object can make others useless, as that to the key does.
    holders.extend(objects_in(host, ARCHIVE).into_iter().map(|object| Holder {
        is_damaged: world.archive.is_damaged,
        ..object
    }));
    holders
}

/// Returns the data directories of nodes at or below a place.
pub(super) fn disks_in(host: &Host, place: &str) -> Vec<String> {
    let files = files_below(&host.path(place));
    let disks = files
        .iter()
        .filter(|file| file.ends_with("incarnation") || file.ends_with("volume.json"))
        .filter_map(|file| file.parent());

    let mut disks = Vec::from_iter(disks.map(|disk| host.relative(disk)));
    disks.sort();
    disks.dedup();
    disks
}

fn read_hashes(disk: &Path, origin: Origin) -> BTreeMap<Height, Hash> {
    let Ok(mut log) = StoppedNodeBlocks::open(disk, origin) else {
        return BTreeMap::new();
    };

    let claimed = log.holds();
    let heights = claimed.iter().flatten().map(Height);
    heights
        .filter_map(|height| {
            let block = log.read(height).filter(|block| block.receipts.is_some())?;
            Some((height, block.proof.block()?))
        })
        .collect()
}

/// Returns the segments and packs of an archive, by their names: `…/TIMELINE/…/LAST-FIRST-HASH.age`.
pub(super) fn objects_in(host: &Host, archive: &str) -> Vec<Holder> {
    let parse = |directory: &Path, file: &Path| {
        let timeline = file.strip_prefix(directory).ok()?.iter().next()?.to_str()?;
        let name = file.file_name()?.to_str()?.strip_suffix(".age")?;
        let mut heights = name.split('-').map(|part| part.parse().ok().map(Height));
        let last = heights.next()??;
        let first = heights.next()??;

        Some(Holder {
            path: host.relative(file),
            is_damaged: false,
            contents: Contents::Object(timeline.to_owned(), BlockRanges::of(first, last)),
        })
    };

    // A segment expires after its pack is written. In this order, one of the two is listed.
    let mut objects = Vec::new();
    for kind in ["blocks", "packs"] {
        let directory = host.path(archive).join(kind);
        let files = files_below(&directory);
        objects.extend(files.iter().filter_map(|file| parse(&directory, file)));
    }
    objects
}

/// Returns the files below a directory, sorted. Processes may change it meanwhile.
pub(super) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else if path.is_file() {
            files.push(path);
        }
    }

    files.sort();
    files
}
