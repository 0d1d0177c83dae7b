//! Decides whether a registering node is admitted, and under which label.
//!
//! A *stranger* is a node that may not become a validator. Anybody with the join token can run
//! strangers, so their number is limited.
//!
//! | key | label | answer |
//! |---|---|---|
//! | barred | any | refused |
//! | of a release that is too old, and never had a seat | any | refused |
//! | known, but removed or no longer endorsed | any | needs a token or an endorsement again, and room for a stranger, unless it is approved |
//! | known, same volume, incarnation not lower | any | admitted under its own label |
//! | known, other volume or lower incarnation | any | refused |
//! | known, but another process with it is alive, or has an incarnation that is not lower | any | refused, with a signed proof |
//! | unknown, without a token | any | refused, unless an owner has endorsed it or registration is open |
//! | unknown to this store, but in an epoch record | any | its label in that record, if that is free |
//! | unknown | none requested | `node{max+1}` |
//! | unknown | free | as requested |
//! | unknown | of another key that is alive | refused |
//! | unknown | taken or reserved otherwise | `node{max+1}` |
//!
//! A node with the token of a managed instance gets the instance's label. If another key has that
//! label and is not alive, the instance has a new volume: the node becomes `node{max+1}`, and the
//! old key is superseded.
//!
//! Afterwards [`super::labels`] takes back any label that an epoch record gives to another key.

use std::time::Duration;

use axolotl_common::{
    NodeId, OldestRelease, PublicKey,
    registry_api::{NodeState, RegisterRequest, Role},
    sim_assert,
};

use crate::{
    MAX_ADDRESS_LEN, MAX_ADDRESSES, MAX_INELIGIBLE_NODES, MAX_NODE_NUMBER, MAX_NODE_NUMBER_JUMP,
    MAX_NODES_KNOWN, MAX_VERSION_LEN, Now,
    kernel::{nodes::Node, observe::access, state::KernelState},
    types::{
        node::{NodeRecord, parse_address},
        refusal::{CallRefusal, NodeLabelAssignment, RequestFieldFault},
        rights::{AdmissionTokenRights, SeatApproval},
    },
};

/// How long after its last heartbeat a process with an open control stream counts as alive. A
/// refused process keeps trying for longer than this, so a node that has restarted is admitted.
const PROCESS_ALIVE_TTL: Duration = Duration::from_secs(10);

/// Limit on the records of strangers, including removed ones until they expire. Such records must
/// leave room for validators.
const MAX_STRANGER_RECORDS: usize = MAX_NODES_KNOWN - MAX_INELIGIBLE_NODES;

/// An accepted registration, ready to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AcceptedRegistration {
    /// The node's new record.
    pub record: NodeRecord,
    /// The updated record of the key that this node supersedes.
    pub superseded_node: Option<NodeRecord>,
    /// How the label was chosen, for the answer.
    pub label_assignment: NodeLabelAssignment,
    /// Whether the record is new or has changed, so that it must be stored and sent to other nodes.
    pub has_record_changed: bool,
}

/// What is known about a registering node besides the body of its request.
#[derive(Clone, Debug)]
pub(crate) struct RegistrationCaller {
    /// The key that signed the request.
    pub key: PublicKey,
    pub request_counter: u64,
    /// What the caller's token allows.
    pub token_rights: Option<AdmissionTokenRights>,
    /// The time of the request, in milliseconds since 1970.
    pub requested_at_wall_ms: u64,
}

