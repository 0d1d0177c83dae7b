//! Values of `error.data.reason` that the gateway acts on or sends.

/// The node lacks a block or its receipts, because it pruned them or is still fetching old blocks.
/// It also reports this for an unknown hash, which may belong to such a block.
pub const BLOCK_NOT_HELD: &str = "block_not_held";
/// The node lacks the state of an old block: it pruned it, or joined later by state sync.
pub const STATE_NOT_HELD: &str = "state_not_held";
/// The node does not index transactions by address.
pub const NO_ADDRESS_INDEX: &str = "no_address_index";
/// The transaction is in the node's pool.
pub const ALREADY_KNOWN: &str = "already_known";
/// There is no room for the transaction now.
pub const FULL: &str = "full";
/// The node cannot write its journal. It may have gossiped the transaction nonetheless.
pub const JOURNAL: &str = "journal";
/// The account rules have recently refused too many transactions of the sender, or of its client.
pub const TOO_MANY_REFUSALS: &str = "too_many_refusals";
/// The transaction does not execute in time on this node.
pub const SET_ASIDE: &str = "set_aside";
/// The gateway cannot get blocks below the origin (the height of the genesis block) from the old
/// chain's node or its copy.
pub const HISTORY_UNAVAILABLE: &str = "history_unavailable";
/// The node does not serve followers.
pub const FOLLOWERS_NOT_SERVED: &str = "followers_not_served";
/// A follower has no upstream to forward the call to.
pub const NO_UPSTREAM: &str = "no_upstream";
/// The node has proof that the chain continues without its blocks.
pub const ABANDONED_TIMELINE: &str = "abandoned_timeline";
