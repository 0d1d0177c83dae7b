//! Admission of peers: members of the epoch and of earlier ones, nodes on the authority's signed list,
//! and those that the configuration names. Unsigned sources add addresses, never keys. A key that the owners or the
//! registry have barred is refused, unless it is a member of the epoch or of a staged draft.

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
    registry_link::peers::{Addresses, Registered},
};

/// Interval at which the list is rebuilt even without a known change.
const INTERVAL: Duration = Duration::from_secs(30);
/// Most former validators that stay admitted; the first by key stay.
const FORMER_MAX: usize = 256;

/// The sources of the allow list.
pub(super) struct Admission {
    pub(super) chain: Chain,
    pub(super) network: Network,
    pub(super) sync: SyncHandle,
    /// The last list of registered nodes; unchanged while the registry is unreachable.
    pub(super) registered: watch::Receiver<Registered>,
    /// Peers named by the configuration, with their addresses where known.
    pub(super) configured: Vec<PeerEntry>,
}

/// Returns the peers that the configuration names: those to dial, and those to admit.
///
/// # Errors
/// When a peer to dial has no usable peer id.
pub(super) fn configured(config: &Config) -> anyhow::Result<Vec<PeerEntry>> {
    let mut entries: Vec<PeerEntry> = config
        .allow_peers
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
pub(super) async fn run(mut admission: Admission) -> anyhow::Result<()> {
    let mut heads = admission.chain.subscribe();
    let mut built_for = None;
    // A former member may still fetch the block that removed it, and continues to follow the chain.
    let mut former = BTreeSet::new();
    let (mut dirty, mut registry_speaks) = (true, true);
    loop {
        let validators = Arc::clone(&heads.borrow_and_update().validators);
        let staged = admission.chain.recovery().staged();
        let seats = Some((
            validators.epoch(),
            staged.as_ref().map(|staged| staged.ballot),
        ));
        if dirty || built_for != seats {
            built_for = seats;
            dirty = false;
            former.extend(validators.members().iter().map(|member| member.public_key));
            while former.len() > FORMER_MAX {
                former.pop_last();
            }
            let members = validators.members().iter().map(|member| member.public_key);
            let registered = admission.registered.borrow_and_update().clone();
            let mut list = allow_list(
                &members.collect::<Vec<_>>(),
                &admission.configured,
                &registered,
                &former,
            );
            let drafted = staged
                .as_ref()
                .map_or(&[][..], |staged| &staged.draft.members);
            let sets = admission.chain.validator_sets();
            list.retain(|key, _| !is_barred(key, &validators, &sets, drafted, &registered));
            let seated: BTreeSet<_> = validators
                .members()
                .iter()
                .chain(drafted)
                .map(|member| member.public_key)
                .collect();
            let named = admission.configured.iter().map(|entry| entry.public_key);
            let needed: BTreeSet<_> = seated.iter().copied().chain(named).collect();
            let optional = optional(&list, &needed, &registered);
            admission.sync.set_approved(&needed | &registered.joining);
            admission.network.set_validators(seated).await;
            admission.network.set_allowed(list).await;
            admission.network.set_optional(optional).await;
        }
        tokio::select! {
            changed = heads.changed() => changed?,
            // Without a registry, or after the end of its task, the last list stays in force.
            changed = admission.registered.changed(), if registry_speaks => {
                registry_speaks = changed.is_ok();
                dirty = true;
            }
            () = tokio::time::sleep(INTERVAL) => dirty = true,
        }
    }
}

/// Returns the admitted keys that may be gone for good, such as replaced validators: no seat or setting needs them, and the
/// registry does not hear them.
fn optional(
    admitted: &Addresses,
    needed: &BTreeSet<PublicKey>,
    registered: &Registered,
) -> BTreeSet<PublicKey> {
    let is_optional =
        |key: &&PublicKey| !needed.contains(key) && !registered.hints.contains_key(key);
    admitted.keys().filter(is_optional).copied().collect()
}

/// Returns whether a key is refused. `sets` are those of the last epochs.
fn is_barred(
    key: &PublicKey,
    validators: &ValidatorSet,
    sets: &ValidatorSets,
    drafted: &[Member],
    registered: &Registered,
) -> bool {
    let is_needed =
        validators.contains(key) || drafted.iter().any(|member| member.public_key == *key);
    let holder = || {
        sets.values()
            .rev()
            .find_map(|set| Some(&set.seat(key)?.owner))
    };
    !is_needed
        && (registered.barred.contains(key)
            || validators
                .ownership()
                .is_some_and(|owned| owned.is_barred(key, holder())))
}

/// Returns the keys to admit with their addresses, best first. When there are more than the network accepts,
/// members come first, then configured peers, then registered nodes, then former members: registering many keys
/// displaces no validator.
fn allow_list(
    members: &[PublicKey],
    configured: &[PeerEntry],
    registered: &Registered,
    former: &BTreeSet<PublicKey>,
) -> Addresses {
    let mut list = Addresses::new();
    let mut left_out = 0_usize;
    let named = configured.iter().map(|entry| &entry.public_key);
    let admitted = registered.admitted.keys();
    for key in members.iter().chain(named).chain(admitted).chain(former) {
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
    let configured = configured
        .iter()
        .map(|entry| (&entry.public_key, &entry.multiaddrs));
    let sources = configured
        .chain(&registered.admitted)
        .chain(&registered.hints);
    for (key, addresses) in sources {
        let Some(known) = list.get_mut(key) else {
            continue;
        };
        for address in addresses {
            if !known.contains(address) {
                known.push(address.clone());
            }
        }
    }
    list
}

#[cfg(test)]
mod tests;
