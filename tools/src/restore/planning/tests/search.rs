//! Random sequences of an operator's restores, planned by the real code.
//!
//! A site of one validator makes blocks, prunes them, is copied, lost and restored. The operator
//! picks any block of any timeline, and often repeats the last command. Every command is given the
//! disks of followers, and a directory of single backups of all timelines. The oracle knows which
//! timeline decided each block, and counts block by block. A mutant is the real code with one fact
//! hidden from it.
//!
//! `AXOLOTL_SEED` is the first seed, and `AXOLOTL_CASES` their number.

mod singles;

use std::{
    path::PathBuf,
    sync::{Arc, LazyLock},
};

use axolotl_chain::HeldBlocks;
use axolotl_common::{
    Epoch, Hash, Height, Member, NodeId, Origin, PublicKey, Timeline, TimelineAncestry, VolumeId,
    membership::MAX_EPOCH_STEP,
};
use axolotl_ledger::ChainSpec;
use axolotl_service::backup_url::BackupUrl;
use axolotl_storage::data_dir::VolumeIdentity;
use axolotl_test_chain::spec_of;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use crate::{
    backup::singles::SnapshotFile,
    restore::{
        RestoreArgs,
        backup::Backup,
        plan::{RestoreProcedure, SurvivingDisk},
        planning::{self, RestorePlan},
        sources::{HistorySourceLocation, HistorySources},
        survey::RestoreSurvey,
    },
    snapshot::disk::DiskState,
};

const SEEDS: u64 = 3_000;
const STEPS: usize = 30;
/// The manual promises this gap above every known epoch, for so many restores in a row.
const GAP: u64 = 64;
const ORDINARY_RESTORES: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    None,
    /// The history comes from the disk with the last block alone.
    OneSource,
    /// The survey overlooks what earlier restores have replaced.
    SupersededIgnored,
    /// Every command counts as a consent to give up the site's timeline.
    RepeatRestarts,
    /// The epoch takes half of the free numbers.
    NumbersHalved,
    /// The survey sees only the single backup with the latest date.
    NewestSingleOnly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// A repeated command gives up blocks that were made since.
    RepeatLosesBlocks,
    /// The plan ends at another block than the operator chose.
    WrongBlock,
    /// A block that a copy has is neither restored nor missed.
    HistoryLeftOut,
    /// A source is to give a block of another branch, or one that it lacks.
    FalseSource,
    /// The epoch is too close to a known one, or nodes would refuse it.
    BadEpoch,
    /// A block that survives cannot be restored, although numbers are left.
    Refused,
}

/// A disk or a backup.
#[derive(Clone, Debug)]
struct ChainCopy {
    timelines: TimelineAncestry,
    /// For each height from 0 on, the timeline that decided the block.
    deciders: Vec<Epoch>,
    oldest: u64,
    epoch: Epoch,
}

impl ChainCopy {
    fn height(&self) -> u64 {
        self.deciders.len() as u64 - 1
    }

    fn timeline(&self) -> Epoch {
        self.timelines.current().first_epoch
    }

    fn hash(&self) -> Hash {
        let decider = self.deciders.last().unwrap();
        Hash::sha256(format!("{decider} {}", self.height()).as_bytes())
    }

    /// Whether it holds the block that `chain` has at a height.
    fn holds(&self, chain: &Self, height: u64) -> bool {
        let at = height as usize;
        height >= self.oldest && self.deciders.get(at) == Some(&chain.deciders[at])
    }

    fn disk(&self, name: String, is_in_site: bool) -> SurvivingDisk {
        let key = Hash::sha256(&self.timeline().0.to_be_bytes());
        let validator = Member {
            node_id: NodeId::numbered(1),
            public_key: PublicKey(key.0),
            volume_id: VolumeId([1; 16]),
        };
        let position = axolotl_chain::ChainEndSummary {
            genesis_hash: Hash([0; 32]),
            timelines: self.timelines.clone(),
            height: Height(self.height()),
            hash: self.hash(),
            timestamp: 0,
            next_block_epoch: self.epoch,
            next_block_validators: vec![validator.clone()],
            quorum: 1,
            min_survivors_for_recovery: 1,
            authority_generation: 0,
            chain_ownership: None,
            empty_block_interval_ms: None,
        };

        let state = DiskState {
            identity: VolumeIdentity {
                volume_id: validator.volume_id,
                public_key: validator.public_key,
            },
            held_blocks: HeldBlocks {
                oldest_block_height: Height(self.oldest),
                chain_end: position,
            },
            genesis_height: Origin::ZERO,
            is_running: false,
            considers_itself_fit_to_vote: true,
            consensus_log: None,
            offline_keys: None,
            appointment: None,
        };
        SurvivingDisk {
            label_or_path: name,
            belongs_to_restored_site: is_in_site,
            flaw: None,
            state,
        }
    }
}

