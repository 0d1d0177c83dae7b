//! Checks that a gateway never answers from below a head that it has shown.

use std::time::{Duration, Instant};

use axolotl_client::json_rpc::RpcError;
use axolotl_common::TimelineAncestry;
use axolotl_tests::processes;

use super::{laws::Law, world::Site};

/// Time for a gateway to confirm a head. Until then only one node may have claimed it.
const CONFIRMATION_TIME: Duration = Duration::from_secs(2);

/// What one process of a gateway has shown on one line.
pub(super) struct ShownHead {
    pid: u32,
    line: TimelineAncestry,
    /// The head below which it must not answer.
    confirmed: u64,
    /// A later head, and when it was first shown.
    candidate: (u64, Instant),
}

/// Asks the gateway for its head. Returns whether it responds, if only with a refusal.
pub(super) async fn check(site: &mut Site) -> anyhow::Result<bool> {
    match site.host.gateway.block_number().await {
        Ok(height) => compare(site, height).map(|()| true),
        Err(RpcError::Unreachable { is_silent, .. }) => Ok(!is_silent),
        Err(_) => Ok(true),
    }
}

fn compare(site: &mut Site, height: u64) -> anyhow::Result<()> {
    // A restore whose outcome has not been seen may have lowered the head.
    let is_comparable = |shown: &&mut ShownHead| {
        processes::is_alive(shown.pid) && shown.line == site.line && site.consents.is_empty()
    };
    let Some(shown) = site.shown_head.as_mut().filter(is_comparable) else {
        let mut running = site.host.shell.0.processes().into_iter();
        let gateway = running.find(|process| process.program == "axolotl-gateway");
        site.shown_head = gateway.map(|gateway| ShownHead {
            pid: gateway.pid,
            line: site.line.clone(),
            confirmed: 0,
            candidate: (height, Instant::now()),
        });
        return Ok(());
    };

    if height < shown.confirmed {
        let evidence = format!("it answers from block {height}, after {}", shown.confirmed);
        return Err(Law::HeadStays.broken(&evidence));
    }

    let (candidate, shown_at) = shown.candidate;
    if height >= candidate && shown_at.elapsed() > CONFIRMATION_TIME {
        shown.confirmed = candidate;
        shown.candidate = (height, Instant::now());
    }
    Ok(())
}
