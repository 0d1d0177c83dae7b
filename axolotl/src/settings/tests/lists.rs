//! Generates the lists of settings in the Compose files and the Helm chart. `AXOLOTL_UPDATE_DOCS=1` rewrites them.

use std::{collections::BTreeSet, fs, path::Path};

use axolotl_settings::{
    Launcher, Role,
    marks::{ForeignVariableMark, HelmValueMark, InputFileMark},
    plan::nodes_inherit,
};

use crate::settings::catalogue;

/// Compares the lines after the one with `heading`, as long as they are entries, with a list.
fn check(
    file: &str,
    heading: &str,
    is_entry: fn(&str) -> bool,
    list: impl Iterator<Item = String>,
) {
    let path = Path::new("..").join(file);
    let mut lines: Vec<String> = fs::read_to_string(&path)
        .unwrap()
        .lines()
        .map(str::to_owned)
        .collect();
    let first = lines
        .iter()
        .position(|line| line.contains(heading))
        .expect(heading)
        + 1;
    let end = first
        + lines[first..]
            .iter()
            .take_while(|line| is_entry(line))
            .count();
    let list: Vec<String> = list.collect();
    if std::env::var_os("AXOLOTL_UPDATE_DOCS").is_some() {
        lines.splice(first..end, list);
        return fs::write(path, lines.join("\n") + "\n").unwrap();
    }
    assert_eq!(
        lines[first..end],
        list,
        "{file} is out of date; run this test with AXOLOTL_UPDATE_DOCS=1"
    );
}

/// Compares a file with its copy. A link would not survive a clone on Windows, and Compose has `include` only since 2.20.
fn check_copy(original: &str, copy: &str) {
    let root = Path::new("..");
    let (text, path) = (fs::read(root.join(original)).unwrap(), root.join(copy));
    assert!(!path.is_symlink(), "{copy} is a link");
    if std::env::var_os("AXOLOTL_UPDATE_DOCS").is_some() {
        return fs::write(path, text).unwrap();
    }
    assert!(
        fs::read(path).unwrap() == text,
        "{copy} differs from {original}; run this test with AXOLOTL_UPDATE_DOCS=1"
    );
}

/// Returns the line that mounts the host's file of a setting for `axolotl config stage`.
fn mount(name: &str) -> String {
    format!(
        "      - {{type: bind, source: \"${{{name}:-/dev/null}}\", target: /host/{}, read_only: true}}",
        name.to_lowercase()
    )
}

#[test]
fn the_compose_file_and_the_chart_list_the_declared_settings() {
    const COMPOSE: &str = "docker-compose.registry.yml";
    // It has a mount of its own, in the short form.
    const OPTIONAL_MOUNT: &str = "ALERT_WEBHOOK_SECRET_FILE";
    let catalogue = catalogue();
    let names = |role| {
        catalogue
            .settings_of(role)
            .map(|(name, _)| name)
            .collect::<BTreeSet<_>>()
    };
    let all: BTreeSet<&str> = Role::SERVICES.into_iter().flat_map(names).collect();
    let mut passed = BTreeSet::new();
    for role in Role::SERVICES {
        let mut own = names(role);
        own.retain(|name| match role {
            Role::Node => nodes_inherit(&catalogue, name),
            // The gateway's port is fixed inside its container.
            Role::Gateway if *name == "GATEWAY_PORT" => false,
            // The registry gets the nodes' list too.
            Role::Registry if nodes_inherit(&catalogue, name) || *name == "NODE_ENV" => false,
            _ => !Launcher::Compose.overrides_setting(&catalogue, role, name),
        });
        own.extend((role != Role::Registry).then_some("NODE_ENV"));
        check(
            COMPOSE,
            &format!("&{role}-settings"),
            |line| !line.is_empty(),
            own.iter().map(|name| format!("  {name}:")),
        );
        passed.extend(own);
    }
    let others = all
        .difference(&passed)
        .filter(|name| !catalogue.has_mark::<ForeignVariableMark>(name));
    check(
        COMPOSE,
        "&other-settings",
        |line| !line.is_empty(),
        others.map(|name| format!("  {name}: ${{{name}:-}}")),
    );
    let files = passed
        .iter()
        .filter(|name| catalogue.has_mark::<InputFileMark>(name) && **name != OPTIONAL_MOUNT);
    check(
        COMPOSE,
        &format!("- ${{{OPTIONAL_MOUNT}"),
        |line| !line.is_empty(),
        files.copied().map(mount),
    );
    check_copy(COMPOSE, "docker-compose.yml");

    let of_chart = all.iter().filter_map(|name| {
        let HelmValueMark(value) = catalogue.mark(name)?;
        Some(format!(
            "{}: {}",
            name.to_lowercase(),
            if value.is_empty() { "\"\"" } else { value }
        ))
    });
    check(
        "deploy/helm/axolotl/templates/_settings.tpl",
        "axolotl_config:",
        |line| !line.starts_with('{'),
        of_chart,
    );
}

#[test]
fn the_compose_file_of_a_follower_lists_the_settings_that_a_follower_uses() {
    const COMPOSE: &str = "docker-compose.follower.yml";
    const FIXED_IN_CONTAINER: &[&str] = &[
        "BIND_ADDR",
        "DATA_DIR",
        "DISK_FULL_EXIT_CODE",
        "END_MESSAGE_FILE",
        "HTTP_PORT",
        "RPC_PORT",
    ];
    const FOR_PEERS_ONLY: &[&str] = &[
        "ADVERTISE_ADDR",
        "ALLOW_PEERS",
        "AUTO_DISCOVER",
        "BOOTSTRAP_PEERS",
        "CONSENSUS_TIMEOUT",
        "HEARTBEAT_INTERVAL",
        "IS_LEADER",
        "JOIN_TOKEN_FILE",
        "PORT",
        "REGISTRY_URL",
        "ROLE",
        "ZONE",
    ];

    let catalogue = catalogue();
    let mut names: BTreeSet<&str> = catalogue
        .settings_of(Role::Node)
        .map(|(name, _)| name)
        .collect();
    names.retain(|name| !FIXED_IN_CONTAINER.contains(name) && !FOR_PEERS_ONLY.contains(name));
    check(
        COMPOSE,
        "&follower-settings",
        |line| !line.is_empty(),
        names.iter().map(|name| format!("  {name}:")),
    );

    names.retain(|name| catalogue.has_mark::<InputFileMark>(name));
    check(
        COMPOSE,
        "- follower-settings:/volumes/node",
        |line| !line.is_empty(),
        names.into_iter().map(mount),
    );
}
