//! Clients that read, and the observers that answer them.

use axolotl_common::registry_api::{NodeResourceUsage, ReadLoad, Role};
use axolotl_registry_core::{cluster::Cluster, instance::SpawnSpec};

use super::{World, fleet::number};

/// Space on the disk of each node, bytes: more than any run writes.
const DISK: u64 = 1 << 40;

impl World {
    /// Notes that the registry starts a node as an observer: the load is the reason.
    pub(super) fn note_observer(&mut self, spec: &SpawnSpec) {
        if spec.is_observer && self.machine.observers.insert(number(&spec.node)) {
            self.machine.reasons += 1;
            self.count("observer added");
        }
    }

    /// Returns the role that a node has by its settings.
    pub(super) fn role(&self, node: usize) -> Role {
        match self.machine.observers.contains(&node) {
            true => Role::Observer,
            false => Role::Validator,
        }
    }

    /// Returns what a node reports of its machine. The observers that run share the reads; without one, a single node answers
    /// all of them.
    pub(super) fn resources(&self, node: usize) -> Option<NodeResourceUsage> {
        let reads = self.machine.reads;
        let runs = |node: &usize| self.nodes[*node].running.is_some();
        let observers: Vec<usize> = self
            .machine
            .observers
            .iter()
            .copied()
            .filter(runs)
            .collect();
        let share = match observers.len() {
            0 if (0..self.nodes.len()).find(runs) == Some(node) => reads,
            count if observers.contains(&node) => reads / count as u32,
            _ => 0,
        };
        let is_crowded = self.is_crowded();
        (reads > 0 || is_crowded).then_some(NodeResourceUsage {
            cpu_percent: 0,
            memory_bytes: 0,
            disk_free_bytes: if is_crowded { DISK / 4 } else { DISK },
            disk_total_bytes: DISK,
            disk_id: 0,
            data_directory_bytes: if is_crowded { DISK / 2 } else { 0 },
            read_load: (share > 0).then_some(ReadLoad {
                calls_per_second: share,
                p50_ms: 1,
                p99_ms: 1,
            }),
            finality_latency: None,
        })
    }

    /// Returns whether as many observers run as the registry wants.
    pub(super) fn has_observers(&self, cluster: &Cluster) -> bool {
        let state = &cluster.kernel;
        let hosted = |node: &&usize| self.machine.hosted.contains_key(*node);
        let observers = self.machine.observers.iter().filter(hosted);
        let run = observers.filter(|node| self.nodes[**node].running.is_some());
        run.count() == cluster.observer_scaling.wanted(&state.rules.observers)
    }
}