/// Decides on a registration, without changing the state.
///
/// The request's signature must be valid, and [`conflict_with_other_process`] must have found no
/// other process with the same key.
///
/// # Errors
/// See [`CallRefusal`].
pub(crate) fn register(
    state: &KernelState,
    now: Now,
    caller: &RegistrationCaller,
    request: &RegisterRequest,
) -> Result<AcceptedRegistration, CallRefusal> {
    check_request(request)?;
    check_chain(state, request)?;
    if access::is_barred(state, &caller.key) {
        return Err(CallRefusal::Barred);
    }
    check_release(state, &caller.key, request)?;

    let old_record = state.nodes.by_key(&caller.key).map(|node| &node.record);
    let mut record = unlabelled_record(caller, request, old_record);
    let grant = caller.token_rights.as_ref();

    // Unless registration is open, a node needs an earlier admission, a token, or the endorsement
    // of an owner of seats.
    let is_still_admitted = match old_record {
        Some(old) => !state.has_lost_admission(old),
        None => state.membership.has_named_since_restart(&caller.key),
    };
    let is_endorsed = state.is_endorsed(&record.as_member());
    let has_token_or_needs_none = grant.is_some() || state.rules.is_registration_open;
    if !is_still_admitted && !is_endorsed && !has_token_or_needs_none {
        return Err(CallRefusal::JoinToken);
    }

    // Remember if only an endorsement admitted the node, so that it loses access when the
    // endorsement is revoked.
    let needed_endorsement = old_record.is_some_and(|old| old.admitted_by_endorsement);
    record.admitted_by_endorsement =
        !has_token_or_needs_none && (is_endorsed || needed_endorsement);

    let registration = match old_record {
        Some(old) => admit_known_key(state, now, record, old, request, grant)?,
        None => admit_new_key(state, now, record, request, grant)?,
    };
    check_single_leader(state, &registration)?;
    Ok(registration)
}

/// Builds a node's record from its request. The label and the number are placeholders.
fn unlabelled_record(
    caller: &RegistrationCaller,
    request: &RegisterRequest,
    old_record: Option<&NodeRecord>,
) -> NodeRecord {
    NodeRecord {
        label: NodeId::numbered(0),
        node_number: 0,
        public_key: caller.key,
        volume_id: request.volume_id,
        incarnation: request.node_start_count,
        process_id: request.random_run_id,
        last_registration_counter: caller.request_counter,
        requested_first_genesis_seat: request.wants_first_genesis_seat,
        is_observer: request.role == Role::Observer,
        p2p_addresses: request.p2p_addresses.clone(),
        http_url: request.http_url.clone(),
        rpc_url: request.rpc_url.clone(),
        software_version: request.software_version.clone(),
        zone: request.zone.clone(),
        supported_versions: request.supported_versions,
        registered_at_ms: caller.requested_at_wall_ms,
        superseded_by: None,
        instance_label: None,
        seat_approval: match caller.token_rights {
            Some(AdmissionTokenRights::Validate) => SeatApproval::Approved,
            _ => SeatApproval::Undecided,
        },
        requested_departure: None,
        admitted_by_endorsement: false,
        requested_label: old_record.and_then(|old| old.requested_label.clone()),
        is_archive_node: old_record.is_some_and(|old| old.is_archive_node),
        is_designated_full_history_node: old_record
            .is_some_and(|old| old.is_designated_full_history_node),
        full_history_data_bytes: old_record.map_or(0, |old| old.full_history_data_bytes),
        disk_growth: old_record.and_then(|old| old.disk_growth),
    }
}

/// Completes the registration of a key that has an `old` record. The node keeps its label.
fn admit_known_key(
    state: &KernelState,
    now: Now,
    mut record: NodeRecord,
    old: &NodeRecord,
    request: &RegisterRequest,
    grant: Option<&AdmissionTokenRights>,
) -> Result<AcceptedRegistration, CallRefusal> {
    // Another volume, or an older copy of the same one, would lack votes that the key has cast.
    if old.volume_id != request.volume_id {
        return Err(CallRefusal::OtherVolume);
    }
    if request.node_start_count < old.incarnation {
        return Err(CallRefusal::Incarnation {
            received_incarnation: request.node_start_count,
            registered_incarnation: old.incarnation,
        });
    }

    record.label = old.label.clone();
    record.node_number = old.node_number;
    record.instance_label = instance_of_known_key(state, now, old, grant);
    if old.seat_approval != SeatApproval::Undecided {
        record.seat_approval = old.seat_approval;
    }

    // `leaving` marks a node that the operator is taking out of service. Starting the node again
    // clears the mark, but only once it has lost its seat. Until then the departure is still in
    // progress, and a restart does not cancel it.
    let is_same_incarnation = request.node_start_count == old.incarnation;
    if is_same_incarnation || state.membership.has_or_gets_seat(&record.public_key) {
        record.requested_departure = old.requested_departure;
    }

    // The number of strangers (admitted nodes that may not validate) is limited. A node that had
    // lost its admission was not counted, so check the limit again when it returns.
    let returns_as_stranger = state.has_lost_admission(old) && is_admitted_stranger(state, &record);
    if returns_as_stranger && !has_room_for_stranger(state, now) {
        return Err(CallRefusal::Full);
    }

    let label_origin = match &request.requested_node_id {
        Some(requested) if *requested != old.label => {
            NodeLabelAssignment::UnchangedDespiteRequest {
                label: old.label.clone(),
                requested: requested.clone(),
            }
        }
        _ => NodeLabelAssignment::Unchanged,
    };

    // Ignore the counter and the time when deciding whether the record has changed. They differ in
    // every registration, and are not worth a write to the store.
    let comparable_record = NodeRecord {
        last_registration_counter: old.last_registration_counter,
        registered_at_ms: old.registered_at_ms,
        ..record.clone()
    };
    Ok(AcceptedRegistration {
        record,
        superseded_node: None,
        label_assignment: label_origin,
        has_record_changed: comparable_record != *old,
    })
}

