//! Merged reads: a batch in which a gateway sends the cheap reads of several clients (decision 61).
//!
//! The node answers within milliseconds, with one member for each call, in order. It defers a call
//! that turns out to be slow, large or faulty, and the gateway sends that call again on its own.

/// The header that marks a request's batch as merged reads.
///
/// The response to any request with this header has the header too. There its value is the number
/// of such batches that the node executes at one time.
pub const MERGED_HEADER: &str = "axolotl-merged";
/// Stands in for the answer to a deferred call.
pub const DEFERRED: &[u8] = b"null";
/// Limit on the calls in one batch: about a millisecond of work.
pub const MAX_READS: usize = 32;
/// Size limit for a call that is merged, because the gateway's copy is charged to no budget.
pub const MAX_CALL_BYTES: usize = 4 << 10;

/// Returns whether a method has no effects, and usually takes less time than an HTTP request.
pub fn is_cheap(method: &str) -> bool {
    matches!(
        method,
        "eth_blockNumber"
            | "eth_call"
            | "eth_chainId"
            | "eth_getBalance"
            | "eth_getStorageAt"
            | "eth_getTransactionCount"
    )
}