/// Returns a directory with a single backup of each of these disks, under the disk's name.
fn directory_of(disks: Vec<SurvivingDisk>) -> Backup {
    static SPEC: LazyLock<Arc<ChainSpec>> = LazyLock::new(|| spec_of(1_000, &[1]).0);

    let url = BackupUrl::Directory("share".into());
    let mut backup = Backup::new(url, Arc::clone(&SPEC), PathBuf::new());
    for disk in disks {
        backup.snapshots.push(SnapshotFile {
            path: disk.label_or_path.into(),
            held_blocks: disk.state.held_blocks,
            is_state_verified: true,
        });
    }
    backup.snapshots.sort_by_key(|file| file.end().rank());
    backup
}

/// The flags of a restore.
#[derive(Clone, Copy, Debug, Default)]
struct Command {
    timeline: Option<Epoch>,
    height: Option<u64>,
}

struct World {
    rng: ChaCha8Rng,
    mutant: Mutant,
    site: Option<ChainCopy>,
    /// The disks of followers.
    outside: Vec<ChainCopy>,
    superseded: Vec<ChainCopy>,
    /// The single backups, in the order of their dates.
    singles: Vec<ChainCopy>,
    /// The command that made the newest restart, with the timeline that it started.
    last_restart: Option<(Command, Epoch)>,
    restarts: usize,
}

impl World {
    /// Returns all copies. A copy's index is the name of its disk.
    fn copies(&self) -> Vec<&ChainCopy> {
        let all = self.site.iter().chain(&self.outside);
        all.chain(&self.superseded).chain(&self.singles).collect()
    }

    fn survey(&self) -> RestoreSurvey {
        let named = self.copies().into_iter().enumerate();
        let mut disks: Vec<SurvivingDisk> = named
            .map(|(index, copy)| copy.disk(index.to_string(), index == 0 && self.site.is_some()))
            .collect();
        let mut singles = disks.split_off(disks.len() - self.singles.len());
        if self.mutant == Mutant::NewestSingleOnly {
            singles = singles.pop().into_iter().collect();
        }
        let mut superseded = disks.split_off(disks.len() - self.superseded.len());
        if self.mutant == Mutant::SupersededIgnored {
            superseded.clear();
        }
        RestoreSurvey {
            backup: (!singles.is_empty()).then(|| directory_of(singles)),
            disks,
            disks_from_earlier_restores: superseded,
            ..RestoreSurvey::default()
        }
    }

    fn plan(&self, command: Command) -> anyhow::Result<(RestorePlan, HistorySources)> {
        let named = match &self.site {
            Some(site) if self.mutant == Mutant::RepeatRestarts => {
                command.timeline.or(Some(site.timeline()))
            }
            _ => command.timeline,
        };
        let args = RestoreArgs {
            restart_from_timeline: named.map(|number| number.to_string().parse().unwrap()),
            restart_from_height: command.height,
            ..RestoreArgs::default()
        };

        let mut survey = self.survey();
        let plan = planning::make(&mut survey, &args)
            .inspect_err(|error| println!("{command:?} is refused: {error}"))?;
        if self.mutant == Mutant::OneSource && plan.procedure == RestoreProcedure::Restart {
            survey = RestoreSurvey::default();
        }
        let history = HistorySources::of(&survey, &plan);
        Ok((plan, history))
    }

    fn step(&mut self) -> Result<(), Violation> {
        let rng = &mut self.rng;
        match (rng.random_range(0..10), &mut self.site) {
            (0..=2, Some(site)) => {
                let length = site.deciders.len() + rng.random_range(1..5);
                site.deciders.resize(length, site.timeline());
                site.epoch.0 += u64::from(rng.random_bool(0.2));
            }
            (3, Some(site)) => site.oldest = rng.random_range(1..=site.height()),
            (4, Some(site)) => {
                let copy = ChainCopy {
                    oldest: rng.random_range(site.oldest..=site.height()),
                    ..site.clone()
                };
                self.keep(copy);
            }
            (5, Some(site)) => {
                // Lose the site, but keep a copy of it. If nothing of its timeline survived, the
                // planner could not avoid reusing that timeline's number.
                let copy = site.clone();
                self.keep(copy);
                self.site = None;
            }
            (6, _) if rng.random_bool(0.3) => self.superseded.clear(),
            (7, _) => return self.repeat(),
            _ => return self.restore_any_block(),
        }
        Ok(())
    }

