//! The alerts that a replica sends while no registry is active: etcd cannot be used, and blocks have stopped.

use std::time::{Duration, Instant};

use axolotl_common::registry_api::Halt;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::Leadership;
use crate::{
    alerts::{
        AlertSettings,
        book::{Alert, AlertBook, Severity},
        sender::Sender,
    },
    metrics::Metrics,
};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run(
    settings: AlertSettings,
    leadership: watch::Receiver<Leadership>,
    halt: watch::Receiver<Option<Halt>>,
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
                Leadership::Unknown(cause) => {
                    let text = format!("a registry replica cannot heal the chain: {cause}");
                    Some(Alert::firing(Severity::Critical, "store_unavailable", text))
                }
                _ => None,
            };
            let halted = halt.borrow().as_ref().map(Alert::halted);
            for alert in book.follow(started.elapsed(), halted.into_iter().chain(condition)) {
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
