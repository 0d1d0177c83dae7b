//! The chain on a real Kubernetes cluster of four machines: pods, machines and the registry are lost, and it goes on.

mod helm;
mod replicas;
mod restore;

use std::{
    collections::BTreeMap,
    env,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use axolotl_common::{membership::RecordKind, registry_api::UpgradePhase};
use axolotl_tests::{
    KubernetesCluster, Load,
    kubernetes::{NEXT_RELEASE, Pod},
    limit, processes, rounds, soak, wait,
};

const MACHINES: usize = 4;
const VALIDATORS: usize = 4;
const QUORUM: usize = 3;
/// From `kubectl apply` until all validators vote.
const APPLIED: Duration = Duration::from_secs(30);
/// From the end of a machine until a replacement votes: the silence alone takes `UNHEALTHY_AFTER`, 15 s.
const REPLACED: Duration = Duration::from_secs(25);
/// From the loss of a quorum until all validators of the next epoch vote.
const RECOVERED: Duration = Duration::from_secs(90);
/// Timeout of what has no bound of its own.
const AGAIN: Duration = Duration::from_mins(2);
/// Timeout for the registry to act on another machine: Kubernetes gives a machine up after 40 s, the pod tolerates that for 30 s,
/// and the lease lasts for 15 s. Then a validator that was on the machine is replaced.
const MOVED: Duration = Duration::from_mins(4);
/// More than any fault takes: for how long something is watched that must not happen.
const WATCHED: Duration = Duration::from_mins(15);
/// Polling interval; longer than the default, to keep the load on the API server low.
const POLL: Duration = Duration::from_millis(250);
/// Transfers that must be acknowledged after each fault.
const SOME: usize = 4;

/// The chain goes on with the validators that there are now.
async fn goes_on(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    cluster.follow(load).await?;
    load.wait_for_more(SOME, AGAIN).await
}

async fn all_vote(cluster: &KubernetesCluster, deadline: Duration) -> anyhow::Result<()> {
    replaced(cluster, &[], deadline).await
}

/// Waits until all validators vote, none of `gone` among them.
async fn replaced(
    cluster: &KubernetesCluster,
    gone: &[String],
    deadline: Duration,
) -> anyhow::Result<()> {
    let what = format!("{VALIDATORS} validators without {gone:?}");
    cluster
        .settled(&what, deadline, |now| {
            now.len() == VALIDATORS && !gone.iter().any(|label| now.contains(label))
        })
        .await
        .map(drop)
}

async fn all_ready(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    wait::until_polling("all machines to be ready", AGAIN, POLL, async || {
        let wait = ["wait", "--for=condition=Ready", "node", "--all"];
        cluster
            .kubectl(&[&wait[..], &["--timeout=5s"]].concat())
            .await
            .map(drop)
    })
    .await
}

/// Does `work`, and fails as soon as `fault` has seen what must not be.
async fn without<T>(
    fault: impl Future<Output = anyhow::Result<String>>,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        done = work => done,
        seen = fault => bail!("{}", seen?),
    }
}

/// Waits for a node whose volume two processes may use.
async fn a_double(cluster: &KubernetesCluster) -> anyhow::Result<String> {
    wait::until_polling("a node that runs twice", WATCHED, POLL, async || {
        let doubles = cluster.doubles().await?;
        ensure!(!doubles.is_empty(), "none");
        Ok(format!("{doubles:?} run twice"))
    })
    .await
}

/// Waits for the moment at which too few validators are left.
async fn a_lost_quorum(cluster: &KubernetesCluster) -> anyhow::Result<String> {
    wait::until_polling("too few validators", WATCHED, POLL, async || {
        let left = cluster.protected().await?;
        ensure!(left < QUORUM, "{left} are left");
        Ok(format!("only {left} validators are left"))
    })
    .await
}

