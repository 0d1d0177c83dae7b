//! The memory of traces and simulations, charged to the budget for answers.

use std::{cell::RefCell, sync::Arc};

use axolotl_ledger::{StepSink, TraceMemory};

use crate::{
    answers::{AnswerBudget, AnswerBudgetReservation, AnswerBuffer},
    error::RpcError,
};

/// The smallest amount that a trace reserves at a time. The budget is then locked only once in
/// several hundred steps of the EVM.
const MIN_RESERVATION_BYTES: usize = 256 << 10;

/// Accounts for the data from which an answer is built, and reserves more of the budget for answers
/// as that data grows.
pub(super) struct TraceMemoryBudget {
    budget: Arc<AnswerBudget>,
    max_bytes: usize,
    usage: RefCell<MemoryUsage>,
    /// The struct logs of the running transaction.
    struct_logs: RefCell<AnswerBuffer>,
}

#[derive(Default)]
struct MemoryUsage {
    used_bytes: usize,
    reserved_bytes: usize,
    reservations: Vec<AnswerBudgetReservation>,
    /// Why the last request for memory was refused.
    last_refusal: Option<RpcError>,
}

impl TraceMemoryBudget {
    /// Starts with no memory in use. Usage may grow up to `max_bytes`.
    pub(super) fn new(budget: &Arc<AnswerBudget>, max_bytes: usize, steps: AnswerBuffer) -> Self {
        Self {
            budget: Arc::clone(budget),
            max_bytes,
            usage: RefCell::default(),
            struct_logs: RefCell::new(steps),
        }
    }

    /// Records that the data built so far has been dropped. Its reservations are kept for reuse.
    pub(super) fn clear(&self) {
        self.usage.borrow_mut().used_bytes = 0;
    }

    /// Returns the struct logs so far, and continues in an empty buffer.
    pub(super) fn swap_steps(&self, empty: AnswerBuffer) -> AnswerBuffer {
        self.struct_logs.replace(empty)
    }

    /// Returns the error that explains why memory was refused.
    pub(super) fn refusal(&self) -> RpcError {
        let refusal = self.usage.borrow_mut().last_refusal.take();
        refusal.unwrap_or_else(RpcError::response_too_large)
    }
}

impl StepSink for TraceMemoryBudget {
    fn append(&self, json: &str) -> bool {
        let pushed = self.struct_logs.borrow_mut().push(json.as_bytes());
        match pushed {
            Ok(()) => true,
            Err(error) => {
                self.usage.borrow_mut().last_refusal = Some(error);
                false
            }
        }
    }
}

impl TraceMemory for TraceMemoryBudget {
    fn take(&self, bytes: usize) -> bool {
        let mut usage = self.usage.borrow_mut();
        usage.used_bytes = usage.used_bytes.saturating_add(bytes);
        if usage.used_bytes > self.max_bytes {
            return false;
        }

        if usage.used_bytes > usage.reserved_bytes {
            let extra_bytes = (usage.used_bytes - usage.reserved_bytes).max(MIN_RESERVATION_BYTES);
            match self.budget.reserve(extra_bytes) {
                Ok(reservation) => {
                    usage.reserved_bytes += extra_bytes;
                    usage.reservations.push(reservation);
                }
                Err(error) => {
                    usage.last_refusal = Some(error);
                    return false;
                }
            }
        }
        true
    }
}
