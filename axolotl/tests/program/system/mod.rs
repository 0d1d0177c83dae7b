//! Tests that mount file systems, which needs root.

mod disk;
