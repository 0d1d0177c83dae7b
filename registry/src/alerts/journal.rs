//! The alerts that the receiver may consider open. They are kept in the store, so that the next
//! process, after a restart or a failover, can resolve them and resends only the undelivered ones.
//! This module is pure.

use serde::{Deserialize, Serialize};

use super::book::{Alert, AlertStatus, MAX_TRACKED_ALERTS};

/// The newest message about each condition, until its resolution is delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    alert: Alert,
    delivered: bool,
}

impl Journal {
    /// Records an alert that is about to be queued. A full journal drops its oldest entry.
    pub(super) fn queue(&mut self, alert: &Alert) {
        if alert.status == AlertStatus::Event {
            return;
        }

        self.0.retain(|entry| !alert.replaces(&entry.alert));
        if self.0.len() >= MAX_TRACKED_ALERTS {
            self.0.remove(0);
        }
        self.0.push(Entry {
            alert: alert.clone(),
            delivered: false,
        });
    }

    /// Records that the receiver accepted an alert.
    pub(super) fn deliver(&mut self, alert: &Alert) {
        self.0.retain_mut(|entry| {
            entry.delivered |= entry.alert == *alert;
            !entry.delivered || entry.alert.status == AlertStatus::Firing
        });
    }

    /// Returns the alerts that are firing, whether delivered or not.
    pub(super) fn firing(&self) -> impl Iterator<Item = Alert> {
        self.0
            .iter()
            .map(|entry| &entry.alert)
            .filter(|alert| alert.status == AlertStatus::Firing)
            .cloned()
    }

    /// Returns the alerts that the receiver has not accepted yet.
    pub(super) fn undelivered(&self) -> Vec<Alert> {
        self.0
            .iter()
            .filter(|entry| !entry.delivered)
            .map(|entry| entry.alert.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::registry_api::Notice;
    use axolotl_registry_core::features::health::conditions::raise;

    use super::*;

    /// The first format, as the store holds it.
    const STORED: &str = r#"[{"alert":{"status":"firing","severity":"warning","code":"no_standby","message":"alone"},"delivered":true}]"#;

    #[test]
    fn an_alert_stays_in_the_journal_until_its_resolution_is_delivered() {
        let firing = Alert::from(raise(Notice::new("no_standby", "alone")));
        let resolved = Alert {
            status: AlertStatus::Resolved,
            ..firing.clone()
        };
        let counts = |journal: &Journal| (journal.firing().count(), journal.undelivered().len());
        let mut journal = Journal::default();
        journal.queue(&firing);
        assert_eq!(counts(&journal), (1, 1));
        journal.deliver(&firing);
        assert_eq!(journal, serde_json::from_str(STORED).unwrap());
        journal.queue(&resolved);
        journal.deliver(&firing);
        assert_eq!(counts(&journal), (0, 1));
        journal.deliver(&resolved);
        assert_eq!(journal, Journal::default());
    }
}
