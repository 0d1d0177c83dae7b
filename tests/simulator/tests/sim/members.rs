//! Runs of a consortium whose nodes are started by hand. Each of four owners has a validator and a
//! spare. One outage follows another, every outage ends, and nobody restarts a node that runs.
//! `world/members.rs` has the invariants.

use axolotl_common::FaultModel;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, plain, setup},
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Number of owners.
pub(crate) const OWNERS: usize = 4;
/// An outage that lasts this long costs a validator its seat, if its spare is sound.
pub(crate) const TAKE_OVER_TIME: Micros = 60 * SECOND;
/// Shortest time between two replacements of validators whose votes do not arrive.
pub(crate) const SWAP_PAUSE: Micros = 600 * SECOND;
/// Time after an outage within which every member's check must pass again.
const RETURN_TIME: Micros = 50 * SECOND;
/// When the disks are copied that [`Cause::RevertedDisk`] brings back.
const SNAPSHOT_AT: Micros = 6 * SECOND;
const FIRST_OUTAGE_AT: Micros = 15 * SECOND;

/// What happens to a member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MemberFault {
    /// An outage begins.
    Begin(Outage),
    /// Its cause ends.
    End,
    /// The supervisor starts a node that has exited.
    Restart(usize),
}

/// A fault of one member's nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) owner: usize,
    pub(crate) target: Target,
    pub(crate) cause: Cause,
    pub(crate) duration: Micros,
}

/// The nodes that an outage hits, by their roles when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Validator,
    Spare,
    Both,
}

/// The cause of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    PowerOff,
    /// The nodes reach neither their peers nor the registry.
    Offline,
    /// The nodes reach the registry, but no peer.
    LostPeers,
    /// The nodes reach the registry and their owner's other node, which relays the chain.
    LostOtherOwners,
    /// Everything that the nodes send arrives, except their votes.
    LostVotes,
    /// The power is off, and the nodes return on an old copy of their disks.
    RevertedDisk,
    FullDisk(FullDisk),
}

/// How a disk fills up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FullDisk {
    /// Writes that still succeed.
    pub(crate) writes_left: u32,
    /// Whether a start gets as far as the registration.
    pub(crate) has_room_to_start: bool,
    /// Whether the file system shows free space, as under a quota.
    pub(crate) shows_free_space: bool,
    /// The supervisor's pause before each start.
    pub(crate) restart_delay: Micros,
}

impl Outage {
    /// Returns a long outage of the first owner's validator.
    fn of_validator(cause: Cause) -> Self {
        Self {
            owner: 0,
            target: Target::Validator,
            cause,
            duration: TAKE_OVER_TIME,
        }
    }

    fn random(rng: &mut ChaCha8Rng, owner: usize) -> Self {
        let full_disk = Cause::FullDisk(FullDisk {
            writes_left: rng.random_range(0..20),
            has_room_to_start: rng.random(),
            shows_free_space: rng.random(),
            restart_delay: rng.random_range(SECOND..=5 * SECOND),
        });
        let kinds = [
            (Cause::PowerOff, &Target::ALL[..]),
            (Cause::Offline, &Target::ALL),
            (Cause::LostPeers, &Target::ALL),
            (Cause::LostOtherOwners, &[Target::Spare, Target::Both]),
            // Nothing can show that the votes of a spare would be lost.
            (Cause::LostVotes, &[Target::Validator]),
            (Cause::RevertedDisk, &[Target::Validator, Target::Spare]),
            (full_disk, &Target::ALL),
            (full_disk, &[Target::Validator]),
        ];
        let (cause, targets) = *kinds.choose(rng).unwrap();

        Self {
            owner,
            target: *targets.choose(rng).unwrap(),
            cause,
            duration: rng.random_range(SECOND..2 * TAKE_OVER_TIME),
        }
    }
}

impl Target {
    const ALL: [Self; 3] = [Self::Validator, Self::Spare, Self::Both];
}

/// Returns a run with these outages. Then the validator of the last one's owner loses its power,
/// which shows whether the spare can take over.
fn consortium(seed: u64, outages: &[Outage]) -> Setup {
    let last_test = Outage {
        owner: outages.last().unwrap().owner,
        ..Outage::of_validator(Cause::PowerOff)
    };

    let snapshots = (0..2 * OWNERS).map(|node| (SNAPSHOT_AT, Fault::Snapshot(node)));
    let mut events = Vec::from_iter(snapshots);
    let mut at = FIRST_OUTAGE_AT;
    for outage in outages.iter().chain([&last_test]) {
        events.push((at, Fault::Member(MemberFault::Begin(*outage))));
        at += outage.duration;
        events.push((at, Fault::Member(MemberFault::End)));

        // The end of this cause is invisible, so the registry has to wait.
        if outage.cause == Cause::LostVotes {
            at += SWAP_PAUSE;
        }
        at += RETURN_TIME;
    }

    let heal_at = at - RETURN_TIME + SECOND;
    let loss = plain(Vec::new(), Expect::Blocks);
    Setup {
        charter: Some(FaultModel::Crash),
        is_hand_started: true,
        ..setup(seed, (OWNERS, OWNERS), heal_at, events, loss)
    }
}

/// Up to three outages of any kind, mostly of the same member.
pub(crate) fn random_outages(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00e3_be25);
    let mut owner = rng.random_range(0..OWNERS);

    let mut outages = Vec::new();
    for _ in 0..rng.random_range(1..=3) {
        outages.push(Outage::random(&mut rng, owner));
        if rng.random_bool(0.3) {
            owner = rng.random_range(0..OWNERS);
        }
    }
    consortium(seed, &outages)
}

/// A validator loses its peers for a minute.
pub(crate) fn lost_peers(seed: u64) -> Setup {
    consortium(seed, &[Outage::of_validator(Cause::LostPeers)])
}

/// A validator loses its peers for a minute. Then its successor loses them for much longer.
pub(crate) fn successor_cut_off(seed: u64) -> Setup {
    let first = Outage::of_validator(Cause::LostPeers);
    let second = Outage {
        duration: SWAP_PAUSE + TAKE_OVER_TIME,
        ..first
    };
    consortium(seed, &[first, second])
}

/// A spare follows the chain only through the validator that it would have to replace.
pub(crate) fn spare_behind_its_validator(seed: u64) -> Setup {
    let outage = Outage {
        target: Target::Spare,
        ..Outage::of_validator(Cause::LostOtherOwners)
    };
    consortium(seed, &[outage])
}

/// A validator's disk is full, at a write that the seed chooses.
pub(crate) fn full_disk(seed: u64, has_room_to_start: bool) -> Setup {
    let disk = FullDisk {
        writes_left: (seed % 8) as u32,
        has_room_to_start,
        shows_free_space: true,
        restart_delay: SECOND,
    };
    consortium(seed, &[Outage::of_validator(Cause::FullDisk(disk))])
}

/// A validator loses its seat and gets it back. Then it returns on a disk from before all that.
pub(crate) fn reverted_disk(seed: u64) -> Setup {
    let power_off = Outage::of_validator(Cause::PowerOff);
    let reverted = Outage {
        duration: SECOND,
        ..Outage::of_validator(Cause::RevertedDisk)
    };
    consortium(seed, &[power_off, power_off, reverted])
}
