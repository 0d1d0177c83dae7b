//! The account of every transaction of a run. Pure: the time is an argument.
//!
//! ```text
//! planned ─▶ sent ─▶ accepted ─▶ final
//!              └───▶ refused ─▶ sent again in a later turn of its sender
//! ```
//!
//! A refused transaction leaves a gap in the nonces of its sender, and what is accepted behind it cannot be included.
//! So a sender that has a turn sends its first refused transaction again before it sends a new one, as a client would.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use axolotl_client::json_rpc::RpcError;

use super::latency::Latencies;

/// Reasons that are counted separately: more would not be read.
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
struct Entry {
    state: TxState,
    /// When it was due to be sent; `None` before that, and when it was only sent to close a gap.
    due: Option<Instant>,
}

/// What one sender sends next.
#[derive(Clone, Debug, Default)]
struct Turns {
    /// Transactions that it has sent at least once: these are its first ones.
    sent: usize,
    refused: BTreeSet<usize>,
}

/// Transactions of a run by their state. Transaction `i` is from sender `i % senders`, in the order of nonces.
#[derive(Debug)]
pub(super) struct Book {
    entries: Vec<Entry>,
    senders: Vec<Turns>,
    unanswered: usize,
    newest_final: Option<usize>,
    /// Requests to accept a transaction that were due; a refused transaction is offered again.
    pub(super) offered: usize,
    /// Transactions that a node accepted, or that are final all the same.
    pub(super) accepted: usize,
    /// Transactions that are final.
    pub(super) finalised: usize,
    /// Requests that were refused or got no answer.
    pub(super) refusals: Failures,
    /// From the moment a transaction was due until a node had accepted it.
    pub(super) until_accepted: Latencies,
    /// From the moment a transaction was due until its block was seen.
    pub(super) until_final: Latencies,
    /// From the moment a request was due until its block, its refusal or its timeout, whichever came first.
    pub(super) until_outcome: Latencies,
}

/// Failed requests, counted by reason.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures(BTreeMap<String, usize>);