/// Returns why a registering process must be refused, if another process has the same key.
pub(crate) fn conflict_with_other_process(
    state: &KernelState,
    now: Now,
    key: &PublicKey,
    request: &RegisterRequest,
) -> Option<CallRefusal> {
    let node = state.nodes.by_key(key)?;
    let old = &node.record;

    // The same process is no conflict. A request from another volume is refused later, with a more
    // specific reason.
    if request.volume_id != old.volume_id || request.random_run_id == old.process_id {
        return None;
    }

    // A node increments its incarnation, a count of starts in its data directory, before it
    // registers. A new process without a higher incarnation therefore runs on a copy of the data
    // directory.
    if request.node_start_count <= old.incarnation {
        return Some(CallRefusal::OtherStart {
            label: old.label.clone(),
            received_incarnation: request.node_start_count,
            registered_incarnation: old.incarnation,
        });
    }

    // An open stream alone does not show that the earlier process is alive. A process that exits
    // closes its stream, but the stream of a lost machine stays open, and only the heartbeats stop.
    let has_open_stream = node.volatile.control_stream_number != 0;
    let has_recent_heartbeat = node
        .volatile
        .last_heartbeat
        .as_ref()
        .is_some_and(|(received_at, _)| now.saturating_sub(*received_at) < PROCESS_ALIVE_TTL);
    (has_open_stream && has_recent_heartbeat).then(|| CallRefusal::RunsTwice {
        node: old.label.clone(),
    })
}

/// Checks that the node's chain, if it has one, is this registry's chain.
fn check_chain(state: &KernelState, request: &RegisterRequest) -> Result<(), CallRefusal> {
    let own_genesis = state
        .membership
        .chain()
        .map(|chain| chain.genesis_document.hash());
    match (request.genesis_hash, own_genesis) {
        (Some(genesis), None) => Err(CallRefusal::StoreLost { genesis }),
        (Some(got), Some(known)) if got != known => Err(CallRefusal::OtherChain {
            reported_genesis_hash: got,
            own_genesis_hash: known,
        }),
        _ => Ok(()),
    }
}

/// Checks that the node's release is not too old, unless its key has or had a seat. A refused
/// validator gets no proofs and no order to hold, and so may vote from a reverted disk.
fn check_release(
    state: &KernelState,
    key: &PublicKey,
    request: &RegisterRequest,
) -> Result<(), CallRefusal> {
    if request.supported_versions.is_too_old() && !state.membership.has_or_had_seat(key) {
        return Err(CallRefusal::ReleaseTooOld {
            release: request.software_version.clone(),
            oldest_supported: OldestRelease::OLDEST_SUPPORTED,
        });
    }
    Ok(())
}

/// Checks that only one node asks to be the first validator of the genesis. Once the genesis is
/// formed, that request is ignored.
fn check_single_leader(
    state: &KernelState,
    registration: &AcceptedRegistration,
) -> Result<(), CallRefusal> {
    if state.membership.chain().is_some() || !registration.record.requested_first_genesis_seat {
        return Ok(());
    }

    let superseded_key = registration
        .superseded_node
        .as_ref()
        .map(|old| old.public_key);
    let mut records = state.nodes.all().values().map(|node| &node.record);
    let other_leader = records.find(|other| {
        other.requested_first_genesis_seat
            && state.may_validate(other)
            && other.superseded_by.is_none()
            && other.public_key != registration.record.public_key
            && Some(other.public_key) != superseded_key
    });

    match other_leader {
        Some(other) => Err(CallRefusal::TwoLeaders {
            node: other.label.clone(),
        }),
        None => Ok(()),
    }
}

