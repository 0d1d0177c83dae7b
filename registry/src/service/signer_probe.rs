//! Finds out whether `AUTHORITY_COMMAND` signs messages as long as those of a recovery, before a recovery depends on it.
//!
//! A KMS or HSM takes a few kilobytes at most. It would pass every other check, and fail only after the survivors have sealed.

use std::time::Duration;

use axolotl_common::registry_api::{Notice, SignedDirective};
use tokio::time::{Instant, sleep};

use super::{Registry, ServiceError};
use crate::signing::{SigningCommand, SigningFault};

/// Interval at which the size of the chain is looked at.
const INTERVAL: Duration = Duration::from_secs(1);
/// A signer that has failed is probed again after this long: the operator may have replaced it.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The outcome of a probe.
enum Probed {
    Signs,
    /// It signs a short message, but not this one.
    Refuses(SigningFault),
    /// It signs nothing, which has a condition of its own.
    IsDown,
}

async fn probe(command: &SigningCommand, bytes: usize) -> Probed {
    let (long, short) = (
        SignedDirective::probe_bytes(bytes),
        SignedDirective::probe_bytes(0),
    );
    if command.sign(&long).await.is_ok() {
        return Probed::Signs;
    }
    if command.sign(&short).await.is_err() {
        return Probed::IsDown;
    }
    // The first failure may have been the end of an outage.
    let again = command.sign(&long).await;
    again.map_or_else(Probed::Refuses, |_| Probed::Signs)
}

/// Probes at the start and whenever the chain grows, until the registry ends.
pub async fn run(registry: Registry, command: SigningCommand) {
    let ending = registry.ending().clone();
    ending.run_until_cancelled(watch(&registry, &command)).await;
}

async fn watch(registry: &Registry, command: &SigningCommand) -> Result<(), ServiceError> {
    // The largest size that was signed, and the last one that was not, with the time.
    let (mut signed, mut failed) = (0, None::<(usize, Instant)>);
    loop {
        let needed = registry.with_core(|core, _| core.signing().longest_message_size());
        let needed = needed.await?.unwrap_or(0);
        let is_known =
            |(bytes, at): (usize, Instant)| bytes == needed && at.elapsed() < RETRY_INTERVAL;
        if needed <= signed {
            if failed.take().is_some() {
                report(registry, None).await?;
            }
        } else if !failed.is_some_and(is_known) {
            match probe(command, needed).await {
                Probed::Signs => signed = needed,
                Probed::Refuses(fault) => {
                    failed = Some((needed, Instant::now()));
                    report(registry, Some((needed, Notice::from(&fault)))).await?;
                }
                Probed::IsDown => failed = Some((needed, Instant::now())),
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn report(registry: &Registry, refused: Option<(usize, Notice)>) -> Result<(), ServiceError> {
    registry
        .with_core(move |core, _| core.signing().set_size_limit(refused))
        .await
}
