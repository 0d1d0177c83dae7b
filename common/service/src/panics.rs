//! What a panic does to the process (decision 27).
//!
//! A panic aborts the process, because a node must not keep running with half of its tasks or with
//! half-updated state. The exception is work inside [`contain`].

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook},
};

thread_local! {
    /// Whether this thread is inside [`contain`].
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// The error for a panic inside [`contain`]. The log has the message and the location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the handler panicked")]
pub struct Panicked;

/// Runs `work`, and turns its panic into an error. Use this only for work that changes nothing on
/// which the chain depends.
///
/// # Errors
/// When `work` panics. A stack overflow or a failed allocation still aborts the process.
pub fn contain<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let was_contained = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(was_contained);
    result.map_err(|_| Panicked)
}

/// Makes every panic outside [`contain`] abort the process.
pub(crate) fn install_hook() {
    let previous_hook = take_hook();
    set_hook(Box::new(move |info| {
        if IS_CONTAINED.get() {
            tracing::error!(reason = ?info.to_string(), "panic: one request fails; please report this bug");
            return;
        }

        previous_hook(info);
        tracing::error!(reason = %info, "panic: exiting");
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests;
