//! Decides which alerts are sent. Pure.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use axolotl_common::{
    NodeId, Zone,
    registry_api::{
        BLOCKS_DAMAGED, CERTIFICATE_EXPIRING, Coded, Event, EventKind, HALTED, Halt,
        MAINTENANCE_EXPIRED, NodeState, NodeStatus, Role, STORE_DEGRADED, StatusResponse,
        SymptomCode, ZONE_AT_RISK,
    },
};
use axolotl_registry_core::{Now, Warning, reason::Fence};
use serde::{Deserialize, Serialize};
use strum::VariantNames;

use crate::margin::{QuorumMargin, planned_absences};

/// A condition is sent once it has lasted for this long: after a start of the registry or of a chain it takes some
/// heartbeats until validators count as healthy.
const FIRING_AFTER: Duration = Duration::from_secs(20);
/// A condition that is gone for this long is over. One that returns earlier is the same alert.
const RESOLVED_AFTER: Duration = Duration::from_secs(10);
/// The same event of the same node is sent again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Open conditions, and recent events, that are remembered: more than the largest network has nodes. Further ones are
/// not sent, since so many alerts help nobody.
pub(super) const REMEMBERED: usize = 2_048;
/// Warnings under which the next failure or restart may halt the chain for good.
const CRITICAL_WARNINGS: [&str; 5] = [
    "conflicting_blocks",
    "cannot_heal",
    "data_lost",
    BLOCKS_DAMAGED,
    "store_lost_writes",
];
/// The warning about the receiver itself. It is never sent: each failure to send it would raise it again.
const UNDELIVERED_WARNING: &str = "alerts_undelivered";
/// The warning that the next replacement has to wait for a state sync.
const SPARES_WARNING: &str = "spares_missing";
/// The warning that a seat waits for its owner. There is one for each such seat.
const SEAT_WARNING: &str = "seat_waits";
/// The warning that approvers must sign a proposal again.
const APPROVAL_WARNING: &str = "approve_again";

/// How much a person is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Good to know.
    Info,
    /// The network heals by itself, or a failure more would harm.
    Warning,
    /// Only a person can help, or clients are affected.
    Critical,
}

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
    /// Stable code: one of docs/codes.md, or of [`conditions`].
    pub code: String,
    /// The node that it concerns, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The same as text, for people.
    pub message: String,
}

type Subject = (String, Option<NodeId>);

impl Alert {
    pub(crate) fn firing(severity: Severity, code: &str, message: String) -> Self {
        Self {
            status: AlertStatus::Firing,
            severity,
            code: code.to_owned(),
            node: None,
            message,
        }
    }

    pub(crate) fn halted(halt: &Halt) -> Self {
        Self::firing(Severity::Critical, HALTED, halt.to_string())
    }

