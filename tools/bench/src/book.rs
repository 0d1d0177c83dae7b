//! Tracks the state of every transaction of a run. The module is pure: the time is an argument.
//!
//! ```text
//! planned ─▶ sent ─▶ accepted ─▶ final
//!              └───▶ refused ─▶ sent again in a later turn of its sender
//! ```
//!
//! A refused transaction leaves a gap in its sender's nonces, and transactions accepted after the
//! gap cannot be included. So, like a real client, a sender resends its first refused transaction
//! before it sends a new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use axolotl_client::json_rpc::RpcError;

use super::latency::Latencies;

/// The most failure reasons that are counted separately. Nobody would read a longer list.
const MAX_REASONS: usize = 16;

/// Where a transaction stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TxState {
    Planned,
    Sent,
    Refused,
    Accepted,
    Final,
}

#[derive(Clone, Copy, Debug)]
struct TxEntry {
    state: TxState,
    /// When the latest attempt was due. `None` if the transaction has not been sent yet, or was
    /// resent only to close a nonce gap.
    latest_attempt_due_at: Option<Instant>,
}

/// What one sender sends next.
#[derive(Clone, Debug, Default)]
struct SenderQueue {
    /// How many of the sender's transactions, counted from its first, were sent at least once.
    sent_count: usize,
    refused_indices: BTreeSet<usize>,
}

/// The states of a run's transactions. Transaction `i` is from sender `i % senders`, and each
/// sender's transactions are in nonce order.
#[derive(Debug)]
pub(super) struct TransactionBook {
    entries: Vec<TxEntry>,
    sender_queues: Vec<SenderQueue>,
    unanswered_requests: usize,
    newest_finalised_entry_index: Option<usize>,
    /// Scheduled submissions so far. A refused transaction counts again when it is resubmitted.
    pub(super) offered_count: usize,
    /// Transactions that a node accepted, or that became final without a positive answer.
    pub(super) accepted_count: usize,
    /// Transactions that are final.
    pub(super) finalised_count: usize,
    /// Requests that were refused or got no answer.
    pub(super) refusals: FailureCounts,
    /// From the moment a transaction was due until a node had accepted it.
    pub(super) accept_latencies: Latencies,
    /// From the moment a transaction was due until its block was seen.
    pub(super) finality_latencies: Latencies,
    /// From the moment a request was due until its block, its refusal or its timeout, whichever
    /// came first.
    pub(super) outcome_latencies: Latencies,
}

/// Failed requests, counted by reason.
#[derive(Clone, Debug, Default)]
pub(super) struct FailureCounts(BTreeMap<String, usize>);

impl FailureCounts {
    /// Counts a failure under its reason code, or under its text if it has no code. Reasons beyond
    /// [`MAX_REASONS`] are counted together as "others".
    pub(super) fn add(&mut self, error: &RpcError) {
        let reason = match error {
            RpcError::Refused {
                reason: Some(code), ..
            } => code.clone(),
            other => other.to_string(),
        };

        let has_room = self.0.len() < MAX_REASONS || self.0.contains_key(&reason);
        let reason = if has_room {
            reason
        } else {
            "others".to_owned()
        };
        *self.0.entry(reason).or_default() += 1;
    }

    /// Returns the number of failures for each reason.
    pub(super) fn by_reason(&self) -> BTreeMap<String, usize> {
        self.0.clone()
    }
}

impl TransactionBook {
    /// Returns the book of `total` transactions from `senders` accounts.
    pub(super) fn new(total: usize, senders: usize) -> Self {
        let entry = TxEntry {
            state: TxState::Planned,
            latest_attempt_due_at: None,
        };
        Self {
            entries: vec![entry; total],
            sender_queues: vec![SenderQueue::default(); senders],
            unanswered_requests: 0,
            newest_finalised_entry_index: None,
            offered_count: 0,
            accepted_count: 0,
            finalised_count: 0,
            refusals: FailureCounts::default(),
            accept_latencies: Latencies::default(),
            finality_latencies: Latencies::default(),
            outcome_latencies: Latencies::default(),
        }
    }

    /// Marks a sender's next transaction as sent, in a turn that was due at `due`, and returns its
    /// index. Returns `None` if the sender has no transaction left.
    pub(super) fn take(&mut self, sender: usize, due_at: Instant) -> Option<usize> {
        let queue = &mut self.sender_queues[sender];
        let index = match queue.refused_indices.pop_first() {
            Some(index) => index,
            None => {
                let next = sender + queue.sent_count * self.sender_queues.len();
                if next >= self.entries.len() {
                    return None;
                }
                self.sender_queues[sender].sent_count += 1;
                next
            }
        };

        self.entries[index] = TxEntry {
            state: TxState::Sent,
            latest_attempt_due_at: Some(due_at),
        };
        self.offered_count += 1;
        self.unanswered_requests += 1;
        Some(index)
    }

