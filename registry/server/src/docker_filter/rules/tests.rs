use serde_json::json;

use super::*;

const NET: &str = "axolotl_blockchain";

/// A container as the engine describes that of a compose file, from which the registry makes one with another image.
fn described() -> Value {
    json!({
        "Hostname": "", "Domainname": "", "User": "65532:65532", "AttachStdin": false, "ExposedPorts": { "8545/tcp": {} },
        "Tty": false, "Env": ["NODE_ID=node1"], "Cmd": ["node"], "Image": "sha256:00", "Volumes": null,
        "Labels": { "org.axolotl.network": NET, "org.axolotl.node": "node1" },
        "NetworkingConfig": { "EndpointsConfig": { NET: { "Aliases": ["node1"], "Links": null } } },
        "HostConfig": {
            "Binds": ["axolotl_node1_data:/data:rw"], "ContainerIDFile": "",
            "LogConfig": { "Type": "json-file", "Config": { "max-file": "3" } }, "NetworkMode": NET,
            "PortBindings": { "8545/tcp": [{ "HostIp": "127.0.0.1", "HostPort": "8546" }] },
            "RestartPolicy": { "Name": "no", "MaximumRetryCount": 0 }, "ConsoleSize": [0, 0], "CapAdd": null,
            "CapDrop": ["ALL"], "CgroupnsMode": "host", "IpcMode": "private", "PidMode": "", "Privileged": false,
            "ReadonlyRootfs": true, "SecurityOpt": ["no-new-privileges:true"], "ShmSize": 67_108_864, "Runtime": "runc",
            "Memory": 536_870_912, "Devices": [], "Mounts": [{ "Type": "volume", "Source": "f00d", "Target": "/more" }],
            "MaskedPaths": ["/proc/acpi", "/proc/kcore"], "ReadonlyPaths": ["/proc/bus", "/proc/sys", "/proc/sysrq-trigger"]
        }
    })
}

fn judged(body: &Value) -> Result<Vec<String>, DockerCallDenial> {
    container(body.as_object().unwrap(), NET)
}

#[test]
fn the_filter_allows_recreating_the_container_of_a_docker_compose_node() {
    assert_eq!(
        judged(&described()).unwrap(),
        ["axolotl_node1_data", "f00d"]
    );
}

#[test]
fn a_container_gets_no_access_to_the_host() {
    for (pointer, field, value) in [
        ("/HostConfig", "Privileged", json!(true)),
        // The engine does not regard the case.
        ("/HostConfig", "privileged", json!(true)),
        ("", "hostconfig", json!({ "Privileged": true })),
        ("/HostConfig", "Binds", json!(["/:/host"])),
        ("/HostConfig", "Binds", json!(["../x:/host"])),
        (
            "/HostConfig",
            "Mounts",
            json!([{ "Type": "bind", "Source": "/", "Target": "/host" }]),
        ),
        (
            "/HostConfig",
            "Mounts",
            json!([{ "Type": "volume", "type": "bind", "Source": "x", "Target": "/host" }]),
        ),
        (
            "/HostConfig",
            "Mounts",
            json!([{
                "Type": "volume", "Source": "x", "Target": "/host",
                "VolumeOptions": { "DriverConfig": { "Options": { "device": "/", "o": "bind" } } }
            }]),
        ),
        ("/HostConfig", "VolumesFrom", json!(["registry"])),
        ("/HostConfig", "CapAdd", json!(["SYS_ADMIN"])),
        (
            "/HostConfig",
            "Devices",
            json!([{ "PathOnHost": "/dev/sda" }]),
        ),
        ("/HostConfig", "PidMode", json!("host")),
        ("/HostConfig", "NetworkMode", json!("host")),
        ("/HostConfig", "NetworkMode", json!("container:registry")),
        ("/HostConfig", "IpcMode", json!("host")),
        ("/HostConfig", "UsernsMode", json!("host")),
        ("/HostConfig", "SecurityOpt", json!(["seccomp=unconfined"])),
        ("/HostConfig", "MaskedPaths", json!([])),
        ("/HostConfig", "ReadonlyPaths", json!([])),
        ("/HostConfig", "ReadonlyPaths", json!(["/proc/sys"])),
        ("/HostConfig", "readonlypaths", json!([])),
        ("/HostConfig", "Mas\u{212a}edPaths", json!([])),
        ("", "labels", json!(null)),
        ("/HostConfig", "LogConfig", json!({ "Type": "syslog" })),
        ("", "Labels", json!({ "org.axolotl.network": "other" })),
        (
            "",
            "NetworkingConfig",
            json!({ "EndpointsConfig": { "other": {} } }),
        ),
    ] {
        let mut body = described();
        body.pointer_mut(pointer).unwrap()[field] = value;
        let denied = judged(&body);
        assert!(denied.is_err(), "{pointer}/{field}: {}", body[field]);
    }
}