    /// Returns how long the condition must last before it is sent.
    fn delay(&self) -> Duration {
        match self.code.as_str() {
            // Later alerts are only its consequences.
            "disk_nearly_full" => Duration::ZERO,
            // It has lasted already; this lets the nodes report its cause.
            HALTED => Duration::from_secs(3),
            // A restore takes over by itself once its nodes run.
            code if code == Fence::TakeOverNeeded.code() => Duration::from_secs(300),
            _ => FIRING_AFTER,
        }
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
                first_seen: Now::ZERO,
                last_seen: known_at,
                is_sent: true,
            };
            self.open.insert(open.alert.subject(), open);
        }
    }

    /// Compares the status with the open alerts. Returns those that have lasted long enough and those that are over.
    pub fn compare(&mut self, now: Now, status: &StatusResponse) -> Vec<Alert> {
        self.follow(now, conditions(status))
    }

    /// As [`Self::compare`], for conditions that are in no status.
    pub(crate) fn follow(
        &mut self,
        now: Now,
        conditions: impl IntoIterator<Item = Alert>,
    ) -> Vec<Alert> {
        for alert in conditions {
            if alert.severity < self.least || alert.code == UNDELIVERED_WARNING {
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
            let lasts = open.last_seen.saturating_sub(open.first_seen)
                >= open.alert.delay() / self.timer_divisor;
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
        EventKind::Exited => Some(Severity::Warning),
        // The halt has its own alert, so only the result of a recovery is news.
        EventKind::Recovery if event.code == "record_signed" => Some(Severity::Warning),
        _ => Some(Severity::Info),
    }
}

/// Returns the severity of a warning in the status.
pub(super) fn severity_of_warning(code: &str) -> Severity {
    if CRITICAL_WARNINGS.contains(&code) {
        Severity::Critical
    } else if [
        UNDELIVERED_WARNING,
        APPROVAL_WARNING,
        SPARES_WARNING,
        MAINTENANCE_EXPIRED,
        STORE_DEGRADED,
        ZONE_AT_RISK,
        Warning::NoStandby.code(),
        "blocks_repaired",
        "head_in_future",
        CERTIFICATE_EXPIRING,
    ]
    .contains(&code)
    {
        Severity::Warning
    } else if Warning::VARIANTS.contains(&code) || code == Fence::ShuttingDown.code() {
        // An operator has chosen this.
        Severity::Info
    } else if Fence::VARIANTS.contains(&code) {
        Severity::Critical
    } else {
        Severity::Warning
    }
}

/// Returns the conditions that hold now.
pub fn conditions(status: &StatusResponse) -> Vec<Alert> {
    let mut found = Vec::from_iter(status.readiness.halted.as_deref().map(Alert::halted));
    if let Some(margin) = QuorumMargin::of(status).filter(|_| !status.awaits_heartbeats()) {
        let QuorumMargin {
            validators,
            voting,
            quorum,
        } = margin;
        let counts = format!("{voting} of {validators} validators are voting (quorum {quorum})");
        let planned = planned_absences(status).filter(|node| node.role == Role::Validator);
        if !margin.has_quorum() {
            let text = format!("quorum lost, no block can be finalised: {counts}");
            found.push(Alert::firing(Severity::Critical, "quorum_lost", text));
        } else if margin.is_used_up() && voting + planned.count() < validators {
            let text = format!("one more failure halts the chain: {counts}");
            found.push(Alert::firing(Severity::Warning, "margin_used_up", text));
        }
    }
    for warning in &status.warnings {
        let severity = severity_of_warning(&warning.code);
        let seat = warning
            .data
            .as_ref()
            .filter(|_| warning.code == SEAT_WARNING);
        found.push(Alert {
            node: seat.and_then(|data| data["node"].as_str()?.parse().ok()),
            ..Alert::firing(severity, &warning.code, warning.message.clone())
        });
    }
    // A cause with an alert of its own needs no second one.
    let has_alert = |code: &str| {
        found
            .iter()
            .any(|alert| alert.code == code && alert.severity > Severity::Info)
    };
    if let Some(why) = status
        .readiness
        .blocked
        .iter()
        .find(|why| !has_alert(&why.code))
    {
        let text = format!("healing is blocked: {why}");
        found.push(Alert::firing(Severity::Critical, "healing_blocked", text));
    }
    let lost = lost_zones(status);
    for (zone, nodes) in &lost {
        let labels: Vec<&str> = nodes.iter().map(|node| node.id.as_str()).collect();
        let text = format!(
            "zone {zone}: all its nodes have failed: {}",
            labels.join(", ")
        );
        found.push(Alert::firing(Severity::Warning, "zone_failed", text));
    }
    let is_single = |node: &NodeStatus| {
        let zone = node.zone.as_ref();
        node.state != NodeState::Failed || zone.is_none_or(|zone| !lost.contains_key(zone))
    };
    for (label, node) in status.nodes.iter().filter(|(_, node)| is_single(node)) {
        if status.is_under_maintenance(label) {
            continue;
        }
        let detail = node.detail.as_deref().unwrap_or("no further detail");
        let state = match node.state {
            NodeState::Failed => Some("node_failed"),
            NodeState::Unreachable => Some("node_unreachable"),
            NodeState::Unfit => Some("node_unfit"),
            _ => None,
        };
        let of_state = state.map(|code| {
            let text = format!("{label}: {detail}");
            Alert::firing(Severity::Warning, code, text)
        });
        let of_symptom = node.symptom.as_ref().map(|symptom| {
            let severity = match symptom.code {
                SymptomCode::Equivocating => Severity::Critical,
                SymptomCode::NotVoting => Severity::Warning,
            };
            let text = format!("{label}: {}", symptom.text);
            Alert::firing(severity, symptom.code.code(), text)
        });
        let of_node = of_state.into_iter().chain(of_symptom);
        found.extend(of_node.map(|alert| Alert {
            node: Some(label.clone()),
            ..alert
        }));
    }
    found
}

/// Returns the zones of which several nodes have failed and none is left, with these nodes: one cause, and one alert.
fn lost_zones(status: &StatusResponse) -> BTreeMap<&Zone, Vec<&NodeStatus>> {
    let mut zones = BTreeMap::<&Zone, Vec<&NodeStatus>>::new();
    let nodes = status.nodes.values();
    for node in nodes
        .filter(|node| node.state != NodeState::Stopped && !status.is_under_maintenance(&node.id))
    {
        if let Some(zone) = &node.zone {
            zones.entry(zone).or_default().push(node);
        }
    }
    let has_failed = |node: &&NodeStatus| node.state == NodeState::Failed;
    zones.retain(|_, nodes| nodes.len() > 1 && nodes.iter().all(has_failed));
    zones
}

#[cfg(test)]
mod tests;
