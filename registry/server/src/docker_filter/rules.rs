//! What passes the filter. Everything that is not named here is refused.
//!
//! The engine reads names of fields without regard to case. So a field that is not known here must be empty, whatever it is called. Where an
//! empty value means something, no other spelling of the name passes.

use axolotl_registry_docker::NETWORK_LABEL;
use reqwest::Method;
use serde_json::{Map, Value};

use crate::config::is_name;

/// What a call needs before it passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs<'a> {
    /// Nothing: it shows what a registry must see.
    Nothing,
    /// The container belongs to the network.
    OwnContainer(&'a str),
    /// The volume belongs to the network.
    OwnVolume(&'a str),
    /// The body asks for nothing but what nodes have.
    Body(Made),
}

/// What a call makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Made {
    /// A container.
    Container,
    /// A volume.
    Volume,
    /// A network.
    Network,
}

/// Why a call does not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denied {
    /// A registry makes no such call.
    #[error("docker-filter: a registry does not need {call}")]
    Call { call: String },
    /// A field has a value that would open more than a node needs.
    #[error("docker-filter: the value of {field:?} is not one that nodes have")]
    Field { field: String },
    /// The container or volume belongs to somebody else.
    #[error("docker-filter: {name} does not belong to the registry's network")]
    Foreign { name: String },
}

/// Returns what a call needs.
pub(super) fn needs<'a>(method: &Method, path: &'a str) -> Result<Needs<'a>, Denied> {
    let denied = || Denied::Call {
        call: format!("{method} {path:?}"),
    };
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let is_plain = |part: &&str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte);
        !part.is_empty() && part.bytes().all(allowed) && part.bytes().any(|byte| byte != b'.')
    };
    if !parts.iter().all(is_plain) {
        return Err(denied());
    }
    let is_version = |part: &&str| {
        let number = part.strip_prefix('v');
        number.is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit()))
    };
    let parts = match parts.split_first() {
        Some((first, rest)) if is_version(first) => rest,
        _ => &parts[..],
    };
    // Of a container or volume.
    let name = parts.get(1).copied().unwrap_or_default();
    Ok(match (method.as_str(), parts) {
        ("GET" | "HEAD", ["_ping"])
        | ("GET", ["version" | "events" | "volumes"])
        | ("GET", ["containers", "json"])
        | ("GET", ["images", .., "json"])
        | ("GET", ["networks" | "volumes", _]) => Needs::Nothing,
        ("GET", ["containers", _, "json"])
        | ("POST", ["containers", _, "start" | "stop" | "kill" | "rename"])
        | ("PUT", ["containers", _, "archive"])
        | ("DELETE", ["containers", _]) => Needs::OwnContainer(name),
        ("DELETE", ["volumes", _]) => Needs::OwnVolume(name),
        ("POST", ["containers", "create"]) => Needs::Body(Made::Container),
        ("POST", ["volumes", "create"]) => Needs::Body(Made::Volume),
        ("POST", ["networks", "create"]) => Needs::Body(Made::Network),
        _ => return Err(denied()),
    })
}

/// Fields of a container that may have any value: they concern its inside.
const INSIDE: [&str; 17] = [
    "AttachStderr",
    "AttachStdout",
    "Cmd",
    "Domainname",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Hostname",
    "Image",
    "OpenStdin",
    "StopSignal",
    "StopTimeout",
    "Tty",
    "User",
    "Volumes",
    "WorkingDir",
];

/// Fields of `HostConfig` that may have any value: limits, names and published ports.
const LIMITS: [&str; 27] = [
    "AutoRemove",
    "CapDrop",
    "CgroupnsMode",
    "ConsoleSize",
    "CpuPeriod",
    "CpuQuota",
    "CpuShares",
    "CpusetCpus",
    "Dns",
    "DnsOptions",
    "DnsSearch",
    "ExtraHosts",
    "Init",
    "Memory",
    "MemoryReservation",
    "MemorySwap",
    "MemorySwappiness",
    "NanoCpus",
    "OomKillDisable",
    "OomScoreAdj",
    "PidsLimit",
    "PortBindings",
    "ReadonlyRootfs",
    "RestartPolicy",
    "ShmSize",
    "Tmpfs",
    "Ulimits",
];

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// Fields whose empty value is not the same as their absence: it clears the engine's default, or what was checked here.
const CLEARED_BY_EMPTY: [&str; 7] = [
    "HostConfig",
    "Labels",
    "MaskedPaths",
    "NetworkMode",
    "ReadonlyPaths",
    "Source",
    "Type",
];

/// Whether the engine may read `name` as one of [`CLEARED_BY_EMPTY`] although it is spelled differently. Go also folds some
/// letters outside of ASCII, such as the Kelvin sign.
fn is_disguised(name: &str) -> bool {
    let resembles = |field: &&str| name != *field && name.eq_ignore_ascii_case(field);
    !name.is_ascii() || CLEARED_BY_EMPTY.iter().any(resembles)
}

