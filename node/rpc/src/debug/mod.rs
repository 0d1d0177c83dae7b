//! The `debug` and `trace` methods: what lies in blocks and state, and how transactions ran.

pub(super) mod flat;
pub(super) mod raw;
pub(super) mod replay;
pub(super) mod state;
pub(super) mod traces;
