//! Integration tests of the registry.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod actors;
mod audit;
mod backup;
mod codes;
mod continuous_backup;
mod deprecated;
mod forming;
mod hostile;
mod http;
mod kubernetes;
mod large_genesis;
mod membership;
mod monitoring;
mod openapi;
mod page;
#[path = "../../tests/src/ports.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the cluster tests")]
mod ports;
mod process;
mod process_runtime;
mod recovery;
mod rights;
mod settings;
mod streams;
mod support;
mod system;
mod tls;
