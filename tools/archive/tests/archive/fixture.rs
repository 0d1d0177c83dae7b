//! An archive in a directory, and the steps of an archiver and a restore.

use std::{cell::Cell, path::PathBuf, sync::Arc};

use axolotl_archive::{
    Archive, ArchiveCatalog, ArchiveError, ArchiveStore, ArchiveVerifier, Base, BucketCredentials,
    SegmentWriteError, SegmentWriter,
};
use axolotl_chain::{
    BlockFeed, BlockFeedFrame, Chain, HeldBlocks, RawBlock, StorageOptions, TimelineAncestry,
};
use axolotl_common::Height;
use axolotl_service::backup_url::BackupUrl;
use axolotl_test_chain::recovery::{grow_by, open_four};
use tempfile::TempDir;

pub(crate) const PASSWORD: &str = "correct horse";
/// A quorum of the genesis.
pub(crate) const VOTERS: &[u8] = &[1, 2, 3];

pub(crate) fn line(chain: &Chain) -> TimelineAncestry {
    HeldBlocks::of(chain).unwrap().chain_end.timelines
}

pub(crate) fn store(path: PathBuf) -> ArchiveStore {
    ArchiveStore::create(&BackupUrl::Directory(path), &BucketCredentials::default()).unwrap()
}

/// Returns what a node streams up to its head.
pub(crate) fn feed(chain: &Chain, from: Height) -> Vec<RawBlock> {
    let (mut feed, mut blocks) = (BlockFeed::new(chain.clone(), from), Vec::new());
    while !feed.is_at_head() {
        let bytes = feed.next_frame().unwrap();
        let frame = BlockFeedFrame::read(&mut &bytes[..]).unwrap().unwrap();
        blocks.extend(frame.blocks.into_iter().map(RawBlock::from));
    }
    blocks
}

/// Gives a writer a new stream, which breaks off after block `to`.
pub(crate) fn stream(
    writer: &mut SegmentWriter,
    chain: &Chain,
    to: u64,
) -> Result<(), SegmentWriteError> {
    let blocks = feed(chain, writer.begin_stream()).into_iter();
    blocks
        .take_while(|block| block.proof.height().0 <= to)
        .try_for_each(|block| writer.take(block))
}

/// Streams and stores the blocks up to `to`.
pub(crate) fn write(writer: &mut SegmentWriter, chain: &Chain, to: u64) {
    stream(writer, chain, to).unwrap();
    assert_eq!(writer.flush().unwrap().unwrap().height, Height(to));
}

pub(crate) struct Fixture {
    pub(crate) archive: Arc<Archive>,
    pub(crate) chain: Chain,
    /// The archive's directory.
    pub(crate) path: PathBuf,
    opened: Cell<usize>,
    directory: TempDir,
}

impl Fixture {
    /// Returns a chain of so many blocks, and an archive with a base at block 2.
    pub(crate) fn new(blocks: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let chain = open_four(directory.path(), StorageOptions::default());
        let path = directory.path().join("archive");
        let archive = Archive::create(
            store(path.clone()),
            PASSWORD,
            chain.spec().chain.genesis_hash,
        );
        let fixture = Self {
            archive: Arc::new(archive.unwrap()),
            chain,
            path,
            opened: Cell::new(0),
            directory,
        };
        grow_by(&fixture.chain, 2, VOTERS);
        fixture.put_base(&fixture.chain);
        grow_by(&fixture.chain, blocks, VOTERS);
        fixture
    }

    /// Opens the chain of another node, at the genesis.
    pub(crate) fn node(&self) -> Chain {
        let number = self.opened.replace(self.opened.get() + 1);
        let path = self.directory.path().join(format!("node{number}"));
        std::fs::create_dir(&path).unwrap();
        open_four(&path, StorageOptions::default())
    }

    pub(crate) fn put_base(&self, chain: &Chain) -> Base {
        let mut snapshot: Vec<u8> = Vec::new();
        chain.close().unwrap();
        chain.snapshots().stream(&mut snapshot, true).unwrap();
        let stored = self.archive.put_base(chain.spec(), &mut &snapshot[..]);
        stored.unwrap().unwrap().0
    }

    /// Returns a writer that knows only what the archive shows.
    pub(crate) fn writer(&self, chain: &Chain) -> SegmentWriter {
        let line = line(chain);
        let route = self
            .archive
            .recent_catalog(&line)
            .unwrap()
            .resume(&line, Height(1));
        SegmentWriter::new(
            self.archive.clone(),
            chain.spec().clone(),
            line,
            &route.unwrap(),
        )
    }

    /// Lists the archive, with bases and segments in order.
    pub(crate) fn catalog(&self) -> ArchiveCatalog {
        let mut catalog = self.archive.catalog(&mut Vec::new()).unwrap();
        catalog.base_snapshots.sort_by_key(Base::height);
        catalog
            .segments
            .sort_by_key(|segment| (segment.timeline, segment.first_height, segment.last_height));
        catalog
    }

    /// Returns timeline, first and last block of each segment.
    pub(crate) fn segments(&self) -> Vec<(u64, u64, u64)> {
        let segments = self.catalog().segments.into_iter();
        segments
            .map(|segment| {
                (
                    segment.timeline.first_epoch.0,
                    segment.first_height.0,
                    segment.last_height.0,
                )
            })
            .collect()
    }

    pub(crate) fn verifier<'a>(
        &'a self,
        catalog: &'a mut ArchiveCatalog,
        lost: &'a mut Vec<ArchiveError>,
    ) -> ArchiveVerifier<'a> {
        ArchiveVerifier {
            archive: &self.archive,
            spec: self.chain.spec(),
            catalog,
            lost_object_errors: lost,
            on_progress: &|_| {},
        }
    }

    /// Restores a block of `original` on a new node, and compares all blocks and receipts up to there.
    pub(crate) fn restore(&self, original: &Chain, to: u64) -> Chain {
        let (mut catalog, mut lost) = (self.catalog(), Vec::new());
        let found = self
            .verifier(&mut catalog, &mut lost)
            .route(&line(original), Height(to));
        let (route, position) = found.unwrap().unwrap();
        assert_eq!(position.height, Height(to), "{lost:?}");
        let chain = self.node();
        let imported = self.archive.read_base(&route.base_snapshot, |snapshot| {
            chain.snapshots().import(snapshot)
        });
        imported.unwrap().unwrap();
        for blocks in self.archive.blocks(&route) {
            chain.importer().replay(&blocks.unwrap()).unwrap();
        }
        assert_eq!(HeldBlocks::of(&chain).unwrap().chain_end, position);
        for height in (1..=to).map(Height) {
            let [restored, expected] = [&chain, original].map(|chain| {
                let hash = chain.block(height).unwrap().unwrap().hash;
                (hash, chain.raw_receipts(height).unwrap())
            });
            assert_eq!(restored, expected, "block {height} of {to}");
        }
        chain
    }
}
