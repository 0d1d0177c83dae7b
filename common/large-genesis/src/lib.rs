//! Support for a genesis that has too many accounts for the registry's store: its summary, and the
//! files in which the registry keeps it.
//!
//! Nothing here reads accounts, so the registry can use this package without depending on the
//! ledger. `axolotl-storage` reads the accounts.

pub mod staged;
mod summary;

pub use summary::{Funds, GenesisSummary, GenesisSummaryFault};
