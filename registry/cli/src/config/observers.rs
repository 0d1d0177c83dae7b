//! Settings of observers that the registry starts.

use std::time::Duration;

use axolotl_registry_core::types::observers::{LoadTarget, MAX_OBSERVERS, ObserverRules};
use clap::Args;

use super::Faults;

/// Arguments about observers, as they were written.
#[derive(Debug, Args)]
pub struct ObserverArgs {
    /// Minimum number of observers: nodes that serve reads and never vote.
    #[arg(long, env = "MIN_OBSERVERS", default_value = "0")]
    pub min_observers: String,
    /// Maximum number of observers, for autoscaling and manual scaling. They do not count toward MAX_NODES.
    #[arg(long, env = "MAX_OBSERVERS", default_value = "4")]
    pub max_observers: String,
    /// Autoscaling target: reads per second per observer. If unset, read load does not trigger scaling.
    #[arg(long, env = "OBSERVER_TARGET_RPS")]
    pub observer_target_rps: Option<String>,
    /// Autoscaling target: CPU usage per observer, in percent of one core; requires MIN_OBSERVERS=1 or more.
    #[arg(long, env = "OBSERVER_TARGET_CPU")]
    pub observer_target_cpu: Option<String>,
    /// Observers are removed once the load has been low for this long.
    #[arg(long, env = "OBSERVER_COOL_DOWN", default_value = "3m")]
    pub observer_cool_down: String,
}

impl ObserverArgs {
    /// Reads and checks the settings; `None` when one is wrong.
    pub(super) fn read(&self, faults: &mut Faults) -> Option<ObserverRules> {
        let before = faults.0.len();
        let count = "a whole number";
        let min = faults.parse::<usize>("MIN_OBSERVERS", &self.min_observers, count);
        let max = faults.parse::<usize>("MAX_OBSERVERS", &self.max_observers, count);
        let cool_down = &self.observer_cool_down;
        let cool_down = faults.duration("OBSERVER_COOL_DOWN", cool_down, Duration::from_secs(1));
        let mut target = |name, text: &Option<String>| {
            // A variable that is set to nothing counts as not set.
            let text = text.as_ref().filter(|text| !text.trim().is_empty())?;
            let target = faults.parse::<u32>(name, text, "a whole number from 1")?;
            if target == 0 {
                faults.add(format!("{name}=0: expected a whole number from 1"));
            }
            Some(target)
        };
        let reads = target("OBSERVER_TARGET_RPS", &self.observer_target_rps);
        let cpu = target("OBSERVER_TARGET_CPU", &self.observer_target_cpu);
        let (min, max) = (min?, max?);
        if min > max || max > MAX_OBSERVERS {
            faults.add(format!(
                "expected MIN_OBSERVERS <= MAX_OBSERVERS <= {MAX_OBSERVERS}, got MIN_OBSERVERS={min}, MAX_OBSERVERS={max}"
            ));
        }
        if reads.is_some() && cpu.is_some() {
            faults.add(
                "OBSERVER_TARGET_RPS and OBSERVER_TARGET_CPU are both set: choose one".to_owned(),
            );
        }
        if cpu.is_some() && min == 0 {
            faults.add(
                "OBSERVER_TARGET_CPU: needs MIN_OBSERVERS=1 at least, since the first observer measures the load"
                    .to_owned(),
            );
        }
        let by_reads = reads.map(LoadTarget::ReadsPerSecond);
        let rules = ObserverRules {
            min,
            max,
            target: by_reads.or(cpu.map(LoadTarget::CpuPercent)),
            cool_down: cool_down?,
        };
        (faults.0.len() == before).then_some(rules)
    }
}