    /// Marks as sent, and returns, each refused transaction that precedes an accepted transaction
    /// of the same sender. The caller must resend them, because nothing else closes these nonce
    /// gaps once the load has ended.
    pub(super) fn take_gaps(&mut self) -> Vec<usize> {
        // The indices of one sender's transactions are this far apart.
        let stride = self.sender_queues.len();
        let mut gaps = Vec::new();
        for (sender, queue) in self.sender_queues.iter_mut().enumerate() {
            let Some(first_refused) = queue.refused_indices.first() else {
                continue;
            };

            let first_unsent = sender + queue.sent_count * stride;
            let is_accepted = |index: &usize| self.entries[*index].state == TxState::Accepted;
            let last_accepted = (*first_refused..first_unsent)
                .step_by(stride)
                .rfind(is_accepted);
            if let Some(last_accepted) = last_accepted {
                // Refusals after the last accepted transaction block nothing, so they stay refused.
                let later_refusals = queue.refused_indices.split_off(&last_accepted);
                gaps.extend(std::mem::replace(
                    &mut queue.refused_indices,
                    later_refusals,
                ));
            }
        }

        for index in &gaps {
            self.entries[*index] = TxEntry {
                state: TxState::Sent,
                latest_attempt_due_at: None,
            };
        }
        self.unanswered_requests += gaps.len();
        gaps
    }

    /// Records a node's answer to a transaction. Call this exactly once for each time it was sent.
    pub(super) fn answer(&mut self, index: usize, error: Option<&RpcError>, now: Instant) {
        self.unanswered_requests -= 1;
        let TxEntry {
            state,
            latest_attempt_due_at: due_at,
        } = self.entries[index];
        match error {
            None => {
                if let Some(due_at) = due_at {
                    let latency = now.saturating_duration_since(due_at);
                    self.accept_latencies.record(latency);
                }
                if state != TxState::Final {
                    self.entries[index].state = TxState::Accepted;
                    self.accepted_count += 1;
                }
            }
            // The transaction is already in a block, so only the node's answer was lost.
            Some(_) if state == TxState::Final => {}
            Some(error) => {
                self.entries[index].state = TxState::Refused;
                let sender = index % self.sender_queues.len();
                self.sender_queues[sender].refused_indices.insert(index);
                self.refusals.add(error);
                if let Some(due_at) = due_at {
                    let latency = now.saturating_duration_since(due_at);
                    self.outcome_latencies.record(latency);
                }
            }
        }
    }

    /// Records that a transaction was seen in a block.
    pub(super) fn include(&mut self, index: usize, now: Instant) {
        let TxEntry {
            state,
            latest_attempt_due_at: due_at,
        } = self.entries[index];
        match state {
            TxState::Final => return,
            TxState::Accepted => {}
            TxState::Refused => {
                let sender = index % self.sender_queues.len();
                self.sender_queues[sender].refused_indices.remove(&index);
                self.accepted_count += 1;
            }
            TxState::Planned | TxState::Sent => self.accepted_count += 1,
        }

        self.entries[index].state = TxState::Final;
        self.finalised_count += 1;
        self.newest_finalised_entry_index = Some(index);

        if let Some(due_at) = due_at {
            let latency = now.saturating_duration_since(due_at);
            self.finality_latencies.record(latency);
            // The outcome of a refused request was recorded with the refusal.
            if state != TxState::Refused {
                self.outcome_latencies.record(latency);
            }
        }
    }

    /// Returns whether a transaction is sent and neither refused nor final yet.
    pub(super) fn is_open(&self, index: usize) -> bool {
        matches!(self.entries[index].state, TxState::Sent | TxState::Accepted)
    }

    /// Returns whether the latest attempt to send a transaction was refused.
    pub(super) fn is_refused(&self, index: usize) -> bool {
        self.entries[index].state == TxState::Refused
    }

    /// Returns whether every request was answered, and everything accepted is final.
    pub(super) fn is_settled(&self) -> bool {
        self.unanswered_requests == 0 && self.finalised_count == self.accepted_count
    }

    /// Returns the accepted transactions that are not final.
    pub(super) fn unfinished(&self) -> Vec<usize> {
        self.indices_in_state(TxState::Accepted)
    }

    /// Returns the final transactions.
    pub(super) fn final_indices(&self) -> Vec<usize> {
        self.indices_in_state(TxState::Final)
    }

