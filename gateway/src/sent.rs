//! Transactions that went through the gateway within the last seconds.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256};
use bytes::Bytes;

use crate::call;

/// The time after which an accepted transaction is assumed to have reached the other nodes by
/// gossip, which takes milliseconds.
pub(crate) const GOSSIP_TIME: Duration = Duration::from_secs(2);
/// Replaces [`GOSSIP_TIME`] when a node reports that it is cut off from the others. A node notices
/// that after 5 s without their pongs, and
/// its status is read twice a second.
pub(crate) const CUT_OFF_TIME: Duration = Duration::from_secs(7);
/// The maximum number of remembered transactions. Beyond it the oldest are forgotten: their
/// receipts are shown at once, and a node that fails right then keeps them to itself until it
/// returns.
const MAX_SENT_TRANSACTIONS: usize = 16_384;
/// The maximum total size of the remembered transactions.
const MAX_SENT_BYTES: usize = 16 << 20;
/// How long a transaction is remembered. By then its receipt was delayed long enough, and gossip
/// has spread it.
const ENTRY_TTL: Duration = CUT_OFF_TIME;

/// A transaction that a node has accepted.
#[derive(Debug)]
struct SentTransaction {
    accepted_at: Instant,
    sender: Address,
    nonce: u64,
    accepting_node: Box<str>,
    /// The JSON-RPC call that sent the transaction.
    raw_send_call: Bytes,
}

/// The transactions of one sender.
#[derive(Debug, Default)]
struct SenderHistory {
    /// Sequence numbers and hashes, oldest first.
    sequence_numbers_and_hashes: VecDeque<(u64, B256)>,
    /// For each node, the sequence number up to which it has all of these transactions.
    delivered_sequence_by_node: Vec<(Box<str>, u64)>,
}

/// The recently sent transactions, by hash.
#[derive(Debug, Default)]
pub(crate) struct SentTransactionTable {
    entries: HashMap<B256, SentTransaction>,
    insertion_order: VecDeque<B256>,
    history_by_sender: HashMap<Address, SenderHistory>,
    last_sequence: u64,
    total_bytes: usize,
}

impl SentTransactionTable {
    /// Records that a node accepted a transaction.
    pub(crate) fn insert(
        &mut self,
        now: Instant,
        sent: &call::TransactionIdentity,
        node: &str,
        call: Bytes,
    ) {
        self.forget_old(now);

        let call_bytes = call.len();
        let entry = SentTransaction {
            accepted_at: now,
            sender: sent.sender,
            nonce: sent.nonce,
            accepting_node: node.into(),
            raw_send_call: call,
        };
        if self.entries.contains_key(&sent.hash) {
            return;
        }

        self.entries.insert(sent.hash, entry);
        self.insertion_order.push_back(sent.hash);
        self.last_sequence += 1;
        let account = self.history_by_sender.entry(sent.sender).or_default();
        account
            .sequence_numbers_and_hashes
            .push_back((self.last_sequence, sent.hash));
        self.total_bytes += call_bytes;

        while self.entries.len() > MAX_SENT_TRANSACTIONS || self.total_bytes > MAX_SENT_BYTES {
            self.forget_oldest();
        }
    }

    fn recent(&self, now: Instant, hash: &B256) -> Option<&SentTransaction> {
        let entry = self.entries.get(hash)?;
        (now.saturating_duration_since(entry.accepted_at) < ENTRY_TTL).then_some(entry)
    }

    /// Returns the sender of a recent transaction.
    pub(crate) fn sender(&self, now: Instant, hash: &B256) -> Option<Address> {
        Some(self.recent(now, hash)?.sender)
    }

    /// Returns who sent a recent transaction, and when.
    pub(crate) fn origin(&self, now: Instant, hash: &B256) -> Option<(Address, Instant)> {
        self.recent(now, hash)
            .map(|entry| (entry.sender, entry.accepted_at))
    }

    /// Returns the sender of the newest transaction, if that is recent.
    pub(crate) fn last_sender(&self, now: Instant) -> Option<Address> {
        self.sender(now, self.insertion_order.back()?)
    }

    /// Returns the name of the node that accepted a recent transaction.
    pub(crate) fn node(&self, now: Instant, hash: &B256) -> Option<&str> {
        Some(&self.recent(now, hash)?.accepting_node)
    }

    /// Returns when a transaction was sent, if that was within the last seconds.
    pub(crate) fn sent_at(&self, now: Instant, hash: &B256) -> Option<Instant> {
        Some(self.recent(now, hash)?.accepted_at)
    }

