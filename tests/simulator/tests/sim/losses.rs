//! Faults of runs in which quorums are lost, drawn from a seed.

use axolotl_common::FaultModel;
use axolotl_common::QuorumRule;
use rand::{RngExt, SeedableRng, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    charters::Politics,
    failovers::ReplicaFault,
    faults::{Fault, Plan},
    net::{Micros, Script},
    survivors::Lie,
    thefts::Theft,
    world::{Setup, copies::Copying, turns::Turns},
};

const SECOND: Micros = 1_000_000;

/// Faults of recoveries.
#[derive(Clone, Debug)]
pub(crate) enum LossFault {
    /// These nodes are gone until the end.
    Lose(Vec<usize>),
    /// The same, after the registry was asked what that would cause. Its answer is what the run expects.
    LoseAsForecast(Vec<usize>),
    /// A node that was gone comes back with its volume and its old votes.
    Return(usize),
    /// Power and volume are lost; the key is kept.
    Wipe(usize),
    /// See [`Script`].
    Script(Script),
    /// A registry's process dies.
    KillRegistry(usize),
    /// A registry starts on a store.
    StartRegistry { slot: usize, store: usize },
    /// Something happens to the registry's replicas, or to their etcd.
    Replicas(ReplicaFault),
    /// All control streams of a registry break; directives sent on them still arrive.
    Reconnect(usize),
    /// The first store is copied over another one.
    CopyStore(usize),
    /// A registry and these nodes cannot reach each other.
    CutRegistry(usize, Vec<usize>),
    /// The registry considers every node dead that it cannot reach.
    Deluded,
    /// The registry signs a planned record with the same number of members.
    Planned,
    /// An operator requests a take-over.
    TakeOver(usize),
    /// An operator accepts that data may be lost.
    AcceptLoss,
    /// Somebody uses the authority's key.
    Theft(Theft),
    /// Owners or the operator act.
    Politics(Politics),
}

/// Faults at a write of a registry, counted over all registries.
#[derive(Clone, Debug)]
pub(crate) struct Trap {
    pub(crate) write: usize,
    /// Whether the faults start just before the write is durable, or just after.
    pub(crate) before: bool,
    /// The faults, each with its delay.
    pub(crate) faults: Vec<(Micros, Fault)>,
}

/// Required result before the lost nodes return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expect {
    /// The chain produces blocks again.
    Blocks,
    /// Nobody seals, no record is signed, and the registry reports what is missing.
    Nothing,
    /// Any result that is safe.
    Either,
}

/// A run in which a quorum is lost, or in which a registry may conclude so.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) traps: Vec<Trap>,
    pub(crate) expect: Expect,
    pub(crate) trust: FaultModel,
    /// The operator accepted a loss: blocks may be missing.
    pub(crate) forced: bool,
    /// The node that lies to registries, and its lie.
    pub(crate) lie: Option<(usize, Lie)>,
}

/// State of the generator.
struct Draw {
    rng: ChaCha8Rng,
    n: usize,
    /// The survivors.
    stay: Vec<usize>,
    gone: Vec<usize>,
    spares: usize,
    events: Vec<(Micros, Fault)>,
    traps: Vec<Trap>,
    expect: Expect,
    forced: bool,
    trust: FaultModel,
    lost_at: Micros,
    /// Number of the complication.
    complication: u32,
}

/// The complication in which a copy of the store replaces the store.
const RESTORED: u32 = 6;

/// The complication in which survivors are not trusted, or an operator accepts a loss.
const TRUST_OR_FORCE: u32 = 9;
/// Pairs of 2 to 10 validators and fewer survivors.
const PAIRS: u64 = 54;

/// Numbers of validators, small ones more often: they are cheaper to simulate, and four allows the most faults.
const SIZES: [usize; 20] = [2, 3, 3, 4, 4, 4, 4, 4, 4, 4, 4, 5, 5, 5, 5, 6, 7, 8, 9, 10];

/// Writes of a registry from the first intent to the record, with four validators: the faulty write is drawn from
/// about this many.
const WRITES: usize = 8;

