//! Why the chain is halted, and the one action that ends that.

use std::{collections::BTreeMap, fmt};

use axolotl_common::{NodeId, Zone};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

/// What an operator does about a halt. None of these loses data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Remedy {
    /// No node of these zones responds.
    SwitchOn {
        /// The zones.
        zones: Vec<Zone>,
        /// Whether any one of them completes the quorum.
        any: bool,
    },
    /// Validators do not respond.
    RestartNodes {
        /// Their labels.
        nodes: Vec<NodeId>,
    },
    /// Somebody stopped validators that the registry runs.
    StartNodes {
        /// Their labels.
        nodes: Vec<NodeId>,
    },
    /// Validators have failed with a full disk.
    FreeSpace {
        /// Their zones, or else their labels.
        places: Vec<String>,
    },
    /// Validators report that they are hung.
    CheckDisks {
        /// Their labels.
        nodes: Vec<NodeId>,
    },
    /// Validators keep crashing.
    ChangeRelease {
        /// Their labels.
        nodes: Vec<NodeId>,
    },
    /// Validators are starting or syncing.
    AwaitNodes {
        /// Their labels.
        nodes: Vec<NodeId>,
    },
    /// A quorum runs, and decides nothing.
    CheckNetwork,
}

impl Remedy {
    /// Returns the remedy for validators that do not respond, of which the quorum lacks `missing`. Each comes with its zone if no
    /// other node responds there.
    pub fn for_silent(silent: Vec<(NodeId, Option<Zone>)>, missing: usize) -> Self {
        let mut seats = BTreeMap::<Zone, usize>::new();
        for zone in silent.iter().filter_map(|(_, zone)| zone.clone()) {
            *seats.entry(zone).or_default() += 1;
        }
        if missing == 0 || silent.is_empty() {
            return Self::CheckNetwork;
        }
        if seats.values().sum::<usize>() < missing.min(silent.len()) {
            return Self::RestartNodes {
                nodes: silent.into_iter().map(|(node, _)| node).collect(),
            };
        }
        Self::SwitchOn {
            any: seats.values().all(|held| *held >= missing),
            zones: seats.into_keys().collect(),
        }
    }
}

/// Joins names as a sentence does.
fn listed(names: &[impl ToString]) -> String {
    let names = Vec::from_iter(names.iter().map(ToString::to_string));
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
Self::SwitchOn { zones, any } => {
let (verb, which) = match (zones.len(), any) {
(1, _) => ("is", "it"),
(_, true) => ("are", "one"),
(_, false) => ("are", "them"),
};
write!(f, "{} {verb} off or unreachable; switch {which} on", listed(zones))
}
Self::RestartNodes { nodes } => write!(f, "no response from {}; check machine, disk, network and certificates, and start any that is down", listed(nodes)),
Self::StartNodes { nodes } => write!(f, "somebody stopped {}; run `axolotl nodes start {}`", listed(nodes), super::text::names(nodes, " ")),
Self::FreeSpace { places } => write!(f, "the disk of {} is full; free some space or enlarge it, and keep the nodes' data", listed(places)),
Self::CheckDisks { nodes } => write!(f, "the disk or consensus thread of {} is hung; repair the storage, or if that responds, change the release", listed(nodes)),
Self::ChangeRelease { nodes } => write!(f, "{} crashed; fix the cause in the log, or if the release is at fault, run `axolotl upgrade` with one that works", listed(nodes)),
Self::AwaitNodes { nodes } => write!(f, "wait for {} to start and sync; the log shows the progress", listed(nodes)),
Self::CheckNetwork => f.write_str("enough validators run, but they are partitioned or overloaded; run `axolotl doctor` on each, and repair what it finds"),
}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_that_are_off_are_named() {
        for (zones, missing, expected) in [
            (
                &["m1", "m3"][..],
                1,
                "m1 and m3 are off or unreachable; switch one on",
            ),
            (
                &["m1", "m1", "m3"],
                2,
                "m1 and m3 are off or unreachable; switch them on",
            ),
            (&["m1", ""], 1, "m1 is off or unreachable; switch it on"),
            (
                &["m1", "", ""],
                2,
                "no response from node1, node2 and node3;",
            ),
            (&["m1"], 0, "enough validators run"),
        ] {
            let silent = (1..)
                .zip(zones)
                .map(|(number, zone)| (NodeId::numbered(number), zone.parse().ok()));
            let advice = Remedy::for_silent(silent.collect(), missing).to_string();
            assert!(advice.starts_with(expected), "{advice}");
        }
    }
}
