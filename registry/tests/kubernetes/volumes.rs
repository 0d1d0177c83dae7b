//! Volumes that are expanded as they fill.

use std::sync::atomic::{AtomicU64, Ordering};

use axolotl_common::registry_api::{Heartbeat, Notice};
use axolotl_registry_core::types::disks::VolumeToExpand;

use super::*;
use crate::support::beat;

const GIB: u64 = 1 << 30;

fn limited(address: std::net::SocketAddr) -> KubernetesOptions {
    KubernetesOptions {
        storage_class: Some("fast".to_owned()),
        volume_expansion_limit_bytes: Some(3 * GIB),
        ..options(address)
    }
}

fn short(gib: u64) -> VolumeToExpand {
    VolumeToExpand {
        node: NodeId::numbered(5),
        current_size_bytes: Some(gib * GIB / 100 * 97),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_claim_grows_up_to_the_limit_and_new_nodes_start_with_an_expanded_size() {
    let (server, address) = ApiServer::start().await;
    server.set(|moods| moods.allows_expansion = true);
    let bench = Bench::on(server.clone(), limited(address)).await;
    let expand = async |gib| {
        bench
            .runtime
            .expand(&short(gib))
            .await
            .map_err(|fault| fault.code())
    };
    assert_eq!(expand(1).await, Ok(None), "no claim");
    bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    assert_eq!(expand(1).await, Ok(None), "not bound");
    server.provide("t-node5-data");
    let unlimited = Bench::on(server.clone(), options(address)).await;
    assert_eq!(unlimited.runtime.expand(&short(1)).await.unwrap(), None);

    assert_eq!(expand(1).await, Ok(Some(2 * GIB)));
    assert_eq!(expand(1).await, Ok(None), "under way");
    server.provide("t-node5-data");
    assert_eq!(expand(1).await, Ok(None), "a heartbeat from before");
    assert_eq!(expand(2).await, Ok(Some(3 * GIB)));
    bench.runtime.spawn(&spec(6, 1)).await.unwrap();
    assert_eq!(server.requested("t-node6-data"), "2Gi", "3Gi may yet fail");
    server.provide("t-node5-data");
    assert_eq!(expand(3).await, Err("kubernetes_volume_at_limit"));
    assert_eq!(server.requested("t-node5-data"), "3Gi");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_or_storage_class_that_forbids_volume_expansion_is_reported_but_nodes_start() {
    let (server, address) = ApiServer::start().await;
    server.set(|moods| moods.forbidden = Some(("patch", "persistentvolumeclaims")));
    let bench = Bench::on(server.clone(), limited(address)).await;
    bench.runtime.list().await.unwrap();
    bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    server.provide("t-node5-data");
    let fault = bench.runtime.expand(&short(1)).await.unwrap_err();
    assert_eq!(fault.code(), "kubernetes_expansion_unauthorized");
    let report = check(&limited(address)).await.unwrap().to_string();
    for lack in [
        "lacks patch on persistentvolumeclaims",
        "lacks allowVolumeExpansion",
    ] {
        assert!(report.contains(lack), "{report}");
    }
    let unlimited = KubernetesOptions {
        volume_expansion_limit_bytes: None,
        ..limited(address)
    };
    assert!(check(&unlimited).await.unwrap().is_complete());
    server.set(|moods| (moods.forbidden, moods.allows_expansion) = (None, true));
    assert!(check(&limited(address)).await.unwrap().is_complete());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_warns_once_until_the_storage_class_lets_nearly_full_volumes_grow() {
    let (server, address) = ApiServer::start().await;
    let dir = tempfile::tempdir().unwrap();
    let flags = format!(
        "--runtime kubernetes --kubernetes-api-url http://{address} --scale-interval 200ms --kubernetes-storage-limit 12Gi"
    );
    let registry = TestRegistry::start(dir.path(), &flags.split(' ').collect::<Vec<_>>()).await;
    let api = registry.api();
    four_pods(&server).await;
    for i in 1..=4 {
        server.provide(&format!("axolotl-node{i}-data"));
        let secret = server.object(&format!("axolotl-node{i}-token")).unwrap();
        let join_token = dir.path().join(format!("token{i}"));
        fs::write(
            &join_token,
            secret["stringData"]["join_token"].as_str().unwrap(),
        )
        .unwrap();
        let node = Calls {
            join_token,
            ..api.clone()
        };
        assert_eq!(node.register(&key(i), &request(i)).await.status, 200);
    }
    let seq = AtomicU64::new(1);
    // node1 and node2 have a fifth of their volumes left, the others a third.
    let warnings = async || -> Vec<Notice> {
        for i in 1..=4 {
            let free = if i <= 2 { 2 * GIB } else { 10 * GIB / 3 };
            let resources = json!({ "cpu_percent": 0, "memory_bytes": 0, "disk_free_bytes": free, "disk_total_bytes": 10 * GIB });
            let beat = Heartbeat {
                resource_usage: serde_json::from_value(resources).unwrap(),
                ..beat(i, seq.fetch_add(1, Ordering::Relaxed), 100)
            };
            api.beat(&key(i), &beat).await;
        }
        let mut warnings = api.status().await.warnings;
        warnings.retain(|warning| warning.code == "volume_not_expanded");
        warnings
    };
    let warning = wait_for("one warning about both", || async {
        match &warnings().await[..] {
            [one] if one.data.as_ref().unwrap()["nodes"] == json!(["node1", "node2"]) => {
                Ok(one.clone())
            }
            other => Err(other.to_vec()),
        }
    })
    .await;
    for part in ["must support resize", "allowVolumeExpansion"] {
        assert!(warning.message.contains(part), "{warning:?}");
    }

    server.set(|moods| moods.allows_expansion = true);
    wait_for("the end of the warning", || async {
        let warnings = warnings().await;
        warnings.is_empty().then_some(()).ok_or(warnings)
    })
    .await;
    let requested = [1, 2, 3, 4].map(|i| server.requested(&format!("axolotl-node{i}-data")));
    assert_eq!(requested, ["12Gi", "12Gi", "10Gi", "10Gi"]);
    let decisions = api.status().await.recent_decisions;
    let expansions = decisions
        .iter()
        .filter(|event| event.code == "volume_expanding");
    assert_eq!(expansions.count(), 2, "{decisions:?}");
    registry.stop().await;
}