/// A deleted pod: the same node goes on, with its data, in another pod.
async fn delete_a_pod(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let pods = cluster.validator_pods().await?;
    let (label, pod) = pods.into_iter().next_back().context("no validator")?;
    let begun = Instant::now();
    cluster
        .kubectl(&["delete", "pod", &pod.name, "--wait=false"])
        .await?;
    wait::until_polling(
        &format!("another pod of {label}"),
        AGAIN,
        POLL,
        async || {
            let pods = cluster.validator_pods().await?;
            let now = pods.get(&label).context("it is no validator any more")?;
            ensure!(now.uid != pod.uid, "{now:?}");
            Ok(())
        },
    )
    .await?;
    cluster
        .settled("all to vote", AGAIN, |now| now.contains(&label))
        .await?;
    println!(
        "MEASURED pod deleted: votes again after {:.1?}",
        begun.elapsed()
    );
    goes_on(cluster, load).await
}

fn pid_in(pod: &Pod, label: &str) -> anyhow::Result<u32> {
    // The name of a pod is the host name in the environment of its processes.
    let mut found = processes::naming(Path::new(&pod.name)).into_iter();
    let process = found.find(|process| process.variable("NODE_ID") == Some(label));
    Ok(process.context("the pod has no process")?.pid)
}

/// A process that is killed (-9): the kubelet starts it again in the same pod, and the node keeps its seat.
async fn crash_a_pod(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let before = cluster.pods_at_rest().await?;
    let (label, pod) = before.first_key_value().context("no validator")?;
    let start_that_votes = async || {
        let mut nodes = cluster.status().await?.nodes.into_values();
        let node = nodes.find(|node| node.id.as_str() == label && node.is_voting);
        anyhow::Ok(node.context("it does not vote")?.node_start_count)
    };
    let killed = wait::until_polling("its vote", AGAIN, POLL, &start_that_votes).await?;
    let began = Instant::now();
    processes::kill(pid_in(pod, label)?).await?;
    wait::until_polling(
        &format!("another start of {label}"),
        AGAIN,
        POLL,
        async || {
            ensure!(start_that_votes().await? > killed, "still {killed:?}");
            Ok(())
        },
    )
    .await?;
    println!(
        "MEASURED pod crashed: votes again after {:.1?}",
        began.elapsed()
    );
    let after = cluster.validator_pods().await?;
    ensure!(after == before, "{before:?}, then {after:?}");
    goes_on(cluster, load).await
}

/// A Role that is too small when a pod has to be made: `/status` names the verb.
async fn take_a_verb_away(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let without_create = r#"[
        {"op": "test", "path": "/rules/0/verbs/3", "value": "create"},
        {"op": "remove", "path": "/rules/0/verbs/3"}
    ]"#;
    let patch = ["patch", "role", "registry", "--type=json", "--patch"];
    cluster
        .kubectl(&[&patch[..], &[without_create]].concat())
        .await?;
    let pods = cluster.validator_pods().await?;
    let pod = pods.into_values().next().context("no validator")?;
    cluster
        .kubectl(&["delete", "pod", &pod.name, "--wait=false"])
        .await?;
    wait::until_polling("the missing verb in /status", AGAIN, POLL, async || {
        let warnings = cluster.status().await?.warnings;
        let names_it = warnings.iter().any(|warning| {
            warning.code == "kubernetes_role_incomplete"
                && warning.message.contains("create on pods")
        });
        ensure!(names_it, "{warnings:?}");
        Ok(())
    })
    .await?;
    cluster.apply().await?;
    all_vote(cluster, AGAIN).await?;
    goes_on(cluster, load).await
}

/// Waits until the registry says that it cannot heal, and why.
async fn cannot_heal(cluster: &KubernetesCluster, cause: &str) -> anyhow::Result<()> {
    wait::until_polling(cause, AGAIN, POLL, async || {
        let warnings = cluster.status().await?.warnings;
        let mut found = warnings
            .iter()
            .filter(|warning| warning.code == "cannot_heal");
        ensure!(
            found.any(|warning| warning.message.contains(cause)),
            "{warnings:?}"
        );
        Ok(())
    })
    .await
}

/// Waits until the same validators vote, each in a new pod.
async fn all_restarted(
    cluster: &KubernetesCluster,
    before: &BTreeMap<String, Pod>,
) -> anyhow::Result<()> {
    wait::until_polling("new pods", AGAIN, POLL, async || {
        let now = cluster.validator_pods().await?;
        for (label, old) in before {
            ensure!(
                now.get(label).is_some_and(|new| new.uid != old.uid),
                "{label}: {now:?}"
            );
        }
        Ok(())
    })
    .await?;
    all_vote(cluster, AGAIN).await
}

