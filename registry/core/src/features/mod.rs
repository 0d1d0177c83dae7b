//! Features: one directory each, with its state, inputs, rules, views and tests.
//!
//! A feature reads the kernel's state, and cannot sign. It acts in one of three ways: by a request
//! to the planner (`kernel::feature_requests`), by adding actions to the plan as far as the
//! kernel's permits allow, or by calling a method of one of the kernel's parts. `crate::planning`
//! and [`RegistryCore`](crate::RegistryCore) call the features in a fixed order.

pub mod backups;
pub mod health;
pub mod history;
pub mod incidents;
pub mod maintenance;
pub mod scaling;
pub mod upgrades;
