//! What the store holds about a registered node.

use axolotl_common::{
    Evidence, Member, NodeId, ProcessId, PublicKey, Versions, VolumeId, Zone,
    registry_api::{Symptom, SymptomCode},
};
use serde::{Deserialize, Serialize};

use super::{disks::Growth, rights::Standing};
use crate::Now;

/// A validator that equivocated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Equivocation {
    /// The two messages.
    pub evidence: Evidence,
    /// The node that showed them first.
    pub reporter: NodeId,
}

impl Equivocation {
    /// Returns the symptom to be shown; the registry has known of it since this time.
    pub fn symptom(&self, since: Now, now: Now) -> Symptom {
        Symptom {
            code: SymptomCode::Equivocating,
            text: format!(
                "{}; its key is stolen or in use twice, and is banned from voting: stop the node and give it a new data directory",
                self.evidence
            ),
            height: self.evidence.height(),
            age_ms: now.saturating_sub(since).as_millis() as u64,
            reporters: vec![self.reporter.clone()],
        }
    }
}

impl NodeRecord {
    /// Returns the node as an epoch record would name it.
    pub fn as_member(&self) -> Member {
        Member {
            node_id: self.label.clone(),
            public_key: self.public_key,
            volume_id: self.volume_id,
        }
    }

    /// Returns the record of a genesis member that has not registered with this store yet. `place` is the
    /// member's place in the list, from 1, for labels without a number.
    pub fn of_member(member: &Member, place: u64) -> Self {
        Self {
            label: member.node_id.clone(),
            number: member.node_id.number().unwrap_or(place),
            public_key: member.public_key,
            volume_id: member.volume_id,
            incarnation: 0,
            process: ProcessId([0; 16]),
            counter: 0,
            is_leader: false,
            observer: false,
            addresses: Vec::new(),
            http_url: String::new(),
            rpc_url: String::new(),
            version: String::new(),
            zone: None,
            versions: Versions::default(),
            registered_ms: 0,
            superseded_by: None,
            // Corrected when the node registers.
            instance: Some(member.node_id.clone()),
            standing: Standing::Undecided,
            leaving: None,
            requested_label: None,
            needs_endorsement: false,
            archive: false,
            full_copy: false,
            full_copy_bytes: 0,
            growth: None,
        }
    }

    /// Returns the host of each address.
    pub fn hosts(&self) -> impl Iterator<Item = String> {
        self.addresses
            .iter()
            .filter_map(|address| Some(parse_address(address)?.0))
    }

    /// Returns the full libp2p addresses, with `/p2p/…`.
    pub fn multiaddrs(&self) -> Vec<String> {
        let peer_id = self.public_key.peer_id();
        let full = |address: &String| format!("{address}/p2p/{peer_id}");
        self.addresses.iter().map(full).collect()
    }
}

/// Returns host and port of a libp2p TCP address without `/p2p/…`.
pub fn parse_address(address: &str) -> Option<(String, u16)> {
    let mut parts = address.split('/');
    let ("", kind, host, "tcp", port, None) = (
        parts.next()?,
        parts.next()?,
        parts.next()?,
        parts.next()?,
        parts.next()?,
        parts.next(),
    ) else {
        return None;
    };
    let host_fits = match kind {
        "ip4" => host.parse::<std::net::Ipv4Addr>().is_ok(),
        "ip6" => host.parse::<std::net::Ipv6Addr>().is_ok(),
        "dns" | "dns4" | "dns6" => {
            let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
            !host.is_empty() && host.len() <= 253 && host.bytes().all(plain)
        }
        _ => false,
    };
    let port = port.parse().ok().filter(|port| *port > 0)?;
    host_fits.then(|| (host.to_owned(), port))
}

/// A registered node: the durable part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Label.
    pub label: NodeId,
    /// Place in the order of nodes; for `node<k>` it is k.
    pub number: u64,
    /// Key of the node, which identifies it.
    pub public_key: PublicKey,
    /// Data directory of the node.
    pub volume_id: VolumeId,
    /// Number of starts of the data directory.
    pub incarnation: u64,
    /// The run of the program that registered last.
    pub process: ProcessId,
    /// Counter of the last registration that was stored.
    pub counter: u64,
    /// Whether the node asked to be first in the genesis.
    pub is_leader: bool,
    /// Whether the node is an observer, which never becomes a validator.
    pub observer: bool,
    /// libp2p addresses without `/p2p/…`.
    pub addresses: Vec<String>,
    /// Read-only HTTP address.
    pub http_url: String,
    /// JSON-RPC address.
    pub rpc_url: String,
    /// Version of the node's program.
    pub version: String,
    /// Zone that the node names.
    #[serde(default)]
    pub zone: Option<Zone>,
    /// Versions of the protocol and of data that the node's program knows.
    #[serde(default)]
    pub versions: Versions,
    /// Wall clock of the registration, milliseconds since 1970.
    pub registered_ms: u64,
    /// The label of the key that superseded this one, if there is one.
    pub superseded_by: Option<NodeId>,
    /// The instance as which the registry's runtime runs the node, proven by the instance's token. Its label is
    /// another one than the node's when the node's data was wiped.
    pub instance: Option<NodeId>,
    /// Decision about the node's right to be a validator.
    #[serde(default)]
    pub standing: Standing,
    /// Whether an endorsement admitted the node, and no token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_endorsement: bool,
    /// Set when the operator removes the node from the validators, and then stops it.
    #[serde(default)]
    pub leaving: Option<Leaving>,
    /// The label that the node first asked for, if an earlier key had it: its machine was rebuilt, or its key rotated. It confers
    /// no right.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_label: Option<NodeId>,
    /// Whether the node last reported that it is an archive.
    #[serde(default)]
    pub archive: bool,
    /// Whether the node is designated to keep every block. Only its own report shows that it has promised to.
    #[serde(default)]
    pub full_copy: bool,
    /// Approximate size of a full copy's data, for choosing a successor while it is down; 0 if unknown.
    #[serde(default)]
    pub full_copy_bytes: u64,
    /// The recent growth of the node's disk, for a registry that has just started.
    #[serde(default)]
    pub growth: Option<Growth>,
}

/// How a node leaves by the operator's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Leaving {
    /// The node is stopped, and its data is kept.
    Drain,
    /// The node is stopped and forgotten, with its data if a registry made it. The record of any other node stays as a
    /// tombstone, with its standing and its count of starts.
    Delete,
}

/// The last replacement of a validator that was alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// Key of the validator.
    pub replaced: PublicKey,
    /// Number of starts of the validator's data directory at that time.
    pub incarnation: u64,
    /// Key of the node that took its seat.
    pub successor: PublicKey,
    /// Wall clock of the decision, milliseconds since 1970.
    pub at_ms: u64,
}