/// A run in which a quorum is lost.
pub(crate) fn random_loss(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0105_5e5e);
    let (n, s) = sizes(seed, &mut rng);
    let mut order: Vec<usize> = (0..n).collect();
    order.shuffle(&mut rng);
    let gone = order.split_off(s);
    let lost_at = rng.random_range(2_000_000..4_000_000);
    let mut draw = Draw {
        n,
        spares: gone.len() + 1,
        stay: order,
        gone,
        events: Vec::new(),
        traps: Vec::new(),
        expect: Expect::Either,
        forced: false,
        trust: FaultModel::Crash,
        lost_at,
        complication: rng.random_range(0..13),
        rng,
    };
    draw.expect = draw.expected();
    // Each pair in turn once without changes, and once with an operator who accepts a loss where there are too few
    // survivors.
    let accepts = seed.is_multiple_of(8) && (seed / 8 / PAIRS) % 2 == 1;
    if accepts && !draw.is_safe() {
        draw.complication = TRUST_OR_FORCE;
    }
    draw.lose();
    draw.complicate();
    draw.disturb(seed);
    let copying = draw.be_away(seed);
    let mut setup = draw.into_setup(seed);
    if copying.is_some() {
        setup.copying = copying;
        setup.plan.transaction_every = SECOND / 2;
    }
    setup
}

/// Draws validators and survivors: with one seed in eight all pairs in turn, otherwise mostly enough to recover.
fn sizes(seed: u64, rng: &mut ChaCha8Rng) -> (usize, usize) {
    if seed.is_multiple_of(8) {
        let pairs: Vec<(usize, usize)> =
            (2..=10).flat_map(|n| (0..n).map(move |s| (n, s))).collect();
        let place = usize::try_from(seed / 8).unwrap() % pairs.len();
        return pairs[place];
    }
    let n = SIZES[rng.random_range(0..SIZES.len())];
    let quorum = QuorumRule::Byzantine.quorum(n);
    let s = match rng.random_range(0..6) {
        0 => quorum - 1,
        _ => rng.random_range(n - quorum + 1..quorum),
    };
    (n, s)
}

impl Draw {
    fn quorum(&self) -> usize {
        QuorumRule::Byzantine.quorum(self.n)
    }

    fn fewest(&self) -> usize {
        self.n - self.quorum() + 1
    }

    fn expected(&self) -> Expect {
        match self.stay.len() >= self.fewest() {
            true => Expect::Blocks,
            false => Expect::Nothing,
        }
    }

    fn is_safe(&self) -> bool {
        self.stay.len() >= self.fewest()
    }

    fn at(&mut self, at: Micros, fault: LossFault) {
        self.events.push((at, Fault::Loss(fault)));
    }

    fn soon(&mut self, low: Micros, high: Micros) -> Micros {
        self.lost_at + self.rng.random_range(low..high)
    }

    /// Adds the loss itself, in half of the runs with a block that only the lost nodes know to be decided.
    fn lose(&mut self) {
        if self.rng.random_bool(0.5) && !self.stay.is_empty() {
            let script = self.script();
            let from = self.lost_at - 1_500_000;
            self.at(from, LossFault::Script(script));
            // Long enough for two rounds.
            self.lost_at += 2 * SECOND;
        }
        // A store that is older than a planned epoch cannot continue: another scenario covers that.
        if self.complication != RESTORED && self.rng.random_bool(0.25) {
            let at = self.lost_at - self.rng.random_range(0..3 * SECOND / 2);
            self.at(at, LossFault::Planned);
            self.expect = Expect::Either;
        }
        let gone = self.gone.clone();
        if self.rng.random_bool(0.2) {
            // Not all at once.
            for node in gone {
                let at = self.soon(0, 4 * SECOND);
                self.at(at, LossFault::Lose(vec![node]));
            }
        } else {
            self.at(self.lost_at, LossFault::Lose(gone));
        }
        // The loss also heals a partition: the survivors reach each other.
        self.events.push((self.lost_at, Fault::HealNetwork));
    }

