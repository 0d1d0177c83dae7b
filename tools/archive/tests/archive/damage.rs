//! Objects that are missing, cut, altered or swapped, and archives that are somebody else's.

use std::{
    collections::BTreeMap,
    fs, io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use axolotl_archive::{Archive, ArchiveCatalog, ArchiveError, Segment};
use axolotl_chain::{Timeline, TimelineAncestry};
use axolotl_common::{Hash, Height};
use axolotl_test_chain::recovery::grow_by;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::fixture::{Fixture, PASSWORD, VOTERS, store, write};

/// With LZ4's 11 bytes of headers, so much noise fills one chunk of age …
const NOISE_BYTES: usize = (64 << 10) - 11;
/// … and the last chunk has only LZ4's end mark and its own tag. All data can be read without it.
const LAST_CHUNK_BYTES: usize = 4 + 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    Missing,
    /// So many bytes are gone from the end.
    Cut(usize),
    Altered,
    Swapped,
}

/// Damages an object in each way, and then repairs it. `other` is swapped in.
pub(crate) fn with_each_damage(fixture: &Fixture, name: &str, other: &str, check: impl Fn(Damage)) {
    use Damage::{Altered, Cut, Missing, Swapped};
    let path = fixture.path.join(name);
    let intact = fs::read(&path).unwrap();
    let length = intact.len();
    let mut altered = intact.clone();
    altered[length - 40] ^= 1;
    let cuts = [1, LAST_CHUNK_BYTES, length / 3, length].map(Cut);
    for damage in cuts.into_iter().chain([Altered, Swapped, Missing]) {
        println!("{name}: {damage:?}");
        match damage {
            Missing => fs::remove_file(&path).unwrap(),
            Cut(bytes) => fs::write(&path, &intact[..length - bytes]).unwrap(),
            Altered => fs::write(&path, &altered).unwrap(),
            Swapped => fs::write(&path, fs::read(fixture.path.join(other)).unwrap()).unwrap(),
        }
        check(damage);
    }
    fs::write(path, intact).unwrap();
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => BTreeMap::from([(path.clone(), fs::read(path).unwrap())]),
    };
    paths.flat_map(read).collect()
}

fn names(lost: &[ArchiveError]) -> Vec<&str> {
    lost.iter().filter_map(ArchiveError::lost_object).collect()
}

