//! The Helm chart with `tests/kubernetes/helm-values.yaml`: its values take effect, on a replacement too.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_service::http_client::{self, TlsTrust};
use axolotl_tests::{KubernetesCluster, wait};
use reqwest::{Client, ClientBuilder, StatusCode};
use serde_json::{Value, json};

use super::{AGAIN, POLL, VALIDATORS, all_vote, replaced};

const TOKEN: &str = "token-of-the-chart-test";
/// Name in the gateway's certificate; the client maps it to the pod's address.
const GATEWAY: &str = "gateway.test";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Installs the chart into an empty cluster, checks it, and leaves the cluster empty.
pub(super) async fn try_chart(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    prepare(cluster, files.path()).await?;
    let start = Instant::now();
    cluster.install_chart().await?;
    all_vote(cluster, AGAIN).await?;
    println!(
        "MEASURED helm install: {VALIDATORS} validators vote after {:.1?}",
        start.elapsed()
    );
    println!(
        "{}",
        cluster
            .operate(&["registry", "kubernetes", "check"])
            .await?
    );
    // Only RECOVERY_TRUST=byzantine raises this warning.
    let warnings = cluster.status().await?.warnings;
    ensure!(
        warnings.iter().any(|it| it.code == "trust_never_met"),
        "{warnings:?}"
    );
    check_validators(cluster).await?;
    let certificate = files.path().join("cert.pem");
    check_gateway(cluster, &certificate).await?;
    add_a_follower(cluster, &certificate).await?;

    drain_beside_a_reserved_zone(cluster).await?;
    check_validators(cluster).await?;

    cluster.uninstall_chart().await?;
    let claim = get(cluster, "pvc/registry-data").await?;
    ensure!(claim["metadata"]["deletionTimestamp"].is_null(), "{claim}");
    cluster.delete_namespace(AGAIN).await
}

async fn maintenance(cluster: &KubernetesCluster, verb: &str, zone: &str) -> anyhow::Result<()> {
    let pod = cluster.registry_pod().await?.name;
    let exec = [
        "exec",
        &pod,
        "--",
        "axolotl",
        "maintenance",
        verb,
        zone,
        "--timeout=50s",
    ];
    cluster.kubectl(&exec).await.map(drop)
}

/// Drains a validator while another zone is under maintenance: its successor's pod must stay out of that zone.
async fn drain_beside_a_reserved_zone(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    // The registry learns the zone of a new pod from its next listing.
    let zones = wait::until_polling("the zone of each validator", AGAIN, POLL, async || {
        let zones = cluster.status().await?.zones.context("no zones")?.zones;
        ensure!(zones.iter().all(|one| one.zone.is_some()), "{zones:?}");
        Ok(zones)
    })
    .await?;
    let emptiest = zones.iter().min_by_key(|one| one.validators.len());
    let zone = emptiest
        .and_then(|one| one.zone.as_ref())
        .context("the zone is unknown")?;
    maintenance(cluster, "begin", zone.as_str()).await?;
    let before = cluster.validator_pods().await?;
    let other = zones.iter().find(|one| one.zone.as_ref() != Some(zone));
    let drained = other.context("only one zone")?.validators[0].to_string();
    cluster
        .operate(&["nodes", "drain", &drained, "--no-wait"])
        .await?;
    replaced(cluster, &[drained], AGAIN).await?;
    let mut pods = cluster.validator_pods().await?.into_iter();
    let (_, successor) = pods
        .find(|(label, _)| !before.contains_key(label))
        .context("no successor")?;
    // The scheduler may pick another zone by chance, so the rule itself is checked.
    let pod = get(cluster, &format!("pod/{}", successor.name)).await?;
    let required =
        &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let rule =
        json!({ "key": "topology.kubernetes.io/zone", "operator": "NotIn", "values": [zone] });
    ensure!(
        required["nodeSelectorTerms"][0]["matchExpressions"][0] == rule,
        "{required}"
    );
    maintenance(cluster, "end", zone.as_str()).await
}

/// Creates what the values refer to.
async fn prepare(cluster: &KubernetesCluster, directory: &Path) -> anyhow::Result<()> {
    // The follower calls the gateway by the name of its Service.
    let issued = rcgen::generate_simple_self_signed([GATEWAY, "gateway"].map(str::to_owned))?;
    fs::write(directory.join("cert.pem"), issued.cert.pem())?;
    fs::write(
        directory.join("key.pem"),
        issued.signing_key.serialize_pem(),
    )?;
    fs::write(directory.join("token"), TOKEN)?;
    cluster.create_namespace().await?;
    let from = format!("--from-file={}", directory.display());
    cluster
        .kubectl(&["create", "secret", "generic", "files", &from])
        .await?;
    cluster
        .kubectl(&["create", "priorityclass", "chain", "--value=1000"])
        .await
        .map(drop)
}