    /// Returns the calls whose transactions a node accepted since `since`, by sender and nonce.
    pub(crate) fn accepted_by(
        &self,
        node: &str,
        since: Instant,
    ) -> BTreeMap<Address, BTreeMap<u64, Bytes>> {
        let entries = self
            .insertion_order
            .iter()
            .filter_map(|hash| self.entries.get(hash));
        let mut accepted: BTreeMap<Address, BTreeMap<u64, Bytes>> = BTreeMap::new();
        for entry in
            entries.filter(|entry| &*entry.accepting_node == node && entry.accepted_at >= since)
        {
            let calls = accepted.entry(entry.sender).or_default();
            calls.insert(entry.nonce, entry.raw_send_call.clone());
        }
        accepted
    }

    /// Returns, by nonce, the calls of a sender that a node may lack, and the sequence number to
    /// pass to [`Self::caught_up`].
    pub(crate) fn missing_at(
        &mut self,
        now: Instant,
        sender: &Address,
        node: &str,
    ) -> Option<(BTreeMap<u64, Bytes>, u64)> {
        let account = self.history_by_sender.get(sender)?;
        let delivered_up_to = account
            .delivered_sequence_by_node
            .iter()
            .find(|(name, _)| **name == *node)
            .map_or(0, |(_, sequence)| *sequence);
        let newest = account.sequence_numbers_and_hashes.back()?.0;

        // Of the later transactions, the node has those that it accepted itself, and those that
        // gossip has had time to deliver.
        let first_undelivered = account
            .sequence_numbers_and_hashes
            .partition_point(|(sequence, _)| *sequence <= delivered_up_to);
        let calls: BTreeMap<u64, Bytes> = account
            .sequence_numbers_and_hashes
            .range(first_undelivered..)
            .filter_map(|(_, hash)| self.entries.get(hash))
            .filter(|entry| {
                *entry.accepting_node != *node
                    && now.saturating_duration_since(entry.accepted_at) < GOSSIP_TIME
            })
            .map(|entry| (entry.nonce, entry.raw_send_call.clone()))
            .collect();

        if calls.is_empty() {
            self.caught_up(sender, node, newest);
            return None;
        }
        Some((calls, newest))
    }

    /// Records that a node has a sender's transactions up to a sequence number.
    pub(crate) fn caught_up(&mut self, sender: &Address, node: &str, newest: u64) {
        let Some(account) = self.history_by_sender.get_mut(sender) else {
            return;
        };

        // Replace this node's record, and drop the records that cover only forgotten transactions.
        let oldest = account
            .sequence_numbers_and_hashes
            .front()
            .map_or(0, |(sequence, _)| *sequence);
        account
            .delivered_sequence_by_node
            .retain(|(name, sequence)| **name != *node && *sequence >= oldest);
        account
            .delivered_sequence_by_node
            .push((node.into(), newest));
    }

    fn forget_old(&mut self, now: Instant) {
        while let Some(oldest) = self
            .insertion_order
            .front()
            .and_then(|hash| self.entries.get(hash))
            && now.saturating_duration_since(oldest.accepted_at) >= ENTRY_TTL
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.insertion_order.pop_front();
        if let Some(entry) = oldest.and_then(|hash| self.entries.remove(&hash)) {
            self.total_bytes -= entry.raw_send_call.len();

            let account = self.history_by_sender.entry(entry.sender).or_default();
            account.sequence_numbers_and_hashes.pop_front();
            if account.sequence_numbers_and_hashes.is_empty() {
                self.history_by_sender.remove(&entry.sender);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sent_transactions_are_remembered_for_a_few_seconds_in_a_table_of_bounded_size() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let sent = |number: u64| call::TransactionIdentity {
            hash: B256::from(alloy_primitives::U256::from(number)),
            sender: Address::repeat_byte(1),
            // Answers to calls under way at one time come in any order.
            nonce: u64::MAX - number,
        };
        let mut table = SentTransactionTable::default();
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
        assert_eq!((table.entries.len(), table.total_bytes), (2, 9));

        for number in 10..20 {
            table.insert(at(7_016), &sent(number), "node1", vec![0; 4 << 20].into());
        }
        assert!(table.entries.len() == 4 && table.total_bytes <= MAX_SENT_BYTES);
        for number in 0..2 * MAX_SENT_TRANSACTIONS as u64 {
            table.insert(at(7_017), &sent(100 + number), "node1", Bytes::new());
        }
        assert_eq!(
            (table.entries.len(), table.insertion_order.len()),
            (MAX_SENT_TRANSACTIONS, MAX_SENT_TRANSACTIONS)
        );
    }
}
