//! Settings of observers that the registry starts.

use std::time::Duration;

use axolotl_registry_core::features::scaling::types::{LoadTarget, MAX_OBSERVERS, ObserverRules};
use axolotl_settings::{ConfigurationFaults, value};
use clap::Args;

/// Arguments about observers.
#[derive(Debug, Args)]
pub struct ObserverArgs {
    /// Minimum number of observers: nodes that serve reads and never vote.
    #[arg(long, env = "MIN_OBSERVERS", default_value = "0")]
    #[arg(value_parser = value::at_least(0_usize))]
    pub min_observers: usize,
    /// Maximum number of observers, for autoscaling and manual scaling. They do not count toward MAX_NODES.
    #[arg(long, env = "MAX_OBSERVERS", default_value = "4")]
    #[arg(value_parser = value::within("a whole number", 0..=MAX_OBSERVERS))]
    pub max_observers: usize,
    /// Autoscaling target: reads per second per observer. If unset, read load does not trigger scaling.
    #[arg(long, env = "OBSERVER_TARGET_RPS", value_parser = value::at_least(1_u32))]
    pub observer_target_rps: Option<u32>,
    /// Autoscaling target: CPU usage per observer, in percent of one core; requires MIN_OBSERVERS=1 or more.
    #[arg(long = "observer-target-cpu", env = "OBSERVER_TARGET_CPU", value_parser = value::at_least(1_u32))]
    #[arg(id = "observer_target_cpu", value_name = "OBSERVER_TARGET_CPU")]
    pub observer_target_cpu_percent: Option<u32>,
    /// Observers are removed once the load has been low for this long.
    #[arg(
        long = "observer-cool-down",
        env = "OBSERVER_COOL_DOWN",
        default_value = "3m"
    )]
    #[arg(value_parser = value::time_from(Duration::from_secs(1)))]
    #[arg(id = "observer_cool_down", value_name = "OBSERVER_COOL_DOWN")]
    pub observer_scale_down_delay: Duration,
}

impl ObserverArgs {
    pub(super) fn read(&self, faults: &mut ConfigurationFaults) -> ObserverRules {
        let min = self.min_observers;
        let max = self.max_observers;
        let reads = self.observer_target_rps.map(LoadTarget::ReadsPerSecond);
        let cpu = self.observer_target_cpu_percent.map(LoadTarget::CpuPercent);

        if min > max {
            faults.conflict(
                &["MAX_OBSERVERS"],
                format!("MIN_OBSERVERS={min}: at most MAX_OBSERVERS ({max})"),
            );
        }
        if reads.is_some() && cpu.is_some() {
            faults.add("OBSERVER_TARGET_RPS and OBSERVER_TARGET_CPU are both set: choose one");
        }
        if cpu.is_some() && min == 0 {
            faults.conflict(&["MIN_OBSERVERS"], "OBSERVER_TARGET_CPU: needs MIN_OBSERVERS=1 at least, since the first observer measures the load");
        }

        ObserverRules {
            min_observers: min,
            max_observers: max,
            load_target: reads.or(cpu),
            scale_down_delay: self.observer_scale_down_delay,
        }
    }
}