/// A quota is reported before a pod is needed. Then all pods go with their ConfigMap, and the quota refuses new ones: no
/// volume is added, and the same validators return.
async fn refuse_pods(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let before = cluster.pods_at_rest().await?;
    let claims = async || cluster.kubectl(&["get", "pvc", "--output=name"]).await;
    let claimed = claims().await?;
    cluster
        .kubectl(&["create", "quota", "cpu", "--hard=limits.cpu=8"])
        .await?;
    cannot_heal(cluster, "must specify limits.cpu").await?;
    cluster
        .kubectl(&["delete", "configmap", "--selector=store"])
        .await?;
    wait::until_polling("a refused restart", AGAIN, POLL, async || {
        let nodes = cluster.status().await?.nodes.into_values();
        let details: Vec<String> = nodes.filter_map(|node| node.state_explanation).collect();
        ensure!(
            details.iter().any(|detail| detail.contains("failed quota")),
            "{details:?}"
        );
        Ok(())
    })
    .await?;
    cluster.kubectl(&["delete", "quota", "cpu"]).await?;
    all_restarted(cluster, &before).await?;
    let now = claims().await?;
    ensure!(now == claimed, "{claimed}, then {now}");
    goes_on(cluster, load).await
}

/// SIGTERM, as in a graceful shutdown of their machines, leaves three pods `Completed`. The same validators return.
async fn terminate_pods(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let mut pods = cluster.pods_at_rest().await?;
    pods.pop_last();
    for (label, pod) in &pods {
        processes::signal(pid_in(pod, label)?, processes::Signal::TERM)?;
    }
    all_restarted(cluster, &pods).await?;
    goes_on(cluster, load).await
}

/// An upgrade to an image that the kubelet cannot pull: `/status` has its message, and the node goes back.
async fn pull_in_vain(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let before = cluster.pods_at_rest().await?;
    // Nothing listens there, in the machine's own network namespace.
    let image = "127.0.0.1:1/axolotl-node:none";
    cluster.operate(&["upgrade", image, "--no-wait"]).await?;
    cannot_heal(cluster, "ImagePull").await?;
    cluster.operate(&["upgrade", "abort", "--no-wait"]).await?;
    all_vote(cluster, AGAIN).await?;
    let after = cluster.pods_at_rest().await?;
    ensure!(after.keys().eq(before.keys()), "{before:?}, then {after:?}");
    goes_on(cluster, load).await
}

/// `kubectl delete -k`, then `apply -k`: the nodes do not notice, and the registry finds its chain.
async fn delete_the_manifests(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let genesis = cluster.membership().await?.genesis_hash;
    let before = cluster.pods_at_rest().await?;
    let begun = Instant::now();
    cluster.delete().await?;
    load.wait_for_more(SOME, AGAIN).await?;
    cluster.apply().await?;
    all_vote(cluster, AGAIN).await?;
    println!(
        "MEASURED manifests deleted and applied: all known again after {:.1?}",
        begun.elapsed()
    );
    let after = cluster.validator_pods().await?;
    ensure!(after == before, "{before:?}, then {after:?}");
    ensure!(cluster.membership().await?.genesis_hash == genesis);
    goes_on(cluster, load).await
}

/// A machine without power: its validator is replaced, and is no validator when the machine is back.
async fn lose_a_machine(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let lost = cluster.machines_with(1, false).await?;
    let begun = Instant::now();
    cluster.do_to("off", &lost.machines).await?;
    replaced(cluster, &lost.validators, limit(REPLACED)).await?;
    println!(
        "MEASURED machine off: a replacement votes after {:.1?}",
        begun.elapsed()
    );
    // Kubernetes takes the machine for ready, and spares the replacement only by chance.
    let avoided = [
        "get",
        "pods",
        "--output=jsonpath={..matchFields[*].values[*]}",
    ];
    let avoided = cluster.kubectl(&avoided).await?;
    ensure!(
        avoided.contains(&lost.machines[0]),
        "pods avoid {avoided:?}"
    );
    goes_on(cluster, load).await?;
    cluster.do_to("on", &lost.machines).await?;
    all_ready(cluster).await?;
    replaced(cluster, &lost.validators, AGAIN).await?;
    cluster.nothing_left_over(AGAIN).await?;
    goes_on(cluster, load).await
}

