//! Decides which peers may connect.
//!
//! The allow list has the validators of this epoch and of earlier ones, the nodes on the
//! authority's signed list, and the peers that the configuration names. Unsigned sources add
//! addresses, never keys. A key that the owners or the registry have barred is refused, unless it
//! is a member of the epoch or of a staged draft (a recovery record that is not signed yet).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::Chain;
use axolotl_common::{
    Member, PublicKey, ValidatorSet, recovery::ValidatorSets, registry_api::PeerEntry,
};
use axolotl_engine::sync::SyncHandle;
use axolotl_network::{Network, limits::MAX_ALLOWED_PEERS};
use tokio::sync::watch;

use crate::{
    config::Config,
    registry_link::peers::{Addresses, RegisteredPeers},
};

/// Interval at which the list is rebuilt even without a known change.
const REBUILD_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of former validators that stay admitted. The lowest keys are kept.
const MAX_FORMER_VALIDATORS: usize = 256;

/// The sources of the allow list, and the parts of the node that use the list.
pub(super) struct PeerAdmission {
    pub(super) chain: Chain,
    pub(super) network: Network,
    pub(super) sync: SyncHandle,
    /// The last list of registered nodes; unchanged while the registry is unreachable.
    pub(super) registered_peers: watch::Receiver<RegisteredPeers>,
    /// Peers named by the configuration, with their addresses where known.
    pub(super) configured_peers: Vec<PeerEntry>,
}

/// Returns the peers that the configuration names: those to dial, and those to admit.
///
/// # Errors
/// When a peer to dial has no usable peer id.
pub(super) fn configured_peers(config: &Config) -> anyhow::Result<Vec<PeerEntry>> {
    let mut entries: Vec<PeerEntry> = config
        .extra_allowed_peers
        .iter()
        .map(|key| PeerEntry {
            public_key: *key,
            multiaddrs: Vec::new(),
        })
        .collect();

    for address in &config.bootstrap_peers {
        let (_, peer_id) = address
            .rsplit_once("/p2p/")
            .context("BOOTSTRAP_PEERS: no /p2p/…")?;
        let public_key = PublicKey::from_peer_id(peer_id)
            .with_context(|| format!("BOOTSTRAP_PEERS={address}"))?;
        entries.push(PeerEntry {
            public_key,
            multiaddrs: vec![address.clone()],
        });
    }
    Ok(entries)
}

/// Keeps the network's allow list up to date.
pub(super) async fn run(mut admission: PeerAdmission) -> anyhow::Result<()> {
    let mut heads = admission.chain.subscribe();
    let mut applied_epoch_and_ballot = None;
    // Former validators stay admitted: they may still need the block that removed them, and they
    // continue to follow the chain.
    let mut former_validators = BTreeSet::new();
    let mut needs_rebuild = true;
    let mut is_registry_task_running = true;

    loop {
        let validators = Arc::clone(&heads.borrow_and_update().next_block_validators);
        let staged = admission.chain.recovery().staged();
        let epoch_and_ballot = Some((
            validators.epoch(),
            staged.as_ref().map(|staged| staged.ballot),
        ));

        if needs_rebuild || applied_epoch_and_ballot != epoch_and_ballot {
            applied_epoch_and_ballot = epoch_and_ballot;
            needs_rebuild = false;

            former_validators.extend(validators.members().iter().map(|member| member.public_key));
            while former_validators.len() > MAX_FORMER_VALIDATORS {
                former_validators.pop_last();
            }

            let member_keys = validators.members().iter().map(|member| member.public_key);
            let registered = admission.registered_peers.borrow_and_update().clone();
            let mut allowed = allow_list(
                &member_keys.collect::<Vec<_>>(),
                &admission.configured_peers,
                &registered,
                &former_validators,
            );

            let drafted = staged
                .as_ref()
                .map_or(&[][..], |staged| &staged.draft.members);
            let recent_sets = admission.chain.validator_sets();
            allowed
                .retain(|key, _| !is_barred(key, &validators, &recent_sets, drafted, &registered));

            let seated: BTreeSet<_> = validators
                .members()
                .iter()
                .chain(drafted)
                .map(|member| member.public_key)
                .collect();
            let configured_keys = admission
                .configured_peers
                .iter()
                .map(|entry| entry.public_key);
            let needed: BTreeSet<_> = seated.iter().copied().chain(configured_keys).collect();
            let optional = optional_peers(&allowed, &needed, &registered);

            admission
                .sync
                .set_approved(&needed | &registered.joining_nodes);
            admission.network.set_validators(seated).await;
            admission.network.set_allowed(allowed).await;
            admission.network.set_optional(optional).await;
        }

        tokio::select! {
            changed = heads.changed() => changed?,
            // Without a registry, or after the end of its task, the last list stays in force.
            changed = admission.registered_peers.changed(), if is_registry_task_running => {
                is_registry_task_running = changed.is_ok();
                needs_rebuild = true;
            }
            () = tokio::time::sleep(REBUILD_INTERVAL) => needs_rebuild = true,
        }
    }
}

