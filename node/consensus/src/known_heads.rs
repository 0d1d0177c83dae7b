//! How far the validators are, as each reported it last: which blocks another node may still need.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, PublicKey, ValidatorSet};

use crate::{input::Now, mutant};

/// The head of a validator that is away counts for so long: it may come back and need what follows.
const REMEMBERED: Duration = Duration::from_secs(24 * 3_600);

/// The heads of validators as they reported them last. There is one for each validator of the last day.
#[derive(Debug)]
pub struct KnownHeads {
    started: Now,
    known: BTreeMap<PublicKey, (Height, Now)>,
}

impl KnownHeads {
    /// Creates an empty list when the node starts.
    pub fn new(started: Now) -> Self {
        Self {
            started,
            known: BTreeMap::new(),
        }
    }

    /// Forgets the validators that are in none of `sets`. Where full copies exist, those can fetch their blocks there.
    pub fn forget_replaced(&mut self, sets: &[Option<&ValidatorSet>]) {
        self.known
            .retain(|key, _| sets.iter().flatten().any(|set| set.contains(key)));
    }

    /// Notes the `reports` of connected peers, and returns the lowest head of the validators of the epochs `sets`, of which the
    /// first is in force; `None` while a quorum is not heard: a validator that is needed to go on may need any block.
    pub fn needed(
        &mut self,
        now: Now,
        own: &PublicKey,
        sets: &[Option<&ValidatorSet>],
        reports: &BTreeMap<PublicKey, Height>,
    ) -> Option<Height> {
        let in_force = sets.first().copied().flatten()?;
        let members = sets.iter().flatten().flat_map(|set| set.members());
        let others = members.map(|member| member.public_key);
        let others: Vec<PublicKey> = others.filter(|key| key != own).collect();
        for key in &others {
            // One that was not heard since the start may stand anywhere.
            let first = (Height(0), self.started);
            let known = self.known.entry(*key).or_insert(first);
            if let Some(height) = reports.get(key) {
                *known = (*height, now);
            }
        }
        self.known
            .retain(|_, (_, at)| now.saturating_sub(*at) < REMEMBERED);
        let heard = in_force.members().iter().map(|member| member.public_key);
        let heard = heard.filter(|key| key == own || reports.contains_key(key));
        if heard.count() < in_force.quorum() {
            return None;
        }
        let heads = self.known.values().map(|(height, _)| *height);
        let lowest = heads.min().filter(|_| !mutant!(PrunedAboveHeads));
        Some(lowest.unwrap_or(Height(u64::MAX)))
    }
}
