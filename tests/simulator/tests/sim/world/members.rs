//! Members whose nodes are started by hand: their outages, their supervisors, and their checks. See
//! `sim/members.rs` for the runs.
//!
//! | Invariant | Holds if |
//! |---|---|
//! | `green` | a member's check passes only while its validator votes and its spare could take over |
//! | `take_over` | the spare has the seat after a long outage of the validator |
//! | `return` | every member's check passes again after an outage, although nobody restarts a node |
//! | `full_disk` | the status names a disk on which writes fail |

use std::collections::BTreeMap;

use axolotl_common::registry_api::{NodeResourceUsage, NodeStatus, Role, StatusResponse};
use axolotl_registry_core::VerifiedCaller;

use super::{
    Event, World,
    fleet::label,
    green::{CHECK_INTERVAL, DETECTION_TIME},
    owners::name,
};
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    members::{Cause, FullDisk, MemberFault, OWNERS, Outage, SWAP_PAUSE, TAKE_OVER_TIME, Target},
    net::Micros,
    node::Reply,
};

const DISK_BYTES: u64 = 1 << 40;

/// The state of the members' outages and checks.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The present outage, and the nodes that it hits.
    outage: Option<(Outage, Vec<usize>)>,
    has_had_outage: bool,
    full_disks: BTreeMap<usize, FullDisk>,
    /// For each full disk, when a write first failed.
    failing_since: BTreeMap<usize, Micros>,
    next_check: Micros,
    /// For each owner, since when every check has passed wrongly.
    wrongly_green_since: BTreeMap<usize, Micros>,
}

/// Returns an owner's validator of the genesis, and its first spare.
pub(super) fn nodes_of(owner: usize) -> [usize; 2] {
    [owner, 2 * OWNERS - 1 - owner]
}

/// Returns whether the status shows an owner with a validator that votes, and a spare. Either of the
/// two ways in which it shows a spare is enough.
fn is_green(status: &StatusResponse, owner: usize) -> bool {
    let owner = name(owner);
    let is_own = |node: &&NodeStatus| node.owner.as_ref() == Some(&owner);
    let own_nodes = || status.nodes.values().filter(is_own);

    let has_standby = own_nodes().any(|node| node.is_healthy && node.role == Role::Standby);
    let mut owners = status.owners.iter();
    let counts_spare = owners.any(|shown| shown.name == owner && shown.spare_count > 0);
    own_nodes().any(|node| node.is_voting) && (has_standby || counts_spare)
}

impl World {
    /// Performs a pass of a registry that runs no nodes, and the members' checks.
    pub(super) fn attend_members(&mut self, which: Reply) -> Result<(), Violation> {
        let plan = self.input(which, false, |core, at| core.reconciler().plan(at))?;
        for action in plan.unwrap_or_default().actions {
            self.log(format_args!("registry {}: {action:?}", which.slot));
            self.input(which, false, |core, at| {
                core.reconciler().start_action(at, action)
            })?;
        }

        if self.now < self.members.next_check {
            return Ok(());
        }
        self.members.next_check = self.now + CHECK_INTERVAL;
        let status = self.registry_status()?;
        self.check_full_disks_named(&status)?;
        (0..OWNERS).try_for_each(|owner| self.check_member(&status, owner))
    }

    fn registry_status(&mut self) -> Result<StatusResponse, Violation> {
        let which = self.first_registry().unwrap();
        let status = self.input(which, false, |core, at| {
            core.monitoring().status(at, Vec::new(), Vec::new())
        })?;
        Ok(status.unwrap())
    }

    fn check_member(&mut self, status: &StatusResponse, owner: usize) -> Result<(), Violation> {
        let hidden_fault = nodes_of(owner)
            .into_iter()
            .find_map(|node| Some((node, self.why_unable_to_vote(node, owner)?)))
            .filter(|_| is_green(status, owner));
        let Some((node, fault)) = hidden_fault else {
            self.members.wrongly_green_since.remove(&owner);
            return Ok(());
        };

        let since = self.members.wrongly_green_since.entry(owner);
        if self.now - *since.or_insert(self.now) <= DETECTION_TIME {
            return Ok(());
        }
        let what = format!("the check of owner {owner} passes, but node {node} {fault}");
        self.broken("green", what)
    }

    /// Returns why a node could not vote in its owner's seat, without the owner's other node.
    fn why_unable_to_vote(&self, node: usize, owner: usize) -> Option<&'static str> {
        let reaches_other_owner = (0..OWNERS)
            .filter(|other| *other != owner)
            .any(|other| self.net.joins(node, self.validator_and_spare(other).0));

