//! Finds out whether `AUTHORITY_COMMAND` signs messages as long as those of a recovery, before a
//! recovery depends on it.
//!
//! A KMS or HSM accepts messages of a few kilobytes at most. Such a signer would pass every other
//! check, and fail only after the surviving validators have sealed.

use std::time::Duration;

use axolotl_common::registry_api::{Notice, SignedDirective};
use tokio::time::{Instant, sleep};

use super::{Registry, ServiceError};
use crate::signing::{SigningCommand, SigningFault};

/// The interval at which the size of the longest message to sign is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A signer that has failed is probed again after this long: the operator may have replaced it.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// The outcome of a probe.
enum SignerProbeOutcome {
    Signs,
    /// The signer signs a short message, but not one of the probed size.
    Refuses(SigningFault),
    /// The signer signs nothing, which is reported as a separate condition.
    IsDown,
}

async fn probe(command: &SigningCommand, bytes: usize) -> SignerProbeOutcome {
    let long = SignedDirective::probe_bytes(bytes);
    let short = SignedDirective::probe_bytes(0);

    if command.sign(&long).await.is_ok() {
        return SignerProbeOutcome::Signs;
    }
    if command.sign(&short).await.is_err() {
        return SignerProbeOutcome::IsDown;
    }

    // Try the long message again, because the first attempt may have hit the end of an outage.
    let retried = command.sign(&long).await;
    retried.map_or_else(SignerProbeOutcome::Refuses, |_| SignerProbeOutcome::Signs)
}

/// Probes at the start and whenever the chain grows, until the registry ends.
pub async fn run(registry: Registry, command: SigningCommand) {
    let ending = registry.shutdown_token().clone();
    ending.run_until_cancelled(watch(&registry, &command)).await;
}

async fn watch(registry: &Registry, command: &SigningCommand) -> Result<(), ServiceError> {
    let mut largest_signed_bytes = 0;
    // The size of the last probe that failed, and when it failed.
    let mut last_failure: Option<(usize, Instant)> = None;

    loop {
        let needed_bytes = registry
            .with_core(|core, _| core.signing().longest_message_size())
            .await?
            .unwrap_or(0);
        let is_recent_failure_of_same_size = |(bytes, failed_at): (usize, Instant)| {
            bytes == needed_bytes && failed_at.elapsed() < RETRY_INTERVAL
        };

        if needed_bytes <= largest_signed_bytes {
            if last_failure.take().is_some() {
                report(registry, None).await?;
            }
        } else if !last_failure.is_some_and(is_recent_failure_of_same_size) {
            match probe(command, needed_bytes).await {
                SignerProbeOutcome::Signs => largest_signed_bytes = needed_bytes,
                SignerProbeOutcome::Refuses(fault) => {
                    last_failure = Some((needed_bytes, Instant::now()));
                    report(registry, Some((needed_bytes, Notice::from(&fault)))).await?;
                }
                SignerProbeOutcome::IsDown => last_failure = Some((needed_bytes, Instant::now())),
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn report(registry: &Registry, refused: Option<(usize, Notice)>) -> Result<(), ServiceError> {
    registry
        .with_core(move |core, _| core.signing().set_size_limit(refused))
        .await
}
