//! The node's side of the registry's HTTP contract.
//!
//! A node needs the registry to join and to heal, but never to order transactions. While the
//! registry is unreachable, a node that knows its chain keeps running and only retries. Only two
//! messages from the registry can stop a node, and the authority signs both: a directive, and a
//! refusal because another process has this node's key.
//!
//! | module | what |
//! |---|---|
//! | [`authority`] | the authority that this node obeys |
//! | [`client`] | signs and sends single calls |
//! | [`registration`] | genesis and label for a node that starts |
//! | [`drain`] | asks the registry to drain this node |
//! | [`download`] | downloads a genesis that has many accounts |
//! | [`loading`] | keeps the node registered while it loads such a genesis |
//! | [`presence`] | keeps the node registered and its heartbeats going |
//! | [`reports`] | contents of heartbeats, and immediate reports |
//! | [`full_disk`] | reports an exit on a full disk |
//! | [`control`] | reads directives from a stream, and checks them |
//! | [`directives`] | executes directives |
//! | [`peers`] | the signed list of admitted nodes |
//! | [`outlook`] | the registry's view of this node's owner, for that owner |
//! | [`readers`] | stored history, which the registry relays |
//! | [`relocation`] | a change of `REGISTRY_URL` while the node runs |

pub mod authority;
pub mod client;
pub mod control;
pub(crate) mod directives;
mod download;
pub(crate) mod drain;
mod end;
pub(crate) mod full_disk;
mod loading;
pub(crate) mod outlook;
pub(crate) mod peers;
pub mod presence;
mod readers;
pub(crate) mod registration;
pub(crate) mod relocation;
pub(crate) mod reports;

pub use authority::ObeyedAuthority;
pub use client::{RegistryCallError, RegistryClient, RegistryClientSetupError};
pub(crate) use download::GenesisDownloadError;
pub use end::forbids_restart;
pub use presence::{
    Backoff, PresenceUpdate, RegisterOutcome, RegistryPresence, StartupClearance,
    register_until_alone, register_until_genesis,
};
pub(crate) use registration::{RegistrationIdentity, RegistryLink};
