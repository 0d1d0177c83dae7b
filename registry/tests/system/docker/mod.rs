//! The Docker runtime against the engine of this machine, with the real image of nodes.

mod engine;
mod faults;

use std::{
    process::Command,
    time::{Duration, Instant},
};

use axolotl_common::{NodeId, registry_api::RuntimeInfo};
use axolotl_registry::runtime::{
    CrashCause, InstanceExit, InstanceOrigin, Runtime, RuntimeChange, SpawnSpec,
};
use engine::{Bench, IMAGE, docker, pause, spec};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_started_found_stopped_started_again_and_removed() {
    let mut bench = Bench::new().await;
    let node = NodeId::numbered(5);
    let first = bench.runtime.spawn(&spec(5)).await.unwrap();
    let name = bench.name("node5");
    assert_eq!(
        first.runtime_info,
        RuntimeInfo::Docker {
            container: name.clone()
        }
    );
    assert_eq!(first.spawn_attempt, 7);
    let rpc = first.public_rpc_url.clone().unwrap();
    assert!(rpc.starts_with("http://127.0.0.1:"), "{rpc}");
    bench
        .hear(|c| matches!(c, RuntimeChange::Started(f) if f.instance == first))
        .await;

    // As locked up as is promised.
    let seen = docker(&[
        "inspect",
        "-f",
        "{{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.HostConfig.SecurityOpt}} \
         {{.HostConfig.RestartPolicy.Name}} {{.HostConfig.Memory}} {{.HostConfig.PidsLimit}} \
         {{.Config.User}} {{.HostConfig.NetworkMode}} {{range .HostConfig.PortBindings}}\
         {{range .}}{{.HostIp}} {{end}}{{end}}{{range .Mounts}}{{.Destination}}={{.RW}} {{end}}",
        &name,
    ]);
    let wanted = format!(
        "true [ALL] [no-new-privileges:true] no 134217728 256 65532:65532 {} 127.0.0.1 127.0.0.1 ",
        bench.network()
    );
    assert!(seen.starts_with(&wanted), "{seen}\nis not\n{wanted}");
    assert_eq!(seen[wanted.len()..].trim(), "/data=true");

    // Already there: given back as it is.
    let again = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_eq!(again, first);
    let found = bench.found(5).await;
    assert_eq!(
        (found.created_by, &found.exit),
        (InstanceOrigin::Registry, &None)
    );
    assert_eq!(found.instance, first);
    let refused = bench.runtime.remove(&node).await.unwrap_err().to_string();
    assert!(refused.contains("runs"), "{refused}");

    bench.runtime.stop(&first).await.unwrap();
    assert_eq!(bench.ended(&first).await, InstanceExit::Clean);
    assert_eq!(bench.found(5).await.exit, Some(InstanceExit::Clean));
    bench.runtime.stop(&first).await.unwrap();

    let second = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_eq!(
        second.runtime_handle, first.runtime_handle,
        "the container that was there"
    );
    assert_eq!(
        second.public_rpc_url, first.public_rpc_url,
        "ports are kept"
    );
    bench.runtime.stop(&second).await.unwrap();
    let has_data = bench.runtime.remove(&node).await.unwrap();
    bench
        .hear(|c| matches!(c, RuntimeChange::Removed { runtime_handle: token, .. } if *token == first.runtime_handle))
        .await;
    assert_eq!((bench.containers(), has_data), (String::new(), true));

    // Its data outlives it, without the key in the end.
    let volume = bench.volumes();
    bench.runtime.destroy_key(&node).await.unwrap();
    assert_eq!(bench.containers(), "");
    assert_eq!(bench.volumes(), volume);
    assert_eq!(bench.file_in(&volume, "node.key"), b"");
    bench.runtime.erase(&node).await.unwrap();
    assert_eq!(bench.volumes(), "");
    assert!(!bench.runtime.remove(&node).await.unwrap());
    bench.runtime.destroy_key(&node).await.unwrap();
    bench.runtime.erase(&node).await.unwrap();
    bench.runtime.stop(&second).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_stop_kill_and_removal_are_distinguished() {
    let mut bench = Bench::new().await;
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    let name = bench.name("node5");

    let pid = docker(&["inspect", "-f", "{{.State.Pid}}", &name]);
    engine::run("kill", &["-9", &pid]);
    let exit = bench.ended(&instance).await;
    assert_eq!(exit, InstanceExit::Crash(CrashCause::Signal { signal: 9 }));
    assert_eq!(bench.found(5).await.exit, Some(exit));

    docker(&["start", &name]);
    let started = bench.hear(|c| matches!(c, RuntimeChange::Started(_))).await;
    let RuntimeChange::Started(found) = started else {
        panic!("{started:?}");
    };
    assert_eq!(
        (found.instance.runtime_handle, found.exit),
        (instance.runtime_handle.clone(), None)
    );
    docker(&["kill", &name]);
    assert_eq!(bench.ended(&instance).await, InstanceExit::Clean);

    docker(&["start", &name]);
    // A signal that a node does not end by explains no later crash.
    docker(&["kill", "--signal", "HUP", &name]);
    let pid = docker(&["inspect", "-f", "{{.State.Pid}}", &name]);
    engine::run("kill", &["-9", &pid]);
    assert!(matches!(
        bench.ended(&instance).await,
        InstanceExit::Crash(_)
    ));

    docker(&["start", &name]);
    docker(&["stop", &name]);
    bench
        .hear(|c| matches!(c, RuntimeChange::Signalled { runtime_handle: token, .. } if *token == instance.runtime_handle))
        .await;
    assert_eq!(bench.ended(&instance).await, InstanceExit::Clean);
    docker(&["rm", &name]);
    bench
        .hear(|c| matches!(c, RuntimeChange::Removed { runtime_handle: token, .. } if *token == instance.runtime_handle))
        .await;

    // Its volume stays, and the next container is made on it.
    let volumes = bench.volumes();
    assert_eq!(
        bench.found(5).await.exit,
        Some(InstanceExit::Crash(CrashCause::Gone))
    );
    let next = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_ne!(next.runtime_handle, instance.runtime_handle);
    assert_eq!(bench.volumes(), volumes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_container_runs_and_can_be_stopped() {
    let mut bench = Bench::new().await;
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    pause(&bench.name("node5")).await;
    assert_eq!(bench.found(5).await.exit, None);
    let begin = Instant::now();
    bench.runtime.stop(&instance).await.unwrap();
    assert!(
        begin.elapsed() < Duration::from_secs(30),
        "{:?}",
        begin.elapsed()
    );
    assert_eq!(bench.ended(&instance).await, InstanceExit::Clean);
    bench.runtime.remove(&instance.node).await.unwrap();
    assert_eq!(bench.containers(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_labelled_container_gets_a_join_token_only_once_it_is_on_the_chains_network() {
    let bench = Bench::new().await;
    let name = bench.name("node2");
    let has_token = async || {
        bench.found(2).await;
        let file = format!("{name}:/data/join_token");
        let copied = Command::new("docker").args(["cp", &file, "-"]).output();
        copied.unwrap().status.success()
    };
    bench.given("node2");
    assert!(!has_token().await);
    docker(&["network", "create", bench.network()]);
    docker(&["network", "connect", bench.network(), &name]);
    assert!(has_token().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn externally_created_containers_are_restarted_but_never_removed() {
    let mut bench = Bench::new().await;
    bench.given("node2");
    let found = bench.found(2).await;
    assert_eq!(found.created_by, InstanceOrigin::External);
    assert_eq!(found.exit, None);
    docker(&["stop", "-t", "2", &bench.name("node2")]);
    assert_eq!(bench.ended(&found.instance).await, InstanceExit::Clean);
    bench.runtime.remove(&NodeId::numbered(2)).await.unwrap();
    let again = bench.runtime.spawn(&spec(2)).await.unwrap();
    assert_eq!(again.runtime_handle, found.instance.runtime_handle);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_run_one_image_until_an_operator_decides_otherwise() {
    let mut bench = Bench::new().await;
    bench.own_image().await;
    let first = bench.runtime.spawn(&spec(5)).await.unwrap();
    let image = |node: &str| docker(&["inspect", "-f", "{{.Image}}", &bench.name(node)]);
    let (volumes, before) = (bench.volumes(), image("node5"));
    // The name means another image now: neither the same node nor a new one is started from that.
    bench.new_image();
    bench.runtime.stop(&first).await.unwrap();
    let again = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_eq!(again.runtime_handle, first.runtime_handle);
    bench.runtime.spawn(&spec(6)).await.unwrap();
    assert_eq!(image("node6"), before);
    bench.runtime.stop(&again).await.unwrap();
    let node6 = bench.found(6).await.instance;
    bench.runtime.stop(&node6).await.unwrap();
    bench.runtime.remove(&NodeId::numbered(6)).await.unwrap();
    bench.runtime.erase(&NodeId::numbered(6)).await.unwrap();

    // As another release of the registry finds it: a new container on the same volume.
    std::fs::write(&bench.options.image_id_file, "of another release\n").unwrap();
    let second = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_ne!(second.runtime_handle, first.runtime_handle);
    assert_ne!(image("node5"), before);
    assert_eq!(bench.volumes(), volumes);
    assert_eq!(bench.containers().lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_recreates_an_externally_created_container_with_the_new_image() {
    let mut bench = Bench::new().await;
    bench.own_image().await;
    bench.given("node2");
    let name = bench.name("node2");
    let seen = |what: &str| docker(&["inspect", "-f", what, &name]);
    let (before, environment) = (seen("{{.Image}}"), seen("{{.Config.Env}}"));
    bench.new_image();
    let newer = bench.runtime.find_release(&bench.options.node_image).await;
    let newer = newer.unwrap();
    let mut token = String::new();
    for (release, image) in [(Some(newer.clone()), newer), (None, before)] {
        let found = bench.found(2).await;
        bench.runtime.stop(&found.instance).await.unwrap();
        let spec = SpawnSpec {
            program_path_or_image: release,
            ..spec(2)
        };
        let instance = bench.runtime.spawn(&spec).await.unwrap();
        assert_ne!(instance.runtime_handle, token);
        token = instance.runtime_handle;
        assert_eq!(seen("{{.Image}}"), image);
        assert_eq!(seen("{{.Config.Env}}"), environment);
        assert_eq!(bench.containers(), name, "nothing else is left");
        assert_eq!(bench.found(2).await.created_by, InstanceOrigin::External);
    }
    let none = bench.runtime.find_release("axolotl-node:none").await;
    assert_eq!(none.unwrap_err().fault.code(), "engine_no_image");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_docker_socket_filter_allows_node_management_and_refuses_other_requests() {
    let (mut bench, socket) = Bench::behind_filter().await;
    let node = NodeId::numbered(5);
    let first = bench.runtime.spawn(&spec(5)).await.unwrap();
    bench
        .hear(|c| matches!(c, RuntimeChange::Started(f) if f.instance == first))
        .await;
    bench.runtime.stop(&first).await.unwrap();
    assert_eq!(bench.ended(&first).await, InstanceExit::Clean);
    assert!(bench.runtime.remove(&node).await.unwrap());
    bench.runtime.destroy_key(&node).await.unwrap();
    let volume = bench.volumes();
    assert_eq!(bench.file_in(&volume, "node.key"), b"");
    bench.runtime.erase(&node).await.unwrap();
    assert_eq!((bench.containers(), bench.volumes()), Default::default());

    bench.runtime.check(None).await.unwrap();
    assert_eq!(bench.runtime.load_lease().await.unwrap(), None);
    // Past 9, where names sort differently than numbers.
    for number in 1..=11 {
        let lease = format!("{{\"start\": {number}}}");
        bench.runtime.store_lease(&lease).await.unwrap();
        assert_eq!(bench.runtime.load_lease().await.unwrap(), Some(lease));
    }
    assert_eq!(bench.volumes().lines().count(), 1);
    assert_eq!(bench.runtime.chain_data().await.unwrap(), []);
    docker(&["volume", "create", &bench.volumes().replace("_11", "_12")]);
    let taken = bench.runtime.store_lease("not stored").await.unwrap_err();
    assert_eq!(taken.fault.code(), "engine_lease_taken");

    // What a thief of the registry would try.
    let client = axolotl_service::http_client::builder()
        .no_proxy()
        .unix_socket(socket.as_path())
        .build()
        .unwrap();
    let foreign = bench.name("foreign");
    docker(&["create", "--name", &foreign, &bench.options.node_image]);
    let look = client.get(format!("http://docker/containers/{foreign}/json"));
    let look = look.send().await.unwrap();
    docker(&["rm", &foreign]);
    assert_eq!(look.status(), 403, "{look:?}");
    let body = serde_json::json!({
        "Image": bench.options.node_image,
        "Labels": { "org.axolotl.network": bench.network() },
        "HostConfig": { "Binds": ["/:/host"] },
    });
    let make = client.post("http://docker/containers/create").json(&body);
    let make = make.send().await.unwrap();
    assert_eq!(make.status(), 403, "{make:?}");
    assert_eq!(bench.containers(), "");
    std::fs::remove_file(socket).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_a_new_database_reuses_a_nodes_volume_and_never_deletes_it() {
    let mut bench = Bench::new().await;
    let node = NodeId::numbered(5);
    bench.runtime.spawn(&spec(5)).await.unwrap();
    bench.given("node2");
    let volume = bench.volumes();
    docker(&["rm", "-f", &bench.name("node5")]);

    bench.options.registry_store_id = "adopted".to_owned();
    bench.restart().await;
    assert_eq!(
        bench.runtime.chain_data().await.unwrap(),
        [NodeId::numbered(5)]
    );
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    let mounted = docker(&[
        "inspect",
        "-f",
        "{{range .Mounts}}{{.Name}}{{end}}",
        &instance.runtime_handle,
    ]);
    assert_eq!(mounted, volume);
    bench.runtime.stop(&instance).await.unwrap();
    bench.runtime.erase(&node).await.unwrap();
    assert_eq!(bench.volumes(), volume);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_upgrade_image_is_substituted_by_a_rebuilt_image_but_not_by_an_older_one() {
    let mut bench = Bench::new().await;
    bench.own_image().await;
    let tag = bench.options.node_image.clone();
    // Stopped containers of the earlier release: one of the registry, one of Compose.
    bench.runtime.spawn(&spec(5)).await.unwrap();
    bench.given("node2");
    docker(&[
        "stop",
        "-t",
        "1",
        &bench.name("node2"),
        &bench.name("node5"),
    ]);
    bench.new_image();
    let pinned = bench.runtime.find_release(&tag).await.unwrap();
    let specs = [2, 5, 6].map(|number| SpawnSpec {
        program_path_or_image: Some(pinned.clone()),
        ..spec(number)
    });
    bench.restart().await;

    for (command, code) in [
        (vec!["rmi", &tag], "engine_release_gone"),
        (vec!["tag", IMAGE, &tag], "engine_older_image"),
    ] {
        docker(&command);
        let error = bench.runtime.check(Some(&pinned)).await.unwrap_err();
        assert_eq!(error.fault.code(), code);
        assert!(error.to_string().contains(&tag), "{error}");
        for spec in &specs {
            let error = bench.runtime.spawn(spec).await.unwrap_err();
            assert_eq!(error.fault.code(), code);
        }
    }

    bench.new_image();
    let rebuilt = docker(&["image", "inspect", "-f", "{{.Id}}", &tag]);
    assert_ne!(rebuilt, pinned);
    bench.runtime.check(Some(&pinned)).await.unwrap();
    for spec in &specs {
        let instance = bench.runtime.spawn(spec).await.unwrap();
        assert_eq!(
            docker(&["inspect", "-f", "{{.Image}}", &instance.runtime_handle]),
            rebuilt
        );
    }
}
