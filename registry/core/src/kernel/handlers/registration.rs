//! Registration: who is admitted, and under which label.
//!
//! | key | label | answer |
//! |---|---|---|
//! | barred | any | refused |
//! | known, but removed or no longer endorsed | any | needs a token or an endorsement again, and a free place, unless it is approved |
//! | known, same volume, incarnation not lower | any | welcome back, under its own label |
//! | known, other volume or lower incarnation | any | refused |
//! | known, while another process lives, or was started no less often | any | refused, signed |
//! | unknown, without a token | any | refused, unless an owner vouches for it or registration is open |
//! | unknown to this store, in a record | any | its label in the record |
//! | unknown | none requested | `node{max+1}` |
//! | unknown | free | as requested |
//! | unknown | of another key that is alive | refused |
//! | unknown | taken or reserved otherwise | `node{max+1}` |
//!
//! A token of an instance stands for the instance's label. When another key has that label and is not alive, the
//! instance's volume is new: the node becomes `node{max+1}`, and the old key is superseded.

use std::time::Duration;

use axolotl_common::{
    NodeId, PublicKey,
    registry_api::{NodeState, RegisterRequest, Role},
};

use crate::{
    MAX_ADDRESS_LEN, MAX_ADDRESSES, MAX_NODE_NUMBER, MAX_NODES_KNOWN, MAX_NUMBER_STEP,
    MAX_STRANGERS, MAX_VERSION_LEN, Now,
    kernel::{nodes::Node, observe::access, state::KernelState},
    types::{
        node::{NodeRecord, parse_address},
        refusal::{CallRefusal, LabelOrigin, RequestFieldFault},
        rights::{Grant, Standing},
    },
};

/// A process whose stream is open counts as alive for this long after its last heartbeat. Shorter than the
/// time for which a refused process waits, so that a restart is admitted.
const TAKEN_FOR_ALIVE: Duration = Duration::from_secs(10);

/// Most records of nodes that may not become validators, removed ones included. Those stay on record, so that they stay out,
/// and must leave room for validators.
const MAX_STRANGER_RECORDS: usize = MAX_NODES_KNOWN - MAX_STRANGERS;

/// A valid registration, ready to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    /// The node's new record.
    pub record: NodeRecord,
    /// The record of the key that this node supersedes.
    pub superseded: Option<NodeRecord>,
    /// How the label was chosen, for the answer.
    pub welcome: LabelOrigin,
    /// Whether something changed that other nodes should know.
    pub news: bool,
}

/// What is known about the caller besides the body of the request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// Key of the signer.
    pub key: PublicKey,
    /// Request counter.
    pub counter: u64,
    /// What the caller's token allows.
    pub grant: Option<Grant>,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

