//! An endless queue of heavy transactions. Followers execute a heavy block only after its proposal, which is the worst case.

use std::collections::BTreeSet;

use axolotl_common::{Height, Round};
use axolotl_consensus::Input;

use super::{Event, Setup, World};
use crate::sim::{faults::Plan, invariants::Violation, net::Micros, random_setup};

/// The heavy transactions of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heavy {
    /// Execution time of each; zero: there are none.
    pub(crate) cost: Micros,
    /// Nodes that neither send nor receive announcements of heavy blocks, as if all were lost.
    pub(crate) unaware: BTreeSet<usize>,
    /// A node that announces a heavy block whenever it leads, and has executed it in advance.
    pub(crate) greedy: Option<usize>,
    /// Whether heavy blocks must be decided, or must not; `None` where faults leave that open.
    pub(crate) are_decided: Option<bool>,
}

impl Heavy {
    pub(crate) fn new(millis: u64, are_decided: bool) -> Self {
        Self {
            cost: millis * 1_000,
            are_decided: Some(are_decided),
            ..Self::default()
        }
    }

    /// Returns a run without faults.
    pub(crate) fn among(self, n: usize, seed: u64) -> Setup {
        let plan = Plan {
            heavy: self,
            heal_at: 15_000_000,
            ..Plan::quiet(n)
        };
        Setup {
            plan,
            learners: 0,
            ..random_setup(seed, n, 0)
        }
    }
}

impl World {
    /// Announces a heavy block if the node builds one now, and returns what it costs the builder and the others.
    pub(super) fn announce_heavy(
        &mut self,
        from: usize,
        (height, round): (Height, Round),
        is_allowed: bool,
    ) -> (Micros, Micros) {
        let heavy = self.setup.plan.heavy.clone();
        let is_greedy = heavy.greedy == Some(from) && round == Round(0);
        if heavy.cost == 0 || heavy.unaware.contains(&from) || !(is_allowed || is_greedy) {
            return (0, 0);
        }
        self.count("heavy announced");
        self.after(
            0,
            Event::Heavy {
                from,
                to: from,
                height,
            },
        );
        for to in (0..self.nodes.len()).filter(|to| *to != from && !heavy.unaware.contains(to)) {
            for copy in self.net.route(&mut self.rng, from, to) {
                self.after(copy.delay, Event::Heavy { from, to, height });
            }
        }
        (if is_greedy { 200_000 } else { heavy.cost }, heavy.cost)
    }

    /// Delivers an announcement. The engine keeps one of the next height until it gets there.
    pub(super) fn hear_heavy(
        &mut self,
        from: usize,
        to: usize,
        height: Height,
    ) -> Result<(), Violation> {
        let running = self.nodes[to].running.as_ref();
        let deciding = running.and_then(|running| running.validator.driver().height());
        if deciding.map(Height::next) == Some(height) {
            self.after(20_000, Event::Heavy { from, to, height });
            return Ok(());
        }
        let builder = self.nodes[from].key.public();
        self.step(to, Input::HeavyBlock { height, builder })
    }

    pub(super) fn check_heavy(&self) -> Result<(), Violation> {
        let Some(are_decided) = self.setup.plan.heavy.are_decided else {
            return Ok(());
        };
        let chain = &self.nodes[0].disk.chain;
        let is_heavy = |height: &u64| {
            chain
                .at(Height(*height))
                .is_some_and(|stored| stored.block.extra > 0)
        };
        let heights: Vec<u64> = (self.origin.first_block().0..=chain.height().0)
            .filter(is_heavy)
            .collect();
        let what = format!("heavy blocks at {heights:?}");
        if heights.is_empty() == are_decided {
            self.broken("heavy blocks", what)
        } else if heights.array_windows().any(|[a, b]| b - a < 3) {
            self.broken("heavy share", what)
        } else {
            Ok(())
        }
    }
}
