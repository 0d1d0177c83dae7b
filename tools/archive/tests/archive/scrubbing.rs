//! The scrub finds each kind of damage, says what it costs, and finds nothing after the repair.

use std::{fs, num::NonZeroUsize};

use axolotl_archive::{
    ArchiveDamage, ArchiveError, ArchiveHole, ArchiveScrubFinding, ArchiveScrubber, Segment,
    SegmentWriteError, SegmentWriter,
};
use axolotl_chain::{Timeline, TimelineAncestry};
use axolotl_common::{Hash, Height};

use crate::{
    damage::{self, Damage::Missing, with_each_damage},
    fixture::{Fixture, line, stream, write},
};

fn filled() -> Fixture {
    let fixture = damage::filled();
    fixture
        .archive
        .put_genesis(&mut &[7; 99][..])
        .unwrap()
        .unwrap();
    fixture
        .archive
        .put_registry(Timeline::ORIGINAL, &[7; 99])
        .unwrap();
    fixture
}

pub(crate) fn with_scrub<T>(fixture: &Fixture, work: impl FnOnce(&ArchiveScrubber<'_>) -> T) -> T {
    work(&ArchiveScrubber {
        archive: &fixture.archive,
        spec: fixture.chain.spec(),
        ancestry: &line(&fixture.chain),
        retained_base_count: None,
        on_bytes_read: &|_| {},
    })
}

fn findings(fixture: &Fixture) -> Vec<ArchiveScrubFinding> {
    let mut found = Vec::new();
    with_scrub(fixture, |scrub| {
        scrub.pass(Height(10), &mut |finding| found.push(finding), || {})
    })
    .unwrap();
    found
}

fn only_finding(fixture: &Fixture) -> ArchiveScrubFinding {
    let [finding] = findings(fixture).try_into().unwrap();
    finding
}

fn filler(fixture: &Fixture, hole: &ArchiveHole) -> SegmentWriter {
    SegmentWriter::filling(
        fixture.archive.clone(),
        fixture.chain.spec().clone(),
        line(&fixture.chain),
        hole,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_segment_is_found_and_written_again() {
    let fixture = filled();
    let segments = fixture.catalog().segments;
    for (segment, lost_from) in segments.iter().zip([None, None, Some(7), Some(9)]) {
        with_each_damage(&fixture, &segment.name(), "genesis.age", |kind| {
            let hole = ArchiveHole {
                heights: segment.first_height..=segment.last_height,
                damaged_segment: (kind != Missing).then_some(*segment),
            };
            let found = only_finding(&fixture);
            assert_eq!(
                (&found.damage, found.first_unrestorable_height),
                (&ArchiveDamage::Blocks(hole.clone()), lost_from.map(Height))
            );
            let is_lost = || {
                with_scrub(&fixture, |scrub| scrub.check(&found.damage))
                    .unwrap()
                    .is_some()
            };
            assert!(is_lost());
            write(
                &mut filler(&fixture, &hole),
                &fixture.chain,
                segment.last_height.0,
            );
            assert!(!is_lost() && findings(&fixture).is_empty());
            assert_eq!(fixture.catalog().segments, segments);
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_segment_is_reported_and_hides_no_other() {
    let fixture = filled();
    let paths: Vec<_> = fixture
        .catalog()
        .segments
        .iter()
        .map(|segment| fixture.path.join(segment.name()))
        .collect();
    // Even root cannot open a link to itself.
    fs::remove_file(&paths[2]).unwrap();
    std::os::unix::fs::symlink(&paths[2], &paths[2]).unwrap();
    fs::write(&paths[3], "rotten").unwrap();
    let found = findings(&fixture).into_iter().map(|one| {
        (
            matches!(one.damage, ArchiveDamage::Unreadable(_)),
            one.first_unrestorable_height,
        )
    });
    assert_eq!(
        Vec::from_iter(found),
        [(true, Some(Height(7))), (false, Some(Height(9)))]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn repairing_a_segment_with_blocks_of_a_different_hash_is_refused_as_a_fork() {
    let fixture = filled();
    let segment = Segment {
        last_block_hash: Hash([7; 32]),
        ..fixture.catalog().segments[0]
    };
    let hole = ArchiveHole {
        heights: segment.first_height..=segment.last_height,
        damaged_segment: Some(segment),
    };
    let error = stream(&mut filler(&fixture, &hole), &fixture.chain, 4).unwrap_err();
    assert!(
        matches!(
            error,
            SegmentWriteError::Archive(ArchiveError::Forked(Height(4)))
        ),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_ignored_by_retention_and_deleted_only_once_a_replacement_exists() {
    let fixture = filled();
    let bases = fixture.catalog().base_snapshots;
    let discard = || with_scrub(&fixture, |scrub| scrub.discard(&bases[1])).unwrap();
    for (base, lost_from) in [(&bases[1], None), (&bases[0], Some(Height(0)))] {
        fs::write(fixture.path.join(base.name()), "rotten").unwrap();
        let found = only_finding(&fixture);
        assert_eq!(
            (found.damage, found.first_unrestorable_height),
            (ArchiveDamage::Base(base.clone().into()), lost_from)
        );
        axolotl_archive::retain(
            &fixture.archive,
            &TimelineAncestry::default(),
            NonZeroUsize::MIN,
        )
        .unwrap();
        assert!(fixture.path.join(bases[0].name()).exists());
    }
    assert!(!discard() && fixture.path.join(bases[1].name()).exists());
    fixture.put_base(&fixture.chain);
    assert!(discard() && !fixture.path.join(bases[1].name()).exists());
    fixture.restore(&fixture.chain, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_manifest_or_key_is_written_again() {
    let fixture = filled();
    let bases = fixture.catalog().base_snapshots;
    let id = &bases[1].id;
    with_each_damage(
        &fixture,
        &format!("bases/{id}.json.age"),
        "genesis.age",
        |kind| {
            if kind != Missing {
                assert_eq!(
                    only_finding(&fixture).damage,
                    ArchiveDamage::Manifest { id: id.clone() }
                );
                with_scrub(&fixture, |scrub| scrub.rebuild_manifest(id)).unwrap();
                assert_eq!(fixture.catalog().base_snapshots, bases);
            }
        },
    );
    with_each_damage(&fixture, "key.age", "genesis.age", |kind| {
        assert_eq!(
            fixture.archive.repair_key().ok(),
            (kind != Missing).then_some(true)
        );
        assert_eq!(
            fixture.archive.check_required_objects(&bases[1]).is_ok(),
            kind != Missing
        );
    });
    // It looks like this key under a new password.
    fs::copy(
        Fixture::new(2).path.join("key.age"),
        fixture.path.join("key.age"),
    )
    .unwrap();
    assert!(!fixture.archive.repair_key().unwrap());
}
