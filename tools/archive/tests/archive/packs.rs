//! History is written once, in packs, and nothing expires that they do not hold.

use std::{fs, num::NonZeroUsize};

use axolotl_archive::{
    Archive, ArchiveDamage, ArchiveError, Base, HistoryPack, PackWriter, SegmentWriteError,
    forget_lost_packs, read_pack, record_packs, retain,
};
use axolotl_chain::{
    BlockFeed, BlockFeedFrame, BlockResults, Chain, EpochTransitionFault, RawBlock, UnverifiedBlock,
};
use axolotl_common::{BlockRanges, Height};
use axolotl_test_chain::recovery::grow_by;

use crate::{
    damage::{Damage::Missing, with_each_damage},
    fixture::{Fixture, PASSWORD, VOTERS, line, store, write},
    scrubbing::with_scrub,
    writing::{grow_through_every_record, restart},
};

/// Returns what a node streams with receipts, up to its head.
fn history(chain: &Chain, from: Height) -> Vec<(RawBlock, Option<BlockResults>)> {
    let (mut feed, mut all) = (
        BlockFeed::new(chain.clone(), from).with_results(true),
        Vec::new(),
    );
    while !feed.is_at_head() {
        let bytes = feed.next_frame().unwrap();
        let stream = &mut &bytes[..];
        let blocks = BlockFeedFrame::read(stream).unwrap().unwrap().blocks;
        let mut results = BlockResults::read(stream).unwrap().into_iter();
        all.extend(
            blocks
                .into_iter()
                .map(|block| (block.into(), results.next())),
        );
    }
    all
}

fn fill(mut writer: PackWriter<'_>, chain: &Chain) -> Vec<HistoryPack> {
    for (block, results) in history(chain, writer.first()) {
        if !writer.is_done() {
            writer.take(block, results).unwrap();
        }
    }
    writer.finish().unwrap()
}

fn pack(fixture: &Fixture, chain: &Chain, first: u64, last: u64) -> Vec<HistoryPack> {
    let (line, wanted) = (line(chain), Height(first)..=Height(last));
    fill(
        PackWriter::new(&fixture.archive, chain.spec().clone(), &line, wanted),
        chain,
    )
}

fn put_state(fixture: &Fixture) -> Base {
    let (chain, mut snapshot) = (&fixture.chain, Vec::<u8>::new());
    chain.close().unwrap();
    chain.snapshots().stream(&mut snapshot, false).unwrap();
    let stored = fixture.archive.put_base(chain.spec(), &mut &snapshot[..]);
    stored.unwrap().unwrap().0
}

/// Checks that packs hold these blocks as the chain does.
fn check(fixture: &Fixture, chain: &Chain, packs: &[HistoryPack]) {
    for block in packs
        .iter()
        .flat_map(|pack| read_pack(&fixture.archive, pack).unwrap())
    {
        assert_eq!(
            UnverifiedBlock::read(chain, block.proof.height()).unwrap(),
            Some(block)
        );
    }
}

/// Keeps one base, and returns the heights of the bases and the number of segments that are left.
fn expire(fixture: &Fixture) -> (Vec<u64>, usize) {
    retain(&fixture.archive, &line(&fixture.chain), NonZeroUsize::MIN).unwrap();
    let catalog = fixture.catalog();
    (
        catalog
            .base_snapshots
            .iter()
            .map(|base| base.height().0)
            .collect(),
        catalog.segments.len(),
    )
}

