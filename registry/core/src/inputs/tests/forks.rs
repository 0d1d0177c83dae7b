//! The forks in the status.

use axolotl_common::Fork;
use serde_json::json;

use super::{cluster::disk, hand_started::Site, *};

#[test]
fn a_fork_that_the_genesis_schedules_is_in_force_only_from_its_time_on() {
    const OSAKA_TIME: u64 = 5_000;
    let mut config = chain_config(7);
    config["osakaTime"] = json!(OSAKA_TIME);
    let template = json!({ "config": config, "axolotl": { "maxLogBytes": 8 << 20 } });
    let settings = CoreSettings {
        genesis_template: GenesisTemplate::parse(template.to_string().as_bytes()).unwrap(),
        ..settings()
    };
    let mut disk = disk();
    let mut site = Site::start_with(&mut disk, settings, &[1, 2, 3, 4]);

    for (timestamp, expected) in [(OSAKA_TIME - 1, Fork::PRAGUE), (OSAKA_TIME, Fork::OSAKA)] {
        for node in 1..=NODES {
            site.reports.insert(node, json!({ "timestamp": timestamp }));
        }
        site.pass(5);

        let forks = site.status().forks.unwrap();
        assert_eq!(forks.fork_before_next_activation, expected);
    }
}