/// Judges a registration with a valid signature, of the only process that has the key, see
/// [`other_process`]; changes nothing.
///
/// # Errors
/// See [`CallRefusal`].
pub(crate) fn register(
    state: &KernelState,
    now: Now,
    caller: &Caller,
    request: &RegisterRequest,
) -> Result<Registered, CallRefusal> {
    check_request(request)?;
    let known = state.nodes.by_key(&caller.key);
    check_chain(state, request)?;
    if access::is_barred(state, &caller.key) {
        return Err(CallRefusal::Barred);
    }
    let is_known = known.map_or(state.membership.has_named(&caller.key), |node| {
        !state.has_lost_admission(&node.record)
    });
    let mut record = NodeRecord {
        label: NodeId::numbered(0),
        number: 0,
        public_key: caller.key,
        volume_id: request.volume_id,
        incarnation: request.incarnation,
        process: request.process,
        counter: caller.counter,
        is_leader: request.is_leader,
        observer: request.role == Role::Observer,
        addresses: request.addresses.clone(),
        http_url: request.http_url.clone(),
        rpc_url: request.rpc_url.clone(),
        version: request.version.clone(),
        zone: request.zone.clone(),
        versions: request.versions,
        registered_ms: caller.wall_ms,
        superseded_by: None,
        instance: None,
        standing: match caller.grant {
            Some(Grant::Validate) => Standing::Approved,
            _ => Standing::Undecided,
        },
        leaving: None,
        needs_endorsement: false,
        requested_label: known.and_then(|node| node.record.requested_label.clone()),
        archive: known.is_some_and(|node| node.record.archive),
        full_copy: known.is_some_and(|node| node.record.full_copy),
        full_copy_bytes: known.map_or(0, |node| node.record.full_copy_bytes),
        growth: known.and_then(|node| node.record.growth),
    };
    let is_endorsed = state.is_endorsed(&record.as_member());
    let is_admitted = is_known || caller.grant.is_some() || is_endorsed;
    record.needs_endorsement = caller.grant.is_none()
        && !state.rules.open_registration
        && (is_endorsed || known.is_some_and(|node| node.record.needs_endorsement));
    if !is_admitted && !state.rules.open_registration {
        return Err(CallRefusal::JoinToken);
    }
    let registered = match known {
        Some(node) => {
            let old = &node.record;
            if old.volume_id != request.volume_id {
                return Err(CallRefusal::OtherVolume);
            }
            if request.incarnation < old.incarnation {
                return Err(CallRefusal::Incarnation {
                    got: request.incarnation,
                    known: old.incarnation,
                });
            }
            record.label = old.label.clone();
            record.number = old.number;
            record.instance = instance_of(state, now, old, caller.grant.as_ref());
            if old.standing != Standing::Undecided {
                record.standing = old.standing;
            }
            // A node that was drained and is started again comes back. A restart before it has left cancels nothing.
            if request.incarnation == old.incarnation
                || state.membership.has_or_gets_seat(&caller.key)
            {
                record.leaving = old.leaving;
            }
            if state.has_lost_admission(old)
                && holds_place(state, &record)
                && !has_free_place(state)
            {
                return Err(CallRefusal::Full);
            }
            let wished = request.node_id.as_ref();
            let welcome = match wished.filter(|wished| **wished != old.label) {
                Some(wished) => LabelOrigin::BackAs {
                    label: old.label.clone(),
                    wished: wished.clone(),
                },
                None => LabelOrigin::Back,
            };
            let news = NodeRecord {
                counter: old.counter,
                registered_ms: old.registered_ms,
                ..record.clone()
            } != *old;
            Registered {
                record,
                superseded: None,
                welcome,
                news,
            }
        }
        None => admit(state, now, record, request, caller.grant.as_ref())?,
    };
    check_leader(state, &registered)?;
    Ok(registered)
}

/// Returns why a process must not act under its key, if another one has the key.
pub(crate) fn other_process(
    state: &KernelState,
    now: Now,
    key: &PublicKey,
    request: &RegisterRequest,
) -> Option<CallRefusal> {
    let node = state.nodes.by_key(key)?;
    let old = &node.record;
    if request.volume_id != old.volume_id || request.process == old.process {
        return None;
    }
    // Each start of a directory is counted before it registers.
    if request.incarnation <= old.incarnation {
        return Some(CallRefusal::OtherStart {
            label: old.label.clone(),
            got: request.incarnation,
            known: old.incarnation,
        });
    }
    // A process that ends closes its stream; a process whose machine is lost falls silent as well.
    let spoke = |at: Now| now.saturating_sub(at) < TAKEN_FOR_ALIVE;
    let lives = node.live.stream != 0 && node.live.beat.as_ref().is_some_and(|(at, _)| spoke(*at));
    lives.then(|| CallRefusal::RunsTwice {
        node: old.label.clone(),
    })
}

/// Whether the chain that the node knows is this registry's.
fn check_chain(state: &KernelState, request: &RegisterRequest) -> Result<(), CallRefusal> {
    let known = state.membership.chain().map(|chain| chain.document.hash());
    match (request.genesis_hash, known) {
        (Some(genesis), None) => Err(CallRefusal::StoreLost { genesis }),
        (Some(got), Some(known)) if got != known => Err(CallRefusal::OtherChain { got, known }),
        _ => Ok(()),
    }
}

