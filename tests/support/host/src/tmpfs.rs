//! A file system in memory, to run out of room on purpose.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// A file system of a size of its own, unmounted when this is dropped.
pub struct Tmpfs(pub PathBuf);

impl Tmpfs {
    /// Mounts one of this size, such as `12m`.
    ///
    /// # Errors
    /// When this process may not mount.
    pub fn mount(at: PathBuf, size: &str) -> anyhow::Result<Self> {
        fs::create_dir_all(&at)?;
        let options = format!("size={size},mode=0755");
        run("mount", &["-t", "tmpfs", "-o", &options, "tmpfs"], &at)?;
        Ok(Self(at))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        if let Err(error) = run("umount", &["-l"], &self.0) {
            eprintln!("{error:#}");
        }
    }
}

/// Runs `mount` or `umount` on a directory.
///
/// # Errors
/// When the program fails.
pub fn run(program: &str, arguments: &[&str], at: &Path) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).arg(at).output()?;
    anyhow::ensure!(
        output.status.success(),
        "{program} {arguments:?} {} (the tests with full disks mount a file system of their own, \
         which needs root): {}",
        at.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