#[test]
fn volumes_and_networks_with_special_options_are_denied() {
    let labels = json!({ "org.axolotl.network": NET });
    let plain = json!({ "Name": "x", "Labels": labels });
    assert!(volume(plain.as_object().unwrap(), NET).is_ok());
    for (field, value) in [
        (
            "DriverOpts",
            json!({ "device": "/", "o": "bind", "type": "none" }),
        ),
        ("Driver", json!("nfs")),
        ("Labels", json!({})),
    ] {
        let mut body = plain.clone();
        body[field] = value;
        assert!(volume(body.as_object().unwrap(), NET).is_err(), "{field}");
    }
    let of = |name: &str, driver: &str| {
        let body = json!({ "Name": name, "Driver": driver, "Labels": labels });
        network(body.as_object().unwrap(), NET).is_ok()
    };
    assert!(of(NET, "bridge"));
    assert!(!of("other", "bridge") && !of(NET, "macvlan"));
}

#[test]
fn the_filter_allows_only_the_docker_api_calls_that_the_registry_uses() {
    for (method, path, expected) in [
        ("GET", "/version", DockerCallRequirement::Nothing),
        ("GET", "/v1.47/events", DockerCallRequirement::Nothing),
        (
            "GET",
            "/v1.47/images/axolotl-node:latest/json",
            DockerCallRequirement::Nothing,
        ),
        (
            "GET",
            "/images/registry.example:5000/axolotl/node/json",
            DockerCallRequirement::Nothing,
        ),
        (
            "POST",
            "/v1.47/containers/create",
            DockerCallRequirement::Body(DockerObjectKind::Container),
        ),
        (
            "POST",
            "/v1.47/containers/f00d/start",
            DockerCallRequirement::OwnContainer("f00d"),
        ),
        (
            "PUT",
            "/containers/node1/archive",
            DockerCallRequirement::OwnContainer("node1"),
        ),
        (
            "DELETE",
            "/volumes/axolotl_node5_data",
            DockerCallRequirement::OwnVolume("axolotl_node5_data"),
        ),
    ] {
        let method: Method = method.parse().unwrap();
        assert_eq!(requirement(&method, path), Ok(expected), "{method} {path}");
    }
    for (method, path) in [
        ("POST", "/containers/node1/exec"),
        ("POST", "/containers/node1/attach"),
        ("POST", "/containers/node1/update"),
        ("GET", "/containers/node1/archive"),
        ("POST", "/build"),
        ("POST", "/images/create"),
        ("POST", "/volumes/prune"),
        ("GET", "/secrets"),
        ("GET", "/images/../containers/x/json"),
        ("GET", "/images/%2e%2e/json"),
        ("GET", "/images//json"),
        ("GET", "/"),
        ("GET", ""),
    ] {
        let method: Method = method.parse().unwrap();
        assert!(requirement(&method, path).is_err(), "{method} {path}");
    }
}