    fn indices_in_state(&self, state: TxState) -> Vec<usize> {
        self.entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.state == state)
            .map(|(index, _)| index)
            .collect()
    }

    /// Returns the transaction that was most recently seen in a block.
    pub(super) fn newest_final(&self) -> Option<usize> {
        self.newest_finalised_entry_index
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn refused(code: &str) -> RpcError {
        RpcError::Refused {
            code: -32000,
            message: "no".to_owned(),
            reason: Some(code.to_owned()),
            revert: None,
        }
    }

    #[test]
    fn senders_take_turns_in_the_order_of_their_nonces() {
        let (mut book, now) = (TransactionBook::new(5, 2), Instant::now());
        let taken: Vec<_> = [0, 1, 0, 1, 0, 1, 0]
            .map(|sender| book.take(sender, now))
            .to_vec();
        let expected = [Some(0), Some(1), Some(2), Some(3), Some(4), None, None];
        assert_eq!(taken, expected);
        assert_eq!(book.offered_count, 5);
    }

    #[test]
    fn a_refused_transaction_is_resent_before_its_senders_later_transactions() {
        let (mut book, now) = (TransactionBook::new(6, 2), Instant::now());
        assert_eq!(
            [0, 0].map(|sender| book.take(sender, now)),
            [Some(0), Some(2)]
        );
        book.answer(0, Some(&refused("full")), now);
        book.answer(2, None, now);
        assert_eq!(book.take(1, now), Some(1));
        assert_eq!(book.take(0, now), Some(0));
        book.answer(0, None, now);
        assert_eq!(book.take(0, now), Some(4));
        assert_eq!((book.offered_count, book.accepted_count), (5, 2));
        assert_eq!(book.refusals.by_reason().get("full"), Some(&1));
    }

    #[test]
    fn latencies_run_from_when_the_last_attempt_was_due() {
        let (mut book, start) = (TransactionBook::new(1, 1), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        book.take(0, at(0));
        book.answer(0, Some(&refused("full")), at(1));
        book.take(0, at(100));
        book.answer(0, None, at(110));
        assert!(!book.is_settled());
        book.include(0, at(140));
        book.include(0, at(900));
        assert!(book.is_settled());
        let accepted = book.accept_latencies.percentiles().unwrap();
        let finalised = book.finality_latencies.percentiles().unwrap();
        assert!((accepted.max - 10.0).abs() < 0.1, "{accepted:?}");
        assert!((finalised.max - 40.0).abs() < 0.1, "{finalised:?}");
    }

    #[test]
    fn each_request_has_one_outcome() {
        let (mut book, start) = (TransactionBook::new(2, 2), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for sender in 0..2 {
            book.take(sender, at(0));
            book.answer(sender, Some(&refused("full")), at(5));
        }
        book.take(0, at(100));
        book.answer(0, None, at(110));
        book.include(0, at(140));
        book.include(1, at(900));
        let within = [4.0, 30.0, 50.0, 1e3].map(|ms| book.outcome_latencies.count_within(ms));
        assert_eq!((within, book.offered_count), ([0, 2, 3, 3], 3));
    }

    #[test]
    fn inclusion_in_a_block_overrides_a_refusal() {
        let (mut book, now) = (TransactionBook::new(3, 3), Instant::now());
        for sender in 0..3 {
            book.take(sender, now);
        }
        // The answer comes after the block, as a refusal, and before it, as a refusal.
        book.include(0, now);
        book.answer(0, None, now);
        book.include(1, now);
        book.answer(1, Some(&refused("nonce_too_low")), now);
        book.answer(2, Some(&refused("nonce_too_low")), now);
        book.include(2, now);
        assert!(book.is_settled());
        assert_eq!((book.accepted_count, book.finalised_count), (3, 3));
        assert_eq!(book.take(2, now), None);
        assert_eq!(book.final_indices(), [0, 1, 2]);
    }

    #[test]
    fn refused_transactions_are_resent_as_nonce_gaps_only_if_a_later_nonce_was_accepted() {
        // Two senders: 0, 2, 4, 6 are of the one, 1, 3, 5, 7 of the other.
        let (mut book, now) = (TransactionBook::new(8, 2), Instant::now());
        for turn in 0..8 {
            book.take(turn % 2, now);
        }
        for index in 0..8 {
            let error = [0, 2, 6, 7].contains(&index).then(|| refused("full"));
            book.answer(index, error.as_ref(), now);
        }
        assert_eq!(book.unfinished(), [1, 3, 4, 5]);
        assert_eq!(book.take_gaps(), [0, 2]);
        assert_eq!(book.take_gaps(), Vec::<usize>::new());
        assert!(book.is_open(0) && book.is_refused(6));
        book.answer(0, None, now);
        book.answer(2, Some(&refused("full")), now);
        assert_eq!(book.take_gaps(), [2]);
        book.answer(2, None, now);
        for index in 0..6 {
            book.include(index, now);
        }
        assert!(book.is_settled());
        assert_eq!((book.accepted_count, book.offered_count), (6, 8));
    }
}
