//! Decides which entries leave the audit trail. Pure.
//!
//! Each actor has a quota of its own, so nobody can displace another's entry. Its refused calls have
//! a second, smaller one, so they do not displace what it really did. Actors are names in the token
//! file and users of the machine, so a caller cannot make more of them.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use axolotl_common::registry_api::Event;
use axolotl_registry_core::types::admin_call::AuditKey;

/// How long entries are kept: a yearly audit, and time to do it.
const LIFETIME: Duration = Duration::from_hours(400 * 24);
/// Bytes of one actor's accepted calls: some 5,000 entries. Each failover loads them, and each backup holds them.
const ACCEPTED_QUOTA_BYTES: usize = 2 << 20;
/// Bytes of one actor's refused calls.
const REFUSED_QUOTA_BYTES: usize = 256 << 10;
/// Most expired entries that one call removes, so that a clock that jumps ahead does not erase the trail.
const MAX_EXPIRED_AT_ONCE: usize = 2;

/// The entries that share a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    actor: Option<String>,
    uid: Option<u64>,
    is_refused: bool,
}

impl Account {
    /// A call without a status counts as accepted: the registry may have ended after it took effect.
    fn of(event: &Event) -> Self {
        let number = |name| event.data.as_ref()?.get(name)?.as_u64();
        Self {
            actor: event.actor.clone(),
            uid: number("uid"),
            is_refused: number("status").is_some_and(|status| (400..500).contains(&status)),
        }
    }

    fn quota_bytes(&self) -> usize {
        if self.is_refused {
            REFUSED_QUOTA_BYTES
        } else {
            ACCEPTED_QUOTA_BYTES
        }
    }
}

#[derive(Debug, Default)]
struct Usage {
    entry_bytes: BTreeMap<AuditKey, usize>,
    total_bytes: usize,
}

impl Usage {
    fn remove_oldest(&mut self) -> Option<AuditKey> {
        let (key, bytes) = self.entry_bytes.pop_first()?;
        self.total_bytes -= bytes;
        Some(key)
    }

    fn has_expired_entry(&self, now: SystemTime) -> bool {
        let oldest = self.entry_bytes.first_key_value();
        let time = oldest.and_then(|(key, _)| humantime::parse_rfc3339(&key.time).ok());
        time.is_some_and(|time| time + LIFETIME < now)
    }
}

/// The room that the finished entries of the trail take.
#[derive(Debug, Default)]
pub(super) struct AuditQuotas(BTreeMap<Account, Usage>);

impl AuditQuotas {
    pub(super) fn of<'a>(stored: impl IntoIterator<Item = &'a Event>) -> Self {
        let mut quotas = Self::default();
        for event in stored {
            quotas.charge(event);
        }
        quotas
    }

    fn charge(&mut self, event: &Event) -> &mut Usage {
        let bytes = serde_json::to_vec(event).map_or(0, |json| json.len());
        let usage = self.0.entry(Account::of(event)).or_default();
        usage.entry_bytes.insert(AuditKey::of(event), bytes);
        usage.total_bytes += bytes;
        usage
    }

    /// Adds a finished entry. Returns the entries that must be removed for it.
    pub(super) fn admit(&mut self, event: &Event, now: SystemTime) -> Vec<AuditKey> {
        let mut removed = Vec::new();
        for usage in self.0.values_mut() {
            while removed.len() < MAX_EXPIRED_AT_ONCE && usage.has_expired_entry(now) {
                removed.extend(usage.remove_oldest());
            }
        }

        let quota_bytes = Account::of(event).quota_bytes();
        let usage = self.charge(event);
        while usage.total_bytes > quota_bytes && usage.entry_bytes.len() > 1 {
            removed.extend(usage.remove_oldest());
        }
        removed
    }
}

#[cfg(test)]
mod tests;
