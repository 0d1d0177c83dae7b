//! The nodes that the registry admitted, by the authority's signature, and unsigned hints of their
//! addresses.
//!
//! A key is admitted by [`PeerList::admit`] only: by a list that the authority of the chain signed for this node.
//! Each list is complete and has a higher number than the one before it, so a missing key is no longer admitted,
//! and a replaced list never counts again. The newest one is kept in the data directory and counts after a
//! restart until the registry sends a newer one: registered learners find each other while the registry is away,
//! at the price that a key which was revoked meanwhile is still admitted.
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
const RECORD: &str = "peers";
/// The same for the list of barred keys.
const BARS_RECORD: &str = "bars";
/// Unsigned addresses that count for one key. A node has one or two; a forged answer must not crowd out the others
/// of the eight that libp2p dials at a time.
const MAX_HINTED_ADDRESSES: usize = 2;

/// Keys with their addresses, best first.
pub(crate) type Addresses = BTreeMap<PublicKey, Vec<String>>;

/// Nodes and addresses that the registry reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registered {
    /// The nodes of the newest signed list, which are admitted.
    pub(crate) admitted: Addresses,
    /// Unsigned addresses of the newest answer. They do not admit their keys.
    pub(crate) hints: Addresses,
    /// Keys that the registry has barred.
    pub(crate) barred: BTreeSet<PublicKey>,
    /// Nodes whose state sync comes first. Unsigned, like the hints.
    pub(crate) joining: BTreeSet<PublicKey>,
}

/// Why the stored list is not used.
#[derive(Debug, thiserror::Error)]
enum KeptError {
    #[error(transparent)]
    File(#[from] DataDirError),
    #[error(transparent)]
    Directive(#[from] DirectiveFault),
}

/// Accepts lists of peers, and publishes the result.
pub(crate) struct PeerList {
    data: Arc<DataDir>,
    registered: watch::Sender<Registered>,
}

impl PeerList {
    /// Starts with the stored list. `origin` determines whose list is valid. Without `origin`, as when no
    /// registry is set, the stored list is ignored, because nothing would ever replace it.
    pub(crate) fn open(data: Arc<DataDir>, origin: Option<&DirectiveContext>) -> Self {
        let kept = |record| match origin.map(|origin| kept(&data, record, origin)) {
            Some(Ok(kept)) => kept,
            None => None,
            Some(Err(error)) => {
                tracing::warn!(
                    %error,
                    "the stored list of registered nodes is unusable; they are admitted once the registry sends a newer one"
                );
                None
            }
        };
        let registered = Registered {
            barred: kept(BARS_RECORD)
                .map(|signed| barred(&signed))
                .unwrap_or_default(),
            admitted: kept(RECORD)
                .map(|signed| admitted(&signed))
                .unwrap_or_default(),
            hints: Addresses::new(),
            joining: BTreeSet::new(),
        };
        Self {
            data,
            registered: watch::Sender::new(registered),
        }
    }

    /// Subscribes to the current nodes and addresses.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Registered> {
        self.registered.subscribe()
    }

    /// Replaces the list of peers or bars by one whose signature and number were checked; the new list is durable
    /// before it takes effect. Other directives change nothing.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn admit(&self, signed: &SignedDirective) -> Result<(), DataDirError> {
        let mut next = self.registered.borrow().clone();
        let record = match signed.directive {
            Directive::Peers { .. } => {
                next.admitted = admitted(signed);
                RECORD
            }
            Directive::Bar { .. } => {
                next.barred = barred(signed);
                BARS_RECORD
            }
            _ => return Ok(()),
        };
        // Each new stream begins with the lists: the same one is not written again, unless another authority signed it.
        let signer = signed.appointment.as_deref().map(Appointment::authority);
        let stored = self
            .data
            .record(record)
            .ok()
            .flatten()
            .and_then(|bytes| serde_json::from_slice::<SignedDirective>(&bytes).ok());
        let is_same_signer = stored.is_none_or(|stored| {
            stored.appointment.as_deref().map(Appointment::authority) == signer
        });
        if *self.registered.borrow() == next && is_same_signer {
            return Ok(());
        }
        let json = serde_json::to_vec(signed).expect("it was read from JSON");
        self.data.write_record(record, &json)?;
        self.registered.send_modify(|registered| {
            (registered.admitted, registered.barred) = (next.admitted, next.barred);
        });
        Ok(())
    }

    /// Replaces the nodes whose state sync comes first.
    pub(crate) fn note_joining(&self, keys: &[PublicKey]) {
        let joining: BTreeSet<_> = keys.iter().take(MAX_LISTED_PEERS).copied().collect();
        self.registered.send_if_modified(|registered| {
            let changed = registered.joining != joining;
            registered.joining = joining;
            changed
        });
    }

    /// Replaces the unsigned addresses.
    pub(crate) fn hint(&self, found: &[PeerEntry]) {
        let mut hints = Addresses::new();
        for entry in found.iter().take(MAX_LISTED_PEERS) {
            let key = entry.public_key;
            let addresses: Vec<String> = short(entry)
                .filter(|address| is_address_of(&key, address))
                .take(MAX_HINTED_ADDRESSES)
                .cloned()
                .collect();
            hints.entry(key).or_insert(addresses);
        }
        self.registered.send_if_modified(|registered| {
            let changed = registered.hints != hints;
            registered.hints = hints;
            changed
        });
    }
}

/// Returns the stored list, if there is one and the authority signed it for this node.
fn kept(
    data: &DataDir,
    record: &str,
    origin: &DirectiveContext,
) -> Result<Option<SignedDirective>, KeptError> {
    let Some(bytes) = data.record(record)? else {
        return Ok(None);
    };
    let signed: SignedDirective = serde_json::from_slice(&bytes).map_err(DirectiveFault::from)?;
    origin.check_origin(&signed)?;
    Ok(Some(signed))
}

/// The nodes of a signed list, cut to its bounds.
fn admitted(signed: &SignedDirective) -> Addresses {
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
        let addresses = short(entry).take(MAX_PEER_ADDRESSES).cloned().collect();
        admitted.entry(entry.public_key).or_insert(addresses);
    }
    admitted
}

fn barred(signed: &SignedDirective) -> BTreeSet<PublicKey> {
    match &signed.directive {
        Directive::Bar { keys } => keys.iter().take(MAX_LISTED_PEERS).copied().collect(),
        _ => BTreeSet::new(),
    }
}

/// Addresses that are not too long.
fn short(entry: &PeerEntry) -> impl Iterator<Item = &String> {
    let addresses = entry.multiaddrs.iter();
    addresses.filter(|address| address.len() <= MAX_PEER_ADDRESS_BYTES)
}

#[cfg(test)]
mod tests;