/// A drain moves what is on the machine, one after the other, and never takes the quorum.
async fn drain(cluster: &KubernetesCluster, load: &Load, machine: &str) -> anyhow::Result<()> {
    wait::until_polling("the budget to count all", AGAIN, POLL, async || {
        let counted = cluster.protected().await?;
        ensure!(counted == VALIDATORS, "{counted}");
        Ok(())
    })
    .await?;
    let begun = Instant::now();
    // Less than a command may take: the next one goes on where it ended.
    let drain = ["drain", machine, "--delete-emptydir-data", "--timeout=50s"];
    let drained = wait::until_polling("the drain", AGAIN, POLL, async || {
        cluster.kubectl(&drain).await
    });
    without(a_lost_quorum(cluster), drained).await?;
    println!("MEASURED {machine} drained after {:.1?}", begun.elapsed());
    wait::until_polling("all to vote elsewhere", AGAIN, POLL, async || {
        let pods = cluster.validator_pods().await?;
        ensure!(
            pods.len() == VALIDATORS && pods.values().all(|pod| pod.machine != machine),
            "{pods:?}"
        );
        Ok(())
    })
    .await?;
    all_vote(cluster, AGAIN).await?;
    cluster.kubectl(&["uncordon", machine]).await?;
    goes_on(cluster, load).await
}

/// Two of four validators are lost at once, with their machines: no quorum is left, and a recovery makes one. Where the
/// registry is lost with them, its next start recovers, because the lease shows that its store is the newest.
async fn lose_the_quorum(
    cluster: &KubernetesCluster,
    load: &Load,
    with_registry: bool,
) -> anyhow::Result<()> {
    let lost = cluster.machines_with(2, with_registry).await?;
    let before = cluster.membership().await?.epoch;
    let begun = Instant::now();
    cluster.do_to("off", &lost.machines).await?;
    let moved = if with_registry { MOVED } else { Duration::ZERO };
    replaced(cluster, &lost.validators, moved + limit(RECOVERED)).await?;
    println!(
        "MEASURED quorum lost with {}, the registry's machine among them: {with_registry}; all vote after {:.1?}",
        lost.machines.join(", "),
        begun.elapsed()
    );
    let records = cluster.membership().await?.records;
    ensure!(
        records
            .iter()
            .any(|signed| Some(signed.record.number) > before
                && signed.record.kind == RecordKind::Recovery),
        "no recovery: {records:?}"
    );
    goes_on(cluster, load).await?;
    cluster.do_to("on", &lost.machines).await?;
    all_ready(cluster).await
}

/// A machine without a network, and with one again: what ran on it has no seat any more, and nothing of it runs twice.
async fn cut_a_machine_off(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let lost = cluster.machines_with(1, false).await?;
    without(a_double(cluster), async {
        cluster.do_to("cut", &lost.machines).await?;
        replaced(cluster, &lost.validators, limit(REPLACED)).await?;
        goes_on(cluster, load).await?;
        cluster.do_to("heal", &lost.machines).await?;
        all_ready(cluster).await?;
        replaced(cluster, &lost.validators, AGAIN).await?;
        goes_on(cluster, load).await
    })
    .await
}

/// Without the API server the chain goes on, and afterwards nothing is there twice.
async fn lose_the_api_server(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let before = cluster.pods_at_rest().await?;
    cluster.command(&["api-off"]).await?;
    // The time itself is what is tested.
    wait::span(Duration::from_mins(2)).await;
    load.wait_for_more(SOME, AGAIN).await?;
    cluster.command(&["api-on"]).await?;
    all_ready(cluster).await?;
    let after = cluster.validator_pods().await?;
    ensure!(after == before, "{before:?}, then {after:?}");
    goes_on(cluster, load).await
}

