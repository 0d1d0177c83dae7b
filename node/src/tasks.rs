//! A set of tasks whose owner waits for them to end.

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinSet};

/// A `JoinSet` of boxed tasks. Without boxing, the compiler would generate a copy of tokio's task
/// code for each of them. Dropping the set aborts the tasks.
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

    /// Waits for one task to end. Returns `None` if the set is empty.
    pub(crate) async fn join_next(&mut self) -> Option<Result<anyhow::Result<()>, JoinError>> {
        self.0.join_next().await
    }

    /// Waits for the end of a task that should run for ever, and returns the reason.
    pub(crate) async fn failure(&mut self) -> anyhow::Error {
        match self.join_next().await {
            Some(Ok(Ok(()))) => anyhow::anyhow!("a task of the node exited unexpectedly"),
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => error.into(),
            None => std::future::pending().await,
        }
    }

    /// Aborts all tasks, and waits until they have ended.
    pub(crate) async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}
