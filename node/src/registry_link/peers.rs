//! The nodes that the registry admitted, by the authority's signature, and unsigned hints of their
//! addresses.
//!
//! Only [`PeerList::admit`] admits keys, from a list that the chain's authority signed for this
//! node. Each list is complete, so a key that is missing from it loses its admission. Each has a
//! higher number than the one before, so a replaced list never counts again.
//!
//! The newest list is stored in the data directory, and applies after a restart until the registry
//! sends a newer one. Registered learners thus find each other while the registry is down, at the
//! price that a key which was revoked meanwhile is still admitted.
//!
//! Unsigned answers ([`PeerList::hint`]) only add addresses of keys that are admitted anyway.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axolotl_common::{
    Appointment, PublicKey,
    registry_api::{
        Directive, MAX_LISTED_PEERS, MAX_PEER_ADDRESS_BYTES, MAX_PEER_ADDRESSES, PeerEntry,
        SignedDirective,
    },
};
use axolotl_network::is_address_of;
use axolotl_storage::{DataDir, DataDirError};
use tokio::sync::watch;

use super::control::{DirectiveContext, DirectiveFault};

/// Name of the small record with the newest signed list.
const PEERS_RECORD: &str = "peers";
/// Name of the small record with the newest signed list of barred keys.
const BARS_RECORD: &str = "bars";
/// The most unsigned addresses that are used for one key. A node has one or two. libp2p dials eight
/// addresses at a time, and a forged answer must not crowd out the key's other addresses.
const MAX_HINTED_ADDRESSES: usize = 2;

/// Keys with their addresses, best first.
pub(crate) type Addresses = BTreeMap<PublicKey, Vec<String>>;

/// Nodes and addresses that the registry reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RegisteredPeers {
    /// The nodes of the newest signed list, which are admitted.
    pub(crate) admitted_peers: Addresses,
    /// Unsigned addresses of the newest answer. They do not admit their keys.
    pub(crate) address_hints: Addresses,
    /// Keys that the registry has barred.
    pub(crate) barred_keys: BTreeSet<PublicKey>,
    /// Joining nodes, whose state sync is served first. This list is unsigned, like the hints.
    pub(crate) joining_nodes: BTreeSet<PublicKey>,
}

