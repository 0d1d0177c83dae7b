//! Three small models of the charter, the rules by which a chain's owners appoint a registry and
//! choose the fault model.
//!
//! * [`appointment`]: who may appoint a registry.
//! * [`handover`]: an appointment during a recovery.
//! * [`split`]: a registry that tries to fork the chain.
//!
//! Not modelled: blocks and locks (see [`RecoveryModel`](crate::RecoveryModel)), and counters (see
//! [`lockout`](crate::lockout)).

pub mod appointment;
pub mod handover;
pub mod split;