/// Another image for every node: one pod after the other, and a quorum votes all the time.
async fn upgrade(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    let begun = Instant::now();
    let upgraded = async {
        let start = ["upgrade", NEXT_RELEASE, "--no-wait"];
        cluster.operate(&start).await?;
        wait::until_polling("the upgrade", 2 * AGAIN, POLL, async || {
            let upgrade = cluster.status().await?.latest_upgrade;
            let upgrade = upgrade.context("no upgrade")?;
            ensure!(upgrade.phase == UpgradePhase::Completed, "{upgrade:?}");
            Ok(())
        })
        .await
    };
    without(a_lost_quorum(cluster), upgraded).await?;
    println!("MEASURED upgraded after {:.1?}", begun.elapsed());
    all_vote(cluster, AGAIN).await?;
    goes_on(cluster, load).await
}

/// More validators, and as many as before.
async fn scale(cluster: &KubernetesCluster, load: &Load) -> anyhow::Result<()> {
    for target in [7, VALIDATORS] {
        let begun = Instant::now();
        cluster
            .operate(&["scale", &target.to_string(), "--no-wait"])
            .await?;
        let what = format!("{target} validators");
        cluster
            .settled(&what, AGAIN, |now| now.len() == target)
            .await?;
        println!("MEASURED {what}: all vote after {:.1?}", begun.elapsed());
        goes_on(cluster, load).await?;
    }
    cluster.nothing_left_over(AGAIN).await
}

/// The registry's machine has no power: the registry goes on elsewhere, and knows everybody again.
async fn lose_the_machine_of_the_registry(
    cluster: &KubernetesCluster,
    load: &Load,
) -> anyhow::Result<()> {
    let lost = cluster.machine_of_registry().await?;
    let begun = Instant::now();
    cluster.do_to("off", &lost.machines).await?;
    replaced(cluster, &lost.validators, MOVED).await?;
    println!(
        "MEASURED registry's machine off: all known again after {:.1?}",
        begun.elapsed()
    );
    goes_on(cluster, load).await?;
    cluster.do_to("on", &lost.machines).await?;
    all_ready(cluster).await?;
    all_vote(cluster, AGAIN).await?;
    goes_on(cluster, load).await
}

/// The registry's volume is gone: it goes on from its back-up, learns what that lacks from the nodes, and takes over.
async fn lose_the_volume_of_the_registry(
    cluster: &KubernetesCluster,
    load: &Load,
) -> anyhow::Result<()> {
    let before = cluster.membership().await?;
    cluster
        .kubectl(&["delete", "deployment", "registry"])
        .await?;
    // Waits for the end of its pods: a kubelet that has just come back takes more than a minute for an earlier one.
    let claim = [
        "delete",
        "pvc/registry-data",
        "--ignore-not-found",
        "--timeout=20s",
    ];
    wait::until_polling("the claim to go", MOVED, POLL, async || {
        cluster.kubectl(&claim).await
    })
    .await?;
    load.wait_for_more(SOME, AGAIN).await?;
    cluster.apply().await?;
    let taken = wait::until_polling("the registry to take over", AGAIN, POLL, async || {
        cluster.operate(&["registry", "take-over"]).await
    })
    .await?;
    println!("{taken}");
    all_vote(cluster, AGAIN).await?;
    let after = cluster.membership().await?;
    ensure!(
        after.genesis_hash == before.genesis_hash && after.epoch >= before.epoch,
        "{before:?}, then {after:?}"
    );
    // It heals again.
    delete_a_pod(cluster, load).await
}

/// The part that installs the Helm chart. It needs an empty cluster, so it runs before all others.
const HELM: &str = "helm";
/// The part that restores a lost site with the chart. It needs an empty cluster too, and runs in the first round only.
const RESTORE: &str = "restore";
/// What happens to the cluster in each round of a long run, in this order.
const FAULTS: [&str; 19] = [
    HELM,
    RESTORE,
    "pod",
    "crash",
    "role",
    "manifests",
    "drain",
    "machine",
    "cut",
    "api-server",
    // After a calm stretch: a third exit within a minute would be a crash loop.
    "quota",
    "sigterm",
    "pull",
    "drain-each",
    "scale",
    "registry",
    "registry-volume",
    "upgrade",
    "quorum",
];
/// The same in a short run.
const SHORT: [&str; 10] = [
    HELM,
    "quota",
    "sigterm",
    "pull",
    "pod",
    "role",
    "manifests",
    "drain",
    "machine",
    "quorum",
];

