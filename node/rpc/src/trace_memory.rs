//! The memory of traces and simulations, charged to the budget for answers.

use std::{cell::RefCell, sync::Arc};

use axolotl_ledger::{StepSink, TraceMemory};

use crate::{
    answers::{AnswerBudget, AnswerBuffer, Reserved},
    error::RpcError,
};

/// Smallest step in which the memory of a trace grows, bytes: one lock of the budget for some hundred steps of the EVM.
const TRACE_STEP_BYTES: usize = 256 << 10;

/// Memory for what an answer is made from, taken out of the budget as it grows.
pub(super) struct GrowingMemory {
    budget: Arc<AnswerBudget>,
    max_bytes: usize,
    state: RefCell<Growth>,
    /// The struct logs of the running transaction.
    steps: RefCell<AnswerBuffer>,
}

#[derive(Default)]
struct Growth {
    used: usize,
    held: usize,
    permits: Vec<Reserved>,
    /// Why the last bytes were refused.
    refused: Option<RpcError>,
}

impl GrowingMemory {
    /// Nothing so far, and never more than `max_bytes`.
    pub(super) fn new(budget: &Arc<AnswerBudget>, max_bytes: usize, steps: AnswerBuffer) -> Self {
        Self {
            budget: Arc::clone(budget),
            max_bytes,
            state: RefCell::default(),
            steps: RefCell::new(steps),
        }
    }

    /// Notes that what was made so far exists no more.
    pub(super) fn clear(&self) {
        self.state.borrow_mut().used = 0;
    }

    /// Returns the struct logs so far, and continues in an empty buffer.
    pub(super) fn swap_steps(&self, empty: AnswerBuffer) -> AnswerBuffer {
        self.steps.replace(empty)
    }

    /// Why there were not enough bytes.
    pub(super) fn refusal(&self) -> RpcError {
        let refused = self.state.borrow_mut().refused.take();
        refused.unwrap_or_else(RpcError::response_too_large)
    }
}

impl StepSink for GrowingMemory {
    fn append(&self, json: &str) -> bool {
        let pushed = self.steps.borrow_mut().push(json.as_bytes());
        pushed
            .map_err(|error| self.state.borrow_mut().refused = Some(error))
            .is_ok()
    }
}

impl TraceMemory for GrowingMemory {
    fn take(&self, bytes: usize) -> bool {
        let mut state = self.state.borrow_mut();
        state.used = state.used.saturating_add(bytes);
        if state.used > self.max_bytes {
            return false;
        }
        if state.used > state.held {
            let more = (state.used - state.held).max(TRACE_STEP_BYTES);
            match self.budget.reserve(more) {
                Ok(permit) => {
                    state.held += more;
                    state.permits.push(permit);
                }
                Err(error) => {
                    state.refused = Some(error);
                    return false;
                }
            }
        }
        true
    }
}
