//! Threads of their own for the servers that strangers can reach.
//!
//! A runtime polls its tasks in turn. On a shared one, each vote would wait behind every busy connection, however short a
//! single request is (decision 29).

use std::{io, num::NonZero, thread};

use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
};

/// Most threads that serve JSON-RPC: as many as may run the EVM for it.
const MAX_RPC_THREADS: usize = 8;

/// Returns the number of threads for JSON-RPC. A flood of requests leaves half of the cores to the chain.
pub(super) fn rpc_threads() -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    (cores / 2).clamp(1, MAX_RPC_THREADS)
}

/// Stops a runtime on drop without waiting for it, which a task must not do.
struct ShutdownGuard(Option<Runtime>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs the server that `serve` makes of `listener` on new threads called `name`. Dropping the future stops them.
///
/// # Errors
/// When the system refuses the runtime, or `serve` fails.
pub(super) async fn run<F>(
    name: &'static str,
    threads: usize,
    listener: TcpListener,
    serve: impl FnOnce(TcpListener) -> io::Result<F> + Send + 'static,
) -> io::Result<()>
where
    F: Future<Output = ()> + Send,
{
    // A socket is polled by the runtime that registered it.
    let listener = listener.into_std()?;
    let runtime = Builder::new_multi_thread()
        .thread_name(name)
        .worker_threads(threads)
        .enable_all()
        .build()?;
    let served = runtime.spawn(async move {
        let server = serve(TcpListener::from_std(listener)?)?;
        server.await;
        Ok(())
    });
    let _guard = ShutdownGuard(Some(runtime));
    served.await?
}
