//! What the registry concludes from the [frontier](axolotl_common::frontier), the highest position
//! that the chain is proven to have reached (decision 71).
//!
//! An *old copy* is a disk, or a whole site, that was reverted to an earlier state. The registry
//! sends nodes the proofs that expose such a disk, *holds* a starting validator (asks it not to
//! vote) where no proof can be verified, and fences itself if its whole site is an old copy. Its
//! knowledge comes from `frontier_sources`.

use axolotl_common::{
    Epoch, Frontier, FrontierProofs, PublicKey,
    membership::MAX_RECORD_BYTES,
    registry_api::{
        BackupArchiveEnd, DisownTimelineRequest, Heartbeat, UNFIT_CONFLICT, UNFIT_OLD_COPY,
    },
};

use crate::{
    Now,
    kernel::{
        frontier_sources::archives, membership::chain::TrackedChain, nodes::Node,
        state::KernelState,
    },
    mutant,
    types::{reason::RegistryFenceReason, refusal::RecoveryRefusal},
};

/// Returns the position below which no recovery may continue.
pub(crate) fn highest(state: &KernelState) -> Option<Frontier> {
    let chain = state.membership.chain()?;

    let archive_ahead = state.backup_archive_reports.ahead_of(chain);
    if let Some(archived) = archive_ahead.and_then(|archive| archive.frontier) {
        return Some(archived);
    }
    Some(Frontier::from(state.highest_certificate()?).with_timeline(chain.timeline()))
}

/// Returns proofs of how far the chain has come, so that an outdated validator does not vote.
/// `epoch` governs the node's next block. The [highest
/// certificate](KernelState::highest_certificate) is sent separately.
pub fn proofs_for(state: &KernelState, key: &PublicKey, epoch: Epoch) -> FrontierProofs {
    let mut proofs = FrontierProofs::default();
    let Some(chain) = state.membership.chain() else {
        return proofs;
    };

    // A backup archive may be ahead of this store, so pass on the archive's certificates too.
    let archived_certificates = state
        .backup_archive_reports
        .unverified_certificates(chain, key);
    proofs
        .highest_certificates
        .extend(archived_certificates.take(FrontierProofs::MAX).cloned());
    if !chain.has_named(key) {
        return proofs;
    }

    // A node can verify only what the validators of its own epoch have signed. So add a proof for
    // each ended epoch in which the node could still try to vote.
    let ended_epochs = chain
        .ended_with_seat(*key, epoch)
        .filter(|_| !mutant!(EpochEndsWithheld))
        .take(FrontierProofs::MAX - proofs.highest_certificates.len());
    let mut record_bytes = 0;
    for (set, successor) in ended_epochs {
        proofs.highest_certificates.extend(
            state
                .epoch_certificates
                .highest_of_epoch(set.epoch())
                .cloned(),
        );

        // If a recovery ended the epoch, no block shows that, and the record itself is the proof.
        if successor.record.kind.takes_effect_between_blocks() && record_bytes < MAX_RECORD_BYTES {
            record_bytes += successor.size();
            proofs.epoch_ending_records.push(successor.clone());
        }
    }
    proofs
}

/// Returns whether a validator that starts in `epoch` must not vote, even if it can verify no
/// proof. That is so if an archive has a later epoch, or if the chain was restarted after `epoch`.
pub fn must_hold_validator(state: &KernelState, epoch: Epoch) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };

    let is_behind_archive = state
        .backup_archive_reports
        .ahead_of(chain)
        .is_some_and(|archive| archives::has_passed(archive, chain, epoch));
    is_behind_archive || chain.has_restart_after(epoch)
}

/// Returns whether a validator that was held at its start stays held. A restarted registry must not
/// release the validator before it has read the archive again.
pub(crate) fn keeps_holding(state: &KernelState, epoch: Epoch) -> bool {
    let awaits_archive =
        state.backup_archive_reports.lacks_first_report() && !mutant!(ReleasedBeforeArchive);
    awaits_archive || must_hold_validator(state, epoch)
}

