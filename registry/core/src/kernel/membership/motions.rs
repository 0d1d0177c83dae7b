//! Puts motions into the records that the registry signs. A record that repeats the change of an
//! open motion gets that motion, and with it the approvals so far.

use axolotl_common::{
    Approval, EpochRecord, OldestRelease, SignedRecord,
    owners::{GovernanceLink, Motion, needs_motion},
    proposal::{ProposedChange, newly_barred},
};

use super::chain::TrackedChain;
use crate::mutant;

/// Completes a planned record that succeeds the epoch in force: sets its link to the governance,
/// and the barred keys that follow from its motion.
pub(super) fn complete_governance(chain: &TrackedChain, record: &mut EpochRecord, wall_ms: u64) {
    let old = &chain.validators_in_force;
    let motion = needs_motion(old, record)
        .then(|| motion_for(chain, record, wall_ms))
        .flatten();

    let allows_motions = OldestRelease::has_motions(chain.params.newest().oldest_allowed_release);
    let enables_motions = record.enables_motions() || (old.ownership().is_none() && allows_motions);

    record.link_to_governance_of(old);
    let Some(ownership) = record.ownership.as_deref_mut() else {
        return;
    };

    if let Some(motion) = motion {
        let barred_keys = motion.barred_keys_after(old, ownership, &record.members);
        if let Some(charter) = &mut ownership.charter {
            charter.barred_node_keys = barred_keys;
        }
        ownership.governance = Some(GovernanceLink::Amends(motion));
    } else if old.governance().is_none() {
        ownership.governance = enables_motions.then_some(GovernanceLink::Renews);
    }
}

/// Returns the motion for a record: the newest proposal's motion if that is still open and makes
/// the same change, or else a new motion.
///
/// A new motion's lifetime counts from the head's timestamp, because its expiry is compared with
/// block timestamps. The registry's clock is used only while too few validators report a timestamp.
fn motion_for(chain: &TrackedChain, record: &EpochRecord, wall_ms: u64) -> Option<Motion> {
    let old = &chain.validators_in_force;
    let change = ProposedChange::of(old, record);

    let open_motion = chain
        .proposals()
        .next()
        .filter(|newest| Some(newest.change) == change.as_ref())
        .map(|newest| &newest.signed_record.record)
        .filter(|earlier| chain.is_motion_open(earlier, record.starts_after_height))
        .and_then(EpochRecord::motion);
    if let Some(motion) = open_motion
        && !mutant!(MotionRewritten)
    {
        return Some(motion.clone());
    }

    let keys_to_bar = newly_barred(old.ownership(), record.ownership.as_deref());
    let lifetime_start_s = chain.head_timestamp.unwrap_or(wall_ms / 1_000);
    Motion::new(old, lifetime_start_s, keys_to_bar)
}

/// Returns the approvals of the newest proposal that also hold for a new record, because both carry
/// the same motion.
pub(super) fn inherited_approvals(chain: &TrackedChain, signed: &SignedRecord) -> Vec<Approval> {
    let has_motion = signed.record.motion().is_some();
    let Some(newest) = chain.proposals().next().filter(|_| has_motion) else {
        return Vec::new();
    };

    chain.authorities().new_approvals(
        &chain.genesis_document.chain(),
        &chain.validators_in_force,
        signed,
        &newest.signed_record.approvals,
    )
}
