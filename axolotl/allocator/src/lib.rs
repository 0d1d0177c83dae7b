//! The global allocator of the program.
//!
//! It has a package of its own because an allocator's entry points are compiled in the package that
//! declares it, and the program's own package is not optimised.

/// jemalloc returns freed memory to the system, which glibc's allocator does not: see
/// docs/decisions/0011-allocator.md. Its settings are in `axolotl/src/libc.c`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
