//! Tracks the validators, present and former, whose calls the registry refuses.
//!
//! A refused node does not appear in the status. Without this module, a replaced machine that boots
//! from a snapshot would go unnoticed. Nothing here is stored, because the node repeats its calls
//! for as long as it runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Epoch, NodeId, PublicKey};

use crate::{
    Now,
    kernel::membership::Membership,
    types::{
        call::VerifiedCaller,
        rate::{TokenBucket, UNKNOWN_BURST, UNKNOWN_PER_SECOND},
    },
};

/// How long a node counts as running after a refused call. It calls again after 30 s at most.
const STALE_CALL_TTL: Duration = Duration::from_secs(45);

/// A refused call of a former validator that believes an epoch in which it had a seat to be still
/// in force. A former validator that has seen its seat end signs nothing, and needs no attention.
#[derive(Clone, Debug)]
struct StaleValidatorCall {
    received_at: Now,
    /// The validator's label in that epoch.
    label: NodeId,
}

/// What is remembered about the refused calls of one key.
#[derive(Clone, Debug)]
struct RefusedKey {
    /// The highest request counter among the refused calls.
    highest_request_counter: u64,
    /// The key's last call, if the registry refused it and it came from a former validator that is
    /// still in an epoch in which it had a seat.
    last_stale_call: Option<StaleValidatorCall>,
    /// The rate limit on the key's requests for the frontier.
    frontier_request_rate_limit: TokenBucket,
}

/// The present and former validators whose calls were refused.
#[derive(Clone, Debug)]
pub(crate) struct RefusedValidators {
    /// Bounded by the keys that have had a seat: the callers of [`Self::note_refused`] pass no
    /// others.
    keys: BTreeMap<PublicKey, RefusedKey>,
    /// The rate limit that all other keys share. Each of their requests may cost a signature.
    unknown_keys_rate_limit: TokenBucket,
}

impl Default for RefusedValidators {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            unknown_keys_rate_limit: TokenBucket::new(UNKNOWN_PER_SECOND, UNKNOWN_BURST),
        }
    }
}

impl RefusedValidators {
    /// Notes a refused call of a key that has had a seat. `epoch` is the one that the node reports.
    pub(crate) fn note_refused(
        &mut self,
        membership: &Membership,
        now: Now,
        signed: VerifiedCaller,
        epoch: Epoch,
    ) {
        let refused = self.keys.entry(signed.key).or_insert_with(|| RefusedKey {
            highest_request_counter: 0,
            last_stale_call: None,
            frontier_request_rate_limit: TokenBucket::for_known_key(),
        });

        // Ignore replayed requests, which could make a machine that is off appear to be running.
        if signed.request_counter <= refused.highest_request_counter {
            return;
        }
        refused.highest_request_counter = signed.request_counter;

        let former_label = if membership.has_or_gets_seat(&signed.key) {
            None
        } else {
            membership
                .chain()
                .and_then(|chain| chain.label_in(epoch, &signed.key))
        };
        refused.last_stale_call = former_label.map(|label| StaleValidatorCall {
            received_at: now,
            label: label.clone(),
        });
    }

    /// Notes an accepted call. The node now appears in the status, and needs no separate report.
    pub(crate) fn note_accepted(&mut self, key: &PublicKey) {
        if let Some(refused) = self.keys.get_mut(key) {
            refused.last_stale_call = None;
        }
    }

    /// Counts a request for the frontier, and returns whether the rate limit allows it. Each known
    /// key has its own limit, so that a stolen key cannot use up the requests of other validators.
    pub(crate) fn allow_frontier_request(&mut self, now: Now, key: &PublicKey) -> bool {
        let rate_limit = match self.keys.get_mut(key) {
            Some(refused) => &mut refused.frontier_request_rate_limit,
            None => &mut self.unknown_keys_rate_limit,
        };
        rate_limit.try_take(now)
    }

    /// Returns the former validators that are running, and believe that they still have a seat.
    pub(crate) fn running_former_validators(&self, now: Now) -> Vec<NodeId> {
        let labels: BTreeSet<NodeId> = self
            .keys
            .values()
            .filter_map(|refused| refused.last_stale_call.as_ref())
            .filter(|call| now < call.received_at + STALE_CALL_TTL)
            .map(|call| call.label.clone())
            .collect();
        labels.into_iter().collect()
    }
}
