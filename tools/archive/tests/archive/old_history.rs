//! The history of the chain that the archive's chain continues.

use std::{fs, ops::Range, path::Path};

use axolotl_archive::{Archive, OldHistory, OldHistoryError, OldHistoryPart};
use axolotl_common::{BlockRanges, Hash, Height};
use axolotl_old_chain::{
    BlockRun, BlockRunBuilder, ChainCopy,
    sample::{CHAIN_ID, SampleBlock, SampleChain},
};
use tempfile::TempDir;

use crate::fixture::{PASSWORD, store};

const LAST: u64 = 29;

struct MovedChain {
    archive: Archive,
    blocks: Vec<SampleBlock>,
    directory: TempDir,
}

impl MovedChain {
    fn new(transfers: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = store(directory.path().join("archive"));
        let mut chain = SampleChain::default();
        Self {
            archive: Archive::create(store, PASSWORD, Hash([1; 32])).unwrap(),
            blocks: (0..=LAST).map(|_| chain.next_block(transfers)).collect(),
            directory,
        }
    }

    fn list(&self) -> OldHistory {
        let hash = Hash(self.blocks.last().unwrap().proven().hash.0);
        OldHistory::list_up_to(&self.archive, Height(LAST), hash, CHAIN_ID).unwrap()
    }

    fn run(&self, heights: Range<usize>) -> BlockRun {
        let blocks = &self.blocks[heights];
        let mut builder = BlockRunBuilder::default();
        for block in blocks {
            builder.push(block.proven()).unwrap();
        }

        let last = blocks.last().unwrap().proven();
        let mut run = BlockRun::ending_at(last.number, last.hash);
        run.prepend(builder).unwrap();
        run
    }

    fn store(&self, heights: Range<usize>) {
        self.list()
            .store(&self.archive, &self.run(heights))
            .unwrap();
    }

    fn parts(&self) -> Vec<OldHistoryPart> {
        let parts = self.archive.old_history_parts(Height(0));
        parts.map(Result::unwrap).collect()
    }

    fn restore(&self, directory: &Path) -> Result<Vec<u64>, OldHistoryError> {
        let mut ends = Vec::new();
        self.list()
            .restore(&self.archive, directory, &mut |end| ends.push(end.0))?;
        Ok(ends)
    }
}

/// Verifies a copy, and returns the numbers of its blocks and transactions.
fn count(directory: &Path) -> (u64, usize) {
    let mut counts = (0, 0);
    let copy = ChainCopy::open(directory).unwrap();
    copy.verify(|block| counts = (counts.0 + 1, counts.1 + block.transaction_hashes.len()))
        .unwrap();
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn only_blocks_that_lead_to_the_genesis_are_stored_and_a_writer_resumes_by_names() {
    let (chain, other) = (MovedChain::new(1), MovedChain::new(0));
    assert_eq!(chain.list().restorable_from(), None);
    for refused in [other.run(20..30), chain.run(0..20)] {
        assert!(chain.list().store(&chain.archive, &refused).is_err());
    }
    assert_eq!(chain.parts(), []);

    chain.store(20..30);
    let (first, run) = chain.list().next_gap().unwrap();
    assert_eq!(first, Height(0));
    assert_eq!(run, BlockRun::ending_at(19, chain.blocks[19].proven().hash));
    assert_eq!(chain.list().restorable_from(), Some(Height(20)));

    // A second writer cuts its parts elsewhere.
    chain.store(10..20);
    chain.store(15..30);
    chain.store(0..15);
    let mut history = chain.list();
    assert!(
        history
            .verify(&chain.archive, &mut |_| {})
            .unwrap()
            .is_empty()
    );
    assert!(history.is_complete() && history.next_gap().is_none());

    let copy = chain.directory.path().join("copy");
    chain.restore(&copy).unwrap();
    assert_eq!(count(&copy), (30, 30));

    other.store(0..30);
    assert!(matches!(
        other.restore(&copy),
        Err(OldHistoryError::OtherCopy(_))
    ));
    assert_eq!(count(&copy), (30, 30));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_part_is_found_and_a_restore_continues_once_it_is_replaced() {
    let chain = MovedChain::new(1);
    for heights in [20..30, 10..20, 0..10] {
        chain.store(heights);
    }
    let path = |index: usize| {
        let archive = chain.directory.path().join("archive");
        archive.join(chain.parts()[index].name())
    };

    // A copy of another part decrypts too.
    fs::copy(path(0), path(1)).unwrap();
    let mut history = chain.list();
    let lost = history.verify(&chain.archive, &mut |_| {}).unwrap();
    assert_eq!(lost.len(), 1);
    assert_eq!(lost[0].lost_object(), Some(&*chain.parts()[1].name()));
    assert_eq!(history.missing(), BlockRanges::of(Height(10), Height(19)));

    let copy = chain.directory.path().join("copy");
    assert!(matches!(
        chain.restore(&copy),
        Err(OldHistoryError::Archive(_))
    ));
    chain.store(10..20);
    assert_eq!(chain.restore(&copy).unwrap(), [19, 29]);
    assert!(chain.restore(&copy).unwrap().is_empty());
    assert_eq!(count(&copy), (30, 30));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_history_in_format_1_verifies_and_restores() {
    let formats = Path::new("../../tests/formats/old-chains");
    let archive = Archive::open(store(formats.join("archive1")), "format").unwrap();
    let original = ChainCopy::open(&formats.join("copy1")).unwrap();
    let hash = Hash(original.hash_at(18).unwrap().0);

    let mut history = OldHistory::list_up_to(&archive, Height(18), hash, CHAIN_ID).unwrap();
    assert!(history.verify(&archive, &mut |_| {}).unwrap().is_empty());
    assert!(history.is_complete());

    let copy = tempfile::tempdir().unwrap();
    history.restore(&archive, copy.path(), &mut |_| {}).unwrap();
    assert_eq!(count(copy.path()), (19, 7));
}
