//! The registry as a witness of the [frontier](axolotl_common::frontier) (decision 71).

use axolotl_common::{
    Epoch, Frontier, FrontierProofs, PublicKey,
    membership::MAX_RECORD_BYTES,
    registry_api::{ArchiveEnd, DisownRequest, Heartbeat, UNFIT_CONFLICT, UNFIT_OLD_COPY},
};

use crate::{
    Now,
    kernel::{
        frontier_sources::archives, membership::chain::TrackedChain, nodes::Node,
        state::KernelState,
    },
    mutant,
    types::{reason::Fence, refusal::RecoveryRefusal},
};

/// Returns the position below which no recovery may continue.
pub(crate) fn highest(state: &KernelState) -> Option<Frontier> {
    let chain = state.membership.chain()?;
    let archived = state.archives.ahead_of(chain).and_then(|end| end.frontier);
    archived.or_else(|| Some(Frontier::from(state.certified()?).with_timeline(chain.timeline())))
}

/// Returns the proofs for a node whose next block is governed by `epoch`, besides the [highest certificate](State::certified).
pub fn proofs_for(state: &KernelState, key: &PublicKey, epoch: Epoch) -> FrontierProofs {
    let mut proofs = FrontierProofs::default();
    let Some(chain) = state.membership.chain() else {
        return proofs;
    };
    proofs.certificates.extend(
        state
            .archives
            .unverified(chain, key)
            .take(FrontierProofs::MAX)
            .cloned(),
    );
    if !chain.has_named(key) {
        return proofs;
    }
    let seated = chain
        .ended_with_seat(*key, epoch)
        .filter(|_| !mutant!(EpochEndsWithheld));
    let mut record_bytes = 0;
    for (set, successor) in seated.take(FrontierProofs::MAX - proofs.certificates.len()) {
        proofs
            .certificates
            .extend(state.certificates.of(set.epoch()).cloned());
        if successor.record.kind.takes_effect_between_blocks() && record_bytes < MAX_RECORD_BYTES {
            record_bytes += successor.size();
            proofs.records.push(successor.clone());
        }
    }
    proofs
}

/// Whether a validator that starts in `epoch` must not vote, although it could verify no proof: the archive has a later epoch, or the
/// chain was restarted without it.
pub fn holds(state: &KernelState, epoch: Epoch) -> bool {
    state.membership.chain().is_some_and(|chain| {
        state
            .archives
            .ahead_of(chain)
            .is_some_and(|end| archives::has_passed(end, chain, epoch))
            || chain.has_restart_after(epoch)
    })
}

/// Whether a validator that was held at its start stays held. A restarted registry must not release
/// it before it has read the archive again.
pub(crate) fn keeps_holding(state: &KernelState, epoch: Epoch) -> bool {
    let awaits_archive = state.archives.is_unread() && !mutant!(ReleasedBeforeArchive);
    awaits_archive || holds(state, epoch)
}

fn beats(state: &KernelState) -> impl Iterator<Item = (&Node, &Heartbeat)> {
    state
        .nodes
        .all()
        .values()
        .filter_map(|node| Some((node, &node.live.beat.as_ref()?.1)))
}

/// Returns an archive whose epoch no node of this site is known to have reached. The store alone does not decide: one that was restored
/// from an older backup is behind the archive too, and catches up from the validators.
pub(crate) fn unreached_archive(state: &KernelState) -> Option<&ArchiveEnd> {
    let chain = state.membership.chain()?;
    let end = state.archives.ahead_of(chain)?;

    let is_unreached = beats(state)
        .filter(|(node, _)| {
            state.is_trusted(&node.record) || end.validators.contains(&node.record.public_key)
        })
        .all(|(_, beat)| archives::has_passed(end, chain, beat.epoch));

    (is_unreached || continues_old_timeline(state, chain, end)).then_some(end)
}

/// Whether a quorum still votes on a timeline that the archive has left. One node of the later
/// timeline that calls this registry must not end the alarm then: the old validators acknowledge
/// transactions, and nothing else shows that a restore would drop them.
fn continues_old_timeline(state: &KernelState, chain: &TrackedChain, end: &ArchiveEnd) -> bool {
    let archived_timeline = end.frontier.and_then(|archived| archived.timeline);
    if archived_timeline <= Some(chain.timeline()) {
        return false;
    }

    // Validators that were stopped leave their last heartbeat behind, while other nodes report on.
    let reports = state.nodes.all().values();
    let reports = reports.filter_map(|node| Some((node, node.live.beat.as_ref()?)));
    let newest = reports.clone().map(|(_, (at, _))| *at).max();
    let is_recent = |at: Now| Some(at + state.rules.timings.unhealthy_after) > newest;

    let voters = reports.filter(|(node, (at, beat))| {
        chain.validators.contains(&node.record.public_key)
            && is_recent(*at)
            && beat.voting
            && archives::has_passed(end, chain, beat.epoch)
    });
    voters.count() >= chain.validators.quorum()
}

/// Returns why the site must not heal: it has forked from its archive, or is an old copy.
pub(crate) fn fence(state: &KernelState, now: Now) -> Option<Fence> {
    if let Some(height) = state.archives.fork() {
        return Some(Fence::Forked {
            height,
            platform: state.rules.platform,
        });
    }
    let (chain, archived) = (
        state.membership.chain()?,
        unreached_archive(state)?.frontier?,
    );
    let heard = beats(state)
        .filter(|(node, _)| chain.validators.contains(&node.record.public_key))
        .count();
    // The first validators to report after a start may be those that lag.
    let is_certain = heard == chain.validators.len()
        || (heard > 0 && now >= state.rules.timings.unhealthy_after);
    is_certain.then(|| Fence::OldCopy {
        platform: state.rules.platform,
        epoch: archived.epoch,
        timeline: archived
            .timeline
            .filter(|timeline| *timeline > chain.timeline()),
    })
}

/// Whether gateways must leave a node out. One that only lags still serves what it has.
pub(crate) fn is_quarantined(state: &KernelState, node: &Node) -> bool {
    let Some((chain, (_, beat))) = state.membership.chain().zip(node.live.beat.as_ref()) else {
        return false;
    };
    // An unfit node of an ended epoch may have signed other blocks before it was exposed, below any height that can be compared.
    let is_old = beat.unfit.as_ref().is_some_and(|why| {
        beat.epoch < chain.validators.epoch()
            || [UNFIT_CONFLICT, UNFIT_OLD_COPY].contains(&why.code.as_str())
    });
    is_old
        || state
            .certificates
            .contradiction(&node.record.public_key)
            .is_some()
}

/// Handles `POST /backup/disown`. It gives up final blocks, and so takes the approval of the people
/// who approve a forced record.
pub(crate) fn disown(
    state: &mut KernelState,
    request: &DisownRequest,
) -> Result<(), RecoveryRefusal> {
    let (chain, timeline) = (
        state.membership.chain().ok_or(RecoveryRefusal::NoChain)?,
        request.timeline,
    );
    let later = unreached_archive(state)
        .and_then(|end| end.frontier?.timeline)
        .filter(|later| *later > chain.timeline());
    if later != Some(timeline) {
        return Err(RecoveryRefusal::NoLaterTimeline { timeline });
    }
    if !chain.authorities().accepts_disown(
        &chain.document.chain(),
        &chain.validators,
        timeline,
        &request.approvals,
    ) {
        return Err(RecoveryRefusal::NotApproved {
            epoch: chain.validators.epoch(),
            timeline: Some(timeline),
        });
    }
    state.archives.disown(timeline);
    Ok(())
}
