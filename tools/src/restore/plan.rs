//! Chooses the restore procedure that loses the fewest blocks (decision 58). This module is pure.
//!
//! A *copy* of the chain is a node's disk or a backup, and its [`ChainEndSummary`] describes its last
//! block. The *best* copy is the one with the highest [`ChainEndSummary::rank`]. A *survivor* is a
//! validator that the site can start, and that can safely vote on the block after the best copy's
//! last one.
//!
//! The main danger is an *old copy*: a disk that was rolled back, for example to a VM snapshot. It
//! has forgotten votes that its key has signed, so its validator could double-sign.

use std::collections::BTreeSet;

use axolotl_chain::ChainEndSummary;
use axolotl_common::{CommitCertificate, Height};
use axolotl_consensus::{OwnVoteLogRange, SignedVote};
use axolotl_storage::data_dir::VolumeIdentity;
use serde::Serialize;

use crate::snapshot::disk::DiskState;

/// The procedures that bring a chain back, the most preferred first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RestoreProcedure {
    /// The registry and a quorum of validators survive, and only have to be started.
    Start,
    /// A quorum survives, and a registry that is restored from the backup takes it over.
    TakeOver,
    /// The registry survives, with enough validators for a recovery that loses no final block.
    Recovery,
    /// Too few validators survive for the procedures above, but no other copy has a later block.
    ForcedRecovery,
    /// New validators continue from the highest block.
    Restart,
}

impl RestoreProcedure {
    pub(super) fn may_lose_blocks(self) -> bool {
        matches!(self, Self::ForcedRecovery | Self::Restart)
    }
}

/// The data directory of a surviving node of any role.
#[derive(Clone, Debug)]
pub(super) struct SurvivingDisk {
    /// The node's label in the site, or the path that `--disk` named.
    pub(super) label_or_path: String,
    /// Whether the disk belongs to the site, which can then start its node.
    pub(super) belongs_to_restored_site: bool,
    /// Why the node is no survivor although it would start. Set by [`detect_flaws`].
    pub(super) flaw: Option<DiskFlaw>,
    pub(super) state: DiskState,
}

impl SurvivingDisk {
    pub(super) fn position(&self) -> &ChainEndSummary {
        &self.state.held_blocks.chain_end
    }

    /// Returns whether the node can vote in the epoch of `position`: its key holds a seat on this
    /// volume, and the node itself knows no reason not to vote.
    pub(super) fn can_vote_at(&self, position: &ChainEndSummary) -> bool {
        let VolumeIdentity {
            public_key,
            volume_id,
            ..
        } = self.state.identity;
        self.state.considers_itself_fit_to_vote
            && position
                .next_block_validators
                .iter()
                .any(|member| member.public_key == public_key && member.volume_id == volume_id)
    }

    /// Returns whether the site can start the node as a validator in the epoch of `position`.
    pub(super) fn is_site_validator_at(&self, position: &ChainEndSummary) -> bool {
        self.belongs_to_restored_site && self.can_vote_at(position)
    }
}

/// A defect of a disk that shows only in comparison with the other copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskFlaw {
    /// The disk was rolled back: its consensus log lacks a vote that its key has signed.
    OldCopy,
    /// The node would wait forever before voting: for a lost block that no copy has, or for an
    /// answer from a validator that is gone.
    Damaged,
}

/// Sets the flaw of each disk, by comparing its consensus log with the votes in all logs and in
/// the registry's commit certificate. `best` is the best of all copies.
pub(super) fn detect_flaws(
    disks: &mut [SurvivingDisk],
    best: &ChainEndSummary,
    certificate: Option<&CommitCertificate>,
) {
    let logs = disks
        .iter()
        .filter_map(|disk| disk.state.consensus_log.as_ref());
    let certified_precommits = certificate
        .into_iter()
        .flat_map(CommitCertificate::precommits);
    let known_votes: Vec<SignedVote> = logs
        .flat_map(|log| log.last_votes_of_validators.clone())
        .chain(certified_precommits)
        .collect();
    let all_validators_survive = survivors(disks, best).len() == best.next_block_validators.len();

    for disk in disks {
        // The consensus log of a running node is not available here. Such a node has already
        // checked its log against the votes that its peers have seen.
        let Some(log) = &disk.state.consensus_log else {
            continue;
        };

        let log_end = OwnVoteLogRange {
            must_hold_votes_from: (
                disk.position().height.next(),
                disk.position().next_block_epoch,
            ),
            highest_own_vote: log.last_own_vote,
        };
        let lacks_own_vote = known_votes.iter().any(|signed| {
            signed.vote.validator == disk.state.identity.public_key && log_end.lacks(signed)
        });
        let lost_irreplaceable_block =
            log.highest_block_ever_held > best.height.max(disk.position().height);
        // A node whose consensus log has lost its tail asks every validator for the votes that it
        // may have forgotten. It does not vote until all have answered, which a lost one never
        // will.
        let awaits_lost_validator = log.has_lost_tail && !all_validators_survive;

        if lacks_own_vote {
            disk.flaw = Some(DiskFlaw::OldCopy);
        } else if lost_irreplaceable_block || awaits_lost_validator {
            disk.flaw = Some(DiskFlaw::Damaged);
        }
    }
}