/// Checks that only one node claims to be first in the genesis; once the genesis is formed, the claim is
/// ignored.
fn check_leader(state: &KernelState, registered: &Registered) -> Result<(), CallRefusal> {
    if state.membership.chain().is_some() || !registered.record.is_leader {
        return Ok(());
    }
    let out = registered.superseded.as_ref().map(|old| old.public_key);
    let other = state
        .nodes
        .all()
        .values()
        .map(|node| &node.record)
        .find(|other| {
            other.is_leader
                && state.may_validate(other)
                && other.superseded_by.is_none()
                && other.public_key != registered.record.public_key
                && Some(other.public_key) != out
        });
    match other {
        Some(other) => Err(CallRefusal::TwoLeaders {
            node: other.label.clone(),
        }),
        None => Ok(()),
    }
}

/// Returns the instance that runs a node on record, which registers with this grant.
fn instance_of(
    state: &KernelState,
    now: Now,
    old: &NodeRecord,
    grant: Option<&Grant>,
) -> Option<NodeId> {
    let Some(Grant::Instance(label)) = grant else {
        return old.instance.clone();
    };
    let holder = state.nodes.node_run_by(label).map(|node| &node.record);
    let is_taken = holder.is_some_and(|holder| {
        holder.public_key != old.public_key && lives(state, now, &holder.label)
    });
    match is_taken {
        true => old.instance.clone(),
        false => Some(label.clone()),
    }
}

/// Whether a node counts towards [`MAX_STRANGERS`].
fn holds_place(state: &KernelState, record: &NodeRecord) -> bool {
    !state.may_validate(record) && !state.has_lost_admission(record)
}

/// Whether one more node that may not become a validator can be admitted.
fn has_free_place(state: &KernelState) -> bool {
    let nodes = state.nodes.all().values();
    nodes
        .filter(|node| holds_place(state, &node.record))
        .count()
        < MAX_STRANGERS
}

/// Finds the label of a new key.
fn admit(
    state: &KernelState,
    now: Now,
    mut record: NodeRecord,
    request: &RegisterRequest,
    grant: Option<&Grant>,
) -> Result<Registered, CallRefusal> {
    let strangers = state.nodes.all().values().map(|node| &node.record);
    let strangers = strangers.filter(|record| !state.may_validate(record));
    let is_full = state.nodes.all().len() >= MAX_NODES_KNOWN;
    let is_stranger = match grant {
        Some(Grant::Instance(label)) => !state.fleet.managed().contains_key(label),
        Some(Grant::Validate) => false,
        Some(Grant::Connect) | None => !state.may_validate(&record),
    };
    let has_room = strangers.count() < MAX_STRANGER_RECORDS && has_free_place(state);
    if is_full || (is_stranger && !has_room) {
        return Err(CallRefusal::Full);
    }
    let volume = |node: &&Node| node.record.volume_id == request.volume_id;
    if let Some(node) = state.nodes.all().values().find(volume) {
        let node = node.record.label.clone();
        return Err(CallRefusal::VolumeTaken { node });
    }
    // A store that is older than the chain does not know the node, but the validators know it by this label.
    let chain = state.membership.chain();
    let named = chain.and_then(|chain| chain.label_of(&record.public_key, record.volume_id));
    let named = named.filter(|label| !state.nodes.all().contains_key(*label));
    let next = state.max_number() + 1;
    let assigned = named.cloned().unwrap_or_else(|| NodeId::numbered(next));
    let mut superseded = None;
    let (label, welcome) = if let Some(Grant::Instance(instance)) = grant {
        record.instance = Some(instance.clone());
        let holder = state.nodes.node_run_by(instance).map(|node| &node.record);
        if let Some(holder) = holder {
            if lives(state, now, &holder.label) {
                let node = holder.label.clone();
                return Err(CallRefusal::LabelTaken { node });
            }
            superseded = Some(NodeRecord {
                superseded_by: Some(assigned.clone()),
                ..holder.clone()
            });
        }
        match state.nodes.all().contains_key(instance) {
            true => {
                let (label, wished) = (assigned.clone(), instance.clone());
                (assigned, LabelOrigin::NewDirectory { label, wished })
            }
            false => {
                let label = named.unwrap_or(instance).clone();
                (label.clone(), LabelOrigin::AsWished { label })
            }
        }
    } else if let Some(label) = named {
        (label.clone(), LabelOrigin::Back)
    } else {
        match &request.node_id {
            None => {
                let label = assigned.clone();
                (assigned, LabelOrigin::Assigned { label })
            }
            Some(wished) if is_living_label(state, now, wished) => {
                let node = wished.clone();
                return Err(CallRefusal::LabelTaken { node });
            }
            Some(wished) if is_reserved(state, wished) => {
                record.requested_label = state
                    .nodes
                    .all()
                    .contains_key(wished)
                    .then(|| wished.clone());
                let (label, wished) = (assigned.clone(), wished.clone());
                (assigned, LabelOrigin::NumberTaken { label, wished })
            }
            Some(wished) => {
                let label = wished.clone();
                (wished.clone(), LabelOrigin::AsWished { label })
            }
        }
    };
    record.number = label.number().unwrap_or(next);
    record.label = label;
    if record.number > MAX_NODE_NUMBER {
        return Err(CallRefusal::Invalid {
            field: "node_id",
            fault: RequestFieldFault::TooLarge {
                max: MAX_NODE_NUMBER,
            },
        });
    }
    Ok(Registered {
        record,
        superseded,
        welcome,
        news: true,
    })
}

