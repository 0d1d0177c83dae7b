//! Integration tests of the registry.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod actors;
mod audit;
mod backup;
mod codes;
mod continuous_backup;
mod forming;
mod hostile;
mod http;
mod join_token;
mod kubernetes;
mod large_genesis;
mod membership;
mod monitoring;
mod openapi;
mod page;
mod private;
mod process;
mod process_runtime;
mod recovery;
mod rights;
mod settings;
mod streams;
mod support;
mod system;
mod tls;
