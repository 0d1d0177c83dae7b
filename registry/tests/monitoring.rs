//! Samples and incidents over HTTP.

use axolotl_common::{
    NodeId,
    registry_api::{Incident, IncidentsResponse, TimeSeriesResponse},
};

use crate::support::{Calls, TestRegistry, beat, key, unhealthy_after, wait_for};

async fn incident_of(api: &Calls, number: u64) -> Result<Incident, Vec<Incident>> {
    let IncidentsResponse { incidents } = api.get("/incidents").await.json();
    let mut oldest_first = incidents.iter().rev();
    let found = oldest_first.find(|one| one.failed_nodes.contains(&NodeId::numbered(number)));
    found.cloned().ok_or(incidents)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_is_still_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &unhealthy_after("1s")).await;
    let api = registry.api();
    api.register_all(4).await;
    api.beat(&key(4), &beat(4, 1, 1)).await;
    let mut seq = 0;
    let before = wait_for("an incident of node4", || {
        seq += 1;
        let (api, seq) = (&api, seq);
        async move {
            for i in 1..=3 {
                api.beat(&key(i), &beat(i, seq, 1)).await;
            }
            incident_of(api, 4).await
        }
    })
    .await;
    registry.stop().await;

    let registry = TestRegistry::start(dir.path(), &[]).await;
    let after = incident_of(&registry.api(), 4).await.unwrap();
    assert!(
        before.steps.iter().all(|step| after.steps.contains(step)),
        "{before:#?} {after:#?}"
    );
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_samples_endpoint_accepts_known_time_ranges_and_refuses_an_unknown_range() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    for query in ["", "?range=10m", "?range=24h&nodes=node1,%3F"] {
        let samples: TimeSeriesResponse = api.get(&format!("/samples{query}")).await.json();
        assert_eq!(
            samples.sample_interval_s, 10,
            "{query}: the registry is young"
        );
    }
    let refused = api.get("/samples?range=2d").await.problem(422);
    assert!(refused.detail.contains("`24h`"), "{refused:?}");
    registry.stop().await;
}
