//! Refusals of calls, and the choice of a node's label.

use std::fmt;

use axolotl_common::{
    ChainId, Fork, Hash, Height, NodeId, forks::ForkChangeFault, tokens::TokenId,
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::{MAX_NODES_KNOWN, forming::names, rights::MAX_TOKENS};

/// Why a node's call is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Refusal {
    /// A value is invalid.
    #[error("{field}: {fault}")]
    Invalid {
        /// Name of the field.
        field: &'static str,
        /// Fault of the value.
        fault: FieldFault,
    },
    /// The key is new and came without a token that admits it.
    #[error(
        "this key is not known here, and its token is missing, wrong, used, expired or revoked; nodes read \
         it from JOIN_TOKEN_FILE, and `axolotl-registry tokens list` shows those that are valid"
    )]
    JoinToken,
    /// The node is a validator, or is about to become one.
    #[error("{node} is a validator; drain it first")]
    HasSeat {
        /// Label of the node.
        node: NodeId,
    },
    /// No token has this id.
    #[error("there is no token {id}; `axolotl-registry tokens list` shows all")]
    NoSuchToken {
        /// The id.
        id: TokenId,
    },
    /// Too many tokens for validators are valid.
    #[error("{MAX_TOKENS} tokens for validators are valid; revoke one first")]
    TooManyTokens,
    /// The key is new, and the call is not a registration.
    #[error("this key is not known here; register first")]
    UnknownKey,
    /// The call is made in another node's name.
    #[error("the signing key may not speak for {claimed}{}", known_as_text(.known_as))]
    NotYours {
        /// The label in the call.
        claimed: NodeId,
        /// The label of the key.
        known_as: Option<NodeId>,
    },
    /// The call was seen before, or a newer one has arrived.
    #[error("{what} {got} is not above {last}, the last one")]
    Replay {
        /// Name of the number.
        what: &'static str,
        /// Value in the call.
        got: u64,
        /// Last value.
        last: u64,
    },
    /// Another incarnation than the registered one.
    #[error(
        "incarnation {got} is not {known}, the one that is registered; a lower one means that \
         the data directory was rolled back, a higher one must register first"
    )]
    Incarnation {
        /// Value in the call.
        got: u64,
        /// Value on record.
        known: u64,
    },
    /// Another process of the key was started as often, or more often.
    #[error(
        "{label} runs, or ran, as another process, which is at start {known} of its data directory; this one \
         is at start {got}, so its directory was rolled back or is a copy: of two, stop one and wipe its \
         directory"
    )]
    OtherStart {
        /// The key's label.
        label: NodeId,
        /// Value in the call.
        got: u64,
        /// Value on record.
        known: u64,
    },
    /// The key moved to another data directory.
    #[error("this key belongs to another volume; a new data directory needs a new key")]
    OtherVolume,
    /// The volume is that of another node.
    #[error("this volume is {node}'s; a copied data directory must not run twice")]
    VolumeTaken {
        /// The other node.
        node: NodeId,
    },
    /// The label belongs to a living node.
    #[error("{node} is another key, and it is alive; choose another NODE_ID, or none")]
    LabelTaken {
        /// The label.
        node: NodeId,
    },
    /// Two nodes want to lead the genesis.
    #[error("{node} claims to be the leader already; set IS_LEADER on one node only")]
    TwoLeaders {
        /// The node that claimed it first.
        node: NodeId,
    },
    /// A genesis was shown although this store has none.
    #[error(
        "a chain with genesis {genesis} exists, but the store of this registry is empty: restore the \
         store, or adopt (axolotl-registry adopt); no second genesis will be formed"
    )]
    StoreLost {
        /// Hash of that genesis.
        genesis: Hash,
    },
    /// The node follows another chain.
    #[error("genesis {got} is not {known}, the genesis of this registry's chain")]
    OtherChain {
        /// Genesis hash that the node showed.
        got: Hash,
        /// Genesis hash of this chain.
        known: Hash,
    },
    /// Too many nodes are on record.
    #[error(
        "too many nodes are on record ({MAX_NODES_KNOWN} at most, and fewer that may not become validators); \
         `DELETE /nodes/<label>` removes one"
    )]
    Full,
    /// The desired number is out of range.
    #[error("target_nodes {target} is outside of MIN_NODES {min} to MAX_NODES {max}")]
    Limits {
        /// Number in the request.
        target: usize,
        /// Lower bound.
        min: usize,
        /// Upper bound.
        max: usize,
    },
    /// The requested number of observers is out of range.
    #[error("target_observers {target} is outside of MIN_OBSERVERS {min} to MAX_OBSERVERS {max}")]
    ObserverLimits {
        /// Number in the request.
        target: usize,
        /// Lower bound.
        min: usize,
        /// Upper bound.
        max: usize,
    },
    /// There is no chain yet whose validators could be changed.
    #[error("the genesis is not formed yet; GET /status says who is awaited")]
    StillForming,
    /// No node has this label.
    #[error("there is no node {node}; GET /status lists all")]
    NoSuchNode {
        /// The label.
        node: NodeId,
    },
    /// The node signed two conflicting messages: nobody can approve its key.
    #[error(
        "{node} signed two conflicting messages, so its key never votes again; wipe its data directory: it joins with a \
         new key, which can be approved"
    )]
    Equivocated {
        /// Label of the node.
        node: NodeId,
    },
    /// Nodes are killed on request on development chains only.
    #[error(
        "chain {chain_id} is no development chain: no node of it is killed on request; drain or remove {node} instead"
    )]
    RealChain {
        /// The chain.
        chain_id: ChainId,
        /// Label of the node.
        node: NodeId,
    },
    /// The registry runs no process or container of the node.
    #[error("this registry runs no process or container of {node} now, so there is none to kill")]
    NotRunning {
        /// Label of the node.
        node: NodeId,
    },
    /// Nothing is kept of this node.
    #[error("no data of a removed node {node} is kept; GET /status lists what is")]
    NothingKept {
        /// The label.
        node: NodeId,
    },
    /// The data of a removed node may be needed.
    #[error("the data of {node} is needed: {why}; --force removes it all the same")]
    DataNeeded {
        /// Label of the node.
        node: NodeId,
        /// What needs it.
        why: crate::kept::KeptFor,
    },
    /// Another process with this key lives.
    #[error(
        "{node} is alive in another process, which has this key and this volume too; a copied data directory must not \
         run twice. If that process is gone, try again in some seconds"
    )]
    RunsTwice {
        /// The key's label.
        node: NodeId,
    },
    /// The change would leave no quorum, or cannot be finalised.
    #[error("{label} may not leave: {lack}")]
    Quorum {
        /// Label of the node.
        label: NodeId,
        /// The arithmetic.
        lack: crate::plan::QuorumLack,
    },
    /// Restarting a validator would stop the chain.
    #[error(
        "while a validator is restarted the chain would stand: {lack}; add a validator for the while, or accept the stops \
         with --allow-stop"
    )]
    UpgradeStopsChain {
        /// The arithmetic.
        lack: crate::plan::QuorumLack,
    },
    /// This registry runs no node.
    #[error("this registry runs no node that could be upgraded")]
    NothingToUpgrade,
    /// Every node was started with this release.
    #[error(
        "every node runs {release} already; a release has a path or an image of its own, so that there is a way back"
    )]
    RunsRelease {
        /// The release.
        release: String,
    },
    /// Another upgrade is under way.
    #[error("the upgrade to {release} is under way; abort it first")]
    UpgradeUnderWay {
        /// Its release.
        release: String,
    },
    /// There is no upgrade of which the operator could want this.
    #[error("there is no upgrade for which this makes sense; GET /status shows the last one")]
    NoUpgrade,
    /// A node cannot go back to the earlier release.
    #[error(
        "the data of {node} has format {found} now, and the earlier release knows up to {known}: it cannot go back; begin \
         an upgrade to a newer release instead"
    )]
    NoWayBack {
        /// Label of the node.
        node: NodeId,
        /// Format of its data.
        found: u32,
        /// Newest format that the earlier release knows.
        known: u32,
    },
    /// The chain has activated a fork that the earlier release cannot follow.
    #[error(
        "the chain has activated {fork}, and the earlier release knows forks up to {known}: no node goes back; cancel the \
         activation if its height is still to come (`axolotl-registry forks --cancel`), or begin an upgrade to a newer release"
    )]
    ForkBetween {
        /// The fork.
        fork: Fork,
        /// Newest fork that the earlier release knows.
        known: Fork,
    },
    /// Validators run a release that does not know the fork.
    #[error(
        "{} would stop before {fork}, which their release does not know; upgrade them first",
        names(.nodes, ", ")
    )]
    ForkUnknown {
        /// The fork.
        fork: Fork,
        /// The validators.
        nodes: Vec<NodeId>,
    },
    /// The fork would begin before a block can announce it.
    #[error("height {height} is too near; the first that a record can announce now is {earliest}")]
    ForkTooSoon {
        /// Height in the request.
        height: Height,
        /// Lowest possible height.
        earliest: Height,
    },
    /// The chain cannot change its forks like this.
    #[error("{fault}")]
    ForkRefused {
        /// Cause.
        fault: ForkChangeFault,
    },
    /// Another record waits for a block, or the registry must sign none.
    #[error(
        "the validators are being changed, or this registry must not act on them now; GET /status says why, and when to try \
         again"
    )]
    ValidatorsChange,
    /// The caller makes too many calls.
    #[error("too many calls; wait a second")]
    TooMany,
    /// An operator's decision about a recovery is refused. The reason provides the code.
    #[error(transparent)]
    #[serde(untagged)]
    #[strum(transparent)]
    Recovery(#[from] crate::recovery::Refused),
}