/// Checks each field that is not empty.
fn check(
    fields: &Map<String, Value>,
    mut fits: impl FnMut(&str, &Value) -> bool,
) -> Result<(), Denied> {
    let wrong = fields
        .iter()
        .find(|(name, value)| is_disguised(name) || !(is_empty(value) || fits(name, value)));
    wrong.map_or(Ok(()), |(name, _)| {
        Err(Denied::Field {
            field: name.clone(),
        })
    })
}

/// Whether a value is an object, and each of its fields fits.
fn is_object(value: &Value, fits: impl FnMut(&str, &Value) -> bool) -> bool {
    let fields = value.as_object();
    fields.is_some_and(|fields| check(fields, fits).is_ok())
}

fn is_labelled(labels: Option<&Value>, network: &str) -> Result<(), Denied> {
    match labels.is_some_and(|labels| labels[NETWORK_LABEL] == network) {
        true => Ok(()),
        false => Err(Denied::Field {
            field: format!("Labels.{NETWORK_LABEL}"),
        }),
    }
}

/// Checks a container that is to be made. Returns the volumes that it mounts.
pub(super) fn container(body: &Map<String, Value>, network: &str) -> Result<Vec<String>, Denied> {
    is_labelled(body.get("Labels"), network)?;
    let own_endpoints = |name: &str, value: &Value| {
        let mut networks = value.as_object().into_iter().flat_map(Map::keys);
        name == "EndpointsConfig" && networks.all(|name| name == network)
    };
    check(body, |name, value| match name {
        "Labels" | "HostConfig" => value.is_object(),
        "NetworkingConfig" => is_object(value, own_endpoints),
        _ => INSIDE.contains(&name),
    })?;
    let mut volumes = Vec::new();
    let Some(host) = body.get("HostConfig").and_then(Value::as_object) else {
        return Ok(volumes);
    };
    // An empty list would show what the engine hides from containers.
    for (field, hidden) in [
        ("MaskedPaths", "/proc/kcore"),
        ("ReadonlyPaths", "/proc/sys"),
        ("ReadonlyPaths", "/proc/sysrq-trigger"),
    ] {
        let paths = host.get(field).filter(|paths| !paths.is_null());
        let hides = |paths: &Value| {
            let mut paths = paths.as_array().into_iter().flatten();
            paths.any(|path| path == hidden)
        };
        if paths.is_some_and(|paths| !hides(paths)) {
            return Err(Denied::Field {
                field: field.to_owned(),
            });
        }
    }
    check(host, |name, value| match name {
        "MaskedPaths" | "ReadonlyPaths" => true,
        "NetworkMode" => value == network,
        "Runtime" => value == "runc",
        "IpcMode" => value == "private",
        "LogConfig" => is_object(value, |name, value| match name {
            "Type" => ["json-file", "local", "none"]
                .iter()
                .any(|kind| value == kind),
            _ => name == "Config",
        }),
        "SecurityOpt" => all(value, |option| {
            option == "no-new-privileges" || option == "no-new-privileges:true"
        }),
        "Mounts" => all(value, |mount| {
            volumes.extend(mount["Source"].as_str().map(str::to_owned));
            let is_volume = mount["Type"] == "volume" && !is_empty(&mount["Source"]);
            let known = ["Type", "Source", "Target", "ReadOnly"];
            is_volume && is_object(mount, |name, _| known.contains(&name))
        }),
        "Binds" => all(value, |bind| {
            let source = bind.as_str().and_then(|bind| bind.split_once(':'));
            let source = source.map(|(source, _)| source);
            volumes.extend(source.map(str::to_owned));
            source.is_some_and(is_name)
        }),
        _ => LIMITS.contains(&name),
    })?;
    match volumes.iter().all(|name| is_name(name)) {
        true => Ok(volumes),
        false => Err(Denied::Field {
            field: "Mounts".to_owned(),
        }),
    }
}

/// Whether a value is a list of which each item fits.
fn all(value: &Value, fits: impl FnMut(&Value) -> bool) -> bool {
    value.as_array().is_some_and(|items| items.iter().all(fits))
}

/// Checks a volume that is to be made: a plain one, since options can make it a directory of the machine.
pub(super) fn volume(body: &Map<String, Value>, network: &str) -> Result<Vec<String>, Denied> {
    is_labelled(body.get("Labels"), network)?;
    check(body, |name, value| match name {
        "Driver" => value == "local",
        _ => name == "Name" || name == "Labels",
    })?;
    Ok(Vec::new())
}

/// Checks a network that is to be made: a bridge with the name of the registry's.
pub(super) fn network(body: &Map<String, Value>, network: &str) -> Result<Vec<String>, Denied> {
    check(body, |name, value| match name {
        "Name" => value == network,
        "Driver" => value == "bridge",
        _ => name == "Labels",
    })?;
    Ok(Vec::new())
}

#[cfg(test)]
mod tests;
