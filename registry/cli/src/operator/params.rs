//! `axolotl registry params`.

use std::{fmt::Write as _, time::Duration};

use anyhow::{Context, bail};
use axolotl_common::{
    Epoch, Height, ParamsChange,
    params::ParamsRequest,
    registry_api::{Notice, ParamsStatus},
};
use reqwest::{Method, RequestBuilder};
use tokio::time::{Instant, sleep};

use super::Client;
use crate::config::{ParamsArgs, ParamsCommand, read_update};

/// Time for a block to carry a record that waits for nothing else. The chain may make blocks only once a minute.
const CARRIED_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a command; returns what it prints.
pub(crate) async fn run(command: &ParamsCommand) -> anyhow::Result<String> {
    match command {
        ParamsCommand::Show(args) => {
            let client = Client::connect(&args.operator).await?;
            let (params, head) = read(&client).await?;
            match args.json {
                true => json(&params),
                false => show(&params, head),
            }
        }
        ParamsCommand::Set {
            values,
            height,
            args,
        } => {
            let request = ParamsRequest {
                values: read_update(values)?,
                height: height.map(Height),
            };
            let client = Client::connect(&args.operator).await?;
            change(
                &client,
                client.request(Method::POST, "/params").json(&request),
                args,
            )
            .await
        }
        ParamsCommand::Cancel(args) => {
            let client = Client::connect(&args.operator).await?;
            change(&client, client.request(Method::DELETE, "/params"), args).await
        }
    }
}

async fn read(client: &Client) -> anyhow::Result<(ParamsStatus, Height)> {
    let status = client.status().await?;
    let params = status.params.context(
        "the genesis is not formed yet, or the registry runs a release without parameter changes",
    )?;
    Ok((*params, status.height))
}

/// Has the registry sign a record, and waits until a block has carried it, or it waits for people or the change delay.
async fn change(
    client: &Client,
    request: RequestBuilder,
    args: &ParamsArgs,
) -> anyhow::Result<String> {
    let signed: Notice = client.read(request).await?;
    let epoch = signed.field("epoch").and_then(serde_json::Value::as_u64);
    let epoch = Epoch(epoch.context("the registry named no epoch")?);
    let deadline = Instant::now() + CARRIED_TIMEOUT;
    let (params, head) = loop {
        let unknown = || {
            format!(
                "{}; `axolotl registry params show` says whether it took effect",
                signed.message
            )
        };
        let (params, head) = read(client).await.with_context(unknown)?;
        // The registry signs it again, with a higher number, if another record is carried in its place.
        let is_carried = params.last_epoch >= Some(epoch);
        let pending = params.pending.as_ref();
        if is_carried
            || pending.is_some_and(|pending| pending.needs_approval || pending.delay_s > 0)
        {
            break (params, head);
        }
        if Instant::now() >= deadline {
            bail!(
                "no block has carried the record within {} s: {}",
                CARRIED_TIMEOUT.as_secs(),
                unknown()
            );
        }
        sleep(POLL_INTERVAL).await;
    };
    if args.json {
        return json(&params);
    }
    let mut text = format!("{}\n", signed.message);
    if params.pending.is_none() && params.next.is_none() {
        text.push_str("done: a block has carried the record\n");
    }
    Ok(text + &outlook(&params, head)?)
}

fn json(params: &ParamsStatus) -> anyhow::Result<String> {
    Ok(serde_json::to_string_pretty(params)? + "\n")
}

fn show(params: &ParamsStatus, head: Height) -> anyhow::Result<String> {
    let mut text = String::new();
    for (param, value) in params.in_force.entries() {
        writeln!(text, "{:23}{value}", param.to_string())?;
    }
    Ok(text + &outlook(params, head)?)
}

/// Describes the changes that are under way, and the warnings.
fn outlook(params: &ParamsStatus, head: Height) -> anyhow::Result<String> {
    let mut text = String::new();
    if let Some(next) = &params.next {
        let values = next.params.changes_from(&params.in_force);
        writeln!(
            text,
            "from height {}: {values}; the head is {head}",
            next.height
        )?;
    }
    if let Some(pending) = &params.pending {
        writeln!(text, "{pending}")?;
        if pending.change == ParamsChange::Withdraw {
            writeln!(
                text,
                "validators drop the previous record when they receive this one; should a block carry it first, `axolotl registry params show` has its values"
            )?;
        }
    }
    for warning in &params.warnings {
        writeln!(text, "warning: {}", warning.message)?;
    }
    Ok(text)
}
