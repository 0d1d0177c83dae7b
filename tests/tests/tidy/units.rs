//! systemd cannot derive one unit from another, so the copies are compared.

use std::fs;

use axolotl_tests::binaries::repository;

fn directives(unit: &str) -> Vec<String> {
    let text = fs::read_to_string(repository().join("deploy/systemd").join(unit)).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

#[test]
fn the_systemd_node_template_differs_from_the_plain_unit_only_in_per_instance_settings() {
    let expected: Vec<String> = directives("axolotl-node.service")
        .iter()
        .map(|line| {
            line.replace("Axolotl node", "Axolotl node %i")
                .replace("axolotl/node", "axolotl/node-%i")
                // Without its file, an instance would take the ports of another.
                .replace("EnvironmentFile=-", "EnvironmentFile=")
        })
        .collect();
    assert_eq!(directives("axolotl-node@.service"), expected);
}
