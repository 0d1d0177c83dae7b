//! The two alerts that a replica sends while no replica is active: that etcd is unavailable, and
//! that the chain has halted.

use std::time::{Duration, Instant};

use axolotl_common::registry_api::ChainHalt;
use axolotl_registry_core::features::health::conditions::{ChainFault, raise};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::Leadership;
use crate::{
    alerts::{AlertSettings, book::AlertBook, sender::AlertSender},
    metrics::Metrics,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watches for both conditions and sends their alerts, until the future is dropped.
pub async fn run(
    settings: AlertSettings,
    leadership: watch::Receiver<Leadership>,
    halt: watch::Receiver<Option<ChainHalt>>,
) {
    let mut book =
        AlertBook::new(settings.min_severity).with_timer_divisor(settings.test_delay_divisor);
    let sender = match AlertSender::new(settings) {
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
            let store_fault = match &*leadership.borrow() {
                Leadership::Unknown(cause) => Some(ChainFault::StoreUnavailable {
                    cause: cause.to_string(),
                }),
                _ => None,
            };
            let halt_fault = halt.borrow().clone().map(ChainFault::Halted);

            let alerts = book.compare_conditions(
                started.elapsed(),
                halt_fault.iter().chain(&store_fault).map(raise),
            );
            for alert in alerts {
                // This cannot fail, because `sender` receives from the queue while this loop runs.
                let _ = queue.send(alert).await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    };

    // Delivery counters are exported only during a term as the active replica, so these metrics are
    // discarded. Failed deliveries are still logged.
    let discarded_metrics = Metrics::new();
    tokio::select! {
        () = sender.run(alerts, &discarded_metrics) => {}
        () = watching => {}
    }
}