/// Returns the admitted keys that may be gone for good, such as replaced validators. These have no
/// seat, are not in the configuration, and are missing from the registry's newest address hints.
fn optional_peers(
    admitted: &Addresses,
    needed: &BTreeSet<PublicKey>,
    registered: &RegisteredPeers,
) -> BTreeSet<PublicKey> {
    let is_optional =
        |key: &&PublicKey| !needed.contains(key) && !registered.address_hints.contains_key(key);
    admitted.keys().filter(is_optional).copied().collect()
}

/// Returns whether a key is refused because the registry or the owners have barred it.
/// `recent_sets` are the validator sets of the last epochs.
fn is_barred(
    key: &PublicKey,
    validators: &ValidatorSet,
    recent_sets: &ValidatorSets,
    drafted: &[Member],
    registered: &RegisteredPeers,
) -> bool {
    let has_or_gets_seat =
        validators.contains(key) || drafted.iter().any(|member| member.public_key == *key);
    if has_or_gets_seat {
        return false;
    }

    let last_owner = || {
        recent_sets
            .values()
            .rev()
            .find_map(|set| Some(&set.seat(key)?.owner))
    };
    registered.barred_keys.contains(key)
        || validators
            .ownership()
            .is_some_and(|ownership| ownership.is_barred(key, last_owner()))
}

/// Returns the keys to admit, each with its addresses, best address first.
///
/// If there are more keys than the network accepts, members come first, then configured peers,
/// then registered nodes, then former members. So registering many keys cannot displace a
/// validator.
fn allow_list(
    members: &[PublicKey],
    configured: &[PeerEntry],
    registered: &RegisteredPeers,
    former: &BTreeSet<PublicKey>,
) -> Addresses {
    let mut list = Addresses::new();
    let mut left_out = 0_usize;
    let configured_keys = configured.iter().map(|entry| &entry.public_key);
    let keys_by_priority = members
        .iter()
        .chain(configured_keys)
        .chain(registered.admitted_peers.keys())
        .chain(former);
    for key in keys_by_priority {
        if list.len() < MAX_ALLOWED_PEERS {
            list.entry(*key).or_default();
        } else if !list.contains_key(key) {
            left_out += 1;
        }
    }
    if left_out > 0 {
        tracing::warn!(
            left_out,
            max = MAX_ALLOWED_PEERS,
            "more peers are admitted than may connect; ignoring the rest"
        );
    }

    // Add addresses only to keys that are already admitted, because the hints are unsigned.
    let address_sources = configured
        .iter()
        .map(|entry| (&entry.public_key, &entry.multiaddrs))
        .chain(&registered.admitted_peers)
        .chain(&registered.address_hints);
    for (key, addresses) in address_sources {
        let Some(known_addresses) = list.get_mut(key) else {
            continue;
        };
        for address in addresses {
            if !known_addresses.contains(address) {
                known_addresses.push(address.clone());
            }
        }
    }
    list
}

#[cfg(test)]
mod tests;
