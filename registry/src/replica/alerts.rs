//! The alerts that a replica sends while no registry is active: etcd cannot be used, and blocks have stopped.

use std::time::{Duration, Instant};

use axolotl_common::registry_api::ChainHalt;
use axolotl_registry_core::features::health::conditions::{ChainFault, raise};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::Leadership;
use crate::{
    alerts::{AlertSettings, book::AlertBook, sender::Sender},
    metrics::Metrics,
};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run(
    settings: AlertSettings,
    leadership: watch::Receiver<Leadership>,
    halt: watch::Receiver<Option<ChainHalt>>,
) {
    let mut book = AlertBook::new(settings.least).divided_by(settings.timer_divisor);
    let sender = match Sender::new(settings) {
        Ok(sender) => sender,
        Err(error) => {
            tracing::error!(%error, "no alerts are sent: the HTTP client cannot be made");
            return;
        }
    };
    let (queue, alerts) = mpsc::channel(1);
    let started = Instant::now();
    let watching = async {
        loop {
            let condition = match &*leadership.borrow() {
                Leadership::Unknown(cause) => Some(ChainFault::StoreUnavailable {
                    cause: cause.to_string(),
                }),
                _ => None,
            };
            let halted = halt.borrow().clone().map(ChainFault::Halted);
            let alerts = book.follow(
                started.elapsed(),
                halted.iter().chain(&condition).map(raise),
            );
            for alert in alerts {
                // The sender outlives this loop.
                let _ = queue.send(alert).await;
            }
            sleep(LOOK_INTERVAL).await;
        }
    };
    // The counters of deliveries belong to a term; failures are logged.
    let uncounted = Metrics::new();
    tokio::select! {
        () = sender.run(alerts, &uncounted) => {}
        () = watching => {}
    }
}
