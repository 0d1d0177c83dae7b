//! Random histories of a directory of backups, with an oracle that counts block by block.
//!
//! The chain grows, prunes, and is restored to any backup. Some manifests are of 0.6, and some
//! backups are truncated. `AXOLOTL_SEED` is the first seed, and `AXOLOTL_CASES` their number.

use axolotl_common::{
    Epoch, Hash, Height, NodeId, Timeline, TimelineAncestry, registry_api::BackupSummary,
};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::*;

const SEEDS: u64 = 3_000;
const STEPS: u64 = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    None,
    /// Blocks count as copies by their heights alone.
    TimelinesIgnored,
    /// A truncated backup counts as a copy.
    DamageIgnored,
    /// Only age decides.
    Forced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    LastCopyRemoved,
    NewestRemoved,
    KeptInVain,
}

#[derive(Clone, Debug)]
struct Backup {
    manifest: Manifest,
    timelines: TimelineAncestry,
    /// For each height from 0 on, the timeline that decided the block.
    deciders: Vec<Epoch>,
    is_intact: bool,
}

impl Backup {
    /// Whether it holds the block that `chain` has at a height.
    fn holds(&self, chain: &Self, height: usize) -> bool {
        self.manifest.blocks().contains(Height(height as u64))
            && self.deciders.get(height) == chain.deciders.get(height)
    }
}

fn manifest(
    name: String,
    oldest: u64,
    height: u64,
    timelines: Option<TimelineAncestry>,
) -> Manifest {
    Manifest {
        directory_name: name,
        started_at_rfc3339: String::new(),
        chain_id: 1,
        genesis_hash: Hash([0; 32]),
        summary: BackupSummary {
            height: Height(height),
            state_root: Hash([0; 32]),
            is_state_only: false,
            source_node: NodeId::numbered(1),
            size_bytes: 0,
        },
        oldest_block: Height(oldest),
        timelines,
        accounts: 0,
        slots: 0,
        has_authority_key: None,
    }
}

/// Takes the next backup of the chain, which may have been restored to one of `backups` since.
fn next_backup(rng: &mut ChaCha8Rng, step: u64, backups: &[Backup]) -> Backup {
    let is_restored = rng.random_bool(0.25);
    let parent = if is_restored {
        backups.choose(rng)
    } else {
        backups.first()
    };
    let mut timelines = parent.map(|one| one.timelines.clone()).unwrap_or_default();
    let mut deciders = parent.map_or(vec![Epoch(0)], |one| one.deciders.clone());
    if is_restored && parent.is_some() {
        timelines.0.push(Timeline {
            first_epoch: Epoch(step),
            first_record_hash: Hash::sha256(&step.to_be_bytes()),
            first_height: Height(deciders.len() as u64),
            adopted_block_hash: None,
        });
    }
    let length = deciders.len() + rng.random_range(1..6);
    deciders.resize(length, timelines.current().first_epoch);

    let height = length as u64 - 1;
    let oldest = if rng.random_bool(0.3) {
        1
    } else {
        rng.random_range(1..=height)
    };
    Backup {
        manifest: manifest(step.to_string(), oldest, height, Some(timelines.clone())),
        timelines,
        deciders,
        is_intact: true,
    }
}

/// Returns the names of the backups that the real code removes. The first backup is the new one.
fn removed_names(backups: &[Backup], keep: usize, mutant: Mutant) -> Vec<String> {
    let mut manifests: Vec<Manifest> = backups.iter().map(|one| one.manifest.clone()).collect();
    if mutant == Mutant::TimelinesIgnored {
        for manifest in &mut manifests {
            manifest.timelines = Some(TimelineAncestry::default());
        }
    }
    let is_intact = |manifest: &Manifest| {
        let backup = backups
            .iter()
            .find(|one| one.manifest.directory_name == manifest.directory_name);
        backup.unwrap().is_intact || mutant == Mutant::DamageIgnored
    };
    let retention = BackupRetention {
        backups_to_keep: NonZeroUsize::new(keep).unwrap(),
        may_remove_last_copy: mutant == Mutant::Forced,
    };

    let surplus = retention.surplus(&manifests[0], &manifests[1..], is_intact);
    let removed = surplus.into_iter().filter(|(_, needed)| needed.is_none());
    removed.map(|(old, _)| old.directory_name.clone()).collect()
}

fn simulate(seed: u64, mutant: Mutant) -> Result<(), Violation> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let keep = rng.random_range(1..4);
    // The newest first.
    let mut backups: Vec<Backup> = Vec::new();

    for step in 1..=STEPS {
        if let Some(previous) = backups.first_mut() {
            previous.is_intact = rng.random_bool(0.9);
            previous
                .manifest
                .timelines
                .take_if(|_| rng.random_bool(0.1));
        }
        let new = next_backup(&mut rng, step, &backups);
        backups.insert(0, new.clone());

        let names = removed_names(&backups, keep, mutant);
        let is_removed = |one: &Backup| names.contains(&one.manifest.directory_name);
        if backups.iter().take(keep).any(is_removed) {
            return Err(Violation::NewestRemoved);
        }
        let removed: Vec<Backup> = backups.extract_if(.., |one| is_removed(one)).collect();

        for height in 1..new.deciders.len() {
            let had_copy = removed.iter().any(|one| one.holds(&new, height));
            let has_copy = backups
                .iter()
                .any(|one| one.is_intact && one.holds(&new, height));
            if had_copy && !has_copy {
                return Err(Violation::LastCopyRemoved);
            }
        }

        let is_whole = new.manifest.oldest_block == Height(1);
        let is_lower = |one: &Backup| one.deciders.len() <= new.deciders.len();
        if is_whole && backups.iter().skip(keep).any(is_lower) {
            return Err(Violation::KeptInVain);
        }
    }
    Ok(())
}

#[test]
fn backup_retention_never_removes_the_last_copy_of_a_block() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    for case in 0..number("AXOLOTL_CASES").unwrap_or(SEEDS) {
        let seed = number("AXOLOTL_SEED").unwrap_or(0).wrapping_add(case);
        assert_eq!(simulate(seed, Mutant::None), Ok(()), "AXOLOTL_SEED={seed}");
    }
}

#[test]
fn the_retention_simulation_finds_each_mutant() {
    for mutant in [
        Mutant::TimelinesIgnored,
        Mutant::DamageIgnored,
        Mutant::Forced,
    ] {
        let is_found =
            (0..SEEDS).any(|seed| simulate(seed, mutant) == Err(Violation::LastCopyRemoved));
        assert!(is_found, "{mutant:?} is not found");
    }
}

#[test]
fn a_chain_that_prunes_keeps_only_the_backups_that_its_history_needs() {
    // Each backup has ten blocks, of which two are new. The newest comes first.
    let window = |index: u64| {
        let oldest = 2 * index + 1;
        manifest(
            index.to_string(),
            oldest,
            oldest + 9,
            Some(TimelineAncestry::default()),
        )
    };
    let others: Vec<Manifest> = (0..10).rev().map(window).collect();
    let kept = |force| {
        let retention = BackupRetention {
            backups_to_keep: NonZeroUsize::MIN,
            may_remove_last_copy: force,
        };
        let surplus = retention.surplus(&window(10), &others, |_| true);
        let kept = surplus.into_iter().filter(|(_, needed)| needed.is_some());
        Vec::from_iter(kept.map(|(old, _)| old.directory_name.as_str()))
    };

    assert_eq!(kept(false), ["5", "0"]);
    assert!(kept(true).is_empty());
}
