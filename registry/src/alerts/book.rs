//! Decides which alerts are sent. Pure.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

pub use axolotl_common::registry_api::Severity;
use axolotl_common::{
    NodeId,
    registry_api::{Event, EventKind, HALTED, HealthCondition, StatusResponse},
};
use axolotl_registry_core::{Now, features::health::conditions};
use serde::{Deserialize, Serialize};

/// A condition that is gone for this long is over. One that returns earlier is the same alert.
const RESOLVED_AFTER: Duration = Duration::from_secs(10);
/// The same event of the same node is sent again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Open conditions, and recent events, that are remembered: more than the largest network has nodes. Further ones are
/// not sent, since so many alerts help nobody.
pub(super) const REMEMBERED: usize = 2_048;
/// The warning about the receiver itself. It is never sent: each failure to send it would raise it again.
const UNDELIVERED_WARNING: &str = "alerts_undelivered";

/// What an alert says about its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertStatus {
    /// It began, and lasts.
    Firing,
    /// It is over.
    Resolved,
    /// It happened, and has no end.
    Event,
}

/// One alert, as it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// What it says.
    pub status: AlertStatus,
    /// How much a person is needed.
    pub severity: Severity,
    /// Stable code: one of docs/codes.md.
    pub code: String,
    /// The node that it concerns, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The same as text, for people.
    pub message: String,
}

type Subject = (String, Option<NodeId>);

impl From<HealthCondition> for Alert {
    fn from(condition: HealthCondition) -> Self {
        Self {
            status: AlertStatus::Firing,
            severity: condition.severity,
            code: condition.code,
            node: condition.node,
            message: condition.message,
        }
    }
}

impl Alert {
    /// Returns the section of the manual that says what to do, in the form that the Prometheus rules use.
    pub(super) fn runbook(&self) -> String {
        let alert = match (self.status, conditions::policy(&self.code)) {
            (AlertStatus::Event, _) => conditions::event_policy(&self.code).prometheus_alert_name,
            (_, Some(policy)) => policy.prometheus_alert_name,
            (_, None) => conditions::UNDECLARED
                .prometheus_alert_name
                .filter(|_| self.severity > Severity::Info),
        };
        alert.map_or("docs/codes.md".to_owned(), |alert| {
            format!("docs/runbooks.md#{}", alert.to_lowercase())
        })
    }

    fn resolved(mut self) -> Self {
        self.status = AlertStatus::Resolved;
        if self.code == HALTED {
            "blocks have resumed".clone_into(&mut self.message);
        }
        self
    }

    fn subject(&self) -> Subject {
        (self.code.clone(), self.node.clone())
    }

    /// Returns whether an older alert need not be sent once there is this one: only the newest state of a condition counts.
    pub(super) fn replaces(&self, older: &Self) -> bool {
        let is_event = |alert: &Self| alert.status == AlertStatus::Event;
        self.code == older.code && self.node == older.node && is_event(self) == is_event(older)
    }
}

#[derive(Clone, Debug)]
struct Open {
    alert: Alert,
    delay: Duration,
    first_seen: Now,
    last_seen: Now,
    is_sent: bool,
}

/// The alerts that are open, and the events that were sent lately.
#[derive(Clone, Debug)]
pub struct AlertBook {
    timer_divisor: u32,
    least: Severity,
    open: BTreeMap<Subject, Open>,
    events: BTreeMap<Subject, Now>,
}

impl AlertBook {
    /// Returns an empty book, which ignores what is below a severity.
    pub fn new(least: Severity) -> Self {
        Self {
            least,
            timer_divisor: 1,
            open: BTreeMap::new(),
            events: BTreeMap::new(),
        }
    }

    /// Returns the book with its delays shortened like the registry's other timers, for tests.
    #[must_use]
    pub fn divided_by(self, timer_divisor: u32) -> Self {
        Self {
            timer_divisor,
            ..self
        }
    }

