//! The `debug` and `trace` methods: raw blocks, pages of the state, and transaction traces.

pub(super) mod flat;
pub(super) mod raw;
pub(super) mod replay;
pub(super) mod state;
pub(super) mod traces;