/// Returns the instance that runs a node which registers again. That is the instance of the node's
/// token, unless another living key runs there. Otherwise the node keeps the instance on record.
fn instance_of_known_key(
    state: &KernelState,
    now: Now,
    old: &NodeRecord,
    grant: Option<&AdmissionTokenRights>,
) -> Option<NodeId> {
    let Some(AdmissionTokenRights::Instance(instance)) = grant else {
        return old.instance_label.clone();
    };

    let runs_other_living_key = state.nodes.node_run_by(instance).is_some_and(|node| {
        node.record.public_key != old.public_key && may_be_alive(state, now, &node.record.label)
    });
    if runs_other_living_key {
        old.instance_label.clone()
    } else {
        Some(instance.clone())
    }
}

/// Returns whether a node counts towards [`MAX_INELIGIBLE_NODES`].
fn is_admitted_stranger(state: &KernelState, record: &NodeRecord) -> bool {
    !state.may_validate(record) && !state.has_lost_admission(record)
}

/// Returns whether fewer than [`MAX_INELIGIBLE_NODES`] strangers are admitted. A silent one counts
/// until it expires, because it can resume its heartbeats without registering.
fn has_room_for_stranger(state: &KernelState, now: Now) -> bool {
    // A revoked node never expires, so it counts only while it runs.
    let is_revoked_and_stopped = |node: &Node| {
        node.record.seat_approval == SeatApproval::Revoked
            && state.stopped_since(node, now).is_some()
    };

    let nodes = state.nodes.all().values();
    let admitted_strangers = nodes
        .filter(|node| is_admitted_stranger(state, &node.record) && !is_revoked_and_stopped(node));
    admitted_strangers.count() < MAX_INELIGIBLE_NODES
}

/// Checks that the limits on nodes and on strangers allow one more record.
fn check_room_for_new_key(
    state: &KernelState,
    now: Now,
    record: &NodeRecord,
    grant: Option<&AdmissionTokenRights>,
) -> Result<(), CallRefusal> {
    // Records that keep a key out never expire, so they must not count towards any limit.
    let counted_nodes = || {
        let nodes = state.nodes.all().values();
        nodes.filter(|node| !access::is_kept_out_by_record(state, &node.record))
    };

    let running_nodes = counted_nodes().filter(|node| state.stopped_since(node, now).is_none());
    let is_table_full = running_nodes.count() >= MAX_NODES_KNOWN;
    let is_stranger = match grant {
        Some(AdmissionTokenRights::Instance(label)) => {
            !state.managed_nodes.managed().contains_key(label)
        }
        Some(AdmissionTokenRights::Validate) => false,
        Some(AdmissionTokenRights::Connect) | None => !state.may_validate(record),
    };

    let stranger_records = counted_nodes()
        .filter(|node| !state.may_validate(&node.record))
        .count();
    let accepts_strangers =
        stranger_records < MAX_STRANGER_RECORDS && has_room_for_stranger(state, now);

    if is_table_full || (is_stranger && !accepts_strangers) {
        return Err(CallRefusal::Full);
    }
    Ok(())
}

