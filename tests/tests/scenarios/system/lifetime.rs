//! The lifetime test: a seed draws a deployment, and a sequence of what its operators do and suffer.
//!
//! Real processes are driven by public commands only, while a client that was funded after the genesis uses the gateway. Every
//! step is printed as a shell command. See docs/testing.md.

mod actions;
mod checks;
mod client;
mod deployment;
mod outages;
mod regressions;
mod shell;
mod site;
mod view;

use anyhow::Context;
use axolotl_tests::{dice::Dice, soak};

use self::{deployment::Deployment, site::Site};

async fn live(fixed_seed: u64) -> anyhow::Result<()> {
    let mut dice = Dice::with_default("lifetime", fixed_seed);
    let mut site = Site::start(Deployment::draw(&mut dice)).await?;
    let steps = if soak() { 20 } else { 7 };
    for step in 1..=steps {
        let action = dice.pick(&actions::possible(&site.deployment));
        let name = format!("step {step}: {action:?}");
        site.shell.note(&name);
        let performed = Box::pin(actions::perform(&mut site, action, &mut dice)).await;
        performed.context(name.clone())?;
        checks::settled(&site).await.context(name)?;
    }
    checks::finish(site).await
}

#[tokio::test]
async fn first_seed() -> anyhow::Result<()> {
    live(1).await
}

#[tokio::test]
async fn second_seed() -> anyhow::Result<()> {
    live(2).await
}

#[tokio::test]
async fn third_seed() -> anyhow::Result<()> {
    live(3).await
}
