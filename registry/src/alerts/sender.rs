//! Sends alerts, one after the other. One that the receiver does not take is tried again later, and holds up no other.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime},
};

use axolotl_common::{crypto::random_bytes, error_chain};
use axolotl_service::http_client::{ServerFault, trusting};
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use reqwest::{
    StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
    redirect,
};
use tokio::{
    sync::{broadcast, mpsc, watch},
    time::{Instant, sleep_until},
};

use super::{
    AlertSettings, QUEUE,
    book::{Alert, Severity},
    message::{self, SIGNATURE_HEADER},
};
use crate::metrics::{Delivery, Metrics};

/// Time for one attempt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// First and longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Pauses after which giving up on an alert: about half an hour.
const ATTEMPTS: usize = 35;

/// Why an alert was not taken.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The receiver does not answer.
    #[error("the receiver does not answer: {}", error_chain(.0))]
    Http(reqwest::Error),
    /// The receiver's certificate comes from an unknown CA.
    #[error(
        "the receiver's certificate is from a CA that is not trusted; name that CA in ALERT_WEBHOOK_CA_FILE"
    )]
    Untrusted,
    /// The receiver refuses the alert.
    #[error("the receiver answers with status {0}")]
    Status(StatusCode),
}

impl DeliveryError {
    /// Returns whether the same alert may be taken later.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Http(_) | Self::Untrusted => true,
            Self::Status(status) => {
                let later = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
                !status.is_client_error() || later.contains(status)
            }
        }
    }
}

/// An alert that the receiver has not taken yet.
#[derive(Debug)]
struct Waiting {
    alert: Alert,
    /// The same in each attempt.
    body: Vec<u8>,
    /// When it is tried next.
    due: Instant,
    /// Whether an attempt has failed.
    is_repeated: bool,
    pauses: ExponentialBackoff,
}

impl Waiting {
    /// Returns what orders alerts that are due: new ones first, of these the most severe, so that none waits for more than
    /// the attempt under way while others fail; then the one that was due first.
    fn turn(&self) -> (bool, Reverse<Option<Severity>>, Instant) {
        let severity = (!self.is_repeated).then_some(self.alert.severity);
        (self.is_repeated, Reverse(severity), self.due)
    }
}

/// Sends alerts to one address.
#[derive(Debug)]
pub struct Sender {
    settings: AlertSettings,
    http: reqwest::Client,
    failure: watch::Sender<Option<String>>,
    delivered: broadcast::Sender<Alert>,
}

impl Sender {
    /// Returns a sender.
    ///
    /// # Errors
    /// When the HTTP client cannot be made.
    pub fn new(settings: AlertSettings) -> Result<Self, reqwest::Error> {
        let mut http = trusting(settings.trust.clone())
            .timeout(TIMEOUT)
            // A signed body is for the address in the settings only.
            .redirect(redirect::Policy::none())
            .no_proxy();
        if let Some(proxy) = settings.proxy.clone() {
            http = http.proxy(proxy);
        }
        Ok(Self {
            settings,
            http: http.build()?,
            failure: watch::Sender::new(None),
            delivered: broadcast::Sender::new(QUEUE),
        })
    }