/// Completes the registration of a key that has no record yet, and chooses its label.
fn admit_new_key(
    state: &KernelState,
    now: Now,
    mut record: NodeRecord,
    request: &RegisterRequest,
    grant: Option<&AdmissionTokenRights>,
) -> Result<AcceptedRegistration, CallRefusal> {
    sim_assert!(
        state.nodes.by_key(&record.public_key).is_none(),
        "a key that gets a label has none yet"
    );

    check_room_for_new_key(state, now, &record, grant)?;
    let nodes = state.nodes.all();
    if let Some(node) = nodes
        .values()
        .find(|node| node.record.volume_id == request.volume_id)
    {
        let node = node.record.label.clone();
        return Err(CallRefusal::VolumeTaken { node });
    }

    // If the store is older than the chain, an epoch record may name a key that never registered
    // here. Keep the label from that record, because the validators know the node by it.
    let label_in_chain = state
        .membership
        .chain()
        .filter(|chain| chain.has_named(&record.public_key))
        .and_then(|chain| chain.label_of(&record.public_key, record.volume_id))
        .filter(|label| !nodes.contains_key(*label));
    let next_number = state.next_node_number();
    let free_label = label_in_chain
        .cloned()
        .unwrap_or_else(|| NodeId::numbered(next_number));

    // The label is chosen from the first source that applies: the token that the registry gave to
    // an instance, an epoch record, or the node's request.
    let mut superseded = None;
    let (label, label_origin) = if let Some(AdmissionTokenRights::Instance(instance)) = grant {
        record.instance_label = Some(instance.clone());
        superseded = supersede_previous_key(state, now, instance, &free_label)?;

        if nodes.contains_key(instance) {
            let origin = NodeLabelAssignment::NewDirectory {
                label: free_label.clone(),
                requested: instance.clone(),
            };
            (free_label, origin)
        } else {
            let label = label_in_chain.unwrap_or(instance).clone();
            (label.clone(), NodeLabelAssignment::AsRequested { label })
        }
    } else if let Some(label) = label_in_chain {
        (label.clone(), NodeLabelAssignment::Unchanged)
    } else {
        label_for_request(
            state,
            now,
            &mut record,
            request.requested_node_id.as_ref(),
            free_label,
        )?
    };

    record.node_number = label.number().unwrap_or(next_number);
    record.label = label;
    if record.node_number > MAX_NODE_NUMBER {
        return Err(CallRefusal::Invalid {
            field: "node_id",
            fault: RequestFieldFault::TooLarge {
                max: MAX_NODE_NUMBER,
            },
        });
    }

    Ok(AcceptedRegistration {
        record,
        superseded_node: superseded,
        label_assignment: label_origin,
        has_record_changed: true,
    })
}

/// Returns the record of the key that an instance ran so far, marked as superseded by `successor`.
///
/// # Errors
/// When that key may still be alive.
fn supersede_previous_key(
    state: &KernelState,
    now: Now,
    instance: &NodeId,
    successor: &NodeId,
) -> Result<Option<NodeRecord>, CallRefusal> {
    let Some(previous) = state.nodes.node_run_by(instance) else {
        return Ok(None);
    };
    if may_be_alive(state, now, &previous.record.label) {
        let node = previous.record.label.clone();
        return Err(CallRefusal::LabelTaken { node });
    }

    Ok(Some(NodeRecord {
        superseded_by: Some(successor.clone()),
        ..previous.record.clone()
    }))
}

/// Chooses between the label that a new key has `requested` and `free_label`. If an earlier key has
/// the requested label, notes that label in `record`.
///
/// # Errors
/// When a living node has the requested label.
fn label_for_request(
    state: &KernelState,
    now: Now,
    record: &mut NodeRecord,
    requested: Option<&NodeId>,
    free_label: NodeId,
) -> Result<(NodeId, NodeLabelAssignment), CallRefusal> {
    let Some(requested) = requested else {
        return Ok((
            free_label.clone(),
            NodeLabelAssignment::Assigned { label: free_label },
        ));
    };
    if is_label_of_living_node(state, now, requested) {
        let node = requested.clone();
        return Err(CallRefusal::LabelTaken { node });
    }
    if !is_label_reserved(state, requested) {
        let label = requested.clone();
        return Ok((label.clone(), NodeLabelAssignment::AsRequested { label }));
    }

    let belongs_to_earlier_key = state.nodes.all().contains_key(requested);
    record.requested_label = belongs_to_earlier_key.then(|| requested.clone());
    let origin = NodeLabelAssignment::NumberTaken {
        label: free_label.clone(),
        requested: requested.clone(),
    };
    Ok((free_label, origin))
}

fn is_label_of_living_node(state: &KernelState, now: Now, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    node.is_some_and(|node| node.record.superseded_by.is_none()) && may_be_alive(state, now, label)
}

