//! Validators, present and former, whose calls the registry refuses.
//!
//! A refused node is in no status, so a replaced machine that boots from a snapshot would go
//! unnoticed. Nothing here is stored: the node repeats its calls for as long as it runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Epoch, NodeId, PublicKey};

use crate::{
    Now,
    kernel::membership::Membership,
    types::{call::Signed, rate::Bucket},
};

/// How long a refused node counts as running. It calls again after 30 s at most.
const SIGHTING_TTL: Duration = Duration::from_secs(45);

/// A refused call of a former validator that takes one of its own epochs to be in force. One that
/// has seen its seat end signs nothing, and so needs no operator.
#[derive(Clone, Debug)]
struct Sighting {
    at: Now,
    /// Its label in that epoch.
    label: NodeId,
}

#[derive(Clone, Debug)]
struct RefusedKey {
    /// Highest counter of a refused call.
    counter: u64,
    /// The key's last call, if the registry refused it and it came from a former validator in one
    /// of its own epochs.
    sighting: Option<Sighting>,
    /// Requests for the frontier that the key may still make.
    requests: Bucket,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct RefusedValidators {
    /// Bounded by the keys that have had a seat: the callers of [`Self::note`] admit no others.
    keys: BTreeMap<PublicKey, RefusedKey>,
}

impl RefusedValidators {
    /// Notes a refused call of a key that has had a seat, from a node in `epoch`.
    pub(crate) fn note(&mut self, membership: &Membership, now: Now, signed: Signed, epoch: Epoch) {
        let refused = self.keys.entry(signed.key).or_insert_with(|| RefusedKey {
            counter: 0,
            sighting: None,
            requests: Bucket::of_key(),
        });

        // Anybody who has seen a request can repeat it after the machine was switched off.
        if signed.counter <= refused.counter {
            return;
        }
        refused.counter = signed.counter;

        let old_label = membership
            .chain()
            .filter(|_| !membership.has_or_gets_seat(&signed.key))
            .and_then(|chain| chain.label_in(epoch, &signed.key));
        refused.sighting = old_label.map(|label| Sighting {
            at: now,
            label: label.clone(),
        });
    }

    /// Notes an accepted call: from here on the status shows the node itself.
    pub(crate) fn note_accepted(&mut self, key: &PublicKey) {
        if let Some(refused) = self.keys.get_mut(key) {
            refused.sighting = None;
        }
    }

    /// Counts a request for the frontier; returns whether the rate limit allows it. Each key has
    /// its own limit, so that a stolen one cannot keep the proofs from the others.
    pub(crate) fn count_request(&mut self, now: Now, key: &PublicKey) -> bool {
        let refused = self.keys.get_mut(key);
        refused.is_some_and(|refused| refused.requests.take(now))
    }

    /// Returns the former validators that are running in one of their epochs.
    pub(crate) fn returned(&self, now: Now) -> Vec<NodeId> {
        let sightings = self.keys.values().filter_map(|key| key.sighting.as_ref());
        let recent = sightings.filter(|one| now < one.at + SIGHTING_TTL);

        let labels: BTreeSet<NodeId> = recent.map(|one| one.label.clone()).collect();
        labels.into_iter().collect()
    }
}
