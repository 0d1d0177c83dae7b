//! Posts alerts to `ALERT_WEBHOOK_URL`, for installations without Prometheus.
//!
//! [`book`] is pure: it compares the registry's status and events with the open alerts, and returns
//! the alerts to send. A condition fires one alert, however often it is seen, and a second,
//! resolved alert when it ends. [`sender`] retries each alert until the receiver accepts it, and a
//! failing alert delays no other. A bounded queue connects the two, so a long outage of the
//! receiver loses alerts, but neither exhausts memory nor blocks the registry. `journal` carries
//! open alerts over to the next process.

pub mod book;
pub(crate) mod journal;
pub mod message;

pub mod sender;

use std::{fmt, time::Duration};

use axolotl_common::registry_api::Event;
use axolotl_service::{bearer::BearerToken, http_client::TlsTrust};
use tokio::{
    sync::{broadcast, mpsc, watch::Receiver},
    time::sleep,
};

use self::{
    book::{Alert, AlertBook, AlertStatus, Severity, is_planned},
    message::AlertFormat,
    sender::AlertSender,
};
use crate::{
    metrics::AlertDeliveryResult,
    service::{Registry, ServiceError},
};

/// How often the status is checked between events, because some conditions begin and end without an
/// event.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The most alerts that may wait for delivery: several times as many as the largest network has at
/// once.
const QUEUE: usize = 256;

/// Settings of the alerts.
#[derive(Clone)]
pub struct AlertSettings {
    /// Address that alerts are posted to. It may hold a secret, and is never logged.
    pub webhook_url: reqwest::Url,
    /// The key that signs alerts. Without a key, alerts are not signed.
    pub signing_secret: Option<BearerToken>,
    /// CAs that the receiver's certificate may come from.
    pub trusted_cas: TlsTrust,
    /// Proxy for an https receiver.
    pub proxy: Option<reqwest::Proxy>,
    pub format: AlertFormat,
    /// The minimum severity of the alerts that are sent.
    pub min_severity: Severity,
    /// Shortens the delays of alerts, for tests.
    pub test_delay_divisor: u32,
}

impl fmt::Debug for AlertSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlertSettings")
            .field("format", &self.format)
            .field("least", &self.min_severity)
            .finish_non_exhaustive()
    }
}

/// Raises and sends alerts until the registry shuts down. `started` is the ID of the event that
/// records this start of the registry. That event is the first to be sent, because it may report
/// that the store is lost.
pub async fn run(registry: Registry, settings: AlertSettings, started: u64) {
    let (queue, alerts) = mpsc::channel(QUEUE);
    let book =
        AlertBook::new(settings.min_severity).with_timer_divisor(settings.test_delay_divisor);
    let sender = match AlertSender::new(settings) {
        Ok(sender) => sender,
        Err(error) => {
            tracing::error!(%error, "no alerts are sent: the HTTP client cannot be made");
            registry.shutdown_token().cancelled().await;
            return;
        }
    };

    let ending = registry.shutdown_token().clone();
    tokio::select! {
        () = ending.cancelled() => {}
        () = sender.run(alerts, registry.metrics()) => {}
        () = report_failures(&registry, sender.failures()) => {}
        watched = watch(&registry, book, started.saturating_sub(1), queue, sender.deliveries()) => {
            if let Err(error) = watched {
                tracing::debug!(%error, "alerts end with the registry");
            }
            ending.cancelled().await;
        }
    }
}

/// Shows in the registry's status why the last alert was not delivered.
async fn report_failures(registry: &Registry, mut failures: Receiver<Option<String>>) {
    while failures.changed().await.is_ok() {
        let failure = failures.borrow_and_update().clone();
        registry
            .note(move |core| core.monitoring().set_alert_failure(failure))
            .await;
    }
}

/// Sends one alert that needs no action, whatever the minimum severity.
///
/// # Errors
/// When the receiver does not accept it.
pub async fn test(settings: AlertSettings) -> anyhow::Result<String> {
    let alert = Alert {
        status: AlertStatus::Firing,
        severity: Severity::Info,
        code: "test".to_owned(),
        node: None,
        message: "Test alert from Axolotl; no action is needed".to_owned(),
    };

    let sender = AlertSender::new(settings)?;
    sender.post(sender.body(&alert)).await?;
    Ok("The receiver accepted a test alert.\n".to_owned())
}

/// Watches the status and the events after `last_event_id`, and queues the resulting alerts.
async fn watch(
    registry: &Registry,
    mut book: AlertBook,
    mut last_event_id: u64,
    queue: mpsc::Sender<Alert>,
    mut deliveries: broadcast::Receiver<Alert>,
) -> Result<(), ServiceError> {
    let mut newest_event = registry.newest_event();

    // Continue with the alerts that an earlier process left open or undelivered.
    let (mut stored_journal, failures_known_at) = registry.open_alerts().await?;
    book.resume(stored_journal.firing(), failures_known_at);
    let mut journal = stored_journal.clone();
    let mut alerts = stored_journal.undelivered();

    loop {
        newest_event.borrow_and_update();
        let status = registry.status().await?;

        loop {
            let events: Vec<Event> = registry.events_after(last_event_id).await?;
            let Some(event) = events.last() else { break };
            last_event_id = event.id;

            let now = registry.now();
            let unplanned = events.iter().filter(|event| !is_planned(event, &status));
            alerts.extend(unplanned.filter_map(|event| book.event(now, event)));
        }
        alerts.extend(book.compare(registry.now(), &status));

        // Store the alerts before queueing them, so that the next process knows about every
        // condition that the receiver may have seen.
        alerts.iter().for_each(|alert| journal.queue(alert));
        if journal != stored_journal {
            registry.store_open_alerts(journal.clone()).await?;
            stored_journal = journal.clone();
        }

        for alert in alerts.drain(..) {
            let code = alert.code.clone();
            if queue.try_send(alert).is_err() {
                registry.metrics().alert(AlertDeliveryResult::Dropped);
                tracing::warn!(
                    code,
                    "an alert is dropped: {QUEUE} others wait for the receiver"
                );
            }
        }

        tokio::select! {
            changed = newest_event.changed() => if changed.is_err() { return Ok(()) },
            Ok(alert) = deliveries.recv() => journal.deliver(&alert),
            () = sleep(LOOK_INTERVAL) => {}
        }
    }
}
