//! The `eth` methods, grouped by what they read.

pub(super) mod account_rules;
pub(super) mod accounts;
pub(super) mod blocks;
pub(super) mod calls;
pub(super) mod config;
pub(super) mod fees;
pub(super) mod logs;
pub(super) mod pool;
pub(super) mod request;
pub(super) mod send;
pub(super) mod simulate;
