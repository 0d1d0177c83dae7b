//! `DOCKER_HOSTS`: several Docker engines, each on a machine of its own.

use std::{collections::BTreeSet, str::FromStr};

use axolotl_registry_core::instance::Machine;
use axolotl_settings::ConfigurationFaults;

/// Precedes the address of an engine's machine, if the engine's URL does not contain that address.
const ADDRESS_PARAMETER: &str = "?address=";

/// An engine, and its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerEngineConfig {
    /// Address of the engine, as in `DOCKER_HOST`.
    pub engine_address: String,
    /// The machine. Its name is the address at which others reach the ports of its nodes.
    pub machine: Machine,
}

impl FromStr for DockerEngineConfig {
    type Err = &'static str;

    fn from_str(entry: &str) -> Result<Self, Self::Err> {
        parse(entry).ok_or(
            "expected ZONE=URL, such as eu-1=ssh://user@10.0.0.1, eu-1=tcp://10.0.0.1:2376 or \
             eu-1=unix:///var/run/docker.sock?address=10.0.0.1",
        )
    }
}

/// Checks that each machine is named once.
pub(super) fn check(engines: &[DockerEngineConfig], faults: &mut ConfigurationFaults) {
    let mut seen = BTreeSet::new();
    for name in engines.iter().map(|engine| &engine.machine.name) {
        if !seen.insert(name) {
            faults.add(format!(
                "DOCKER_HOSTS: two engines at {name}; name each machine once"
            ));
        }
    }
}

/// Parses `ZONE=URL`, optionally followed by `?address=HOST`.
fn parse(entry: &str) -> Option<DockerEngineConfig> {
    let (zone, rest) = entry.split_once('=')?;
    let (url, address) = match rest.split_once(ADDRESS_PARAMETER) {
        Some((url, address)) => (url, Some(address)),
        None => (rest, None),
    };

    let (scheme, location) = url.split_once("://")?;
    let url_host = match scheme {
        "unix" => None,
        "tcp" | "ssh" => host_of(location),
        _ => return None,
    };
    let name = address.or(url_host).filter(|name| is_host(name))?;

    Some(DockerEngineConfig {
        engine_address: url.to_owned(),
        machine: Machine {
            name: name.to_owned(),
            zone: Some(zone.parse().ok()?),
        },
    })
}

/// Returns the host in `user@host:port/path`.
fn host_of(location: &str) -> Option<&str> {
    let authority = location.split('/').next()?;
    let host = authority.rsplit('@').next()?;
    host.split(':').next()
}

/// Returns whether `text` is a host name or an IPv4 address.
fn is_host(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
    !text.is_empty() && text.chars().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_docker_host_entry_needs_a_zone_and_an_address_that_other_machines_can_reach() {
        let table = [
            ("a=ssh://user@10.0.0.1", "ssh://user@10.0.0.1", "10.0.0.1"),
            (
                "a=tcp://one.example:2376",
                "tcp://one.example:2376",
                "one.example",
            ),
            (
                "a=unix:///run/d.sock?address=10.0.0.9",
                "unix:///run/d.sock",
                "10.0.0.9",
            ),
            (
                "a=tcp://192.168.0.1:2376?address=10.0.0.1",
                "tcp://192.168.0.1:2376",
                "10.0.0.1",
            ),
        ];
        for (entry, host, name) in table {
            let engine = parse(entry).unwrap();
            let zone = engine.machine.zone.as_ref().map(ToString::to_string);
            let found = (
                &*engine.engine_address,
                &*engine.machine.name,
                zone.as_deref(),
            );
            assert_eq!(found, (host, name, Some("a")), "{entry}");
        }
        for wrong in [
            "tcp://10.0.0.1:2376",
            "a=10.0.0.1",
            "a b=tcp://10.0.0.1",
            "a=unix:///run/d.sock",
            "a=tcp://:2376",
            "a=tcp://[::1]:2376",
            "a=podman://10.0.0.1",
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn listing_the_same_machine_twice_as_a_docker_host_is_refused() {
        let mut faults = ConfigurationFaults::default();
        let engines =
            ["a=tcp://one:2376", "b=ssh://one", "c=ssh://two"].map(|entry| entry.parse().unwrap());
        check(&engines, &mut faults);
        assert_eq!(faults.lines.len(), 1, "{faults}");
    }
}
