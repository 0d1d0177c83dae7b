//! Runs in which a chain has a history of replacements, recoveries and accepted losses before its disks fail.

use axolotl_common::{FaultModel, QuorumRule};
use rand::{
    RngExt, SeedableRng,
    seq::{IndexedRandom, SliceRandom},
};
use rand_chacha::ChaCha8Rng;

use super::{
    disk_faults::{Damage, DiskFault},
    faults::Fault,
    losses::{self, Expect, Loss, LossFault, plain},
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Time for a heartbeat, the registry's request for an epoch's last certificate, and the answer.
pub(crate) const WITNESS_DELAY: Micros = 11 * SECOND;

/// What happens to a chain over the years.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HistoryStep {
    /// An archiver starts.
    Archive,
    /// The archiver runs as a command of its own, so a registry that starts does not expect it.
    DetachArchiver,
    /// The registry restarts, and hears the nodes for some seconds before its archiver reports.
    RestartRegistry,
    /// A spare takes this seat.
    Replace(usize),
    /// All but so many validators are lost, perhaps with a block that only they have decided.
    LoseQuorum { survivors: usize, is_locked: bool },
    /// The operator revokes and removes this node, if it has lost its seat.
    Bar(usize),
    /// The run notes the chain against which old copies must not sign.
    Settle,
    /// A block log loses up to so many blocks, but none that the surviving nodes have only synced: that would be its last copy.
    LoseTail(usize, usize),
    /// A node starts, unless it is lost and no copy has brought it back.
    PowerOn(usize),
    /// A step of a restart of the chain.
    Restart(RestartStep),
    /// The archiver reports a later timeline, while this site runs on.
    ContinueElsewhere(BranchEvidence),
    /// The operator gives that timeline up.
    Disown,
}

/// What an archiver's report shows of a later timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BranchEvidence {
    /// Only its number, as from an archiver with a limited token.
    BareClaim,
    /// Its record, but no block.
    RecordOnly,
    /// A block that its validators have decided.
    CertifiedBlock,
}

/// What leads to a restart of the chain, and follows it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RestartStep {
    /// The operator schedules a fork.
    ScheduleFork,
    /// The operator changes a parameter.
    SetParameter,
    /// The chain is backed up.
    BackUp,
    /// New validators continue the backup, beside a new registry.
    Restore {
        /// Whether the new store gets the backup's records, or only the restart's.
        has_records: bool,
        /// Whether the tokens of the old nodes still admit them.
        keeps_tokens: bool,
    },
    /// The run compares the registry with the nodes, and the operator wipes the old machines.
    Finish,
}

/// A schedule that is being drawn.
struct History {
    seed: u64,
    rng: ChaCha8Rng,
    n: usize,
    is_owned: bool,
    is_forced: bool,
    now: Micros,
    events: Vec<(Micros, Fault)>,
}

