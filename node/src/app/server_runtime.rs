//! Dedicated runtimes for the servers that untrusted clients can reach.
//!
//! A runtime polls its tasks in turn. On a shared runtime, each vote would wait behind every busy
//! connection, however short a single request is (decision 29).

use std::{io, num::NonZero, thread};

use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
};

/// The maximum number of threads that serve JSON-RPC: as many as may run the EVM for JSON-RPC.
const MAX_RPC_THREADS: usize = 8;

/// Returns the number of threads for JSON-RPC, such that a flood of requests leaves half of the
/// cores to the chain.
pub(super) fn rpc_threads() -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    (cores / 2).clamp(1, MAX_RPC_THREADS)
}

/// Stops a runtime on drop. It does not wait for the runtime's threads, because a task must not
/// block.
struct RuntimeShutdownGuard(Option<Runtime>);

impl Drop for RuntimeShutdownGuard {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs `serve(listener)` on a new runtime whose threads are called `name`. Dropping the returned
/// future stops the runtime.
///
/// # Errors
/// When the runtime cannot be created, or `serve` fails.
pub(super) async fn run<F>(
    name: &'static str,
    threads: usize,
    listener: TcpListener,
    serve: impl FnOnce(TcpListener) -> io::Result<F> + Send + 'static,
) -> io::Result<()>
where
    F: Future<Output = ()> + Send,
{
    // A socket is polled by the runtime that registered it, so deregister the listener here and
    // register it again on the new runtime.
    let listener = listener.into_std()?;
    let runtime = Builder::new_multi_thread()
        .thread_name(name)
        .worker_threads(threads)
        .enable_all()
        .build()?;

    let server_task = runtime.spawn(async move {
        let server = serve(TcpListener::from_std(listener)?)?;
        server.await;
        Ok(())
    });

    let _guard = RuntimeShutdownGuard(Some(runtime));
    server_task.await?
}
