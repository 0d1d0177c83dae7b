//! Tasks whose end their owner waits for.

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinSet};

/// A `JoinSet` of boxed tasks: unboxed, each would have its own copy of tokio's task code. Dropping it aborts them.
#[derive(Debug, Default)]
pub(crate) struct Tasks(JoinSet<anyhow::Result<()>>);

impl Tasks {
    pub(crate) fn spawn(
        &mut self,
        task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let task: BoxFuture<'static, _> = Box::pin(task);
        self.0.spawn(task);
    }

    /// Waits for one task to end; `None` when there is none.
    pub(crate) async fn join_next(&mut self) -> Option<Result<anyhow::Result<()>, JoinError>> {
        self.0.join_next().await
    }

    /// Aborts all tasks, and waits until they have ended.
    pub(crate) async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}
