//! Transactions that went through the gateway within the last seconds.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256};
use bytes::Bytes;

use crate::call;

/// Transactions that a node accepted longer ago have reached others by gossip, which takes milliseconds.
pub(crate) const GOSSIP_TIME: Duration = Duration::from_secs(2);
/// The same where the node says that it is cut off from the others: it notices that after 5 s without their pongs, and
/// its status is read twice a second.
pub(crate) const CUT_OFF_TIME: Duration = Duration::from_secs(7);
/// Most transactions that are remembered; beyond it the oldest are forgotten: their receipts are shown at once, and a node
/// that fails right then keeps them to itself until it returns.
const MAX_SENT: usize = 16_384;
/// Bytes of all remembered transactions.
const MAX_SENT_BYTES: usize = 16 << 20;
/// A transaction is of no interest after this: its receipt was delayed long enough, and gossip has spread it.
const MEMORY: Duration = CUT_OFF_TIME;

/// One transaction.
#[derive(Debug)]
struct Entry {
    at: Instant,
    sender: Address,
    nonce: u64,
    /// Name of the node that accepted it.
    node: Box<str>,
    /// The call with which it was sent.
    call: Bytes,
}

/// The transactions of one sender.
#[derive(Debug, Default)]
struct Account {
    /// Sequence numbers and hashes, oldest first.
    sent: VecDeque<(u64, B256)>,
    /// By node, the sequence number up to which it has them all.
    known: Vec<(Box<str>, u64)>,
}

/// The transactions, by hash.
#[derive(Debug, Default)]
pub(crate) struct SentTable {
    entries: HashMap<B256, Entry>,
    order: VecDeque<B256>,
    accounts: HashMap<Address, Account>,
    sequence: u64,
    bytes: usize,
}

impl SentTable {
    /// Records that a node accepted a transaction.
    pub(crate) fn insert(&mut self, now: Instant, sent: &call::Sent, node: &str, call: Bytes) {
        self.forget_old(now);
        let bytes = call.len();
        let entry = Entry {
            at: now,
            sender: sent.sender,
            nonce: sent.nonce,
            node: node.into(),
            call,
        };
        if self.entries.contains_key(&sent.hash) {
            return;
        }
        self.entries.insert(sent.hash, entry);
        self.order.push_back(sent.hash);
        self.sequence += 1;
        let account = self.accounts.entry(sent.sender).or_default();
        account.sent.push_back((self.sequence, sent.hash));
        self.bytes += bytes;
        while self.entries.len() > MAX_SENT || self.bytes > MAX_SENT_BYTES {
            self.forget_oldest();
        }
    }

    fn recent(&self, now: Instant, hash: &B256) -> Option<&Entry> {
        let entry = self.entries.get(hash)?;
        (now.saturating_duration_since(entry.at) < MEMORY).then_some(entry)
    }

    /// Returns the sender of a recent transaction.
    pub(crate) fn sender(&self, now: Instant, hash: &B256) -> Option<Address> {
        Some(self.recent(now, hash)?.sender)
    }

    /// Returns who sent a recent transaction, and when.
    pub(crate) fn origin(&self, now: Instant, hash: &B256) -> Option<(Address, Instant)> {
        self.recent(now, hash).map(|entry| (entry.sender, entry.at))
    }

    /// Returns the sender of the newest transaction, if that is recent.
    pub(crate) fn last_sender(&self, now: Instant) -> Option<Address> {
        self.sender(now, self.order.back()?)
    }

    /// Returns the name of the node that accepted a recent transaction.
    pub(crate) fn node(&self, now: Instant, hash: &B256) -> Option<&str> {
        Some(&self.recent(now, hash)?.node)
    }

    /// Returns when a transaction was sent, if that was within the last seconds.
    pub(crate) fn sent_at(&self, now: Instant, hash: &B256) -> Option<Instant> {
        Some(self.recent(now, hash)?.at)
    }

    /// Returns the calls whose transactions a node accepted since `since`, by sender and nonce.
    pub(crate) fn accepted_by(
        &self,
        node: &str,
        since: Instant,
    ) -> BTreeMap<Address, BTreeMap<u64, Bytes>> {
        let entries = self.order.iter().filter_map(|hash| self.entries.get(hash));
        let mut accepted: BTreeMap<Address, BTreeMap<u64, Bytes>> = BTreeMap::new();
        for entry in entries.filter(|entry| &*entry.node == node && entry.at >= since) {
            let calls = accepted.entry(entry.sender).or_default();
            calls.insert(entry.nonce, entry.call.clone());
        }
        accepted
    }