    /// Keeps a copy as a follower's disk, or as a single backup. That may have any date, since an
    /// abandoned site's schedule runs whenever its machine boots.
    fn keep(&mut self, copy: ChainCopy) {
        if self.rng.random_bool(0.5) {
            self.outside.push(copy);
        } else {
            let place = self.rng.random_range(0..=self.singles.len());
            self.singles.insert(place, copy);
        }
    }

    /// Repeats the command that made the newest restart.
    fn repeat(&mut self) -> Result<(), Violation> {
        let Some((command, timeline)) = self.last_restart else {
            return Ok(());
        };
        let copies = self.copies().into_iter();
        let on_timeline = copies.filter(|copy| copy.timeline() == timeline);
        let newest = on_timeline
            .max_by_key(|copy| copy.height())
            .unwrap()
            .clone();

        let (plan, history) = match self.plan(command) {
            Ok(planned) => planned,
            // If the site's validator is lost, the rerun has no restart to finish. Refusing it is
            // acceptable, because that loses no block.
            Err(_) if self.site.is_none() => return Ok(()),
            Err(_) => return Err(Violation::Refused),
        };
        let starts_second = self.site.is_some() && plan.procedure == RestoreProcedure::Restart;
        let has_new_blocks = newest.deciders.last() == Some(&timeline);
        if starts_second || (has_new_blocks && plan.last_kept_block.hash != newest.hash()) {
            return Err(Violation::RepeatLosesBlocks);
        }
        self.carry_out(command, &plan, &history)
    }

    /// Restores the last block of some copy. If that needs the consent to give up a timeline, the
    /// operator gives it.
    fn restore_any_block(&mut self) -> Result<(), Violation> {
        let copies: Vec<ChainCopy> = self.copies().into_iter().cloned().collect();
        let wanted = copies.choose(&mut self.rng).unwrap();
        let latest = copies.iter().max_by_key(|copy| copy.timeline()).unwrap();
        let is_last = |copy: &ChainCopy| {
            copy.timeline() != wanted.timeline() || copy.height() <= wanted.height()
        };
        let is_on_latest = wanted.timeline() == latest.timeline();
        let names_timeline = !is_on_latest || self.rng.random_bool(0.3);
        let names_height = !copies.iter().all(is_last) || self.rng.random_bool(0.5);
        let mut command = Command {
            timeline: names_timeline.then(|| wanted.timeline()),
            height: names_height.then(|| wanted.height()),
        };

        let mut planned = self.plan(command);
        let base = latest.timelines.current().first_height.0.saturating_sub(1);
        let needs_consent = planned.as_ref().map_or_else(
            |error| error.to_string().contains("already restarted"),
            |(plan, _)| plan.restart_to_finish.is_some(),
        );
        if needs_consent {
            // The planner took the command for a rerun of the latest restart. Without --height it
            // may do so for a block below the one that the restart continued from, whose disk may
            // be gone. Confirm a second restart only if the wanted block is exactly that starting
            // block.
            if !wanted.holds(latest, base) || wanted.height() != base {
                return Ok(());
            }
            command = Command {
                timeline: Some(latest.timeline()),
                height: Some(base),
            };
            planned = self.plan(command);
        }

        let Ok((plan, history)) = planned else {
            let has_numbers = self.restarts < ORDINARY_RESTORES;
            return if has_numbers {
                Err(Violation::Refused)
            } else {
                Ok(())
            };
        };
        if plan.last_kept_block.hash != wanted.hash() {
            return Err(Violation::WrongBlock);
        }
        self.carry_out(command, &plan, &history)
    }