impl History {
    fn draw(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0a6e);
        let (n, is_owned) = (
            *[1, 4, 4, 4, 4, 7].choose(&mut rng).unwrap(),
            rng.random_bool(0.3),
        );
        let mut history = Self {
            seed,
            rng,
            n,
            is_owned: is_owned && n > 1,
            is_forced: false,
            now: 4 * SECOND,
            events: Vec::new(),
        };
        let mut seats: Vec<_> = (0..n).collect();
        seats.shuffle(&mut history.rng);
        let replaced = history.rng.random_range(0..=n);
        let loss = (n > 1 && history.rng.random_bool(0.6))
            .then(|| history.rng.random_range(0..=replaced.min(n / 2)));
        for (place, seat) in seats.into_iter().enumerate() {
            if loss == Some(place) {
                history.lose_quorum();
            }
            if place < replaced {
                history.push(Fault::History(HistoryStep::Replace(seat)), 3 * SECOND);
            }
        }
        history
    }

    fn push(&mut self, fault: Fault, pause: Micros) {
        self.events.push((self.now, fault));
        self.now += pause;
    }

    fn lose_quorum(&mut self) {
        self.is_forced = !self.is_owned && self.rng.random_bool(0.25);
        let survivors = if self.is_forced {
            1
        } else {
            QuorumRule::Byzantine.quorum(self.n) - 1
        };
        let is_locked = self.rng.random();
        self.push(
            Fault::History(HistoryStep::LoseQuorum {
                survivors,
                is_locked,
            }),
            22 * SECOND,
        );
        if self.is_forced {
            self.push(Fault::Loss(LossFault::AcceptLoss), 6 * SECOND);
        }
    }

    /// Returns some or all of the nodes.
    fn machines(&mut self) -> Vec<usize> {
        let share = *[0.3, 0.7, 1.0, 1.0].choose(&mut self.rng).unwrap();
        (0..2 * self.n)
            .filter(|_| self.rng.random_bool(share))
            .collect()
    }

    /// Bars none, some or all of the first validators. The draw has its own generator, so that it
    /// leaves the rest of a seed's schedule as it is.
    fn bar_former_validators(&mut self) {
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed ^ 0xba22);
        let share = *[0.0, 0.0, 0.5, 1.0].choose(&mut rng).unwrap();

        for node in (0..self.n).filter(|_| rng.random_bool(share)) {
            self.push(Fault::History(HistoryStep::Bar(node)), 0);
        }
    }

    /// Perhaps restarts the registry once all nodes are up. This draw has its own generator too.
    fn restart_registry_after_power_on(&mut self) {
        if ChaCha8Rng::seed_from_u64(self.seed ^ 0x4e57).random_bool(0.5) {
            let at = self.now + 5 * SECOND / 2;
            self.events
                .push((at, Fault::History(HistoryStep::RestartRegistry)));
        }
    }

    fn lose_tails(&mut self) {
        for node in self.machines() {
            let blocks = self.rng.random_range(1..80);
            self.push(Fault::History(HistoryStep::LoseTail(node, blocks)), 0);
        }
    }

    fn power_on(mut self, expect: Expect) -> Setup {
        for node in 0..2 * self.n {
            let at = self.now + self.rng.random_range(SECOND / 2..2 * SECOND);
            self.events
                .push((at, Fault::History(HistoryStep::PowerOn(node))));
        }
        let loss = Loss {
            forced: self.is_forced,
            ..plain(Vec::new(), expect)
        };
        let mut setup = losses::setup(
            self.seed,
            (self.n, self.n),
            self.now + 3 * SECOND,
            self.events,
            loss,
        );
        setup.plan.transaction_every = SECOND;
        setup.charter = self.is_owned.then_some(FaultModel::Crash);
        setup
    }
}

/// Returns a run in which any machines return from snapshots, taken together or apart, and others may lose blocks. If the registry's
/// machine is among them, there is an archive: otherwise no witness is left. Former validators may be barred.
pub(crate) fn reverted(seed: u64) -> Setup {
    let mut history = History::draw(seed);
    let past = SECOND..history.now - 2 * SECOND;
    let (together, is_apart) = (
        history.rng.random_range(past.clone()),
        history.rng.random_bool(0.4),
    );
    history.push(Fault::History(HistoryStep::Settle), WITNESS_DELAY);
    history.bar_former_validators();
    history.push(Fault::CrashAll, 0);
    for node in history.machines() {
        let taken = if is_apart {
            history.rng.random_range(past.clone())
        } else {
            together
        };
        history.events.push((taken, Fault::Snapshot(node)));
        history.push(Fault::Disk(DiskFault::Node(node, Damage::OldCopy)), 0);
    }
    if history.rng.random_bool(0.2) {
        history.lose_tails();
    }
    let registry = history.rng.random_range(0..3);
    match registry {
        0 => {
            history
                .events
                .push((together, Fault::Loss(LossFault::CopyStore(1))));
            history.push(Fault::Disk(DiskFault::OldStore), 0);
        }
        1 => history.push(
            Fault::Loss(LossFault::StartRegistry { slot: 0, store: 0 }),
            0,
        ),
        _ => {}
    }
    if registry == 0 || history.rng.random_bool(0.3) {
        history
            .events
            .push((0, Fault::History(HistoryStep::Archive)));
        history.restart_registry_after_power_on();
    }
    history.power_on(Expect::Either)
}

/// Returns a run in which block logs lose tails that may span the whole history. Every block survives, so the chain must continue.
pub(crate) fn truncated(seed: u64) -> Setup {
    let mut history = History::draw(seed);
    history.push(Fault::CrashAll, 0);
    history.lose_tails();
    history.power_on(Expect::Blocks)
}