        if self.members.failing_since.contains_key(&node) {
            Some("cannot write")
        } else if self.nodes[node].running.is_none() {
            Some("is down")
        } else if self.nodes[node].is_unfit() {
            Some("is unfit")
        } else if self.net.voiceless.contains_key(&node) {
            Some("loses its votes")
        } else if !reaches_other_owner {
            Some("is cut off")
        } else {
            None
        }
    }

    fn validator_and_spare(&self, owner: usize) -> (usize, usize) {
        let [first, second] = nodes_of(owner);
        let validators = &self.newest_chain().set;
        if validators.contains(&self.nodes[first].key.public()) {
            (first, second)
        } else {
            (second, first)
        }
    }

    fn check_full_disks_named(&self, status: &StatusResponse) -> Result<(), Violation> {
        let mut conditions = status.health_conditions.iter();
        let is_alerted = conditions.any(|condition| condition.code == "disk_nearly_full");

        let mut failing = self.members.failing_since.iter();
        match failing.find(|(_, since)| self.now - **since > CHECK_INTERVAL) {
            Some((node, _)) if !is_alerted => {
                let what = format!("node {node} cannot write, and no condition says so");
                self.broken("full_disk", what)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn member_fault(&mut self, fault: MemberFault) -> Result<(), Violation> {
        match fault {
            MemberFault::Begin(outage) => {
                self.check_all_green()?;
                self.begin_outage(outage)
            }
            MemberFault::End => self.end_outage(),
            MemberFault::Restart(node) => match self.members.full_disks.get(&node).copied() {
                Some(disk) if !disk.has_room_to_start => self.exit_on_full_disk(node, disk),
                _ => self.boot(node),
            },
        }
    }

    fn check_all_green(&mut self) -> Result<(), Violation> {
        let status = self.registry_status()?;
        let Some(owner) = (0..OWNERS).find(|owner| !is_green(&status, *owner)) else {
            return Ok(());
        };

        let shown = nodes_of(owner).map(|node| {
            let shown = status.nodes.get(&label(node))?;
            Some((node, shown.role, shown.state, &shown.state_explanation))
        });
        let what = format!("all outages are over, and the check of owner {owner} fails: {shown:?}");
        self.broken("return", what)
    }

    fn begin_outage(&mut self, outage: Outage) -> Result<(), Violation> {
        let (validator, spare) = self.validator_and_spare(outage.owner);
        let hit = match outage.target {
            Target::Validator => vec![validator],
            Target::Spare => vec![spare],
            Target::Both => vec![validator, spare],
        };

        for node in hit.iter().copied() {
            match outage.cause {
                Cause::PowerOff => self.crash(node),
                Cause::Offline => {
                    self.fault(Fault::CutOne(node))?;
                    self.net.unheard.insert((0, node));
                }
                Cause::LostPeers => self.fault(Fault::CutOne(node))?,
                Cause::LostOtherOwners => {
                    let others = (0..OWNERS).filter(|other| *other != outage.owner);
                    let others = Vec::from_iter(others.flat_map(nodes_of));
                    self.net.cut_groups(&[node], &others);
                    self.net.relays = true;
                }
                Cause::LostVotes => self.fault(Fault::Voiceless(node))?,
                Cause::RevertedDisk => self.fault(Fault::RollBack(node))?,
                Cause::FullDisk(disk) => {
                    self.members.full_disks.insert(node, disk);
                }
            }
        }
        self.members.outage = Some((outage, hit));
        Ok(())
    }

    fn end_outage(&mut self) -> Result<(), Violation> {
        let (outage, hit) = self.members.outage.take().unwrap();
        if outage.target == Target::Validator {
            self.check_taken_over(outage, hit[0])?;
        }

        self.net.heal();
        self.members.has_had_outage = true;
        self.members.full_disks.clear();
        self.members.failing_since.clear();
        hit.into_iter().try_for_each(|node| self.boot(node))
    }

    /// Checks that the spare has the seat of a validator whose outage was long enough.
    fn check_taken_over(&mut self, outage: Outage, validator: usize) -> Result<(), Violation> {
        if self.validator_and_spare(outage.owner).0 != validator {
            self.count("spare took over");
            return Ok(());
        }

        let needs_swap = matches!(outage.cause, Cause::LostPeers | Cause::LostVotes);
        let allowed = if needs_swap && self.members.has_had_outage {
            SWAP_PAUSE + TAKE_OVER_TIME
        } else {
            TAKE_OVER_TIME
        };
        if outage.duration < allowed {
            return Ok(());
        }
        let what = format!("node {validator} still has its seat after {outage:?}");
        self.broken("take_over", what)
    }

    /// Counts a write of a node. Returns whether it fails, in which case the node has exited.
    pub(super) fn fails_write(&mut self, node: usize) -> Result<bool, Violation> {
        let Some(disk) = self.members.full_disks.get_mut(&node) else {
            return Ok(false);
        };
        if disk.writes_left > 0 {
            disk.writes_left -= 1;
            return Ok(false);
        }

        let disk = *disk;
        self.exit_on_full_disk(node, disk)?;
        Ok(true)
    }

    /// Ends a process as `node/src/registry_link/full_disk.rs` does, and has it started again.
    fn exit_on_full_disk(&mut self, node: usize, disk: FullDisk) -> Result<(), Violation> {
        self.count("exit on a full disk");
        self.crash(node);
        self.members.failing_since.entry(node).or_insert(self.now);
        let restart = Fault::Member(MemberFault::Restart(node));
        self.after(disk.restart_delay, Event::Fault(restart));

        let which = self.first_registry().unwrap();
        let signed = VerifiedCaller {
            key: self.nodes[node].key.public(),
            request_counter: self.counter(),
        };
        self.input(which, false, |core, at| {
            core.nodes().report_full_disk(at, signed)
        })?;
        Ok(())
    }

    /// Returns what a member's node reports of its disk.
    pub(super) fn disk_usage(&self, node: usize) -> NodeResourceUsage {
        let disk = self.members.full_disks.get(&node);
        let shows_free_space = disk.is_none_or(|disk| disk.shows_free_space);
        NodeResourceUsage {
            cpu_percent: 0,
            memory_bytes: 0,
            disk_free_bytes: if shows_free_space { DISK_BYTES } else { 0 },
            disk_total_bytes: DISK_BYTES,
            disk_id: 0,
            data_directory_bytes: 0,
            read_load: None,
            finality_latency: None,
        }
    }
}
