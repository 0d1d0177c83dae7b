//! Tests that need a Docker engine.

mod docker;