/// Returns the nodes that have sent a heartbeat, each with its last one.
fn last_heartbeats(state: &KernelState) -> impl Iterator<Item = (&Node, &Heartbeat)> {
    state.nodes.all().values().filter_map(|node| {
        let (_, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
        Some((node, heartbeat))
    })
}

/// Returns an archive that is ahead of this site: no node is known to have reached its epoch, or a
/// quorum still votes on a timeline that the archive has left.
pub(crate) fn unreached_archive(state: &KernelState) -> Option<&BackupArchiveEnd> {
    let chain = state.membership.chain()?;
    let archive = state.backup_archive_reports.ahead_of(chain)?;
    is_unreached(state, chain, archive).then_some(archive)
}

/// Returns whether an archive that is ahead of the store is ahead of the nodes too.
fn is_unreached(state: &KernelState, chain: &TrackedChain, archive: &BackupArchiveEnd) -> bool {
    // The nodes must be behind the archive too, not just the store. A store that was restored from
    // an older backup lags even if its nodes are up to date, and it catches up from them.
    let are_all_nodes_behind = last_heartbeats(state)
        .filter(|(node, _)| {
            state.is_trusted(&node.record)
                || archive
                    .frontier_validators
                    .contains(&node.record.public_key)
        })
        .all(|(_, heartbeat)| archives::has_passed(archive, chain, heartbeat.epoch));

    are_all_nodes_behind || continues_old_timeline(state, chain, archive)
}

/// Returns whether a quorum still votes on a timeline that the archive has left.
///
/// The alarm must then continue even if a node of the later timeline calls this registry. The old
/// validators acknowledge transactions, and nothing else shows that a restore would drop them.
fn continues_old_timeline(
    state: &KernelState,
    chain: &TrackedChain,
    archive: &BackupArchiveEnd,
) -> bool {
    let archived_timeline = archive
        .frontier
        .and_then(|archived| archived.timeline_start_epoch);
    if archived_timeline <= Some(chain.timeline()) {
        return false;
    }

    // The last heartbeat of a stopped validator still says that it votes. So count only heartbeats
    // that are recent, compared with the newest heartbeat of any node.
    let nodes = state.nodes.all().values();
    let heartbeats = nodes.filter_map(|node| Some((node, node.volatile.last_heartbeat.as_ref()?)));
    let newest_heartbeat_at = heartbeats.clone().map(|(_, (at, _))| *at).max();
    let is_recent =
        |at: Now| Some(at + state.rules.timings.unhealthy_after_silence) > newest_heartbeat_at;

    let old_timeline_voters = heartbeats.filter(|(node, (at, heartbeat))| {
        chain.validators_in_force.contains(&node.record.public_key)
            && is_recent(*at)
            && heartbeat.is_voting
            && archives::has_passed(archive, chain, heartbeat.epoch)
    });
    old_timeline_voters.count() >= chain.validators_in_force.quorum()
}

/// Returns why the site must not heal: it has forked from its archive, or is an old copy.
pub(crate) fn fence(state: &KernelState, now: Now) -> Option<RegistryFenceReason> {
    if let Some(height) = state.backup_archive_reports.fork_height() {
        return Some(RegistryFenceReason::Forked {
            height,
            platform: state.rules.platform,
        });
    }

    let chain = state.membership.chain()?;
    let archived = unreached_archive(state)?.frontier?;

    // The first validators to report after the registry's start may be those that lag. Wait until
    // all have reported, or until the others have had enough time to do so.
    let reporting_validators = last_heartbeats(state)
        .filter(|(node, _)| chain.validators_in_force.contains(&node.record.public_key))
        .count();
    let have_all_reported = reporting_validators == chain.validators_in_force.len();
    let has_waited_for_others =
        reporting_validators > 0 && now >= state.rules.timings.unhealthy_after_silence;
    if !have_all_reported && !has_waited_for_others {
        return None;
    }

    Some(RegistryFenceReason::OldCopy {
        platform: state.rules.platform,
        archive_epoch: archived.epoch,
        later_archive_timeline: archived
            .timeline_start_epoch
            .filter(|timeline| *timeline > chain.timeline()),
    })
}

/// Returns whether gateways must not use a node, because it may hold blocks that are not on the
/// chain. A node that only lags may still serve the blocks that it has.
pub(crate) fn is_quarantined(state: &KernelState, node: &Node) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    let Some((_, heartbeat)) = &node.volatile.last_heartbeat else {
        return false;
    };

    // A node that is unfit to vote may have other blocks if it reports a conflict or an old copy of
    // its disk. If it is still in an ended epoch, any reason counts: it may have signed blocks in
    // that epoch, at heights where the registry has no certificate to compare them with.
    let may_have_other_blocks = heartbeat
        .unfit_to_vote_reason
        .as_ref()
        .is_some_and(|reason| {
            heartbeat.epoch < chain.validators_in_force.epoch()
                || [UNFIT_CONFLICT, UNFIT_OLD_COPY].contains(&reason.code.as_str())
        });
    let key = &node.record.public_key;
    may_have_other_blocks || state.epoch_certificates.contradiction(key).is_some()
}

/// Handles `POST /backup/disown`, by which an operator gives up an archive's later timeline in
/// favour of this site's. That discards final blocks, and so needs the approval of the same people
/// as a forced record.
pub(crate) fn disown(
    state: &mut KernelState,
    request: &DisownTimelineRequest,
) -> Result<(), RecoveryRefusal> {
    let chain = state.membership.chain().ok_or(RecoveryRefusal::NoChain)?;
    let timeline = request.timeline;

    // The caller's backups are not recorded as a report, which no archiver would ever correct.
    let of_caller = BackupArchiveEnd {
        frontier: request.backups_end_at,
        ..BackupArchiveEnd::default()
    };
    let unreached = if request.backups_end_at.is_some() {
        let is_ahead = archives::has_passed(&of_caller, chain, chain.validators_in_force.epoch());
        (is_ahead && is_unreached(state, chain, &of_caller)).then_some(&of_caller)
    } else {
        unreached_archive(state)
    };

    let archived_timeline = unreached.and_then(|archive| archive.frontier?.timeline_start_epoch);
    let is_later_archived_timeline =
        archived_timeline == Some(timeline) && timeline > chain.timeline();
    if !is_later_archived_timeline {
        return Err(RecoveryRefusal::NoLaterTimeline {
            requested_timeline: timeline,
        });
    }

    if !chain.authorities().accepts_disown(
        &chain.genesis_document.chain(),
        &chain.validators_in_force,
        timeline,
        &request.approvals,
    ) {
        return Err(RecoveryRefusal::NotApproved {
            epoch_in_force: chain.validators_in_force.epoch(),
            timeline_to_disown: Some(timeline),
        });
    }

    state.backup_archive_reports.disown(timeline);
    Ok(())
}
