//! What passes the filter. Everything that is not named here is refused.
//!
//! The engine ignores the case of field names, so an unknown field could be another spelling of a
//! dangerous one. An unknown field must therefore be empty. If even an empty value of a field has
//! an effect, no other spelling of that field's name passes.

use axolotl_registry_docker::NETWORK_LABEL;
use reqwest::Method;
use serde_json::{Map, Value};

use crate::config::is_name;

/// What a call needs before it passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DockerCallRequirement<'a> {
    /// Nothing: the call only reads what a registry must see.
    Nothing,
    /// The container belongs to the network.
    OwnContainer(&'a str),
    /// The volume belongs to the network.
    OwnVolume(&'a str),
    /// The body of a `create` call asks for no more than nodes need.
    Body(DockerObjectKind),
}

/// The kind of object that a call creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DockerObjectKind {
    /// A container.
    Container,
    /// A volume.
    Volume,
    /// A network.
    Network,
}

/// Why a call does not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DockerCallDenial {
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

/// Returns the condition under which a call passes, or denies a call that no registry makes.
pub(super) fn requirement<'a>(
    method: &Method,
    path: &'a str,
) -> Result<DockerCallRequirement<'a>, DockerCallDenial> {
    let denied = || DockerCallDenial::Call {
        call: format!("{method} {path:?}"),
    };

    // Refuse escapes and dot segments, with which the engine could see another path.
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let is_plain = |part: &&str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte);
        !part.is_empty() && part.bytes().all(allowed) && part.bytes().any(|byte| byte != b'.')
    };
    if !parts.iter().all(is_plain) {
        return Err(denied());
    }

    // Skip an API version such as `v1.47`.
    let is_version = |part: &&str| {
        part.strip_prefix('v')
            .is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit()))
    };
    let parts = match parts.split_first() {
        Some((first, rest)) if is_version(first) => rest,
        _ => &parts[..],
    };

    // The name of the container or volume, if the call concerns one.
    let name = parts.get(1).copied().unwrap_or_default();
    Ok(match (method.as_str(), parts) {
        ("GET" | "HEAD", ["_ping"])
        | ("GET", ["version" | "events" | "volumes"])
        | ("GET", ["containers", "json"])
        | ("GET", ["images", .., "json"])
        | ("GET", ["networks" | "volumes", _]) => DockerCallRequirement::Nothing,
        ("GET", ["containers", _, "json"])
        | ("POST", ["containers", _, "start" | "stop" | "kill" | "rename"])
        | ("PUT", ["containers", _, "archive"])
        | ("DELETE", ["containers", _]) => DockerCallRequirement::OwnContainer(name),
        ("DELETE", ["volumes", _]) => DockerCallRequirement::OwnVolume(name),
        ("POST", ["containers", "create"]) => {
            DockerCallRequirement::Body(DockerObjectKind::Container)
        }
        ("POST", ["volumes", "create"]) => DockerCallRequirement::Body(DockerObjectKind::Volume),
        ("POST", ["networks", "create"]) => DockerCallRequirement::Body(DockerObjectKind::Network),
        _ => return Err(denied()),
    })
}

