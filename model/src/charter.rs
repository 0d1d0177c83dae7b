//! Three small worlds about the owners' charter: who appoints, an appointment during a recovery, and a registry that wants a fork.
//!
//! Not modelled: blocks and locks (see [`Recovery`](crate::Recovery)), and counters (see [`lockout`](crate::lockout)).

pub mod appointment;
pub mod handover;
pub mod split;
