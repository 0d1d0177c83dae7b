//! Chooses the way back that loses least (decision 58). Pure.

use std::collections::BTreeSet;

use axolotl_chain::Position;
use axolotl_common::{CommitCertificate, Epoch, Height};
use axolotl_consensus::{LogEnd, SignedVote};
use axolotl_storage::data_dir::VolumeIdentity;
use serde::Serialize;

use crate::snapshot::disk::DiskState;

/// The ways back, the most preferred first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Procedure {
    /// The registry and a quorum survive.
    Start,
    /// A quorum survives, and follows a restored registry.
    TakeOver,
    /// The registry survives, with enough validators to know every final block.
    Recovery,
    /// Some validator survives, and nothing has a later block.
    ForcedRecovery,
    /// New validators continue from the highest block.
    Restart,
}

impl Procedure {
    pub(super) fn may_lose_blocks(self) -> bool {
        matches!(self, Self::ForcedRecovery | Self::Restart)
    }
}

/// A surviving node of any role.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    /// Its label in the site, or the path that `--disk` named.
    pub(super) name: String,
    /// Whether the site can start it.
    pub(super) is_in_site: bool,
    /// Why it does not count as a survivor, although its node would start: see [`cross_check`].
    pub(super) flaw: Option<Flaw>,
    pub(super) state: DiskState,
}

impl Disk {
    pub(super) fn position(&self) -> &Position {
        &self.state.holdings.position
    }

    /// Whether it can vote in the epoch of a position.
    pub(super) fn has_seat_at(&self, end: &Position) -> bool {
        let VolumeIdentity {
            public_key,
            volume_id,
            ..
        } = self.state.identity;
        self.state.has_votes
            && end
                .validators
                .iter()
                .any(|member| (member.public_key, member.volume_id) == (public_key, volume_id))
    }
}

/// What the other copies show about a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// It lacks a vote that its key signed.
    OldCopy,
    /// It waits for a block or an answer that nobody can give.
    Damaged,
}

/// Lets the disks and the registry's certificate witness against each disk. `end` is the best of all copies.
pub(super) fn cross_check(
    disks: &mut [Disk],
    end: &Position,
    certified: Option<&CommitCertificate>,
) {
    let logs = disks.iter().filter_map(|disk| disk.state.log.as_ref());
    let precommits = certified
        .into_iter()
        .flat_map(CommitCertificate::precommits);
    let votes: Vec<SignedVote> = logs
        .flat_map(|log| log.seen.clone())
        .chain(precommits)
        .collect();
    let are_all_here = survivors(disks, end).len() == end.validators.len();
    for disk in disks {
        let Some(log) = &disk.state.log else { continue };
        let base = (disk.position().height.next(), disk.position().epoch);
        let exposes = |vote: &SignedVote| {
            vote.vote.validator == disk.state.identity.public_key
                && LogEnd {
                    complete_from: base,
                    highest_own_vote: log.own,
                }
                .lacks(vote)
        };
        if votes.iter().any(exposes) {
            disk.flaw = Some(Flaw::OldCopy);
        } else if log.reached > end.height.max(disk.position().height)
            || (log.is_short && !are_all_here)
        {
            disk.flaw = Some(Flaw::Damaged);
        }
    }
}

/// Returns a disk that holds blocks above `end`, behind a damaged one that another disk has. A start would join them.
pub(super) fn repairable<'a>(disks: &'a [Disk], end: &Position) -> Option<&'a Disk> {
    let can_start = |disk: &&Disk| disk.is_in_site && disk.has_seat_at(end);
    let served = disks
        .iter()
        .filter(can_start)
        .map(|disk| disk.position().height)
        .max()?;
    disks.iter().filter(can_start).find(|disk| {
        disk.position().height < served
            && disk
                .state
                .log
                .as_ref()
                .is_some_and(|log| log.reached > end.height)
    })
}

/// Orders copies of a chain. A node of an abandoned timeline may have the higher head.
pub(super) fn rank(position: &Position) -> (Epoch, Height, Epoch) {
    (
        position.timelines.current().epoch,
        position.height,
        position.epoch,
    )
}

/// Returns the site's validators that can continue the chain that ends at `end`.
pub(super) fn survivors<'a>(disks: &'a [Disk], end: &Position) -> Vec<&'a Disk> {
    let mut keys = BTreeSet::new();
    let is_on_line = |disk: &Disk| {
        end.timelines
            .includes_state_of(&disk.position().timelines, disk.position().height)
    };
    disks
        .iter()
        .filter(|disk| {
            disk.is_in_site
                && disk.flaw.is_none()
                && disk.has_seat_at(end)
                && is_on_line(disk)
                && keys.insert(disk.state.identity.public_key)
        })
        .collect()
}

/// Chooses the procedure. `end` is the best of all copies, and `known` the highest block that is known to have been final on its
/// timeline. `has_registry` means that the site's own registry survives, not a restored one.
pub(super) fn choose(
    disks: &[Disk],
    end: &Position,
    known: Height,
    has_registry: bool,
) -> Procedure {
    let survivors = survivors(disks, end);
    let Some(head) = survivors.iter().map(|disk| disk.position().height).max() else {
        return Procedure::Restart;
    };
    // An old copy may not know it. Beside enough other disks that are behind, it would decide its next block again.
    let is_behind = |disk: &&Disk| {
        disk.is_in_site && disk.has_seat_at(disk.position()) && disk.position().height < known
    };
    let is_old =
        |disk: &Disk| disk.is_in_site && disk.state.has_votes && disk.flaw == Some(Flaw::OldCopy);
    if disks.iter().any(is_old) && disks.iter().filter(is_behind).count() >= end.quorum {
        return Procedure::Restart;
    }
    // Disks that lack a final block may be old copies, and would sign another at its height. A chain that runs may merely have moved
    // on during the survey.
    let is_ahead = |disk: &Disk| {
        disk.state.is_running
            && disk.position().timelines == end.timelines
            && disk.position().height >= known
    };
    let running = survivors
        .iter()
        .filter(|disk| disk.state.is_running)
        .count();
    let are_current = head >= known || (running >= end.quorum && disks.iter().any(is_ahead));
    match survivors.len() {
        count if are_current && count >= end.quorum && has_registry => Procedure::Start,
        count if are_current && count >= end.quorum => Procedure::TakeOver,
        count if are_current && count >= end.fewest_survivors && has_registry => {
            Procedure::Recovery
        }
        // It keeps a block that survives only as a lock, which a restart drops.
        count if are_current || (head >= end.height && count < end.fewest_survivors) => {
            Procedure::ForcedRecovery
        }
        _ => Procedure::Restart,
    }
}

#[cfg(test)]
mod tests;
