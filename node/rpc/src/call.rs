//! The context of one call: the node's parts, and its deadline.

use std::{ops::Deref, sync::Arc, time::Duration};

pub(super) use axolotl_jsonrpc::deadline::CallDeadline;
use axolotl_jsonrpc::subscriptions::Subscriber;
use axolotl_ledger::TimeLimit;
use axolotl_service::{panics, request_id::RequestId, rpc_access::Grant};
use axolotl_shares::ClientPath;

use super::{
    Answer, Rpc,
    answers::{AnswerBuffer, Reserved},
    error::RpcError,
    fair_semaphore::FairSemaphore,
    trace_memory::GrowingMemory,
};

/// Who made a call.
#[derive(Clone, Default)]
pub(super) struct Caller {
    /// The address of the connection, and those for which it claims to forward.
    pub(super) client: ClientPath,
    /// The connection's subscriptions, where there can be any.
    pub(super) subscriber: Option<Subscriber>,
    /// The request, or the one with which a WebSocket began.
    pub(super) request: Option<RequestId>,
    /// The rights of its token.
    pub(super) grant: Grant,
    /// Whether the request asks for short answers.
    pub(super) is_minimal: bool,
    /// Whether the [front](crate::front) makes the call. It has checked the client's method.
    pub(super) is_front: bool,
}

/// One call. Handlers reach the chain, the pool and the limits through it.
#[derive(Clone)]
pub(super) struct RpcCall {
    rpc: Arc<Rpc>,
    /// Who called.
    pub(super) caller: Caller,
    /// Deadline of the handler: searches check it between blocks, answers while they are written,
    /// calls of the EVM between expensive instructions.
    pub(super) call_deadline: CallDeadline,
    /// Bytes of the response that earlier calls of its batch have taken. A filter must not advance beyond what is sent.
    pub(super) batch_bytes: usize,
    /// Whether the call is on a blocking thread already, and so runs its work at once.
    has_place: bool,
}

impl Deref for RpcCall {
    type Target = Rpc;

    fn deref(&self) -> &Rpc {
        &self.rpc
    }
}

impl TimeLimit for RpcCall {
    fn left(&self) -> Option<Duration> {
        Some(self.call_deadline.left())
    }

    fn is_optional(&self) -> bool {
        true
    }
}

impl RpcCall {
    /// A call that must end by `call_deadline`.
    pub(super) fn new(rpc: &Arc<Rpc>, caller: Caller, call_deadline: CallDeadline) -> Self {
        Self {
            rpc: Arc::clone(rpc),
            caller,
            call_deadline,
            batch_bytes: 0,
            has_place: false,
        }
    }

    /// Returns a call that runs within the work of this one, on its thread, for at most this long.
    pub(super) fn nested(&self, most: Duration) -> Self {
        Self {
            has_place: true,
            ..Self::new(
                &self.rpc,
                self.caller.clone(),
                self.call_deadline.within(most),
            )
        }
    }

    /// Writes a result.
    ///
    /// # Errors
    /// When it is too large, takes too long, or the budget for answers is in use.
    pub(super) fn json<T: serde::Serialize + ?Sized>(&self, value: &T) -> Answer {
        let mut answer = self.answer();
        answer.push_json(value)?;
        Ok(answer)
    }

    /// An empty result, to be written piece by piece.
    pub(super) fn answer(&self) -> AnswerBuffer {
        let max_bytes = self
            .limits()
            .max_response_bytes
            .saturating_sub(self.batch_bytes);
        AnswerBuffer::result(&self.answers, max_bytes, self.call_deadline.clone())
    }

    /// Memory for what a large result is made from.
    pub(super) fn memory(&self) -> GrowingMemory {
        GrowingMemory::new(
            &self.answers,
            self.limits().max_response_bytes,
            self.answer(),
        )
    }

    /// Takes bytes of the budget for answers for what a result is made from.
    ///
    /// # Errors
    /// When there are not so many left.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reserved, RpcError> {
        self.answers.reserve(bytes)
    }

    /// Runs a read of blocks on a blocking thread.
    pub(super) async fn read<T, F>(&self, work: F) -> Result<T, RpcError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, RpcError> + Send + 'static,
    {
        self.run(&self.reads, work).await
    }

    /// Runs a call of the EVM or a log search on a blocking thread.
    pub(super) async fn heavy<T, F>(&self, work: F) -> Result<T, RpcError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, RpcError> + Send + 'static,
    {
        self.run_contained(&self.heavy, work).await
    }

    /// Runs a trace on a blocking thread. Traces pause for the chain, so they have places of their own: no other call
    /// waits behind them.
    pub(super) async fn trace<F>(&self, work: F) -> Answer
    where
        F: FnOnce(&Self) -> Answer + Send + 'static,
    {
        self.run_contained(&self.traces, work).await
    }

    /// Runs work that only reads the chain. Clients choose its code, state and header freely, so a panic fails the call alone.
    pub(super) async fn run_contained<T, F>(
        &self,
        places: &Arc<FairSemaphore>,
        work: F,
    ) -> Result<T, RpcError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, RpcError> + Send + 'static,
    {
        let contained = |call: &Self| panics::contain(|| work(call)).map_err(RpcError::internal)?;
        self.run(places, contained).await
    }

    /// The permit stays with the work: a client that disconnects does not free it before the work ends,
    /// at the next check of the deadline.
    async fn run<T, F>(&self, places: &Arc<FairSemaphore>, work: F) -> Result<T, RpcError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, RpcError> + Send + 'static,
    {
        if self.has_place {
            return work(self);
        }
        let place = places.take(self.caller.client).await;
        let (call, span) = (self.clone(), tracing::Span::current());
        // Boxed, or tokio's task code is compiled again for each method.
        let work: Box<dyn FnOnce() -> Result<T, RpcError> + Send> = Box::new(move || {
            // What is logged names the request.
            let _entered = span.entered();
            call.call_deadline.check()?;
            let answer = work(&call);
            drop(place);
            answer
        });
        let answer = tokio::task::spawn_blocking(work).await;
        answer.map_err(RpcError::internal)?
    }
}
