//! The programs under test, built beforehand.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use anyhow::{Context, ensure};

/// The program.
///
/// # Errors
/// When it is not built.
pub fn axolotl() -> anyhow::Result<PathBuf> {
    let path = other().unwrap_or(directory()?.join("axolotl"));
    ensure!(
        path.is_file(),
        "{} is not built; run scripts/test.sh, or `cargo build --release` with the \
         same CARGO_TARGET_DIR",
        path.display()
    );
    Ok(path)
}

/// The program that `TESTED_PROGRAM` names, such as an earlier release.
pub fn other() -> Option<PathBuf> {
    std::env::var_os("TESTED_PROGRAM").map(PathBuf::from)
}

/// The link beside the program under which it is the registry alone; made when it is not there.
///
/// # Errors
/// When the program is not built, or the link cannot be made.
pub fn registry() -> anyhow::Result<PathBuf> {
    let program = axolotl()?;
    let link = program.with_file_name("axolotl-registry");
    if fs::read_link(&link).is_ok_and(|target| target == Path::new("axolotl")) {
        return Ok(link);
    }
    // Another test may do the same: each replaces what is there as a whole.
    let staging = tempfile::tempdir_in(directory()?)?;
    let new = staging.path().join("link");
    symlink("axolotl", &new).with_context(|| new.display().to_string())?;
    fs::rename(&new, &link).with_context(|| link.display().to_string())?;
    Ok(link)
}

/// Where programs lie: the test's own executable is in `<target>/<triple>/release/deps`.
///
/// # Errors
/// When the test runs from elsewhere.
pub fn directory() -> anyhow::Result<PathBuf> {
    let me = std::env::current_exe()?;
    let deps = me.parent().context("an executable has a directory")?;
    let release = deps.parent().context("no directory above deps/")?;
    ensure!(
        deps.ends_with("deps"),
        "{} is not in a cargo target directory",
        me.display()
    );
    Ok(release.to_owned())
}

/// The root of the repository. It is found at run time, because another checkout may have built the test.
///
/// # Panics
/// When neither Cargo nor nextest started the test.
pub fn repository() -> &'static Path {
    static PACKAGE: LazyLock<PathBuf> = LazyLock::new(|| {
        let package = std::env::var_os("CARGO_MANIFEST_DIR");
        package
            .expect("Cargo and nextest set CARGO_MANIFEST_DIR")
            .into()
    });
    PACKAGE.parent().expect("tests/ lies in the repository")
}
