//! The phases of a run: faults, their end, and the required result.

use axolotl_common::sim_assert::SimAssertionsGuard;
use axolotl_common::{Height, registry_api::RecoveryPhase};

use super::{Event, GRACE, MAX_EVENTS, MAX_TRACE, Phase, World};
use crate::sim::{
    invariants::Violation,
    losses::{Expect, LossFault},
    net::Micros,
};

/// Blocks that every node must add in each phase of a run in which a quorum was lost.
const PROGRESS: u64 = 2;
/// Time within which the chain must produce blocks again, after the faults are lifted.
const TIMEOUT: Micros = 120_000_000;
/// Time within which a registry must reach the desired state, after the faults are lifted.
const MENDED_WITHIN: Micros = 400_000_000;
/// Waiting time where nothing must happen, or where the result is open.
const LULL: Micros = 15_000_000;
/// Additional blocks for which the slowest node has time, where blocks are slow.
const SLOWEST_BLOCKS: u64 = 40;
/// Interval at which an operator checks the registry.
const OPERATOR: Micros = 4_000_000;

impl World {
    pub(super) fn run_to_end(&mut self) -> Result<(), Violation> {
        // A mutant must be found by the harm that it does, and not by an assertion on the way.
        let assertions = (!cfg!(mutants)).then(SimAssertionsGuard::enable);

        for node in 0..self.nodes.len() {
            self.boot(node)?;
        }
        if self.setup.loss.is_some() {
            self.start_registry(0, 0)?;
        }
        while let Some(((at, _), event)) = self.events.pop_first() {
            self.now = at;
            if self.trace.len() > MAX_TRACE || self.events.len() > MAX_EVENTS {
                return Err(Violation {
                    invariant: "progress",
                    what: "events without end".into(),
                });
            }
            if let Some(event) = self.lasting.admit(*event) {
                self.handle(event)?;
            }
            if let Some(failure) = assertions
                .as_ref()
                .and_then(SimAssertionsGuard::first_failure)
            {
                self.broken("assertion", failure.to_string())?;
            }
            if self.is_over()? {
                self.check_turns()?;
                self.check_heavy()?;
                let chains: Vec<_> = self
                    .nodes
                    .iter()
                    .filter(|node| node.is_honest() && !node.disk.conflict)
                    .map(|node| (node.number, &node.disk.chain))
                    .collect();
                return self.invariants.end(&chains);
            }
            let grace = match (&self.setup.loss, self.setup.fleet) {
                (_, Some(_)) => MENDED_WITHIN,
                (Some(_), None) => TIMEOUT,
                (None, None) => GRACE,
            };
            let plan = &self.setup.plan;
            let slowest = plan.speeds.iter().max().copied().unwrap_or_default();
            let grace = grace + SLOWEST_BLOCKS * slowest * plan.block_cost;
            if self.healed && self.now > self.healed_at + grace {
                break;
            }
        }
        Err(self.no_progress())
    }

    fn no_progress(&self) -> Violation {
        let of_node = |n: &super::Node| {
            let driver = n.running.as_ref().map(|r| r.validator.driver());
            format!(
                "node {} at {} epoch {} round {:?} unfit {:?} held {:?} sealed {:?}",
                n.number,
                n.disk.chain.height(),
                n.disk.chain.set.epoch(),
                driver.and_then(|d| d.round()),
                driver.map(|d| d.is_unfit()),
                driver.map(|d| d.awaits_amnesia_check()),
                driver.and_then(|d| d.sealed_epoch()),
            )
        };
        let nodes: Vec<_> = self.nodes.iter().map(of_node).collect();
        let registries: Vec<_> = self
            .registries
            .iter()
            .flatten()
            .map(|process| format!("{:?}", process.core.recovery().status()))
            .collect();
        Violation {
            invariant: "progress",
            what: format!(
                "{:?}, goal {:?} not reached: {nodes:#?} {registries:?}",
                self.phase, self.goal
            ),
        }
    }

    fn reached_goal(&self) -> bool {
        let counts = |node: &&super::Node| match self.setup.loss {
            None => node.is_honest() && !self.setup.gone.contains(&node.number),
            Some(_) => node.running.is_some(),
        };
        self.goal.is_some_and(|goal| {
            let mut heights = self.nodes.iter().filter(counts);
            heights.all(|node| node.disk.chain.height() >= goal)
        })
    }

    /// Returns whether the run is over; goes from one phase to the next.
    fn is_over(&mut self) -> Result<bool, Violation> {
        if self.lasting.is_on {
            return Ok(self.is_live());
        }
        if self.healed
            && self.phase != Phase::Survivors
            && self.now > self.healed_at + 2 * LULL
            && self.is_halted_by_damage()
        {
            self.count("halted by damage");
            return Ok(true);
        }
        let reached = self.healed && self.reached_goal();
        let Some(loss) = &self.setup.loss else {
            return Ok(reached && self.are_fit_again());
        };
        if self.setup.fleet.is_some() {
            return Ok(reached && self.is_fleet_whole());
        }
        match self.phase {
            Phase::Faults => Ok(false),
            Phase::Whole => Ok(reached),
            Phase::Survivors => {
                let waited = self.now > self.healed_at + LULL;
                let due = match loss.expect {
                    Expect::Blocks => reached,
                    Expect::Nothing => waited,
                    Expect::Either => reached || waited,
                };
                if due {
                    match loss.expect {
                        Expect::Nothing => self.check_nothing_done()?,
                        Expect::Blocks if loss.forced => self.check_one_chain()?,
                        Expect::Blocks => self.check_forecast()?,
                        Expect::Either => {}
                    }
                    self.log(format_args!("all return"));
                    self.whole()?;
                }
                Ok(false)
            }
        }
    }