/// Returns a validator's disk that holds blocks above `best`, but cannot reach them because an
/// earlier block is damaged. Another validator of the site has that block, so starting the nodes
/// would repair the disk.
pub(super) fn find_repairable_disk<'a>(
    disks: &'a [SurvivingDisk],
    best: &ChainEndSummary,
) -> Option<&'a SurvivingDisk> {
    let is_site_validator = |disk: &&SurvivingDisk| disk.is_site_validator_at(best);
    let highest_head = disks
        .iter()
        .filter(is_site_validator)
        .map(|disk| disk.position().height)
        .max()?;

    disks.iter().filter(is_site_validator).find(|disk| {
        let log = disk.state.consensus_log.as_ref();
        let had_later_blocks = log.is_some_and(|log| log.highest_block_ever_held > best.height);
        had_later_blocks && disk.position().height < highest_head
    })
}

/// Returns the site's validators that can continue the chain that ends at `end`. Several disks
/// with the same key count once.
pub(super) fn survivors<'a>(
    disks: &'a [SurvivingDisk],
    end: &ChainEndSummary,
) -> Vec<&'a SurvivingDisk> {
    let is_on_same_branch = |disk: &SurvivingDisk| {
        end.timelines
            .includes_state_of(&disk.position().timelines, disk.position().height)
    };

    let mut counted_keys = BTreeSet::new();
    disks
        .iter()
        .filter(|disk| {
            disk.is_site_validator_at(end) && disk.flaw.is_none() && is_on_same_branch(disk)
        })
        .filter(|disk| counted_keys.insert(disk.state.identity.public_key))
        .collect()
}

/// Chooses the procedure.
///
/// `best` is the best of all copies, and `final_height` the highest block that is known to have
/// been final on its timeline. `has_own_registry` means that the site's original registry survives,
/// as opposed to a restored one.
pub(super) fn choose(
    disks: &[SurvivingDisk],
    best: &ChainEndSummary,
    final_height: Height,
    has_own_registry: bool,
) -> RestoreProcedure {
    let survivors = survivors(disks, best);
    let Some(survivors_head) = survivors.iter().map(|disk| disk.position().height).max() else {
        return RestoreProcedure::Restart;
    };

    // A validator may not notice that its disk was rolled back, for example to a VM snapshot. If it
    // formed a quorum with other validators that are behind, they would commit a second block at a
    // height that is already final.
    let has_voting_old_copy = disks.iter().any(|disk| {
        disk.belongs_to_restored_site
            && disk.state.considers_itself_fit_to_vote
            && disk.flaw == Some(DiskFlaw::OldCopy)
    });
    let is_lagging_validator = |disk: &&SurvivingDisk| {
        disk.is_site_validator_at(disk.position()) && disk.position().height < final_height
    };
    if has_voting_old_copy && disks.iter().filter(is_lagging_validator).count() >= best.quorum {
        return RestoreProcedure::Restart;
    }

    // If all surviving validators lack a final block, their disks may have been rolled back
    // undetected, and they would sign another block at its height. The exception is a chain that
    // still runs: it may merely have advanced between the inspection of those validators and that
    // of another running node.
    let running_survivors = survivors
        .iter()
        .filter(|disk| disk.state.is_running)
        .count();
    let running_node_has_final_block = disks.iter().any(|disk| {
        disk.state.is_running
            && disk.position().timelines == best.timelines
            && disk.position().height >= final_height
    });
    let is_chain_running = running_survivors >= best.quorum && running_node_has_final_block;
    let survivors_are_current = survivors_head >= final_height || is_chain_running;

    let has_quorum = survivors.len() >= best.quorum;
    let has_enough_for_recovery = survivors.len() >= best.min_survivors_for_recovery;
    if survivors_are_current {
        if has_quorum && has_own_registry {
            RestoreProcedure::Start
        } else if has_quorum {
            RestoreProcedure::TakeOver
        } else if has_enough_for_recovery && has_own_registry {
            RestoreProcedure::Recovery
        } else {
            RestoreProcedure::ForcedRecovery
        }
    } else if survivors_head >= best.height && !has_enough_for_recovery {
        // No readable disk or backup is ahead of the surviving validators, so a restart would keep
        // no more blocks. A forced recovery also keeps a block that a validator has locked on but
        // not committed, whereas a restart drops that block.
        RestoreProcedure::ForcedRecovery
    } else {
        RestoreProcedure::Restart
    }
}

#[cfg(test)]
mod tests;