/// A fault in a field of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum FieldFault {
    /// The field is missing.
    #[error("missing")]
    Missing,
    /// Another field of the call excludes this one.
    #[error("not beside `{other}`; make two calls")]
    Beside {
        /// The other field.
        other: &'static str,
    },
    /// The field has too many bytes.
    #[error("at most {max} bytes")]
    TooLong {
        /// Most bytes.
        max: usize,
    },
    /// The field is nested too deeply.
    #[error("nested at most {max} levels deep")]
    TooDeep {
        /// Most levels.
        max: usize,
    },
    /// The field has too many entries.
    #[error("at most {max}")]
    TooMany {
        /// Most entries.
        max: usize,
    },
    /// The field has a wrong number of entries.
    #[error("expected {min} to {max}")]
    Count {
        /// Fewest entries.
        min: usize,
        /// Most entries.
        max: usize,
    },
    /// The number is above its bound.
    #[error("the number is above {max}")]
    TooLarge {
        /// The bound.
        max: u64,
    },
    /// No node may ask for this role.
    #[error("a node asks to be `validator` or `observer`")]
    Role,
    /// An observer cannot lead.
    #[error("an observer does not lead")]
    ObserverLeads,
    /// Starts are counted from 1.
    #[error("counts starts, from 1")]
    Zero,
    /// The text is no libp2p TCP address.
    #[error("{address:?} is not of the form /ip4/…/tcp/…, /ip6/…/tcp/… or /dns4/…/tcp/…")]
    Address {
        /// The address as it was sent.
        address: String,
    },
    /// The text is no URL of this form.
    #[error("expected http://host:port or https://host:port")]
    Url,
    /// The text is too long, or has characters that are not allowed.
    #[error("at most {max} plain characters")]
    Characters {
        /// Most characters.
        max: usize,
    },
    /// No registry can have been started, or have tried, so often.
    #[error("no registry was started, or tried, so often")]
    NotCredible,
}

