//! The playbooks of `deploy/ansible` on bare Debian servers. CI deploys the documented inventory. A soak run adds the refusals,
//! the steps by hand, and the stages of [`operations`].

mod bed;
mod by_hand;
mod client;
mod deployment;
mod operations;
mod rotation;
mod secrets;
mod site;

use std::{
    env,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_tests::{soak, wait};

use self::{bed::Bed, operations::Operations, site::Site};

/// Needs bare machines and leaves them bare, so it runs first.
const REFUSALS: &str = "refusals";
/// Needs bare machines too, so it runs before the deployment.
const BY_HAND: &str = "by-hand";
/// These deploy sites of their own.
const FROM_0_4: &str = "from-0.4";
const SIGNER: &str = "signer";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the stages that `AXOLOTL_FAULTS` names, separated by commas, or else those of this run.
fn stages() -> anyhow::Result<Vec<&'static str>> {
    let mut all = vec![REFUSALS, BY_HAND, FROM_0_4, SIGNER];
    all.extend(operations::STAGES);
    let find = |name: &str| {
        let known = all.iter().copied().find(|stage| *stage == name);
        known.with_context(|| format!("AXOLOTL_FAULTS: {name:?} is none of {all:?}"))
    };
    match env::var("AXOLOTL_FAULTS") {
        Ok(named) => named.split(',').map(find).collect(),
        Err(_) if soak() => Ok(all),
        Err(_) => Ok(Vec::new()),
    }
}

async fn eventually<T, F: Future<Output = anyhow::Result<T>>>(
    what: &str,
    condition: impl FnMut() -> F,
) -> anyhow::Result<T> {
    wait::until_polling(what, SETTLE_TIMEOUT, POLL_INTERVAL, condition).await
}

async fn timed<T>(stage: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let started = Instant::now();
    let done = work.await;
    println!("stage {stage}: {:.0?}", started.elapsed());
    done.with_context(|| format!("stage {stage}"))
}

async fn deploy_and_operate(bed: &Bed, stages: &[&str]) -> anyhow::Result<()> {
    let site = timed("package", Box::pin(Site::prepare(bed))).await?;
    bed.join_network()?;
    if stages.is_empty() {
        return timed("deploy", Box::pin(deployment::deploy(&site))).await;
    }
    if stages.contains(&REFUSALS) {
        timed(REFUSALS, Box::pin(deployment::refusals(&site))).await?;
    }
    if stages.contains(&BY_HAND) {
        timed(BY_HAND, Box::pin(by_hand::deploy(bed))).await?;
    }
    if stages.contains(&FROM_0_4) {
        timed(FROM_0_4, Box::pin(rotation::from_0_4(site.clone()))).await?;
        bed.reset().await?;
    }
    if stages.contains(&SIGNER) {
        timed(SIGNER, Box::pin(rotation::with_a_signer(site.clone()))).await?;
        bed.reset().await?;
    }
    let mut stages = stages.to_vec();
    stages.retain(|stage| operations::STAGES.contains(stage));
    if stages.is_empty() {
        return Ok(());
    }
    let mut operations = timed("deploy", Box::pin(Operations::deploy(site))).await?;
    for stage in stages {
        timed(stage, Box::pin(operations.run(stage))).await?;
    }
    Ok(())
}

#[tokio::test]
async fn one_inventory_and_one_command_deploy_a_chain() -> anyhow::Result<()> {
    let stages = stages()?;
    let bed = Bed::up().await?;
    let done = Box::pin(deploy_and_operate(&bed, &stages)).await;
    bed.finish(done).await
}