/// Returns whether a new key cannot have a label by requesting it: another key or an instance has
/// the label, another key has its number, or that number is far above all others.
fn is_label_reserved(state: &KernelState, label: &NodeId) -> bool {
    let is_on_record =
        state.nodes.all().contains_key(label) || state.managed_nodes.managed().contains_key(label);
    if is_on_record {
        return true;
    }
    let Some(number) = label.number() else {
        return false;
    };

    // Numbers are never reused, so requests for high numbers could exhaust them. Strangers do not
    // raise the limit, because their records expire and they could go on for ever.
    let records = state.nodes.all().values().map(|node| &node.record);
    let highest_trusted = records
        .filter(|record| state.is_trusted(record))
        .map(|record| record.node_number)
        .fold(state.managed_nodes.highest_reserved_number(), u64::max);
    let is_too_high = number
        > state
            .next_node_number()
            .max(highest_trusted + MAX_NODE_NUMBER_JUMP);
    is_too_high
        || state
            .nodes
            .all()
            .values()
            .any(|node| node.record.node_number == number)
}

/// Returns whether a node reports, is reached by its peers, or has had no time to report yet.
fn may_be_alive(state: &KernelState, now: Now, label: &NodeId) -> bool {
    let node_state = state
        .liveness_verdicts(now)
        .get(label)
        .map(|verdict| verdict.state);
    match node_state {
        Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable) => true,
        // A starting node may be alive, even if it has not called since the registry started. The
        // exception is a node that the registry runs and that has not called: its instance now runs
        // the process that is registering, so the old node is gone.
        Some(NodeState::Starting) => state.nodes.all().get(label).is_some_and(|node| {
            node.volatile.last_seen_at.is_some()
                || state.managed_nodes.managed_of(&node.record).is_none()
        }),
        _ => false,
    }
}

/// Checks the form and the size of the request's fields.
fn check_request(request: &RegisterRequest) -> Result<(), CallRefusal> {
    let invalid = |field, fault| Err(CallRefusal::Invalid { field, fault });

    if !matches!(request.role, Role::Validator | Role::Observer) {
        return invalid("role", RequestFieldFault::Role);
    }
    if request.role == Role::Observer && request.wants_first_genesis_seat {
        return invalid("is_leader", RequestFieldFault::ObserverLeads);
    }
    if request.node_start_count == 0 {
        return invalid("incarnation", RequestFieldFault::Zero);
    }

    if request.p2p_addresses.is_empty() || request.p2p_addresses.len() > MAX_ADDRESSES {
        let fault = RequestFieldFault::Count {
            min: 1,
            max: MAX_ADDRESSES,
        };
        return invalid("addresses", fault);
    }
    for address in &request.p2p_addresses {
        if address.len() > MAX_ADDRESS_LEN || parse_address(address).is_none() {
            let address = address.clone();
            return invalid("addresses", RequestFieldFault::Address { address });
        }
    }
    if !is_valid_url(&request.http_url) {
        return invalid("http_url", RequestFieldFault::Url);
    }
    if !is_valid_url(&request.rpc_url) {
        return invalid("rpc_url", RequestFieldFault::Url);
    }

    let is_printable_ascii = |byte: u8| (32..127).contains(&byte);
    let version = &request.software_version;
    if version.len() > MAX_VERSION_LEN || !version.bytes().all(is_printable_ascii) {
        let max = MAX_VERSION_LEN;
        return invalid(
            "version",
            RequestFieldFault::Characters {
                max_characters: max,
            },
        );
    }
    if request.supported_versions.oldest_protocol > request.supported_versions.newest_protocol {
        let max = request.supported_versions.newest_protocol.into();
        return invalid(
            "versions.protocol_from",
            RequestFieldFault::TooLarge { max },
        );
    }
    Ok(())
}

/// Returns whether a URL is an HTTP or HTTPS one, is short enough, and consists of visible ASCII
/// characters other than the double quote.
fn is_valid_url(url: &str) -> bool {
    let schemes = ["http://", "https://"];
    let Some(after_scheme) = schemes.iter().find_map(|scheme| url.strip_prefix(scheme)) else {
        return false;
    };

    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
    !after_scheme.is_empty() && after_scheme.bytes().all(is_allowed) && url.len() <= MAX_ADDRESS_LEN
}
