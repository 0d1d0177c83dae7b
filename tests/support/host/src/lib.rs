//! What tests take from the machine that they run on: ports, file descriptors, connections, a small file system, etcd.
//!
//! It depends on no package of Axolotl, so the tests of any package can use it.

pub mod etcd;
pub mod open_files;
pub mod ports;
pub mod silent_readers;
pub mod tmpfs;
