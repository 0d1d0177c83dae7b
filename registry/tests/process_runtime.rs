//! The process runtime without a registry around it: releases, the lease, and data of other stores.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use axolotl_common::{KeyPair, NodeId, tokens::TokenDerivationKey};
use axolotl_registry::runtime::{
    PortBases, ProcessLimits, ProcessOptions, ProcessRuntime, Runtime, SpawnSpec, change_queue,
};
use axolotl_test_host::ports;

use crate::support::{program, wait_for};

fn runtime(nodes_dir: &Path, store: &str, binary: PathBuf) -> ProcessRuntime {
    let base = ports::reserve_span().unwrap();
    let options = ProcessOptions {
        node_binary: binary,
        nodes_dir: nodes_dir.to_owned(),
        store_id: format!("{store}{}", std::process::id()),
        listen_ip: [127, 0, 0, 1].into(),
        port_bases: PortBases {
            p2p: base,
            http: base,
            rpc: base,
        },
        registry_url: format!("http://127.0.0.1:{}", ports::free_port().unwrap()),
        token_key: TokenDerivationKey::derive(&KeyPair::generate()),
        limits: ProcessLimits::default(),
        files_named_in_settings: Vec::new(),
        extra_environment: vec![("STATE_HISTORY".to_owned(), "1h".to_owned())],
    };
    ProcessRuntime::new(options, change_queue().0)
}

fn spec(number: u64, release: Option<&str>) -> SpawnSpec {
    SpawnSpec {
        node: NodeId::numbered(number),
        node_number: number,
        spawn_attempt: 1,
        is_first_genesis_validator: false,
        is_observer: false,
        is_archive_node: false,
        machine_with_node_data: None,
        zone_under_maintenance: None,
        preferred_zones: Vec::new(),
        program_path_or_image: release.map(str::to_owned),
    }
}

/// Installs a program that prints a line and exits. Like a package manager, `install` replaces the inode.
fn install(path: &Path, line: &str) -> String {
    let source = path.with_extension("source");
    fs::write(&source, format!("#!/bin/sh\necho {line}\n")).unwrap();
    assert!(
        Command::new("install")
            .arg(source)
            .arg(path)
            .status()
            .unwrap()
            .success()
    );
    path.to_str().unwrap().to_owned()
}

/// Waits for a complete line in a file.
async fn line_in(path: PathBuf) -> String {
    wait_for("a line", || async {
        let text = fs::read_to_string(&path).unwrap_or_default();
        text.strip_suffix('\n').map(str::to_owned).ok_or(&path)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_start_from_a_saved_copy_of_a_deleted_binary_and_never_from_an_older_release() {
    // On another file system there is no hard link.
    for opt in [tempfile::tempdir(), tempfile::tempdir_in("/dev/shm")] {
        let (home, opt) = (tempfile::tempdir().unwrap(), opt.unwrap());
        let (nodes, configured) = (home.path().join("nodes"), home.path().join("axolotl"));
        install(&configured, "0.1");
        let runtime = runtime(&nodes, "own", configured.clone());
        let path = opt.path().join("axolotl");
        let release = runtime.find_release(&install(&path, "0.2")).await.unwrap();
        runtime
            .find_release(&install(&path, "0.2.1"))
            .await
            .unwrap();
        fs::remove_file(&path).unwrap();
        // Upgrades that were rolled back do not displace it.
        for name in ["a", "b", "c", "d"] {
            runtime
                .find_release(&install(&opt.path().join(name), name))
                .await
                .unwrap();
        }
        runtime.check(Some(&release)).await.unwrap();
        let copies = nodes.join(".runtime/releases");
        assert_eq!(fs::read_dir(&copies).unwrap().count(), 3);
        runtime.spawn(&spec(1, Some(&release))).await.unwrap();
        assert_eq!(line_in(nodes.join("node1/log/node.log")).await, "0.2.1");

        fs::remove_dir_all(copies).unwrap();
        let ahead = runtime.check(Some(&release)).await.unwrap_err();
        let refused = runtime.spawn(&spec(2, Some(&release))).await.unwrap_err();
        assert_eq!([ahead.fault.code(), refused.fault.code()], ["release"; 2]);
        assert!(!nodes.join("node2").exists());

        runtime.check(None).await.unwrap();
        fs::remove_file(configured).unwrap();
        assert_eq!(
            runtime.check(None).await.unwrap_err().fault.code(),
            "program"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_lease_survives_a_restart_but_is_invalid_in_a_copied_directory() {
    let home = tempfile::tempdir().unwrap();
    let (nodes, copy) = (home.path().join("nodes"), home.path().join("copy"));
    let at = |dir: &Path| runtime(dir, "own", program::axolotl());
    assert_eq!(at(&nodes).load_lease().await.unwrap(), None);
    for text in ["first\nlease", "second"] {
        at(&nodes).store_lease(text).await.unwrap();
        assert_eq!(
            at(&nodes).load_lease().await.unwrap().as_deref(),
            Some(text)
        );
    }
    assert_eq!(at(&nodes).list().await.unwrap(), []);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&nodes, &copy])
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(at(&copy).load_lease().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_a_new_database_takes_over_a_running_node_process() {
    let nodes = tempfile::tempdir().unwrap();
    let of = |store| runtime(nodes.path(), store, program::axolotl());
    let data = nodes.path().join("node1/data");
    let started = of("lost").spawn(&spec(1, None)).await.unwrap();
    line_in(data.join("lock")).await;

    let taken = of("new").spawn(&spec(1, None)).await;
    let restarted = of("new");
    let found = restarted.list().await;
    // Before any assertion, so that no process is left.
    restarted.stop(&started).await.unwrap();
    assert_eq!(taken.unwrap(), started);
    let found = found.unwrap();
    assert_eq!((&found[0].instance, &found[0].exit), (&started, &None));
    assert!(restarted.list().await.unwrap()[0].exit.is_some());

    assert_eq!(
        restarted.chain_data().await.unwrap(),
        [],
        "it got no genesis"
    );
    fs::write(data.join("genesis.json"), "{}").unwrap();
    assert_eq!(restarted.chain_data().await.unwrap(), [started.node]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_nodes_history_and_sync_settings_override_node_env() {
    let home = tempfile::tempdir().unwrap();
    let program = home.path().join("axolotl");
    install(&program, "$STATE_HISTORY $HISTORY_BLOCKS $SYNC");
    let runtime = runtime(home.path(), "own", program);
    for (number, archive, expected) in [(1, false, "1h"), (2, true, "all all full")] {
        runtime
            .spawn(&SpawnSpec {
                is_archive_node: archive,
                ..spec(number, None)
            })
            .await
            .unwrap();
        let log = home.path().join(format!("node{number}/log/node.log"));
        assert_eq!(line_in(log).await, expected);
    }
}