/// Why the stored list is not used.
#[derive(Debug, thiserror::Error)]
enum StoredPeerListError {
    #[error(transparent)]
    File(#[from] DataDirError),
    #[error(transparent)]
    Directive(#[from] DirectiveFault),
}

/// Accepts lists of peers, and publishes the result.
pub(crate) struct PeerList {
    data_dir: Arc<DataDir>,
    registered_peers: watch::Sender<RegisteredPeers>,
}

impl PeerList {
    /// Loads the stored lists, and verifies them against `origin`. Without `origin`, as when no
    /// registry is configured, they are ignored, because nothing would ever replace them.
    pub(crate) fn open(data: Arc<DataDir>, origin: Option<&DirectiveContext>) -> Self {
        let load = |record| match origin.map(|origin| read_stored_list(&data, record, origin)) {
            Some(Ok(list)) => list,
            None => None,
            Some(Err(error)) => {
                tracing::warn!(
                    %error,
                    "the stored list of registered nodes is unusable; they are admitted once the registry sends a newer one"
                );
                None
            }
        };

        let registered = RegisteredPeers {
            barred_keys: load(BARS_RECORD)
                .map(|signed| barred_keys(&signed))
                .unwrap_or_default(),
            admitted_peers: load(PEERS_RECORD)
                .map(|signed| admitted_peers(&signed))
                .unwrap_or_default(),
            address_hints: Addresses::new(),
            joining_nodes: BTreeSet::new(),
        };
        Self {
            data_dir: data,
            registered_peers: watch::Sender::new(registered),
        }
    }

    /// Subscribes to the current nodes and addresses.
    pub(crate) fn subscribe(&self) -> watch::Receiver<RegisteredPeers> {
        self.registered_peers.subscribe()
    }

    /// Replaces the list of peers or of barred keys with the list in `signed`, whose signature and
    /// number the caller has checked. The new list is made durable before it takes effect. Other
    /// directives change nothing.
    ///
    /// # Errors
    /// When the list cannot be written.
    pub(crate) fn admit(&self, signed: &SignedDirective) -> Result<(), DataDirError> {
        let mut next = self.registered_peers.borrow().clone();
        let record = match signed.directive {
            Directive::Peers { .. } => {
                next.admitted_peers = admitted_peers(signed);
                PEERS_RECORD
            }
            Directive::Bar { .. } => {
                next.barred_keys = barred_keys(signed);
                BARS_RECORD
            }
            _ => return Ok(()),
        };

        // The registry repeats the lists at the start of each control stream. Do not write an
        // unchanged list again, unless another authority signed it.
        let signer = signed
            .signer_appointment
            .as_deref()
            .map(Appointment::authority);
        let stored = self
            .data_dir
            .record(record)
            .ok()
            .flatten()
            .and_then(|bytes| serde_json::from_slice::<SignedDirective>(&bytes).ok());
        let is_same_signer = stored.is_none_or(|stored| {
            stored
                .signer_appointment
                .as_deref()
                .map(Appointment::authority)
                == signer
        });
        if *self.registered_peers.borrow() == next && is_same_signer {
            return Ok(());
        }

        let json = serde_json::to_vec(signed).expect("it was read from JSON");
        self.data_dir.write_record(record, &json)?;
        self.registered_peers.send_modify(|registered| {
            registered.admitted_peers = next.admitted_peers;
            registered.barred_keys = next.barred_keys;
        });
        Ok(())
    }

    /// Replaces the set of joining nodes, whose state sync is served first.
    pub(crate) fn note_joining(&self, keys: &[PublicKey]) {
        let joining: BTreeSet<_> = keys.iter().take(MAX_LISTED_PEERS).copied().collect();
        self.registered_peers.send_if_modified(|registered| {
            let changed = registered.joining_nodes != joining;
            registered.joining_nodes = joining;
            changed
        });
    }

    /// Replaces the unsigned addresses.
    pub(crate) fn hint(&self, entries: &[PeerEntry]) {
        let mut hints = Addresses::new();
        for entry in entries.iter().take(MAX_LISTED_PEERS) {
            let key = entry.public_key;
            let addresses: Vec<String> = addresses_within_size_limit(entry)
                .filter(|address| is_address_of(&key, address))
                .take(MAX_HINTED_ADDRESSES)
                .cloned()
                .collect();
            hints.entry(key).or_insert(addresses);
        }

        self.registered_peers.send_if_modified(|registered| {
            let changed = registered.address_hints != hints;
            registered.address_hints = hints;
            changed
        });
    }
}

/// Returns the stored list, if there is one and the authority signed it for this node.
fn read_stored_list(
    data: &DataDir,
    record: &str,
    origin: &DirectiveContext,
) -> Result<Option<SignedDirective>, StoredPeerListError> {
    let Some(bytes) = data.record(record)? else {
        return Ok(None);
    };
    let signed: SignedDirective = serde_json::from_slice(&bytes).map_err(DirectiveFault::from)?;
    origin.check_origin(&signed)?;
    Ok(Some(signed))
}

/// Returns the nodes of a signed list, truncated to the limits on nodes and addresses.
fn admitted_peers(signed: &SignedDirective) -> Addresses {
    let Directive::Peers { peers } = &signed.directive else {
        return Addresses::new();
    };
    if peers.len() > MAX_LISTED_PEERS {
        tracing::warn!(
            listed = peers.len(),
            max = MAX_LISTED_PEERS,
            "the registry's list of nodes is too long; ignoring the rest"
        );
    }

    let mut admitted = Addresses::new();
    for entry in peers.iter().take(MAX_LISTED_PEERS) {
        let addresses = addresses_within_size_limit(entry)
            .take(MAX_PEER_ADDRESSES)
            .cloned()
            .collect();
        admitted.entry(entry.public_key).or_insert(addresses);
    }
    admitted
}

fn barred_keys(signed: &SignedDirective) -> BTreeSet<PublicKey> {
    match &signed.directive {
        Directive::Bar { keys } => keys.iter().take(MAX_LISTED_PEERS).copied().collect(),
        _ => BTreeSet::new(),
    }
}

fn addresses_within_size_limit(entry: &PeerEntry) -> impl Iterator<Item = &String> {
    entry
        .multiaddrs
        .iter()
        .filter(|address| address.len() <= MAX_PEER_ADDRESS_BYTES)
}

#[cfg(test)]
mod tests;