    /// Creates locks in two rounds where there are enough validators for it, otherwise in one.
    fn script(&mut self) -> Script {
        let (n, quorum) = (self.n, self.quorum());
        let decides = self.gone[self.rng.random_range(0..self.gone.len())];
        let two_rounds = n >= 4 && self.rng.random_bool(0.6);
        let early = self.stay[self.rng.random_range(0..self.stay.len())];
        let early = two_rounds.then_some(early);
        let mut others: Vec<usize> = (0..n)
            .filter(|node| *node != decides && Some(*node) != early)
            .collect();
        others.shuffle(&mut self.rng);
        others.truncate((n - quorum).saturating_sub(usize::from(two_rounds)));
        Script {
            early,
            decides,
            unlocked: others.into_iter().collect(),
        }
    }

    /// Adds the complication.
    fn complicate(&mut self) {
        match self.complication {
            0 | 1 => self.registry_dies(),
            2 | 3 => self.second_loss(),
            4 => self.zombies(),
            5 => self.two_on_one_store(),
            RESTORED => self.restored(),
            7 => self.cloned(),
            8 | 12 => self.forgetful(),
            TRUST_OR_FORCE => self.trust_or_force(),
            10 => self.flicker(),
            _ => {}
        }
    }

    /// Messages are lost, duplicated and delayed during the recovery, and control streams break.
    fn disturb(&mut self, seed: u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00d1_57b0);
        let from = self.lost_at + 1;
        if rng.random_bool(0.3) {
            let (loss, twice) = (rng.random_range(1..20), rng.random_range(0..20));
            let noise = Fault::Noise(loss, twice, rng.random_range(0..2));
            self.events.push((from, noise));
        }
        if rng.random_bool(0.1) {
            let slow = Fault::Slow(rng.random_range(50_000..500_000));
            self.events.push((from, slow));
        }
        if rng.random_bool(0.3) {
            for _ in 0..rng.random_range(1..6) {
                let at = self.lost_at + rng.random_range(0..25 * SECOND);
                self.at(at, LossFault::Reconnect(0));
            }
        }
    }

    /// Survivors and spare nodes are away for a while before the quorum is lost, and then take over the state of others.
    fn be_away(&mut self, seed: u64) -> Option<Copying> {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00c0_b1e5);
        if !rng.random_bool(0.15) {
            return None;
        }
        // The others are a quorum.
        let survivors = self.stay.iter().copied().take(self.n - self.quorum());
        let away = survivors.chain(self.n..self.n + self.spares);
        for node in away {
            if rng.random_bool(0.3) {
                continue;
            }
            let back = self.lost_at - rng.random_range(300_000..900_000);
            self.events.push((300_000, Fault::Crash(node)));
            self.events.push((back, Fault::Restart(node)));
        }
        Some(Copying {
            lag: 2,
            takes: SECOND,
            lacks_for: 40 * SECOND,
            is_crowded: false,
        })
    }

    /// The registry dies at a write, and comes back on its store.
    fn registry_dies(&mut self) {
        let (write, before) = (self.rng.random_range(1..=WRITES), self.rng.random_bool(0.5));
        let back = self.rng.random_range(100_000..6 * SECOND);
        // A start that no quorum has met continues only with an intent in its store.
        if write == 1 && before && self.expect == Expect::Blocks {
            self.expect = Expect::Either;
        }
        let faults = vec![
            (0, Fault::Loss(LossFault::KillRegistry(0))),
            (
                back,
                Fault::Loss(LossFault::StartRegistry { slot: 0, store: 0 }),
            ),
        ];
        self.traps.push(Trap {
            write,
            before,
            faults,
        });
    }

    /// Another node is lost at a write of the registry or between two steps of its own, and comes back.
    fn second_loss(&mut self) {
        let candidates = self.n + self.spares;
        let mut node = self.rng.random_range(0..candidates);
        if self.gone.contains(&node) {
            node = self.stay.first().copied().unwrap_or(node);
        }
        let deeds = self.rng.random_range(0..14);
        let back = self.rng.random_range(SECOND..12 * SECOND);
        let (write, before) = (self.rng.random_range(1..=WRITES), self.rng.random_bool(0.5));
        let faults = match self.rng.random_bool(0.5) {
            true => vec![(0, Fault::Crash(node)), (back, Fault::Restart(node))],
            false => vec![
                (0, Fault::CrashAfter(node, deeds)),
                (back, Fault::Restart(node)),
            ],
        };
        self.traps.push(Trap {
            write,
            before,
            faults,
        });
    }

    /// Some of the lost nodes come back during the recovery, under the old epoch.
    fn zombies(&mut self) {
        let count = self.rng.random_range(1..=self.gone.len());
        let mut back = self.gone.clone();
        back.shuffle(&mut self.rng);
        let together = self.rng.random_bool(0.5);
        let write = self.rng.random_range(1..=WRITES);
        for node in back.into_iter().take(count) {
            let fault = Fault::Loss(LossFault::Return(node));
            if together {
                let faults = vec![(self.rng.random_range(0..SECOND), fault)];
                self.traps.push(Trap {
                    write,
                    before: false,
                    faults,
                });
            } else {
                let at = self.soon(3 * SECOND, 30 * SECOND);
                self.events.push((at, fault));
            }
        }
        if self.expect == Expect::Nothing {
            self.expect = Expect::Either;
        }
    }

    fn two_on_one_store(&mut self) {
        let write = self.rng.random_range(1..=WRITES);
        let second = Fault::Loss(LossFault::StartRegistry { slot: 1, store: 0 });
        self.traps.push(Trap {
            write,
            before: false,
            faults: vec![(self.rng.random_range(0..3 * SECOND), second)],
        });
        self.split_registries(1);
        self.expect = Expect::Either;
    }

    /// A copy of the store from before the newest start replaces the store.
    fn restored(&mut self) {
        self.at(300_000, LossFault::CopyStore(1));
        self.at(400_000, LossFault::KillRegistry(0));
        let again = LossFault::StartRegistry { slot: 0, store: 0 };
        self.at(500_000, again);
        let write = self.rng.random_range(1..=WRITES);
        let before = self.rng.random_bool(0.5);
        let mut faults = vec![
            (0, Fault::Loss(LossFault::KillRegistry(0))),
            (
                self.rng.random_range(0..4 * SECOND),
                Fault::Loss(LossFault::StartRegistry { slot: 1, store: 1 }),
            ),
        ];
        if self.rng.random_bool(0.5) {
            // Enough of the lost nodes come back for an operator's take-over.
            let missing = self.quorum().saturating_sub(self.stay.len());
            for node in self.gone.iter().take(missing) {
                faults.push((4 * SECOND, Fault::Loss(LossFault::Return(*node))));
            }
            faults.push((14 * SECOND, Fault::Loss(LossFault::TakeOver(1))));
            // The lost store reappears, and its registry becomes active.
            if self.rng.random_bool(0.5) {
                let again = LossFault::StartRegistry { slot: 0, store: 0 };
                faults.push((
                    self.rng.random_range(5 * SECOND..25 * SECOND),
                    Fault::Loss(again),
                ));
            }
        }
        self.traps.push(Trap {
            write,
            before,
            faults,
        });
        self.expect = Expect::Either;
    }

    /// A copy of the store is started while the original is alive, before any recovery has started.
    fn cloned(&mut self) {
        let copied = self.rng.random_range(300_000..self.lost_at);
        self.at(copied, LossFault::CopyStore(1));
        let started = self.rng.random_range(copied + 1..self.lost_at + 8 * SECOND);
        self.at(started, LossFault::StartRegistry { slot: 1, store: 1 });
        self.split_registries(1);
        self.expect = Expect::Either;
    }

    /// Two registries each reach a part of the nodes.
    fn split_registries(&mut self, other: usize) {
        if self.rng.random_bool(0.3) {
            return;
        }
        let all = self.n + self.spares;
        let (left, right): (Vec<usize>, Vec<usize>) =
            (0..all).partition(|_| self.rng.random_bool(0.5));
        let at = self.soon(0, 9 * SECOND);
        self.at(at, LossFault::CutRegistry(0, left));
        self.at(at, LossFault::CutRegistry(other, right));
    }

    /// A survivor loses its volume, or gets an old copy back, where the margin permits it; otherwise a lost node
    /// does.
    fn forgetful(&mut self) {
        let spare = self.stay.len() > self.fewest();
        let group = match spare && self.rng.random_bool(0.7) {
            true => &self.stay,
            false => &self.gone,
        };
        let Some(node) = group.first().copied() else {
            return;
        };
        let is_gone = self.gone.contains(&node);
        let at = match is_gone {
            true => self.lost_at + 100_000,
            false => self.soon(0, 25 * SECOND),
        };
        if self.rng.random_bool(0.5) {
            self.at(at, LossFault::Wipe(node));
        } else {
            let copied = self.rng.random_range(500_000..at);
            self.events.push((copied, Fault::Snapshot(node)));
            self.events.push((at, Fault::RollBack(node)));
        }
        if !is_gone {
            self.events.push((at + 500_000, Fault::Restart(node)));
        }
        // Detected or not, there may be one survivor less.
        if self.expect == Expect::Blocks && !is_gone {
            self.expect = Expect::Either;
        }
    }

    fn trust_or_force(&mut self) {
        if self.is_safe() {
            self.trust = FaultModel::Byzantine;
            let liars = QuorumRule::Byzantine.byzantine_faults(self.n);
            if self.stay.len() < self.fewest() + liars {
                self.expect = Expect::Either;
            }
        } else if !self.stay.is_empty() {
            self.forced = true;
            self.expect = Expect::Blocks;
            let at = self.soon(18 * SECOND, 25 * SECOND);
            self.at(at, LossFault::AcceptLoss);
        }
    }

    /// Survivors stop and restart, and are cut off from one another.
    fn flicker(&mut self) {
        for _ in 0..self.rng.random_range(1..4) {
            let at = self.soon(0, 28 * SECOND);
            let node = self.rng.random_range(0..self.n + self.spares);
            if self.gone.contains(&node) {
                continue;
            }
            let for_ = self.rng.random_range(100_000..8 * SECOND);
            match self.rng.random_range(0..5) {
                3 => {
                    let all = 0..self.n + self.spares;
                    let left = all.filter(|_| self.rng.random_bool(0.5)).collect();
                    self.events.push((at, Fault::CutGroups(left)));
                    self.events.push((at + for_, Fault::HealNetwork));
                }
                0 => {
                    self.events.push((at, Fault::Crash(node)));
                    self.events.push((at + for_, Fault::Restart(node)));
                }
                1 => {
                    self.events.push((at, Fault::CutOne(node)));
                    self.events.push((at + for_, Fault::HealNetwork));
                }
                2 => {
                    let deeds = self.rng.random_range(0..20);
                    self.events.push((at, Fault::CrashAfter(node, deeds)));
                    self.events.push((at + for_ + SECOND, Fault::Restart(node)));
                }
                _ => self.at(at, LossFault::CutRegistry(0, vec![node])),
            }
        }
    }

    fn into_setup(self, seed: u64) -> Setup {
        let last = self.events.iter().map(|(at, _)| *at).max();
        let traps = match self.complication {
            RESTORED => 30 * SECOND,
            _ if self.traps.is_empty() => SECOND,
            _ => 22 * SECOND,
        };
        let heal_at = (self.lost_at + traps).max(last.unwrap_or(0) + SECOND);
        let loss = Loss {
            traps: self.traps,
            expect: self.expect,
            trust: self.trust,
            forced: self.forced,
            lie: None,
        };
        setup(seed, (self.n, self.spares), heal_at, self.events, loss)
    }
}

pub(super) fn setup(
    seed: u64,
    (n, spares): (usize, usize),
    heal_at: Micros,
    mut events: Vec<(Micros, Fault)>,
    loss: Loss,
) -> Setup {
    events.sort_by_key(|(at, _)| *at);
    Setup {
        seed,
        n,
        learners: spares,
        plan: Plan {
            events,
            heal_at,
            transaction_every: 4_000_000,
            ..Plan::quiet(n + spares)
        },
        not_checked: match loss.forced {
            true => vec!["agreement", "acknowledged"],
            false => Vec::new(),
        },
        turns: Turns::default(),
        loss: Some(loss),
        fleet: None,
        gone: Vec::new(),
        confused: false,
        guarded: false,
        owned: false,
        charter: None,
        is_hand_started: false,
        has_motions: false,
        copying: None,
        traced: false,
    }
}

pub(super) fn plain(traps: Vec<Trap>, expect: Expect) -> Loss {
    Loss {
        traps,
        expect,
        trust: FaultModel::Crash,
        forced: false,
        lie: None,
    }
}