/// Returns the faults that `AXOLOTL_FAULTS` names, separated by commas, or else those of this run.
fn faults() -> anyhow::Result<Vec<&'static str>> {
    let find = |name: &str| {
        let known = FAULTS.into_iter().find(|fault| *fault == name);
        known.with_context(|| format!("AXOLOTL_FAULTS: {name:?} is none of {FAULTS:?}"))
    };
    match env::var("AXOLOTL_FAULTS") {
        Ok(named) => named.split(',').map(find).collect(),
        Err(_) if soak() => Ok(FAULTS.to_vec()),
        Err(_) => Ok(SHORT.to_vec()),
    }
}

async fn strike(
    fault: &str,
    round: usize,
    cluster: &KubernetesCluster,
    load: &Load,
) -> anyhow::Result<()> {
    println!("round {round}: {fault}");
    match fault {
        "quota" => refuse_pods(cluster, load).await,
        "sigterm" => terminate_pods(cluster, load).await,
        "pull" => pull_in_vain(cluster, load).await,
        "pod" => delete_a_pod(cluster, load).await,
        "crash" => crash_a_pod(cluster, load).await,
        "role" => take_a_verb_away(cluster, load).await,
        "manifests" => delete_the_manifests(cluster, load).await,
        "drain" => {
            let target = cluster.machines_with(1, false).await?;
            drain(cluster, load, &target.machines[0]).await
        }
        "machine" => lose_a_machine(cluster, load).await,
        "cut" => cut_a_machine_off(cluster, load).await,
        "api-server" => lose_the_api_server(cluster, load).await,
        "drain-each" => {
            for number in 1..=MACHINES {
                drain(cluster, load, &format!("axk{number}")).await?;
            }
            Ok(())
        }
        "scale" => scale(cluster, load).await,
        "registry" => lose_the_machine_of_the_registry(cluster, load).await,
        "registry-volume" => lose_the_volume_of_the_registry(cluster, load).await,
        "upgrade" => upgrade(cluster, load).await,
        // With the registry in one of five rounds.
        _ => lose_the_quorum(cluster, load, soak() && round == 0).await,
    }
}

/// Applies the manifests to an empty cluster, and strikes the chain with each fault.
async fn play(round: usize, faults: &[&str]) -> anyhow::Result<()> {
    let cluster = KubernetesCluster::start(MACHINES).await?;
    if faults.contains(&HELM) {
        Box::pin(helm::try_chart(&cluster)).await?;
    }
    if round == 0 && faults.contains(&RESTORE) {
        Box::pin(restore::lose_the_site(&cluster)).await?;
    }
    let mut faults = faults.to_vec();
    faults.retain(|fault| *fault != HELM && *fault != RESTORE);
    if faults.is_empty() {
        return cluster.finish().await;
    }
    let begun = Instant::now();
    cluster.apply().await?;
    all_vote(&cluster, limit(APPLIED)).await?;
    println!(
        "MEASURED kubectl apply: {VALIDATORS} validators vote after {:.1?}",
        begun.elapsed()
    );
    println!(
        "{}",
        cluster
            .operate(&["registry", "kubernetes", "check"])
            .await?
    );
    let voters: Vec<_> = cluster.voters().await?.into_values().collect();
    let load = Load::start(&voters, 2).await?;
    load.wait_for_more(SOME, AGAIN).await?;
    for fault in faults {
        strike(fault, round, &cluster, &load).await?;
    }
    cluster.nothing_lost(load).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_on_kubernetes_outlives_pods_and_machines() -> anyhow::Result<()> {
    let faults = faults()?;
    for round in 0..rounds(1, 5) {
        play(round, &faults).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_replicas_from_the_helm_chart_survive_the_loss_of_their_host() -> anyhow::Result<()>
{
    let cluster = KubernetesCluster::start(MACHINES).await?;
    Box::pin(replicas::play(&cluster)).await?;
    cluster.finish().await
}