/// How the label of a node was chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
pub enum Welcome {
    /// The node keeps its label.
    Back,
    /// The node keeps its label, although it requested another one.
    BackAs {
        /// Label of the node.
        label: NodeId,
        /// Requested label.
        wished: NodeId,
    },
    /// The node gets the next free label.
    Assigned {
        /// Label of the node.
        label: NodeId,
    },
    /// The node gets the label that it requested.
    AsWished {
        /// Label of the node.
        label: NodeId,
    },
    /// The node gets the next free label: its data directory is new, and the requested label belongs to the
    /// old one.
    NewDirectory {
        /// Label of the node.
        label: NodeId,
        /// Requested label.
        wished: NodeId,
    },
    /// The node gets the next free label: the requested one, or its number, is taken or reserved.
    NumberTaken {
        /// Label of the node.
        label: NodeId,
        /// Requested label.
        wished: NodeId,
    },
}

impl fmt::Display for Welcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Back => f.write_str("welcome back"),
            Self::BackAs { label, wished } => write!(f, "welcome back as {label}, not {wished}"),
            Self::Assigned { label } => write!(f, "welcome, you are {label}"),
            Self::AsWished { label } => write!(f, "welcome, {label}"),
            Self::NewDirectory { label, wished } => write!(
                f,
                "{wished} was another key; with this data directory you are {label}"
            ),
            Self::NumberTaken { label, wished } => {
                write!(f, "{wished} is not available, you are {label}")
            }
        }
    }
}

fn known_as_text(label: &Option<NodeId>) -> String {
    label
        .as_ref()
        .map(|label| format!("; it is {label}'s"))
        .unwrap_or_default()
}