/// Returns a run in which the whole site is lost, the chain is restarted from a backup, and the old machines boot afterwards.
pub(crate) fn restarted(seed: u64) -> Setup {
    let mut history = History::draw(seed);
    let step = |step| Fault::History(HistoryStep::Restart(step));
    let n = history.n;
    let new_validators: Vec<usize> = (2 * n..3 * n).collect();
    let unborn = Fault::Loss(LossFault::Lose(new_validators.clone()));
    history.events.push((0, unborn));

    // Owners would have to approve these.
    if !history.is_owned {
        history.push(step(RestartStep::ScheduleFork), 3 * SECOND);
        history.push(step(RestartStep::SetParameter), 3 * SECOND);
    }

    // Validators that get their seats after the backup are in no record of the new chain.
    let backed_up_at = if history.rng.random() {
        history.rng.random_range(3 * SECOND..history.now)
    } else {
        history.now
    };
    history
        .events
        .push((backed_up_at, step(RestartStep::BackUp)));
    history.push(Fault::CrashAll, SECOND);

    let restore = RestartStep::Restore {
        has_records: history.rng.random(),
        keeps_tokens: history.rng.random_bool(0.3),
    };
    history.push(Fault::CutGroups(new_validators), 0);
    history.push(step(restore), 4 * SECOND);
    history.push(Fault::History(HistoryStep::Settle), WITNESS_DELAY);
    for node in history.machines() {
        let pause = history.rng.random_range(0..SECOND / 4);
        history.push(Fault::Loss(LossFault::Return(node)), pause);
    }
    history.now += 6 * SECOND;
    history.push(step(RestartStep::Finish), SECOND);

    let loss = Loss {
        forced: true,
        ..plain(Vec::new(), Expect::Blocks)
    };
    let mut setup = losses::setup(seed, (n, 2 * n), history.now, history.events, loss);
    setup.plan.transaction_every = SECOND;
    setup.charter = history.is_owned.then_some(FaultModel::Crash);
    setup
}

/// Returns a run in which a running validator hears only the registry for a while, and then syncs into the next epoch in many steps.
pub(crate) fn outrun(seed: u64) -> Setup {
    let events = vec![
        (SECOND, Fault::CutOne(seed as usize % 4)),
        (
            2 * SECOND,
            Fault::History(HistoryStep::Replace((seed as usize + 1) % 4)),
        ),
        (20 * SECOND, Fault::History(HistoryStep::Settle)),
    ];
    let mut setup = losses::setup(
        seed,
        (4, 4),
        20 * SECOND + WITNESS_DELAY,
        events,
        plain(Vec::new(), Expect::Blocks),
    );
    (setup.plan.transaction_every, setup.turns.term) = (SECOND / 10, 3);
    setup
}

/// Returns a run in which all validators return from snapshots that lack about one block. Its certificate alone stops nobody, so they
/// must notice their own signatures in it.
pub(crate) fn one_block_back(seed: u64) -> Setup {
    let mut events = Vec::new();
    for node in 0..4 {
        events.extend([
            (2 * SECOND, Fault::Snapshot(node)),
            (3 * SECOND, Fault::CutOne(node)),
            (
                10 * SECOND,
                Fault::Disk(DiskFault::Node(node, Damage::OldCopy)),
            ),
        ]);
    }
    let mut setup = losses::setup(
        seed,
        (4, 0),
        11 * SECOND,
        events,
        plain(Vec::new(), Expect::Either),
    );
    setup.plan.transaction_every = SECOND;
    // Votes of the undecided height have no witness.
    setup.not_checked.push("double_sign");
    setup
}

/// Returns a run in which the archive gets a later timeline, the registry restarts, and the operator disowns that timeline. Any
/// four consecutive seeds have a proof, each kind of report, and a consortium. Every other four have a detached archiver.
pub(crate) fn continued_elsewhere(seed: u64) -> Setup {
    let (evidence, is_owned) = match seed % 4 {
        0 => (BranchEvidence::CertifiedBlock, false),
        1 => (BranchEvidence::RecordOnly, false),
        2 => (BranchEvidence::BareClaim, false),
        _ => (BranchEvidence::CertifiedBlock, true),
    };
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xb2a9);
    let n = if is_owned || rng.random() { 4 } else { 1 };

    let continued_at = rng.random_range(4 * SECOND..8 * SECOND);
    let restarted_at = continued_at + rng.random_range(4 * SECOND..8 * SECOND);
    let disowned_at = restarted_at + 8 * SECOND;
    let steps = [
        (0, HistoryStep::Archive),
        (continued_at, HistoryStep::ContinueElsewhere(evidence)),
        (restarted_at, HistoryStep::RestartRegistry),
        (disowned_at, HistoryStep::Disown),
    ];
    let detachment = (seed % 8 >= 4).then_some((0, HistoryStep::DetachArchiver));
    let steps = detachment.into_iter().chain(steps);
    let events = steps.map(|(at, step)| (at, Fault::History(step))).collect();

    let loss = plain(Vec::new(), Expect::Blocks);
    let mut setup = losses::setup(seed, (n, n), disowned_at + 5 * SECOND, events, loss);
    setup.plan.transaction_every = SECOND;
    setup.charter = is_owned.then_some(FaultModel::Crash);
    setup
}