    /// Returns, by nonce, the calls of a sender that a node may lack, and the number to pass to [`Self::caught_up`].
    pub(crate) fn missing_at(
        &mut self,
        now: Instant,
        sender: &Address,
        node: &str,
    ) -> Option<(BTreeMap<u64, Bytes>, u64)> {
        let account = self.accounts.get(sender)?;
        let known = account.known.iter().find(|(name, _)| **name == *node);
        let (known, newest) = (known.map_or(0, |known| known.1), account.sent.back()?.0);
        let first = account.sent.partition_point(|(number, _)| *number <= known);
        let calls: BTreeMap<u64, Bytes> = account
            .sent
            .range(first..)
            .filter_map(|(_, hash)| self.entries.get(hash))
            .filter(|entry| {
                *entry.node != *node && now.saturating_duration_since(entry.at) < GOSSIP_TIME
            })
            .map(|entry| (entry.nonce, entry.call.clone()))
            .collect();
        if calls.is_empty() {
            self.caught_up(sender, node, newest);
            return None;
        }
        Some((calls, newest))
    }

    /// Records that a node has a sender's transactions up to a sequence number.
    pub(crate) fn caught_up(&mut self, sender: &Address, node: &str, newest: u64) {
        let Some(Account { known, sent }) = self.accounts.get_mut(sender) else {
            return;
        };
        let oldest = sent.front().map_or(0, |(number, _)| *number);
        known.retain(|(name, number)| **name != *node && *number >= oldest);
        known.push((node.into(), newest));
    }

    fn forget_old(&mut self, now: Instant) {
        while let Some(oldest) = self.order.front().and_then(|hash| self.entries.get(hash))
            && now.saturating_duration_since(oldest.at) >= MEMORY
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.order.pop_front();
        if let Some(entry) = oldest.and_then(|hash| self.entries.remove(&hash)) {
            self.bytes -= entry.call.len();
            let sent = &mut self.accounts.entry(entry.sender).or_default().sent;
            sent.pop_front();
            if sent.is_empty() {
                self.accounts.remove(&entry.sender);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_remembered_for_seconds_and_within_bounds() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let sent = |number: u64| call::Sent {
            hash: B256::from(alloy_primitives::U256::from(number)),
            sender: Address::repeat_byte(1),
            // Answers to calls under way at one time come in any order.
            nonce: u64::MAX - number,
        };
        let mut table = SentTable::default();
        table.insert(at(0), &sent(1), "node1", Bytes::from_static(b"one"));
        table.insert(at(10), &sent(2), "node2", Bytes::from_static(b"two"));
        table.insert(at(20), &sent(3), "node1", Bytes::from_static(b"three"));
        assert_eq!(table.sent_at(at(30), &sent(2).hash), Some(at(10)));
        assert_eq!(table.sent_at(at(30), &sent(4).hash), None);
        let accepted = |since| -> Vec<Bytes> {
            let mut accepted = table.accepted_by("node1", since);
            accepted
                .remove(&sent(1).sender)
                .unwrap()
                .into_values()
                .collect()
        };
        assert_eq!(accepted(at(0)), ["three", "one"]);
        assert_eq!(accepted(at(20)), ["three"]);
        assert_eq!(table.sent_at(at(7_010), &sent(2).hash), None);
        table.insert(at(7_015), &sent(5), "node1", Bytes::from_static(b"five"));
        assert_eq!((table.entries.len(), table.bytes), (2, 9));

        for number in 10..20 {
            table.insert(at(7_016), &sent(number), "node1", vec![0; 4 << 20].into());
        }
        assert!(table.entries.len() == 4 && table.bytes <= MAX_SENT_BYTES);
        for number in 0..2 * MAX_SENT as u64 {
            table.insert(at(7_017), &sent(100 + number), "node1", Bytes::new());
        }
        assert_eq!(
            (table.entries.len(), table.order.len()),
            (MAX_SENT, MAX_SENT)
        );
    }
}