    /// Takes over the alerts that an earlier process fired. They count as seen until `known_at`, when this one knows which nodes
    /// have failed.
    pub(super) fn resume(&mut self, firing: impl Iterator<Item = Alert>, known_at: Now) {
        for alert in firing {
            let open = Open {
                alert,
                delay: Duration::ZERO,
                first_seen: Now::ZERO,
                last_seen: known_at,
                is_sent: true,
            };
            self.open.insert(open.alert.subject(), open);
        }
    }

    /// Compares the status with the open alerts. Returns those that have lasted long enough and those that are over.
    pub fn compare(&mut self, now: Now, status: &StatusResponse) -> Vec<Alert> {
        self.follow(now, conditions::of(status))
    }

    /// As [`Self::compare`], for conditions that are in no status.
    pub(crate) fn follow(
        &mut self,
        now: Now,
        conditions: impl IntoIterator<Item = HealthCondition>,
    ) -> Vec<Alert> {
        for condition in conditions {
            // One that only fails a check is explained by others. It would also keep its own alert from firing later.
            let is_quiet =
                condition.severity == Severity::Info && condition.fails_status_check_from.is_some();
            let (delay, alert) = (
                Duration::from_secs(condition.alert_delay_s),
                Alert::from(condition),
            );
            if is_quiet || alert.severity < self.least || alert.code == UNDELIVERED_WARNING {
                continue;
            }
            let has_room = self.open.len() < REMEMBERED;
            match self.open.entry(alert.subject()) {
                Entry::Occupied(open) => {
                    let open = open.into_mut();
                    open.last_seen = open.last_seen.max(now);
                    if !open.is_sent {
                        open.alert = alert;
                    }
                }
                Entry::Vacant(place) if has_room => {
                    place.insert(Open {
                        alert,
                        delay,
                        first_seen: now,
                        last_seen: now,
                        is_sent: false,
                    });
                }
                Entry::Vacant(_) => {}
            }
        }
        let mut alerts = Vec::new();
        self.open.retain(|_, open| {
            let is_over = now.saturating_sub(open.last_seen) >= RESOLVED_AFTER / self.timer_divisor;
            let lasts =
                open.last_seen.saturating_sub(open.first_seen) >= open.delay / self.timer_divisor;
            if is_over && open.is_sent {
                alerts.push(open.alert.clone().resolved());
            } else if lasts && !open.is_sent {
                open.is_sent = true;
                alerts.push(open.alert.clone());
            }
            !is_over
        });
        alerts
    }

    /// Returns the alert about an event, unless it is below the severity, was sent lately, or is a condition, which
    /// [`compare`](Self::compare) finds.
    pub fn event(&mut self, now: Now, event: &Event) -> Option<Alert> {
        let severity = severity_of(event).filter(|severity| *severity >= self.least)?;
        self.events
            .retain(|_, sent| now.saturating_sub(*sent) < REPEAT_AFTER);
        let alert = Alert {
            status: AlertStatus::Event,
            severity,
            code: event.code.clone(),
            node: event.node.clone(),
            message: event.message.clone(),
        };
        let subject = alert.subject();
        if self.events.contains_key(&subject) || self.events.len() >= REMEMBERED {
            return None;
        }
        self.events.insert(subject, now);
        Some(alert)
    }
}

/// Whether an event only shows that a zone under maintenance goes or returns.
pub(super) fn is_planned(event: &Event, status: &StatusResponse) -> bool {
    matches!(event.kind, EventKind::Exited | EventKind::Failure)
        && event
            .node
            .as_ref()
            .is_some_and(|node| status.is_under_maintenance(node))
}

/// Returns the severity of an event; `None` for those whose conditions are in the status.
fn severity_of(event: &Event) -> Option<Severity> {
    match event.kind {
        EventKind::Healthy | EventKind::Unhealthy | EventKind::Warning => None,
        _ => Some(conditions::event_policy(&event.code).severity),
    }
}

#[cfg(test)]
mod tests;
