//! The global allocator of the program. Its entry points are compiled in the package that names it, and the program's own
//! package is not optimised.

/// Returns freed memory to the system, which glibc's allocator does not: see docs/decisions/0011-allocator.md. Set up in the
/// program's libc.c.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