impl Failures {
    /// Counts a failure under its code, or its text where it has none. Reasons beyond [`MAX_REASONS`] count as others.
    pub(super) fn add(&mut self, error: &RpcError) {
        let reason = match error {
            RpcError::Refused {
                reason: Some(code), ..
            } => code.clone(),
            other => other.to_string(),
        };
        let has_place = self.0.len() < MAX_REASONS || self.0.contains_key(&reason);
        let reason = if has_place {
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

impl Book {
    /// Returns the book of `total` transactions from `senders` accounts.
    pub(super) fn new(total: usize, senders: usize) -> Self {
        let entry = Entry {
            state: TxState::Planned,
            due: None,
        };
        Self {
            entries: vec![entry; total],
            senders: vec![Turns::default(); senders],
            unanswered: 0,
            newest_final: None,
            offered: 0,
            accepted: 0,
            finalised: 0,
            refusals: Failures::default(),
            until_accepted: Latencies::default(),
            until_final: Latencies::default(),
            until_outcome: Latencies::default(),
        }
    }

    /// Returns the transaction that a sender sends in a turn that was due at `due`; `None` when it has none left.
    pub(super) fn take(&mut self, sender: usize, due: Instant) -> Option<usize> {
        let turns = &mut self.senders[sender];
        let index = match turns.refused.pop_first() {
            Some(index) => index,
            None => {
                let next = sender + turns.sent * self.senders.len();
                if next >= self.entries.len() {
                    return None;
                }
                self.senders[sender].sent += 1;
                next
            }
        };
        self.entries[index] = Entry {
            state: TxState::Sent,
            due: Some(due),
        };
        self.offered += 1;
        self.unanswered += 1;
        Some(index)
    }

    /// Takes the refused transactions before an accepted one of the same sender, to be sent again: nothing else would
    /// close these gaps once the load has ended.
    pub(super) fn take_gaps(&mut self) -> Vec<usize> {
        let step = self.senders.len();
        let mut gaps = Vec::new();
        for (sender, turns) in self.senders.iter_mut().enumerate() {
            let Some(first) = turns.refused.first() else {
                continue;
            };
            let end = sender + turns.sent * step;
            let waits = |index: &usize| self.entries[*index].state == TxState::Accepted;
            if let Some(last) = (*first..end).step_by(step).rfind(waits) {
                let behind = turns.refused.split_off(&last);
                gaps.extend(std::mem::replace(&mut turns.refused, behind));
            }
        }
        for index in &gaps {
            self.entries[*index] = Entry {
                state: TxState::Sent,
                due: None,
            };
        }
        self.unanswered += gaps.len();
        gaps
    }

    /// Records a node's answer to a transaction, which was sent once since its last answer.
    pub(super) fn answer(&mut self, index: usize, error: Option<&RpcError>, now: Instant) {
        self.unanswered -= 1;
        let Entry { state, due } = self.entries[index];
        match error {
            None => {
                if let Some(due) = due {
                    let latency = now.saturating_duration_since(due);
                    self.until_accepted.record(latency);
                }
                if state != TxState::Final {
                    self.entries[index].state = TxState::Accepted;
                    self.accepted += 1;
                }
            }
            // Its block came before the answer, which was lost.
            Some(_) if state == TxState::Final => {}
            Some(error) => {
                self.entries[index].state = TxState::Refused;
                let sender = index % self.senders.len();
                self.senders[sender].refused.insert(index);
                self.refusals.add(error);
                if let Some(due) = due {
                    let latency = now.saturating_duration_since(due);
                    self.until_outcome.record(latency);
                }
            }
        }
    }

    /// Records that a transaction was seen in a block.
    pub(super) fn include(&mut self, index: usize, now: Instant) {
        let Entry { state, due } = self.entries[index];
        match state {
            TxState::Final => return,
            TxState::Accepted => {}
            TxState::Refused => {
                let sender = index % self.senders.len();
                self.senders[sender].refused.remove(&index);
                self.accepted += 1;
            }
            TxState::Planned | TxState::Sent => self.accepted += 1,
        }
        self.entries[index].state = TxState::Final;
        self.finalised += 1;
        self.newest_final = Some(index);
        if let Some(due) = due {
            let latency = now.saturating_duration_since(due);
            self.until_final.record(latency);
            if state != TxState::Refused {
                self.until_outcome.record(latency);
            }
        }
    }

    /// Whether a transaction is sent and neither refused nor final yet.
    pub(super) fn is_open(&self, index: usize) -> bool {
        matches!(self.entries[index].state, TxState::Sent | TxState::Accepted)
    }

    /// Whether a transaction was refused when it was sent last.
    pub(super) fn is_refused(&self, index: usize) -> bool {
        self.entries[index].state == TxState::Refused
    }

    /// Whether every request was answered, and everything accepted is final.
    pub(super) fn is_settled(&self) -> bool {
        self.unanswered == 0 && self.finalised == self.accepted
    }

    /// Returns the accepted transactions that are not final.
    pub(super) fn unfinished(&self) -> Vec<usize> {
        let entries = self.entries.iter().enumerate();
        let accepted = entries.filter(|(_, entry)| entry.state == TxState::Accepted);
        accepted.map(|(index, _)| index).collect()
    }

    /// Returns the final transactions.
    pub(super) fn final_ones(&self) -> Vec<usize> {
        let entries = self.entries.iter().enumerate();
        let accepted = entries.filter(|(_, entry)| entry.state == TxState::Final);
        accepted.map(|(index, _)| index).collect()
    }

    /// Returns the transaction that was seen in a block last.
    pub(super) fn newest_final(&self) -> Option<usize> {
        self.newest_final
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
        let (mut book, now) = (Book::new(5, 2), Instant::now());
        let taken: Vec<_> = [0, 1, 0, 1, 0, 1, 0]
            .map(|sender| book.take(sender, now))
            .to_vec();
        let expected = [Some(0), Some(1), Some(2), Some(3), Some(4), None, None];
        assert_eq!(taken, expected);
        assert_eq!(book.offered, 5);
    }

    #[test]
    fn a_refused_transaction_is_the_next_of_its_sender() {
        let (mut book, now) = (Book::new(6, 2), Instant::now());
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
        assert_eq!((book.offered, book.accepted), (5, 2));
        assert_eq!(book.refusals.by_reason().get("full"), Some(&1));
    }

    #[test]
    fn latencies_run_from_when_the_last_attempt_was_due() {
        let (mut book, start) = (Book::new(1, 1), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        book.take(0, at(0));
        book.answer(0, Some(&refused("full")), at(1));
        book.take(0, at(100));
        book.answer(0, None, at(110));
        assert!(!book.is_settled());
        book.include(0, at(140));
        book.include(0, at(900));
        assert!(book.is_settled());
        let accepted = book.until_accepted.percentiles().unwrap();
        let finalised = book.until_final.percentiles().unwrap();
        assert!((accepted.max - 10.0).abs() < 0.1, "{accepted:?}");
        assert!((finalised.max - 40.0).abs() < 0.1, "{finalised:?}");
    }

    #[test]
    fn each_request_has_one_outcome() {
        let (mut book, start) = (Book::new(2, 2), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for sender in 0..2 {
            book.take(sender, at(0));
            book.answer(sender, Some(&refused("full")), at(5));
        }
        book.take(0, at(100));
        book.answer(0, None, at(110));
        book.include(0, at(140));
        book.include(1, at(900));
        let within = [4.0, 30.0, 50.0, 1e3].map(|ms| book.until_outcome.count_within(ms));
        assert_eq!((within, book.offered), ([0, 2, 3, 3], 3));
    }

    #[test]
    fn a_block_counts_more_than_a_lost_answer() {
        let (mut book, now) = (Book::new(3, 3), Instant::now());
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
        assert_eq!((book.accepted, book.finalised), (3, 3));
        assert_eq!(book.take(2, now), None);
        assert_eq!(book.final_ones(), [0, 1, 2]);
    }

    #[test]
    fn only_gaps_before_accepted_transactions_are_closed() {
        // Two senders: 0, 2, 4, 6 are of the one, 1, 3, 5, 7 of the other.
        let (mut book, now) = (Book::new(8, 2), Instant::now());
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
        assert_eq!((book.accepted, book.offered), (6, 8));
    }
}