fn is_living_label(state: &KernelState, now: Now, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    node.is_some_and(|node| node.record.superseded_by.is_none()) && lives(state, now, label)
}

/// Whether a label is not to be had by a request: another key or an instance has it or its number, or the
/// number is far above all others.
fn is_reserved(state: &KernelState, label: &NodeId) -> bool {
    let is_taken =
        state.nodes.all().contains_key(label) || state.fleet.managed().contains_key(label);
    let next = state.max_number() + 1;
    let numbered = |number: u64| {
        let mut nodes = state.nodes.all().values();
        number >= next + MAX_NUMBER_STEP || nodes.any(|node| node.record.number == number)
    };
    is_taken || label.number().is_some_and(numbered)
}

/// Whether a node reports, or its peers reach it.
fn lives(state: &KernelState, now: Now, label: &NodeId) -> bool {
    state.verdicts(now).get(label).is_some_and(|verdict| {
        // The node has not reported since the registry's own start: it may be alive, unless this registry
        // runs it, for then the caller is what runs now.
        let perhaps = state.nodes.all().get(label).is_some_and(|node| {
            node.live.heard.is_some() || state.fleet.managed_of(&node.record).is_none()
        });
        match verdict.state {
            NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable => true,
            NodeState::Starting => perhaps,
            _ => false,
        }
    })
}

fn check_request(request: &RegisterRequest) -> Result<(), CallRefusal> {
    let invalid = |field, fault| Err(CallRefusal::Invalid { field, fault });
    if !matches!(request.role, Role::Validator | Role::Observer) {
        return invalid("role", RequestFieldFault::Role);
    }
    if request.role == Role::Observer && request.is_leader {
        return invalid("is_leader", RequestFieldFault::ObserverLeads);
    }
    if request.incarnation == 0 {
        return invalid("incarnation", RequestFieldFault::Zero);
    }
    if request.addresses.is_empty() || request.addresses.len() > MAX_ADDRESSES {
        let (min, max) = (1, MAX_ADDRESSES);
        return invalid("addresses", RequestFieldFault::Count { min, max });
    }
    for address in &request.addresses {
        if address.len() > MAX_ADDRESS_LEN || parse_address(address).is_none() {
            let address = address.clone();
            return invalid("addresses", RequestFieldFault::Address { address });
        }
    }
    for (field, url) in [
        ("http_url", &request.http_url),
        ("rpc_url", &request.rpc_url),
    ] {
        let schemes = ["http://", "https://"];
        let rest = schemes.iter().find_map(|scheme| url.strip_prefix(scheme));
        let fits = rest.is_some_and(|rest| {
            !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_graphic() && b != b'"')
        });
        if !fits || url.len() > MAX_ADDRESS_LEN {
            return invalid(field, RequestFieldFault::Url);
        }
    }
    let version = &request.version;
    if version.len() > MAX_VERSION_LEN || !version.bytes().all(|b| (32..127).contains(&b)) {
        let max = MAX_VERSION_LEN;
        return invalid("version", RequestFieldFault::Characters { max });
    }
    let (from, to) = (request.versions.protocol_from, request.versions.protocol_to);
    if from > to {
        let max = to.into();
        return invalid(
            "versions.protocol_from",
            RequestFieldFault::TooLarge { max },
        );
    }
    Ok(())
}