async fn get(cluster: &KubernetesCluster, object: &str) -> anyhow::Result<Value> {
    let text = cluster.kubectl(&["get", object, "--output=json"]).await?;
    Ok(serde_json::from_str(&text)?)
}

fn client(builder: ClientBuilder) -> reqwest::Result<Client> {
    builder.no_proxy().timeout(CALL_TIMEOUT).build()
}

/// Checks that a JSON-RPC server answers with the token, and only with it.
async fn demands_the_token(http: &Client, url: &str) -> anyhow::Result<()> {
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber", "params": [] });
    wait::until_polling(&format!("a result from {url}"), AGAIN, POLL, async || {
        let response = http.post(url).json(&call).bearer_auth(TOKEN).send().await?;
        let answer: Value = response.json().await?;
        ensure!(answer["result"].is_string(), "{answer}");
        Ok(())
    })
    .await?;
    let status = http.post(url).json(&call).send().await?.status();
    ensure!(
        status == StatusCode::UNAUTHORIZED,
        "{url} without a token: {status}"
    );
    Ok(())
}

/// Checks that every validator demands the token, and that its pod has the template beside the registry's own fields.
async fn check_validators(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    let http = client(http_client::builder())?;
    for voter in cluster.voters().await?.into_values() {
        demands_the_token(&http, voter.url()).await?;
    }
    for (label, pod) in cluster.validator_pods().await? {
        let object = get(cluster, &format!("pod/{}", pod.name)).await?;
        let expected = [
            ("/metadata/labels/node", label.as_str()),
            ("/metadata/labels/team", "payments"),
            ("/metadata/annotations/owner", "ops"),
            ("/spec/imagePullSecrets/0/name", "pull"),
            ("/spec/nodeSelector/topology.kubernetes.io~1region", "here"),
            ("/spec/priorityClassName", "chain"),
            ("/spec/tolerations/0/key", "node.kubernetes.io/not-ready"),
            ("/spec/tolerations/1/key", "node.kubernetes.io/unreachable"),
            ("/spec/tolerations/2/key", "dedicated"),
        ];
        for (place, value) in expected {
            let found = object.pointer(place).and_then(Value::as_str);
            ensure!(found == Some(value), "{label}: {place} is {found:?}");
        }
    }
    Ok(())
}

/// Checks that the gateway passes its probes, presents the certificate and demands the token.
async fn check_gateway(cluster: &KubernetesCluster, certificate: &Path) -> anyhow::Result<()> {
    cluster
        .kubectl(&["rollout", "status", "deployment/gateway", "--timeout=50s"])
        .await?;
    check_endpoint(cluster, "gateway-", certificate).await
}

/// Upgrades the release to run a follower of its gateway, and checks that the follower becomes
/// ready. It inherits the certificate and the clients' token from the top-level settings.
async fn add_a_follower(cluster: &KubernetesCluster, certificate: &Path) -> anyhow::Result<()> {
    let genesis_hash = cluster.status().await?.genesis_hash.context("no genesis")?;
    let followers = json!({
        "replicas": 1,
        "storage": { "className": "moving" },
        "settings": {
            "follow": ["https://gateway:8545"],
            "genesis_hash": genesis_hash,
            "follow_token_file": "/etc/axolotl/files/token",
            "follow_ca_file": "/etc/axolotl/files/cert.pem",
        },
    });
    let flag = format!("--set-json=followers={followers}");
    cluster
        .deploy_chart("upgrade", "helm-values.yaml", &[&flag])
        .await?;

    wait::until_polling("a ready follower", AGAIN, POLL, async || {
        let status = &get(cluster, "statefulset/followers").await?["status"];
        ensure!(status["readyReplicas"] == 1, "{status}");
        Ok(())
    })
    .await?;
    check_endpoint(cluster, "followers-", certificate).await
}

/// Checks that the pod whose name has this prefix presents the certificate and demands the token.
async fn check_endpoint(
    cluster: &KubernetesCluster,
    prefix: &str,
    certificate: &Path,
) -> anyhow::Result<()> {
    let mut pods = cluster.pods().await?.into_iter();
    let pod = pods.find(|pod| pod.name.starts_with(prefix));
    let pod = pod.with_context(|| format!("no pod {prefix}…"))?;
    let address = SocketAddr::new(pod.address.parse()?, 8545);
    let trust = TlsTrust::from_file(certificate, |_| None)?;
    let http = client(http_client::trusting(trust).resolve(GATEWAY, address))?;
    demands_the_token(&http, &format!("https://{GATEWAY}:8545")).await
}