/// Fields of a container that may have any value: they affect only the container's inside.
const FREE_CONTAINER_FIELDS: [&str; 17] = [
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
const FREE_HOST_CONFIG_FIELDS: [&str; 27] = [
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

/// Fields for which an empty value differs from absence: the empty value clears the engine's
/// default, or a value that was checked here.
const CLEARED_BY_EMPTY: [&str; 7] = [
    "HostConfig",
    "Labels",
    "MaskedPaths",
    "NetworkMode",
    "ReadonlyPaths",
    "Source",
    "Type",
];

/// Returns whether the engine may read `name` as one of [`CLEARED_BY_EMPTY`] although it is spelled
/// differently. Go's case folding also covers some non-ASCII letters, such as the Kelvin sign.
fn is_disguised(name: &str) -> bool {
    let resembles = |field: &&str| name != *field && name.eq_ignore_ascii_case(field);
    !name.is_ascii() || CLEARED_BY_EMPTY.iter().any(resembles)
}

/// Denies the first field whose name is disguised, or that is neither empty nor allowed.
fn check_fields(
    fields: &Map<String, Value>,
    mut is_allowed: impl FnMut(&str, &Value) -> bool,
) -> Result<(), DockerCallDenial> {
    let wrong = fields
        .iter()
        .find(|(name, value)| is_disguised(name) || !(is_empty(value) || is_allowed(name, value)));
    wrong.map_or(Ok(()), |(name, _)| {
        Err(DockerCallDenial::Field {
            field: name.clone(),
        })
    })
}

/// Returns whether `value` is an object that passes [`check_fields`].
fn is_object_of(value: &Value, is_allowed: impl FnMut(&str, &Value) -> bool) -> bool {
    value
        .as_object()
        .is_some_and(|fields| check_fields(fields, is_allowed).is_ok())
}

fn check_network_label(labels: Option<&Value>, network: &str) -> Result<(), DockerCallDenial> {
    if labels.is_some_and(|labels| labels[NETWORK_LABEL] == network) {
        Ok(())
    } else {
        Err(DockerCallDenial::Field {
            field: format!("Labels.{NETWORK_LABEL}"),
        })
    }
}

/// Checks a request to create a container. Returns the volumes that the container mounts.
pub(super) fn container(
    body: &Map<String, Value>,
    network: &str,
) -> Result<Vec<String>, DockerCallDenial> {
    check_network_label(body.get("Labels"), network)?;

    let joins_only_own_network = |name: &str, value: &Value| {
        let mut networks = value.as_object().into_iter().flat_map(Map::keys);
        name == "EndpointsConfig" && networks.all(|name| name == network)
    };
    check_fields(body, |name, value| match name {
        "Labels" | "HostConfig" => value.is_object(),
        "NetworkingConfig" => is_object_of(value, joins_only_own_network),
        _ => FREE_CONTAINER_FIELDS.contains(&name),
    })?;

    let mut volumes = Vec::new();
    let Some(host) = body.get("HostConfig").and_then(Value::as_object) else {
        return Ok(volumes);
    };

    // These lists replace the engine's defaults, so an empty one would expose the paths that the
    // engine hides from containers.
    for (field, hidden) in [
        ("MaskedPaths", "/proc/kcore"),
        ("ReadonlyPaths", "/proc/sys"),
        ("ReadonlyPaths", "/proc/sysrq-trigger"),
    ] {
        let paths = host.get(field).filter(|paths| !paths.is_null());
        let hides = |paths: &Value| {
            paths
                .as_array()
                .into_iter()
                .flatten()
                .any(|path| path == hidden)
        };
        if paths.is_some_and(|paths| !hides(paths)) {
            return Err(DockerCallDenial::Field {
                field: field.to_owned(),
            });
        }
    }

    check_fields(host, |name, value| match name {
        "MaskedPaths" | "ReadonlyPaths" => true,
        // The field may be absent: the container through which a key is destroyed has none.
        "NetworkMode" => value == network,
        "Runtime" => value == "runc",
        "IpcMode" => value == "private",
        "LogConfig" => is_object_of(value, |name, value| match name {
            "Type" => ["json-file", "local", "none"]
                .iter()
                .any(|kind| value == kind),
            _ => name == "Config",
        }),
        "SecurityOpt" => is_array_of(value, |option| {
            option == "no-new-privileges" || option == "no-new-privileges:true"
        }),
        "Mounts" => is_array_of(value, |mount| {
            volumes.extend(mount["Source"].as_str().map(str::to_owned));
            let is_volume = mount["Type"] == "volume" && !is_empty(&mount["Source"]);
            let known = ["Type", "Source", "Target", "ReadOnly"];
            is_volume && is_object_of(mount, |name, _| known.contains(&name))
        }),
        "Binds" => is_array_of(value, |bind| {
            let source = bind.as_str().and_then(|bind| bind.split_once(':'));
            let source = source.map(|(source, _)| source);
            volumes.extend(source.map(str::to_owned));
            source.is_some_and(is_name)
        }),
        _ => FREE_HOST_CONFIG_FIELDS.contains(&name),
    })?;

    if volumes.iter().all(|name| is_name(name)) {
        Ok(volumes)
    } else {
        Err(DockerCallDenial::Field {
            field: "Mounts".to_owned(),
        })
    }
}

/// Returns whether `value` is an array whose items are all allowed.
fn is_array_of(value: &Value, is_allowed: impl FnMut(&Value) -> bool) -> bool {
    value
        .as_array()
        .is_some_and(|items| items.iter().all(is_allowed))
}

/// Checks a request to create a volume. Driver options are refused, because they can map the volume
/// to a directory of the host.
pub(super) fn volume(
    body: &Map<String, Value>,
    network: &str,
) -> Result<Vec<String>, DockerCallDenial> {
    check_network_label(body.get("Labels"), network)?;
    check_fields(body, |name, value| match name {
        "Driver" => value == "local",
        _ => name == "Name" || name == "Labels",
    })?;
    Ok(Vec::new())
}

/// Checks a request to create a network, which must be a bridge named like the registry's network.
pub(super) fn network(
    body: &Map<String, Value>,
    network: &str,
) -> Result<Vec<String>, DockerCallDenial> {
    check_fields(body, |name, value| match name {
        "Name" => value == network,
        "Driver" => value == "bridge",
        _ => name == "Labels",
    })?;
    Ok(Vec::new())
}

#[cfg(test)]
mod tests;