    /// Checks that the running nodes have reached the goal by one block. After an accepted loss, stopped ones may hold others.
    fn check_one_chain(&self) -> Result<(), Violation> {
        let running = self.nodes.iter().filter(|node| node.running.is_some());
        let blocks = running
            .flat_map(|node| node.disk.chain.held())
            .map(|stored| &stored.block);
        let mut at_goal: Vec<_> = blocks
            .filter(|block| Some(block.height) == self.goal)
            .collect();
        at_goal.dedup();
        match at_goal.len() > 1 {
            true => self.broken(
                "one_chain",
                format!("two chains have reached {:?}", self.goal),
            ),
            false => Ok(()),
        }
    }

    /// Checks a run with too few survivors: nobody has sealed, nothing is signed, and the registry reports this.
    fn check_nothing_done(&mut self) -> Result<(), Violation> {
        let fail = |what: String| {
            Err(Violation {
                invariant: "nothing",
                what,
            })
        };
        let sealed = |node: &&super::Node| {
            let driver = node
                .running
                .as_ref()
                .map(|running| running.validator.driver());
            driver.is_some_and(|driver| driver.sealed_epoch().is_some())
        };
        if let Some(node) = self.nodes.iter().find(sealed) {
            return fail(format!("node {} has sealed", node.number));
        }
        let Some(process) = self.registries[0].as_ref() else {
            return fail("the registry is dead".into());
        };
        let chain = process.core.state().membership.chain();
        if chain.is_some_and(|chain| chain.epoch_records.len() > 1) {
            return fail("a record is signed".into());
        }
        let shown = process.core.recovery().status();
        let says = shown.is_some_and(|shown| {
            if self.forecast.is_some() {
                return shown.phase == RecoveryPhase::Waiting;
            }
            match self.setup.owned {
                // The survivors suffice, and their spares do not.
                true => shown
                    .summary
                    .data
                    .as_ref()
                    .is_some_and(|data| data["lack"]["code"] == "voting"),
                false => {
                    shown.phase == RecoveryPhase::Waiting
                        && shown.survivor_count < shown.required_survivors
                }
            }
        });
        if !says {
            return fail(format!("the registry says {shown:?}"));
        }
        self.count("too few");
        Ok(())
    }

    /// Lifts the faults: one registry is left, the newest.
    pub(super) fn heal_registries(&mut self) -> Result<(), Violation> {
        if self.setup.loss.is_none() {
            return Ok(());
        }
        self.phase = Phase::Survivors;
        self.traps.clear();
        self.deluded = false;
        self.net_changed = self.now;
        // What a registry is to bring about with its nodes is checked in the first slot.
        if self.machine.is_unattended
            || (self.setup.fleet.is_some() && self.registries[1].is_some())
        {
            self.kill_registry(1);
            self.start_registry(0, 0)?;
        }
        let newest =
            |process: &crate::sim::registry::Process| process.store == 0 || process.took_over;
        let second = self.registries[1].as_ref().is_some_and(newest);
        match (second, self.registries[0].is_some()) {
            (true, _) => self.kill_registry(0),
            (false, true) => self.kill_registry(1),
            (false, false) if self.registries[1].is_none() => self.start_registry(0, 0)?,
            (false, false) => {}
        }
        self.set_goal();
        if self.setup.fleet.is_some() {
            self.mend_fleet()?;
            self.after(OPERATOR, Event::Operator);
        }
        Ok(())
    }

    fn set_goal(&mut self) {
        let highest = self.nodes.iter().map(|n| n.disk.chain.height().0).max();
        self.goal = highest.map(|height| Height(height + PROGRESS));
    }

    /// Lets the lost nodes return, with the contents of their volumes.
    fn whole(&mut self) -> Result<(), Violation> {
        self.phase = Phase::Whole;
        self.healed_at = self.now;
        for node in std::mem::take(&mut self.lost) {
            self.loss_fault(LossFault::Return(node))?;
        }
        for node in 0..self.nodes.len() {
            self.boot(node)?;
        }
        self.set_goal();
        self.after(OPERATOR, Event::Operator);
        Ok(())
    }

    /// Requests the take-over of a registry that is refused.
    pub(super) fn operate(&mut self) -> Result<(), Violation> {
        self.after(OPERATOR, Event::Operator);
        if self.lasting.is_on {
            return self.attend();
        }
        if self.setup.fleet.is_some() {
            self.mend_fleet()?;
        }
        if self.machine.is_unattended && !self.machine.awaits_take_over {
            return Ok(());
        }
        for slot in 0..self.registries.len() {
            let process = self.registries[slot].as_ref();
            let shown = process.and_then(|process| process.core.recovery().status());
            if shown.is_some_and(|shown| shown.phase == RecoveryPhase::Waiting) {
                self.take_over(slot)?;
            }
        }
        Ok(())
    }
}
