//! Posts alerts to `ALERT_WEBHOOK_URL`, for installations without Prometheus.
//!
//! [`book`] is pure: it compares the registry's status and events with the alerts that are open, and returns what is to be
//! sent. A condition is one alert until it is over, however often it is seen; then it is sent once more, as resolved.
//! [`sender`] repeats each alert until the receiver takes it; one that fails holds up no other. Between them is a bounded
//! queue: a receiver that is away for long costs alerts, and never memory or the registry's work. `journal` carries open
//! alerts over to the next process.

pub mod book;
pub(crate) mod journal;
pub mod message;

pub mod sender;

use std::{fmt, time::Duration};

use axolotl_common::registry_api::Event;
use axolotl_service::{bearer::BearerToken, http_client::Trust};
use tokio::{
    sync::{broadcast, mpsc, watch::Receiver},
    time::sleep,
};

use self::{
    book::{Alert, AlertBook, AlertStatus, Severity, is_planned},
    message::Format,
    sender::Sender,
};
use crate::{
    metrics::Delivery,
    service::{Registry, ServiceError},
};

/// Interval at which the status is compared without an event: some conditions begin and end without one.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Alerts that wait for the receiver: all that a network of the largest size has at once, some times over.
const QUEUE: usize = 256;

/// Settings of the alerts.
#[derive(Clone)]
pub struct AlertSettings {
    /// Address that alerts are posted to. It may hold a secret, and is never logged.
    pub url: reqwest::Url,
    /// Key of the signatures; unset, alerts are not signed.
    pub secret: Option<BearerToken>,
    /// CAs that the receiver's certificate may come from.
    pub trust: Trust,
    /// Proxy for an https receiver.
    pub proxy: Option<reqwest::Proxy>,
    /// Form of the messages.
    pub format: Format,
    /// The least severity that is sent.
    pub least: Severity,
    /// Shortens the delays of alerts, for tests.
    pub timer_divisor: u32,
}

impl fmt::Debug for AlertSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlertSettings")
            .field("format", &self.format)
            .field("least", &self.least)
            .finish_non_exhaustive()
    }
}

/// Compares and sends until the registry ends. `started` is the event of this start of the registry, the first one that is
/// sent: it may say that the store is lost.
pub async fn run(registry: Registry, settings: AlertSettings, started: u64) {
    let (queue, alerts) = mpsc::channel(QUEUE);
    let book = AlertBook::new(settings.least).divided_by(settings.timer_divisor);
    let sender = match Sender::new(settings) {
        Ok(sender) => sender,
        Err(error) => {
            tracing::error!(%error, "no alerts are sent: the HTTP client cannot be made");
            registry.ending().cancelled().await;
            return;
        }
    };
    let ending = registry.ending().clone();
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
    let sender = Sender::new(settings)?;
    sender.post(sender.body(&alert)).await?;
    Ok("The receiver accepted a test alert.\n".to_owned())
}

/// Follows events after `last`, and the status.
async fn watch(
    registry: &Registry,
    mut book: AlertBook,
    mut last: u64,
    queue: mpsc::Sender<Alert>,
    mut deliveries: broadcast::Receiver<Alert>,
) -> Result<(), ServiceError> {
    let mut newest = registry.newest_event();
    let (mut stored, known_at) = registry.open_alerts().await?;
    book.resume(stored.firing(), known_at);
    let (mut journal, mut alerts) = (stored.clone(), stored.undelivered());
    loop {
        newest.borrow_and_update();
        let status = registry.status().await?;
        loop {
            let events: Vec<Event> = registry.events_after(last).await?;
            let Some(event) = events.last() else { break };
            last = event.id;
            let now = registry.now();
            let unplanned = events.iter().filter(|event| !is_planned(event, &status));
            alerts.extend(unplanned.filter_map(|event| book.event(now, event)));
        }
        alerts.extend(book.compare(registry.now(), &status));
        alerts.iter().for_each(|alert| journal.queue(alert));
        if journal != stored {
            registry.store_open_alerts(journal.clone()).await?;
            stored = journal.clone();
        }
        for alert in alerts.drain(..) {
            let code = alert.code.clone();
            if queue.try_send(alert).is_err() {
                registry.metrics().alert(Delivery::Dropped);
                tracing::warn!(
                    code,
                    "an alert is dropped: {QUEUE} others wait for the receiver"
                );
            }
        }
        tokio::select! {
            changed = newest.changed() => if changed.is_err() { return Ok(()) },
            Ok(alert) = deliveries.recv() => journal.deliver(&alert),
            () = sleep(LOOK_INTERVAL) => {}
        }
    }
}