/// Returns an archive with bases at blocks 2 and 6, and segments of two blocks from 3 to 10.
pub(crate) fn filled() -> Fixture {
    let fixture = Fixture::new(6);
    let chain = &fixture.chain;
    fixture.put_base(chain);
    grow_by(chain, 10, VOTERS);
    for to in [4, 6, 8, 10] {
        write(&mut fixture.writer(chain), chain, to);
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_snapshot_or_segment_makes_only_the_heights_that_depend_on_it_unrestorable() {
    let (fixture, line) = (filled(), TimelineAncestry::default());
    let mut listed = fixture.catalog();
    let segments: Vec<String> = listed.segments.iter().map(Segment::name).collect();
    let snapshots = [0, 1].map(|base| listed.base_snapshots[base].name());
    let manifests = [0, 1].map(|base| format!("bases/{}.json.age", listed.base_snapshots[base].id));
    // The object, another of its kind, base and end of the best route, and the heights that remain.
    for (name, other, best, heights) in [
        (&segments[0], &segments[1], (6, 10), vec![(2, 2), (6, 10)]),
        (&segments[2], &segments[3], (6, 6), vec![(2, 6)]),
        (&segments[3], &segments[2], (6, 8), vec![(2, 8)]),
        (&snapshots[0], &snapshots[1], (6, 10), vec![(6, 10)]),
        (&snapshots[1], &snapshots[0], (2, 10), vec![(2, 10)]),
        (&manifests[1], &manifests[0], (2, 10), vec![(2, 10)]),
    ] {
        with_each_damage(&fixture, name, other, |damage| {
            let mut lost = Vec::new();
            let mut catalog = fixture.archive.catalog(&mut lost).unwrap();
            fixture.archive.branches(&mut catalog, &mut lost).unwrap();
            let mut verifier = fixture.verifier(&mut catalog, &mut lost);
            let (route, end) = verifier
                .route(&line, ArchiveCatalog::LATEST)
                .unwrap()
                .unwrap();
            assert_eq!((route.base_snapshot.height().0, end.height.0), best);
            verifier.verify_all(&line).unwrap();
            let ranges = catalog.restorable_ranges(&line).into_iter();
            let found: Vec<_> = ranges
                .map(|range| (range.start().0, range.end().0))
                .collect();
            assert_eq!(found, heights);
            // No object refers to a segment, and a snapshot without a manifest is an unfinished base.
            match damage == Damage::Missing && !snapshots.contains(name) {
                true => assert!(lost.is_empty(), "{lost:?}"),
                false => assert_eq!(names(&lost), [name.as_str()]),
            }
        });
    }

    // A segment that vanishes after the listing has a name.
    fs::remove_file(fixture.path.join(&segments[3])).unwrap();
    let mut lost = Vec::new();
    let found = fixture
        .verifier(&mut listed, &mut lost)
        .route(&line, ArchiveCatalog::LATEST);
    assert_eq!(found.unwrap().unwrap().1.height, Height(8));
    assert_eq!(names(&lost), [segments[3].as_str()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_older_snapshot_for_restores_while_the_newest_is_damaged() {
    let fixture = filled();
    let retain = || {
        axolotl_archive::retain(
            &fixture.archive,
            &TimelineAncestry::default(),
            NonZeroUsize::MIN,
        )
    };
    let newest = fixture.catalog().base_snapshots[1].name();
    with_each_damage(&fixture, &newest, "key.age", |damage| {
        assert_eq!(retain().is_ok(), damage == Damage::Missing);
        fixture.restore(&fixture.chain, 10);
    });
    retain().unwrap();
    assert_eq!(fixture.segments(), [(0, 7, 8), (0, 9, 10)]);
    fixture.restore(&fixture.chain, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_key_genesis_or_registry_backup_is_named() {
    let fixture = Fixture::new(2);
    let (archive, mut noise) = (&fixture.archive, vec![0; NOISE_BYTES]);
    ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut noise);
    archive.put_genesis(&mut &noise[..]).unwrap().unwrap();
    archive.put_registry(Timeline::ORIGINAL, &noise).unwrap();
    assert_eq!(archive.registry().unwrap(), noise);

    with_each_damage(&fixture, "genesis.age", "key.age", |_| {
        let error = archive.copy_genesis(&mut io::sink()).unwrap_err();
        assert_eq!(error.lost_object(), Some("genesis.age"));
    });
    let (path, _) = files(&fixture.path.join("registry")).pop_first().unwrap();
    let name = path.strip_prefix(&fixture.path).unwrap().to_str().unwrap();
    with_each_damage(&fixture, name, "key.age", |damage| {
        let expected = if damage == Damage::Missing {
            "registry/"
        } else {
            name
        };
        assert_eq!(
            archive.registry().unwrap_err().lost_object(),
            Some(expected)
        );
    });
    // A running writer notices, and a new one does not replace the key.
    let base = fixture.catalog().base_snapshots.remove(0);
    with_each_damage(&fixture, "key.age", "genesis.age", |_| {
        let before = files(&fixture.path);
        let created = Archive::create(store(fixture.path.clone()), PASSWORD, archive.genesis());
        for outcome in [archive.check_required_objects(&base), created.map(drop)] {
            assert_eq!(outcome.unwrap_err().lost_object(), Some("key.age"));
        }
        assert!(files(&fixture.path) == before);
    });
    archive.check_required_objects(&base).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_chain_or_snapshot_changes_nothing() {
    let fixture = Fixture::new(2);
    let (before, genesis) = (files(&fixture.path), fixture.archive.genesis());
    let create = |password: &str, genesis: Hash| {
        Archive::create(store(fixture.path.clone()), password, genesis).map(drop)
    };
    let error = create("wrong", genesis).unwrap_err();
    assert!(matches!(error, ArchiveError::Password), "{error}");
    let error = create(&format!("{PASSWORD} "), genesis).unwrap_err();
    assert!(
        matches!(error, ArchiveError::MisreadPassword { .. }),
        "{error}"
    );
    let error = create(PASSWORD, Hash([7; 32])).unwrap_err();
    assert!(
        matches!(error, ArchiveError::OtherChain { found, .. } if found == genesis),
        "{error}"
    );

    let mut snapshot: Vec<u8> = Vec::new();
    fixture
        .chain
        .snapshots()
        .stream(&mut snapshot, true)
        .unwrap();
    snapshot.pop();
    let stored = fixture
        .archive
        .put_base(fixture.chain.spec(), &mut &snapshot[..]);
    assert!(stored.unwrap().is_err());
    assert!(files(&fixture.path) == before);

    Archive::create(store(fixture.path.join("rotation-1")), "newer", genesis).unwrap();
    let error = create("newer", genesis).unwrap_err();
    assert!(matches!(error, ArchiveError::Rotated(1)), "{error}");
}
