//! The limit of open files of a test that opens thousands of connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Lets this process open as many files as it may.
///
/// # Errors
/// When these are not more than `needed`.
pub fn raise_open_files(needed: u64) -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, raised)?;
    let current = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    anyhow::ensure!(
        current > needed,
        "this test needs {needed} files, and may open {current}: raise `ulimit -n`"
    );
    Ok(())
}