    /// Returns a watch on why the last attempt failed.
    pub fn failures(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Returns the alerts that the receiver accepts from now on.
    pub(super) fn deliveries(&self) -> broadcast::Receiver<Alert> {
        self.delivered.subscribe()
    }

    /// Returns the body of an alert, with a new id.
    pub(super) fn body(&self, alert: &Alert) -> Vec<u8> {
        let id = hex::encode(random_bytes::<16>());
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        message::body(self.settings.format, &id, &time, alert)
    }

    /// Sends what is queued until the queue is closed and nothing waits.
    pub async fn run(&self, mut alerts: mpsc::Receiver<Alert>, metrics: &Metrics) {
        let mut waiting: Vec<Waiting> = Vec::new();
        let mut is_open = true;
        loop {
            let next = waiting.iter().map(|one| one.due).min();
            let next = next.unwrap_or_else(Instant::now);
            tokio::select! {
                biased;
                alert = alerts.recv(), if is_open => match alert {
                    Some(alert) => self.add(&mut waiting, alert, metrics),
                    None => is_open = false,
                },
                () = sleep_until(next), if !waiting.is_empty() => {
                    self.attempt(&mut waiting, metrics).await;
                }
                else => return,
            }
        }
    }

    /// Adds an alert in place of an older one about the same. One too many costs the least severe, and of those the
    /// oldest.
    fn add(&self, waiting: &mut Vec<Waiting>, alert: Alert, metrics: &Metrics) {
        let body = self.body(&alert);
        waiting.retain(|older| !alert.replaces(&older.alert));
        waiting.push(Waiting {
            alert,
            body,
            due: Instant::now(),
            is_repeated: false,
            pauses: ExponentialBuilder::default()
                .with_min_delay(PAUSE.0)
                .with_max_delay(PAUSE.1)
                .with_max_times(ATTEMPTS)
                .with_jitter()
                .build(),
        });
        if waiting.len() > QUEUE {
            let least = waiting.iter().enumerate();
            let least = least.min_by_key(|(_, one)| one.alert.severity);
            if let Some((index, _)) = least {
                let dropped = waiting.remove(index).alert;
                metrics.alert(Delivery::Dropped);
                tracing::warn!(
                    code = dropped.code,
                    "an alert is dropped: {QUEUE} others wait for the receiver"
                );
            }
        }
    }

    /// Sends the alert whose turn it is, once. It waits on unless the receiver takes it, refuses it for good, or was away
    /// for too long.
    async fn attempt(&self, waiting: &mut Vec<Waiting>, metrics: &Metrics) {
        let now = Instant::now();
        let due = waiting.iter_mut().enumerate();
        let due = due.filter(|(_, one)| one.due <= now);
        let Some((index, one)) = due.min_by_key(|(_, one)| one.turn()) else {
            return;
        };
        let posted = self.post(one.body.clone()).await;
        self.failure
            .send_replace(posted.as_ref().err().map(ToString::to_string));
        let Err(error) = posted else {
            // Nobody need listen.
            let _ = self.delivered.send(waiting.remove(index).alert);
            metrics.alert(Delivery::Sent);
            return;
        };
        let (code, text) = (&one.alert.code, &one.alert.message);
        let pause = one.pauses.next().filter(|_| error.is_retryable());
        if let Some(pause) = pause {
            metrics.alert(Delivery::Failed);
            if one.is_repeated {
                tracing::warn!(code, %error, "an alert was not delivered; retrying in {pause:.1?}");
            }
            one.is_repeated = true;
            one.due = Instant::now() + pause;
        } else {
            metrics.alert(Delivery::Dropped);
            tracing::error!(code, %error, "an alert is given up: {text}");
            waiting.remove(index);
        }
    }

    /// Makes one attempt.
    pub(super) async fn post(&self, body: Vec<u8>) -> Result<(), DeliveryError> {
        let json = HeaderValue::from_static("application/json");
        let mut request = self.http.post(self.settings.url.clone());
        if let Some(secret) = &self.settings.secret {
            request = request.header(SIGNATURE_HEADER, message::signature(secret, &body));
        }
        let request = request.header(CONTENT_TYPE, json).body(body);
        // The address may hold a secret.
        let answer = request.send().await;
        let answer = answer.map_err(|error| match ServerFault::behind(&error) {
            Some(ServerFault::OtherCa) => DeliveryError::Untrusted,
            _ => DeliveryError::Http(error.without_url()),
        })?;
        match answer.status() {
            status if status.is_success() => Ok(()),
            status => Err(DeliveryError::Status(status)),
        }
    }
}

#[cfg(test)]
mod tests;
