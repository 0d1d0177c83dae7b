//! The node's program as its operator meets it: wrong settings, taken ports, data directories that
//! are not its own, registries that are away or of another mind, signals, full disks, too few file
//! descriptors, clients by the thousand.
//!
//! Each test runs the built program in a directory of its own, on ports of its own, mostly as the
//! only validator of a chain ([`chain::Solo`]), and judges exit code, log and HTTP answers.

mod accepted;
mod admission;
mod answers;
mod appointed;
mod chain;
mod configuration;
mod directory;
mod framing;
mod harness;
mod load;
mod open_files;
#[path = "../../../tests/src/ports.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the cluster tests")]
mod ports;
mod registry;
mod signals;
mod silent_readers;
mod stand_in;
mod system;
mod tmpfs;
mod transactions;
