//! What stands in the way of a container, and an engine that is away or hangs.

use std::{
    net::TcpListener,
    time::{Duration, Instant},
};

use axolotl_common::registry_api::RuntimeInfo;
use axolotl_registry::runtime::{
    CrashCause, InstanceExit, Machine, NodeFile, Runtime, RuntimeChange, change_queue,
};
use axolotl_registry_docker::{DockerOptions, DockerRuntime, MultiEngineDockerRuntime};
use tokio::net::UnixListener;

use super::engine::{Bench, IMAGE, docker, options, spec};
use crate::support::wait_for;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_a_longer_container_name_when_the_usual_name_is_taken() {
    let bench = Bench::new().await;
    docker(&["create", "--name", &bench.name("node5"), IMAGE]);
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    let long = format!("{}-node5", bench.network());
    assert_eq!(
        instance.runtime_info,
        RuntimeInfo::Docker {
            container: long.clone()
        }
    );
    let variables = docker(&["inspect", "-f", "{{.Config.Env}}", &long]);
    assert!(
        variables.contains(&format!("ADVERTISE_ADDR={long}")),
        "{variables}"
    );
    bench.runtime.stop(&instance).await.unwrap();
    bench.runtime.remove(&instance.node).await.unwrap();
    // The other one is untouched.
    docker(&["rm", &bench.name("node5")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_that_are_taken_are_passed_over() {
    let bench = Bench::new().await;
    let rpc = bench.options.first_rpc_port;
    let _held = TcpListener::bind(("127.0.0.1", rpc)).unwrap();
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    let url = instance.public_rpc_url.clone().unwrap();
    let port: u16 = url.rsplit(':').next().unwrap().parse().unwrap();
    assert!(port > rpc, "{port} is taken from {rpc} on");
    // The next one passes over those of the first, also while that one is stopped.
    bench.runtime.stop(&instance).await.unwrap();
    let second = bench.runtime.spawn(&spec(6)).await.unwrap();
    assert_ne!(second.public_rpc_url, instance.public_rpc_url);
    assert_eq!(
        bench.containers().lines().count(),
        2,
        "no container is left of an attempt"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_image_is_named_with_what_to_do() {
    let mut bench = Bench::new().await;
    bench.options.node_image = "axolotl-node:no-such-tag".to_owned();
    bench.restart().await;
    let error = bench.runtime.spawn(&spec(5)).await.unwrap_err().to_string();
    let ahead = bench.runtime.check(None).await.unwrap_err();
    assert_eq!(ahead.fault.code(), "engine_no_image");
    for words in [
        "axolotl-node:no-such-tag",
        "build-images.sh",
        "DOCKER_IMAGE",
    ] {
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(bench.containers(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_that_a_killed_registry_created_but_never_started_are_replaced_or_removed() {
    let bench = Bench::new().await;
    // Killed between the making and the start of a container.
    bench.half_made("node5");
    let found = bench.found(5).await;
    assert!(
        found.exit == Some(InstanceExit::Crash(CrashCause::NeverStarted)),
        "{found:?}"
    );
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_ne!(instance.runtime_handle, found.instance.runtime_handle);
    assert_eq!(
        bench.containers().lines().count(),
        1,
        "{}",
        bench.containers()
    );
    // One that is not wanted any more goes, too.
    bench.half_made("node6");
    let six = bench.found(6).await.instance;
    bench.runtime.stop(&six).await.unwrap();
    bench.runtime.remove(&six.node).await.unwrap();
    assert_eq!(
        bench.containers().lines().count(),
        1,
        "{}",
        bench.containers()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_recreation_is_not_reported_as_a_removal() {
    let mut bench = Bench::new().await;
    let old = bench.runtime.spawn(&spec(5)).await.unwrap();
    bench.runtime.stop(&old).await.unwrap();
    // The new setting needs a new container, and its missing file fails the start.
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    bench.options.node_files.push(NodeFile {
        environment_variable_name: "RPC_TOKEN_FILE".to_owned(),
        source_path: path.clone(),
        is_hot_reloaded: true,
    });
    bench.restart().await;
    bench.runtime.spawn(&spec(5)).await.unwrap_err();
    assert_ne!(
        bench.found(5).await.instance.runtime_handle,
        old.runtime_handle
    );

    std::fs::write(path, "a".repeat(64)).unwrap();
    let new = bench.runtime.spawn(&spec(5)).await.unwrap();
    docker(&["rm", "-f", &new.runtime_handle]);
    let first_removal = bench
        .hear(|c| matches!(c, RuntimeChange::Removed { .. }))
        .await;
    let (node, token) = (new.node, new.runtime_handle);
    assert_eq!(
        first_removal,
        RuntimeChange::Removed {
            node,
            runtime_handle: token
        }
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_is_not_there_is_said_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let (changes, _heard) = change_queue();
    let mut options = options("x");
    options.engine_address = format!("unix://{}", dir.path().join("no.sock").display());
    let runtime = DockerRuntime::new(options.clone(), changes.clone());
    let begin = Instant::now();
    let error = runtime.list().await.unwrap_err().to_string();
    assert!(
        error.contains("no.sock") && error.contains("DOCKER_HOST"),
        "{error}"
    );
    let error = runtime.spawn(&spec(5)).await.unwrap_err().to_string();
    assert!(error.contains("starting node5"), "{error}");

    // A socket of which nobody is left.
    let dead = dir.path().join("dead.sock");
    drop(std::os::unix::net::UnixListener::bind(&dead).unwrap());
    options.engine_address = format!("unix://{}", dead.display());
    let runtime = DockerRuntime::new(options, changes);
    let error = runtime.list().await.unwrap_err().to_string();
    assert!(error.contains("no Docker engine is reachable"), "{error}");
    assert!(
        begin.elapsed() < Duration::from_secs(5),
        "{:?}",
        begin.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_hangs_holds_nobody_up() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("hanging.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let hang = tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            held.push(stream);
        }
    });
    let (changes, _heard) = change_queue();
    let mut options = options("x");
    options.engine_address = format!("unix://{}", socket.display());
    let runtime = DockerRuntime::new(options, changes);
    let begin = Instant::now();
    let error = runtime.list().await.unwrap_err().to_string();
    assert!(error.contains("did not respond within 5 s"), "{error}");
    assert!(
        begin.elapsed() < Duration::from_secs(20),
        "{:?}",
        begin.elapsed()
    );
    hang.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_docker_outage_missed_exits_are_reported_and_containers_are_listed_again() {
    let mut bench = Bench::behind_proxy().await;
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    bench.hear(|c| matches!(c, RuntimeChange::Started(_))).await;
    bench.proxy().cut();
    let error = bench.runtime.list().await.unwrap_err().to_string();
    assert!(error.contains("no Docker engine is reachable"), "{error}");
    docker(&["kill", &bench.name("node5")]);
    bench.proxy().mend();
    // A short outage loses nothing: the engine reports what was missed.
    assert_eq!(bench.ended(&instance).await, InstanceExit::Clean);
    bench.hear(|c| *c == RuntimeChange::Relist).await;
    assert_eq!(bench.found(5).await.exit, Some(InstanceExit::Clean));
    let again = bench.runtime.spawn(&spec(5)).await.unwrap();
    assert_eq!(again.runtime_handle, instance.runtime_handle);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_volume_is_a_failed_start() {
    let mut bench = Bench::new().await;
    docker(&[
        "volume",
        "create",
        "--opt=type=tmpfs",
        "--opt=device=tmpfs",
        "--opt=o=size=8k,uid=65532",
        "--label=org.axolotl.node=node5",
        &format!("--label=org.axolotl.network={}", bench.network()),
        &format!(
            "--label=org.axolotl.store={}",
            bench.options.registry_store_id
        ),
        &bench.name("tiny"),
    ]);
    let instance = bench.runtime.spawn(&spec(5)).await.unwrap();
    match bench.ended(&instance).await {
        InstanceExit::Crash(CrashCause::StartFailed { fault }) => {
            assert_eq!(fault.code, "disk_full");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_of_several_docker_engines_passes_if_at_least_one_has_the_node_image() {
    let bench = Bench::new().await;
    let (changes, _heard) = change_queue();
    let engines = |images: [&str; 2]| {
        let options = images
            .iter()
            .zip(["a", "b"])
            .map(|(image, name)| DockerOptions {
                node_image: (*image).to_owned(),
                machine: Some(Machine {
                    name: name.to_owned(),
                    zone: None,
                }),
                ..bench.options.clone()
            });
        MultiEngineDockerRuntime::new(options.collect(), &[], &changes)
    };
    let missing = "axolotl-node:no-such-tag";
    for (images, expected) in [
        ([missing, IMAGE], Ok(())),
        ([missing; 2], Err("engine_no_image")),
    ] {
        let engines = engines(images);
        // A slow engine counts as away for one call.
        wait_for("the check", || async {
            let checked = engines
                .check(None)
                .await
                .map_err(|error| error.fault.code());
            (checked == expected).then_some(()).ok_or(checked)
        })
        .await;
    }
}
