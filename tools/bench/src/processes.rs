//! CPU and memory of processes on this machine, from `/proc`.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use axolotl_common::registry_api::{RuntimeInfo, StatusResponse};
use axolotl_service::proc_fs;
use procfs::ticks_per_second;
use reqwest::Url;
use serde::Serialize;

/// Interval at which memory is sampled.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Resources that one process used during the run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ProcessResourceUsage {
    /// Label of the node, `registry`, `gateway` or `bench`.
    pub name: String,
    /// Process id.
    pub pid: u32,
    /// CPU time over wall time; 100 is one core.
    pub cpu_percent: f64,
    /// CPU time for each final transaction, microseconds; `None` when there was none.
    pub cpu_us_per_transaction: Option<f64>,
    /// Largest resident set seen, MB (10^6 bytes).
    pub rss_mb_max: f64,
}

/// Name of the registry among the processes.
const REGISTRY: &str = "registry";
/// Name of the gateway.
const GATEWAY: &str = "gateway";
/// Name of the bench itself.
pub(super) const BENCH: &str = "bench";

impl ProcessResourceUsage {
    pub(super) fn is_node(&self) -> bool {
        ![REGISTRY, GATEWAY, BENCH].contains(&self.name.as_str())
    }
}

/// Name under which the program runs as a registry or a node.
const PROGRAM: &str = "axolotl";

/// Returns the nodes that are processes on this machine.
pub(super) fn of_nodes(status: Option<&StatusResponse>) -> Vec<(String, u32)> {
    status
        .into_iter()
        .flat_map(|status| status.nodes.values())
        .filter_map(|node| match node.runtime {
            Some(RuntimeInfo::Process { pid }) => Some((node.id.to_string(), pid)),
            Some(RuntimeInfo::Docker { .. } | RuntimeInfo::Kubernetes { .. }) | None => None,
        })
        .collect()
}

/// Returns the registry that started one of these nodes, if it still runs.
pub(super) fn registry_of(nodes: &[(String, u32)]) -> Option<(String, u32)> {
    nodes
        .iter()
        .filter_map(|(_, pid)| u32::try_from(proc_fs::running(*pid)?.ppid).ok())
        .find(|parent| proc_fs::running(*parent).is_some_and(|stat| stat.comm.starts_with(PROGRAM)))
        .map(|pid| (REGISTRY.to_owned(), pid))
}

/// Returns the process id of the gateway at an address, if it runs on this machine.
pub type FindGateway = fn(SocketAddr) -> Option<u32>;

/// Returns the gateway on this machine that serves one of these URLs.
pub(super) fn gateway_among(urls: &[String], gateway_at: FindGateway) -> Option<(String, u32)> {
    let pid = urls
        .iter()
        .filter_map(|url| Url::parse(url).ok()?.socket_addrs(|| None).ok())
        .flatten()
        .find_map(gateway_at)?;
    Some((GATEWAY.to_owned(), pid))
}

struct WatchedProcess {
    name: String,
    pid: u32,
    cpu_ticks_at_start: u64,
    rss_bytes_max: u64,
}

/// Samples processes from `start` to `finish`.
pub(super) struct ProcessSampler {
    started_at: Instant,
    watched_processes: Vec<WatchedProcess>,
}

impl ProcessSampler {
    /// Starts sampling. Processes that cannot be read (of another machine or user) are left out.
    pub(super) fn start(processes: Vec<(String, u32)>) -> Self {
        let watched = processes.into_iter().filter_map(|(name, pid)| {
            Some(WatchedProcess {
                name,
                pid,
                cpu_ticks_at_start: cpu_ticks(pid)?,
                rss_bytes_max: proc_fs::resident_bytes(pid)?,
            })
        });
        Self {
            watched_processes: watched.collect(),
            started_at: Instant::now(),
        }
    }

    pub(super) fn sample(&mut self) {
        for process in &mut self.watched_processes {
            if let Some(rss) = proc_fs::resident_bytes(process.pid) {
                process.rss_bytes_max = process.rss_bytes_max.max(rss);
            }
        }
    }

    /// Returns each process's resource use in a run in which `finalised` transactions became final.
    /// A process that has exited is left out.
    pub(super) fn finish(mut self, finalised: usize) -> Vec<ProcessResourceUsage> {
        self.sample();
        let wall_s = self.started_at.elapsed().as_secs_f64();
        let used = self.watched_processes.into_iter().filter_map(|process| {
            let ticks = cpu_ticks(process.pid)?.saturating_sub(process.cpu_ticks_at_start);
            let cpu_s = ticks as f64 / ticks_per_second() as f64;
            Some(ProcessResourceUsage {
                cpu_percent: cpu_s / wall_s * 100.0,
                cpu_us_per_transaction: (finalised > 0).then(|| cpu_s * 1e6 / finalised as f64),
                rss_mb_max: process.rss_bytes_max as f64 / 1e6,
                name: process.name,
                pid: process.pid,
            })
        });
        used.collect()
    }
}

fn cpu_ticks(pid: u32) -> Option<u64> {
    proc_fs::running(pid).map(|stat| stat.utime + stat.stime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sampler_measures_this_process_and_skips_a_missing_one() {
        let me = std::process::id();
        let used =
            ProcessSampler::start(vec![("me".to_owned(), me), ("none".to_owned(), u32::MAX)]);
        let used = used.finish(10);
        assert_eq!(used.len(), 1, "{used:?}");
        assert!(used[0].rss_mb_max > 0.1, "{used:?}");
        let each = used[0].cpu_us_per_transaction.unwrap();
        assert!(each >= 0.0 && each.is_finite(), "{used:?}");
    }
}
