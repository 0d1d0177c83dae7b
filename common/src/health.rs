//! Conditions: how each one is reported, and those that a node can judge by itself.
//!
//! The registry's core adds its own conditions to those of [`node`], which makes one catalogue.

pub mod node;
pub mod policy;
mod unready;

pub use self::unready::{NoGenesis, Unready};

/// Name of the metric in which the registry and the nodes export their conditions.
pub const CONDITIONS_METRIC: &str = "axolotl_registry_conditions";
/// The labels of that metric.
pub const CONDITION_LABELS: [&str; 4] = ["code", "severity", "alert", "delay"];

/// The space on a disk that holds a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that the node can still use.
    pub free_bytes: u64,
    /// Size of the disk.
    pub total_bytes: u64,
}

impl DiskSpace {
    /// Returns whether less than a twentieth is left, which needs an operator whatever the trend is.
    pub fn is_nearly_full(self) -> bool {
        self.free_bytes < self.total_bytes / 20
    }
}
