//! The playbooks of `deploy/ansible` on bare Debian servers. CI deploys the documented inventory. A soak run adds backup and
//! alerts, and takes the site through the stages of [`operations`].

mod bed;
mod by_hand;
mod client;
mod deployment;
mod operations;
mod site;

use std::{env, time::Instant};

use anyhow::Context;
use axolotl_tests::soak;

use self::{bed::Bed, operations::Operations, site::Site};

/// Returns the stages that `AXOLOTL_FAULTS` names, separated by commas, or else those of this run.
fn stages() -> anyhow::Result<Vec<&'static str>> {
    let all = operations::STAGES;
    let find = |name: &str| {
        let known = all.into_iter().find(|stage| *stage == name);
        known.with_context(|| format!("AXOLOTL_FAULTS: {name:?} is none of {all:?}"))
    };
    match env::var("AXOLOTL_FAULTS") {
        Ok(named) => named.split(',').map(find).collect(),
        Err(_) if soak() => Ok(all.to_vec()),
        Err(_) => Ok(Vec::new()),
    }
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
        timed("refusals", Box::pin(deployment::refusals(&site))).await?;
        timed("deploy", Box::pin(deployment::deploy(&site))).await?;
        return timed("by hand", Box::pin(by_hand::deploy(bed))).await;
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
