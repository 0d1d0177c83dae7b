//! Bounds the counts that the engine's status keeps for each proposer.

use std::collections::BTreeMap;

use axolotl_common::{PublicKey, membership::MAX_MEMBERS};

/// Returns the counts of a proposer; `None` if [`MAX_MEMBERS`] validators have counts already.
///
/// A full map forgets former validators. Otherwise they would fill it on a node that runs for long,
/// and the faults of current validators would go unreported.
pub(super) fn counts_of<Counts: Default>(
    by_proposer: &mut BTreeMap<PublicKey, Counts>,
    proposer: PublicKey,
    is_validator: impl Fn(&PublicKey) -> bool,
) -> Option<&mut Counts> {
    let has_room =
        |map: &BTreeMap<PublicKey, Counts>| map.len() < MAX_MEMBERS || map.contains_key(&proposer);
    if !has_room(by_proposer) {
        by_proposer.retain(|key, _| is_validator(key));
    }

    if !has_room(by_proposer) {
        return None;
    }
    Some(by_proposer.entry(proposer).or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_validators_make_room_for_the_counts_of_current_ones() {
        let veteran = PublicKey([0; 32]);
        let mut counts = BTreeMap::from([(veteran, 7_u64)]);

        for newcomer in (1..=u8::MAX).map(|byte| PublicKey([byte; 32])) {
            let is_validator = |key: &PublicKey| [veteran, newcomer].contains(key);
            *counts_of(&mut counts, newcomer, is_validator).unwrap() += 1;
            assert!(counts.len() <= MAX_MEMBERS);
        }
        assert_eq!(counts[&veteran], 7);
    }
}
