//! Tracks the chain head that each validator last reported, so that this node does not prune blocks
//! that a validator may still have to fetch.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, PublicKey, ValidatorSet};

use crate::{input::Now, mutant};

/// How long the head of a disconnected validator counts. The validator may come back within this
/// time, and need the blocks above its head.
const REPORTED_HEAD_TTL: Duration = Duration::from_hours(24);

/// The last reported head of each node that has been a validator within the last day.
#[derive(Debug, Default)]
pub struct KnownHeads {
    /// The height of each validator's head, and when the validator reported it. One that has never
    /// reported has height 0, and the time at which this node first found it in a set.
    reported_heads: BTreeMap<PublicKey, (Height, Now)>,
}

impl KnownHeads {
    /// Forgets the validators that are in none of `sets`. This is for chains with full copies, from
    /// which a replaced validator can fetch any block.
    pub fn forget_replaced(&mut self, sets: &[Option<&ValidatorSet>]) {
        self.reported_heads.retain(|key, _| is_in_any(sets, key));
    }

    /// Records the heads that connected peers report, and returns the lowest head of any other
    /// validator. `sets` has the validators of the current epoch, then those of earlier epochs.
    ///
    /// Returns `None` while less than a quorum is connected. The chain then needs an absent
    /// validator in order to continue, and that validator may need any block.
    pub fn lowest_needed_height(
        &mut self,
        now: Now,
        own_key: &PublicKey,
        sets: &[Option<&ValidatorSet>],
        peer_heads: &BTreeMap<PublicKey, Height>,
    ) -> Option<Height> {
        let current_set = sets.first().copied().flatten()?;

        let other_validators = sets
            .iter()
            .flatten()
            .flat_map(|set| set.members())
            .map(|member| member.public_key)
            .filter(|key| key != own_key);
        for key in other_validators {
            // A validator that has not reported since this node started may be at any height, so
            // assume that it needs every block.
            let head = self.reported_heads.entry(key).or_insert((Height(0), now));
            if let Some(height) = peer_heads.get(&key) {
                *head = (*height, now);
            }
        }

        // Keep an expired entry while its validator is in a set. The validator would otherwise count
        // as new at the next call, and prevent pruning for ever.
        let is_recent = |reported_at: Now| now.saturating_sub(reported_at) < REPORTED_HEAD_TTL;
        self.reported_heads
            .retain(|key, (_, reported_at)| is_recent(*reported_at) || is_in_any(sets, key));

        let connected_validators = current_set
            .members()
            .iter()
            .map(|member| member.public_key)
            .filter(|key| key == own_key || peer_heads.contains_key(key))
            .count();
        if connected_validators < current_set.quorum() {
            return None;
        }

        let lowest_head = self
            .reported_heads
            .values()
            .filter(|(_, reported_at)| is_recent(*reported_at))
            .map(|(height, _)| *height)
            .min();
        match lowest_head {
            Some(height) if !mutant!(PrunedAboveHeads) => Some(height),
            // Without other validators, no block has to be kept for them.
            _ => Some(Height(u64::MAX)),
        }
    }
}

fn is_in_any(sets: &[Option<&ValidatorSet>], key: &PublicKey) -> bool {
    sets.iter().flatten().any(|set| set.contains(key))
}
