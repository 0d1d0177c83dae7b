//! Features: one directory each, with its state, inputs, rules, views and tests.
//!
//! A feature reads the kernel's state, and cannot sign. It acts by a claim (`kernel::claims`), by actions that it adds to the plan under
//! the kernel's permits, or by a method of one of the kernel's parts. `crate::planning` and [`Core`](crate::Core) call the features in a
//! fixed order.

pub mod backups;
pub mod health;
pub mod history;
pub mod incidents;
pub mod maintenance;
pub mod scaling;
pub mod upgrades;