    /// Checks a plan, and replaces the site if it is a restart.
    fn carry_out(
        &mut self,
        command: Command,
        plan: &RestorePlan,
        history: &HistorySources,
    ) -> Result<(), Violation> {
        let copies = self.copies();
        let is_end = |copy: &&&ChainCopy| {
            copy.hash() == plan.last_kept_block.hash
                && copy.timelines == plan.last_kept_block.timelines
        };
        let base = ChainCopy::clone(copies.iter().find(is_end).unwrap());
        check_history(&copies, &base, history)?;
        let Some(mut epoch) = plan.new_epoch else {
            return Ok(());
        };

        let highest = copies.iter().map(|copy| copy.epoch.0).max().unwrap();
        let limit = plan.last_kept_block.next_block_epoch.0 + MAX_EPOCH_STEP;
        if self.mutant == Mutant::NumbersHalved {
            epoch = Epoch(highest + (limit - highest).div_ceil(2));
        }
        let least_gap = if self.restarts < ORDINARY_RESTORES {
            GAP
        } else {
            1
        };
        if !(highest + least_gap..=limit).contains(&epoch.0) {
            return Err(Violation::BadEpoch);
        }

        let mut timelines = base.timelines.clone();
        timelines.0.push(Timeline {
            first_epoch: epoch,
            first_record_hash: Hash::sha256(&epoch.0.to_be_bytes()),
            first_height: plan.last_kept_block.height.next(),
            adopted_block_hash: None,
        });
        // The restarted chain gets its old blocks in the background, and may not have all of them
        // by the next step. So pick its oldest block at random.
        let oldest = history.oldest_block().0..=base.height();
        let restarted = ChainCopy {
            timelines,
            epoch,
            oldest: self.rng.random_range(oldest),
            ..base
        };
        self.superseded.extend(self.site.replace(restarted));
        self.last_restart = Some((command, epoch));
        self.restarts += 1;
        Ok(())
    }
}

/// Compares the history of a plan that ends with `chain` to what the copies really hold.
fn check_history(
    copies: &[&ChainCopy],
    chain: &ChainCopy,
    history: &HistorySources,
) -> Result<(), Violation> {
    let survives = |height: &u64| copies.iter().any(|copy| copy.holds(chain, *height));
    let oldest = (1..=chain.height()).rev().take_while(survives).last();
    let floor = (1..=chain.height()).find(survives);
    if (oldest, floor)
        != (
            Some(history.oldest_block().0),
            Some(history.lowest_expected_block().0),
        )
    {
        return Err(Violation::HistoryLeftOut);
    }

    for source in &history.sources {
        let name = match &source.location {
            HistorySourceLocation::SiteDisk { label } => label.as_str(),
            HistorySourceLocation::Directory(path) | HistorySourceLocation::Snapshot(path, _) => {
                path.to_str().unwrap()
            }
            _ => unreachable!("no copy is an archive"),
        };
        let copy = copies[name.parse::<usize>().unwrap()];
        let mut heights = source.blocks.iter().flatten();
        if !heights.all(|height| copy.holds(chain, height)) {
            return Err(Violation::FalseSource);
        }
    }
    Ok(())
}

fn simulate(seed: u64, mutant: Mutant) -> Result<(), Violation> {
    let mut world = World {
        rng: ChaCha8Rng::seed_from_u64(seed),
        mutant,
        site: Some(ChainCopy {
            timelines: TimelineAncestry::default(),
            deciders: vec![Epoch(0); 4],
            oldest: 1,
            epoch: Epoch(0),
        }),
        outside: Vec::new(),
        superseded: Vec::new(),
        singles: Vec::new(),
        last_restart: None,
        restarts: 0,
    };
    (0..STEPS).try_for_each(|_| world.step())
}

#[test]
fn random_restore_sequences_lose_no_block_and_do_not_run_out_of_epochs() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    for case in 0..number("AXOLOTL_CASES").unwrap_or(SEEDS) {
        let seed = number("AXOLOTL_SEED").unwrap_or(0).wrapping_add(case);
        assert_eq!(simulate(seed, Mutant::None), Ok(()), "AXOLOTL_SEED={seed}");
    }
}

#[test]
fn random_restore_sequences_detect_each_deliberately_injected_planner_bug() {
    for (mutant, violation) in [
        (Mutant::OneSource, Violation::HistoryLeftOut),
        (Mutant::SupersededIgnored, Violation::HistoryLeftOut),
        (Mutant::RepeatRestarts, Violation::RepeatLosesBlocks),
        (Mutant::NumbersHalved, Violation::BadEpoch),
        (Mutant::NewestSingleOnly, Violation::WrongBlock),
    ] {
        let is_found = (0..SEEDS).any(|seed| simulate(seed, mutant) == Err(violation));
        assert!(is_found, "{mutant:?} is not found");
    }
}
