//! What the store holds about registered nodes and their misconduct.

use axolotl_common::{
    EquivocationEvidence, Member, NodeId, ProcessId, PublicKey, SupportedVersions, VolumeId, Zone,
    registry_api::{NodeVotingFault, VotingFaultCode},
};
use serde::{Deserialize, Serialize};

use super::{disks::DiskGrowth, rights::SeatApproval};
use crate::Now;

/// The proof that a validator has signed two conflicting messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Equivocation {
    /// The two messages.
    pub evidence: EquivocationEvidence,
    /// The node that first reported them.
    pub reporter: NodeId,
}

impl Equivocation {
    /// Returns the symptom that the status shows for the validator.
    pub fn symptom(&self, known_since: Now, now: Now) -> NodeVotingFault {
        NodeVotingFault {
            code: VotingFaultCode::Equivocating,
            description: format!(
                "{}; its key is stolen or in use twice, and is banned from voting: stop the node and give it a new data directory",
                self.evidence
            ),
            last_vote_or_equivocation_height: self.evidence.height(),
            last_vote_age_ms: now.saturating_sub(known_since).as_millis() as u64,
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

    /// Returns the record of a genesis validator that has not registered with this store yet.
    ///
    /// `position` is the validator's position in the set, counted from 1. It becomes the node's
    /// number if the label has none.
    pub fn of_member(member: &Member, position: u64) -> Self {
        Self {
            label: member.node_id.clone(),
            node_number: member.node_id.number().unwrap_or(position),
            public_key: member.public_key,
            volume_id: member.volume_id,
            incarnation: 0,
            process_id: ProcessId([0; 16]),
            last_registration_counter: 0,
            requested_first_genesis_seat: false,
            is_observer: false,
            p2p_addresses: Vec::new(),
            http_url: String::new(),
            rpc_url: String::new(),
            software_version: String::new(),
            zone: None,
            supported_versions: SupportedVersions::unannounced(),
            registered_at_ms: 0,
            superseded_by: None,
            // Assume an instance with the same label. The node's registration corrects this.
            instance_label: Some(member.node_id.clone()),
            seat_approval: SeatApproval::Undecided,
            requested_departure: None,
            requested_label: None,
            admitted_by_endorsement: false,
            is_archive_node: false,
            is_designated_full_history_node: false,
            full_history_data_bytes: 0,
            disk_growth: None,
        }
    }

    /// Returns the host of each address.
    pub fn hosts(&self) -> impl Iterator<Item = String> {
        self.p2p_addresses
            .iter()
            .filter_map(|address| Some(parse_address(address)?.0))
    }

    /// Returns the full libp2p addresses, with `/p2p/…`.
    pub fn multiaddrs(&self) -> Vec<String> {
        let peer_id = self.public_key.peer_id();
        self.p2p_addresses
            .iter()
            .map(|address| format!("{address}/p2p/{peer_id}"))
            .collect()
    }
}

/// Returns the host and port of a libp2p address of the form `/<protocol>/<host>/tcp/<port>`.
/// Returns `None` for any other form, including one that ends in `/p2p/…`.
pub fn parse_address(address: &str) -> Option<(String, u16)> {
    let mut parts = address.strip_prefix('/')?.split('/');
    let protocol = parts.next()?;
    let host = parts.next()?;
    let transport = parts.next()?;
    let port = parts.next()?;
    if transport != "tcp" || parts.next().is_some() {
        return None;
    }

    let is_valid_host = match protocol {
        "ip4" => host.parse::<std::net::Ipv4Addr>().is_ok(),
        "ip6" => host.parse::<std::net::Ipv6Addr>().is_ok(),
        "dns" | "dns4" | "dns6" => is_dns_name(host),
        _ => false,
    };
    let port = port.parse().ok().filter(|port| *port > 0)?;
    is_valid_host.then(|| (host.to_owned(), port))
}

/// Returns whether `host` has the length and the characters of a DNS name.
fn is_dns_name(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    !host.is_empty() && host.len() <= 253 && host.bytes().all(is_allowed)
}

/// The stored part of a registered node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The registry's name for the node, such as `node7`.
    pub label: NodeId,
    /// Position in the order of all nodes. For the label `node<k>` it is k.
    #[serde(rename = "number")]
    pub node_number: u64,
    /// The key that identifies the node.
    pub public_key: PublicKey,
    /// The ID of the node's data directory.
    pub volume_id: VolumeId,
    /// How often the data directory has been started.
    pub incarnation: u64,
    /// The node's process that registered last.
    #[serde(rename = "process")]
    pub process_id: ProcessId,
    /// The request counter of the last registration that was stored.
    #[serde(rename = "counter")]
    pub last_registration_counter: u64,
    /// Whether the node asked to be the first validator in the genesis.
    #[serde(rename = "is_leader")]
    pub requested_first_genesis_seat: bool,
    /// Whether the node is an observer, which never becomes a validator.
    #[serde(rename = "observer")]
    pub is_observer: bool,
    /// libp2p addresses without `/p2p/…`.
    #[serde(rename = "addresses")]
    pub p2p_addresses: Vec<String>,
    /// URL of the node's read-only HTTP API.
    pub http_url: String,
    /// URL of the node's JSON-RPC API.
    pub rpc_url: String,
    /// Version of the node's program.
    #[serde(rename = "version")]
    pub software_version: String,
    /// The zone that the node reports.
    #[serde(default)]
    pub zone: Option<Zone>,
    /// The protocol versions and data formats that the node's program supports.
    #[serde(rename = "versions", default = "SupportedVersions::unannounced")]
    pub supported_versions: SupportedVersions,
    /// Time of the registration, in milliseconds since 1970.
    #[serde(rename = "registered_ms")]
    pub registered_at_ms: u64,
    /// The label of the key that superseded this one, if there is one.
    pub superseded_by: Option<NodeId>,
    /// Label of the runtime's instance that runs the node, as proved by that instance's token. It
    /// differs from the node's label after the data was wiped, because a new key gets a new label.
    #[serde(rename = "instance")]
    pub instance_label: Option<NodeId>,
    /// The operator's decision on whether the node may become a validator.
    #[serde(default, rename = "standing")]
    pub seat_approval: SeatApproval,
    /// Whether the node was admitted by an owner's endorsement rather than by a token.
    #[serde(
        rename = "needs_endorsement",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub admitted_by_endorsement: bool,
    /// Set when the operator drains or deletes the node.
    #[serde(rename = "leaving", default)]
    pub requested_departure: Option<DepartureKind>,
    /// The label that the node first asked for, if an earlier key already had it. That happens when
    /// a machine is rebuilt or a key is rotated. Having asked for a label confers no right.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_label: Option<NodeId>,
    /// Whether the node last reported that it is an archive node, with the state of every block.
    #[serde(rename = "archive", default)]
    pub is_archive_node: bool,
    /// Whether the node is designated to keep every block. Only the node's own report shows that it
    /// has promised to do so.
    #[serde(rename = "full_copy", default)]
    pub is_designated_full_history_node: bool,
    /// Approximate size of the node's data if it is a full copy, or 0 if that is unknown. It is
    /// needed to choose a successor while the node is down.
    #[serde(rename = "full_copy_bytes", default)]
    pub full_history_data_bytes: u64,
    /// The recent growth of the node's disk. It is stored because a registry that has just started
    /// has no measurements of its own.
    #[serde(rename = "growth", default)]
    pub disk_growth: Option<DiskGrowth>,
}

/// The two ways in which an operator takes a node out of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DepartureKind {
    /// The node is stopped, and its data is kept.
    Drain,
    /// The node is stopped. If a registry created it, its record and its data are deleted. The
    /// record of any other node stays as a tombstone, which keeps its approval and its incarnation.
    Delete,
}

/// The last replacement of a running validator whose votes did not reach the others. It is stored
/// to limit how often that is done, and to notice when the successor has the same problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnheardValidatorReplacement {
    #[serde(rename = "replaced")]
    pub replaced_validator_key: PublicKey,
    /// How often the replaced validator's data directory had been started by then.
    #[serde(rename = "incarnation")]
    pub replaced_node_incarnation: u64,
    /// Key of the node that took the seat.
    #[serde(rename = "successor")]
    pub successor_key: PublicKey,
    /// Time of the decision, in milliseconds since 1970.
    #[serde(rename = "at_ms")]
    pub decided_at_ms: u64,
}