/// Returns an archive with a full base at block 2, states at 6 and 10, and segments of two blocks between them.
fn upgraded() -> Fixture {
    let fixture = Fixture::new(2);
    for to in [4, 6, 8, 10] {
        grow_by(&fixture.chain, to, VOTERS);
        write(&mut fixture.writer(&fixture.chain), &fixture.chain, to);
        if to % 4 == 2 {
            put_state(&fixture);
        }
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_segments_expire_only_once_their_blocks_are_in_permanent_pack_files() {
    let fixture = upgraded();
    let chain = &fixture.chain;
    assert_eq!(expire(&fixture), (vec![2, 10], 4));
    pack(&fixture, chain, 7, 10);
    assert_eq!(expire(&fixture), (vec![2, 10], 2));
    pack(&fixture, chain, 2, 6);
    assert_eq!(expire(&fixture), (vec![2, 10], 0), "block 1 has one copy");
    pack(&fixture, chain, 1, 1);
    assert_eq!(expire(&fixture), (vec![10], 0));
    let catalog = fixture.catalog();
    assert_eq!(
        catalog.history(&line(chain)),
        BlockRanges::of(Height(1), Height(10))
    );
    check(&fixture, chain, &catalog.packs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_pack_lets_nothing_expire_and_is_written_again() {
    let fixture = upgraded();
    let (chain, line) = (&fixture.chain, line(&fixture.chain));
    let [lost, other] =
        [(1, 9), (10, 10)].map(|(first, last)| pack(&fixture, chain, first, last)[0]);
    let scrub = || {
        let mut found = Vec::new();
        with_scrub(&fixture, |scrub| {
            scrub.packs(Height(0), &mut |one| found.push(one.damage))
        })
        .unwrap();
        found
    };
    with_each_damage(&fixture, &lost.name(), &other.name(), |damage| {
        assert_eq!(expire(&fixture), (vec![2, 10], 4));
        assert_eq!(
            scrub(),
            Vec::from_iter((damage != Missing).then_some(ArchiveDamage::Pack(lost)))
        );
        let writer = PackWriter::replacing(&fixture.archive, chain.spec().clone(), &line, lost);
        assert_eq!((fill(writer, chain), scrub()), (vec![lost], vec![]));
    });
    assert_eq!(expire(&fixture), (vec![10], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_packs_are_detected_even_after_snapshot_expiry_until_their_loss_is_accepted() {
    let fixture = upgraded();
    let chain = &fixture.chain;
    let line = line(chain);
    let packs =
        [(1, 4), (5, 7), (8, 10)].map(|(first, last)| pack(&fixture, chain, first, last)[0]);
    let mut stale = fixture.catalog();
    record_packs(&fixture.archive, &line, &mut fixture.catalog()).unwrap();
    assert!(fixture.catalog().lost_packs(&line).is_empty());

    grow_by(chain, 11, VOTERS);
    put_state(&fixture);
    assert_eq!(expire(&fixture).0, [11]);
    for lost in packs {
        let path = fixture.path.join(lost.name());
        let intact = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(fixture.catalog().lost_packs(&line), lost.0.blocks());
        fs::write(path, intact).unwrap();
    }

    // A writer with an old listing leaves no manifest of an expired base behind.
    record_packs(&fixture.archive, &line, &mut stale).unwrap();
    assert_eq!(fixture.catalog().manifests.len(), 1);

    fs::remove_file(fixture.path.join(packs[0].name())).unwrap();
    assert_eq!(
        forget_lost_packs(&fixture.archive).unwrap(),
        packs[0].0.blocks()
    );
    fs::remove_file(fixture.path.join(packs[1].name())).unwrap();
    assert_eq!(fixture.catalog().lost_packs(&line), packs[1].0.blocks());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_only_adds_a_field_to_that_of_earlier_releases() {
    let fixture = upgraded();
    pack(&fixture, &fixture.chain, 1, 10);
    let manifest = fixture
        .catalog()
        .updated_manifest(&line(&fixture.chain))
        .unwrap();

    let mut expected = serde_json::to_value(&manifest.base_snapshot).unwrap();
    expected["packed"] = serde_json::json!([[1, 10]]);
    assert_eq!(serde_json::to_value(&manifest).unwrap(), expected);
    assert_eq!(
        serde_json::from_value::<Base>(expected).unwrap(),
        manifest.base_snapshot
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_ends_with_its_timeline() {
    let fixture = Fixture::new(2);
    let chain = &fixture.chain;
    grow_through_every_record(chain, false);
    let packs = pack(&fixture, chain, 1, 13);
    let spans = packs.iter().map(|HistoryPack(pack)| {
        (
            pack.timeline.first_epoch.0,
            pack.first_height.0,
            pack.last_height.0,
        )
    });
    assert_eq!(Vec::from_iter(spans), [(0, 1, 5), (5, 6, 10), (71, 11, 13)]);
    check(&fixture, chain, &packs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_branch_reuses_and_repairs_its_parents_packs_of_blocks_up_to_the_fork_point() {
    let fixture = Fixture::new(10);
    let old = &fixture.chain;
    write(&mut fixture.writer(old), old, 10);
    let shared = pack(&fixture, old, 1, 10)[0];
    let new = &fixture.restore(old, 5);
    restart(new, 7);
    let line = line(new);
    assert_eq!(
        fixture.catalog().packed(&line),
        BlockRanges::of(Height(1), Height(5))
    );

    fs::write(fixture.path.join(shared.name()), "rotten").unwrap();
    let scrub = axolotl_archive::ArchiveScrubber {
        archive: &fixture.archive,
        spec: new.spec(),
        ancestry: &line,
        retained_base_count: None,
        on_bytes_read: &|_| {},
    };
    assert!(scrub.check(&ArchiveDamage::Pack(shared)).unwrap().is_some());
    let packs = fill(
        PackWriter::replacing(&fixture.archive, new.spec().clone(), &line, shared),
        new,
    );
    assert!(scrub.check(&ArchiveDamage::Pack(shared)).unwrap().is_none());
    check(&fixture, new, &packs);
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_receipts_are_not_packed() {
    let fixture = Fixture::new(4);
    let (chain, line) = (&fixture.chain, line(&fixture.chain));
    let blocks = history(chain, Height(3));
    let mut writer = PackWriter::new(
        &fixture.archive,
        chain.spec().clone(),
        &line,
        Height(3)..=Height(4),
    );
    let mut altered = blocks[0].1.clone().unwrap();
    altered
        .encoded_receipts
        .pop()
        .expect("the block has receipts");
    for receipts in [altered.encoded_receipts, Vec::new()] {
        let error = writer
            .take(
                blocks[0].0.clone(),
                Some(BlockResults {
                    encoded_receipts: receipts,
                    encoded_revert_reasons: None,
                }),
            )
            .unwrap_err();
        assert!(
            matches!(
                error,
                SegmentWriteError::Unproven(EpochTransitionFault::ReceiptsMismatch(Height(3)))
            ),
            "{error}"
        );
    }
    assert_eq!(writer.finish().unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn leftover_segments_and_packs_do_not_prevent_a_new_archive() {
    let fixture = upgraded();
    pack(&fixture, &fixture.chain, 1, 10);
    let create = || {
        Archive::create(
            store(fixture.path.clone()),
            PASSWORD,
            fixture.archive.genesis(),
        )
        .map(drop)
    };
    fs::remove_file(fixture.path.join("key.age")).unwrap();
    assert!(matches!(create(), Err(ArchiveError::Missing { .. })));
    fs::remove_dir_all(fixture.path.join("bases")).unwrap();
    create().unwrap();
}

/// `AXOLOTL_TEST_SEGMENTS=43000` makes it a busy day.
#[tokio::test(flavor = "multi_thread")]
async fn expired_segments_are_replaced_by_at_most_one_pack_file_per_hundred_segments() {
    let count = std::env::var("AXOLOTL_TEST_SEGMENTS").map_or(200, |text| text.parse().unwrap());
    let fixture = Fixture::new(2);
    let (chain, last) = (&fixture.chain, count + 2);
    let mut writer = fixture.writer(chain);
    for height in 3..=last {
        grow_by(chain, height, VOTERS);
        write(&mut writer, chain, height);
    }
    put_state(&fixture);
    assert_eq!(fixture.catalog().segments.len() as u64, count);
    let packs = pack(&fixture, chain, 1, last);
    assert_eq!(expire(&fixture), (vec![last], 0));
    println!("{count} segments have left {} packs", packs.len());
    assert!(packs.len() as u64 * 100 <= count);
    check(&fixture, chain, &packs);
}
