//! The programs under test, built beforehand.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use anyhow::{Context, ensure};

/// Returns the path of the `axolotl` binary under test.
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

/// Returns the program that `TESTED_PROGRAM` names, such as an earlier release.
pub fn other() -> Option<PathBuf> {
    std::env::var_os("TESTED_PROGRAM").map(PathBuf::from)
}

/// Returns the `axolotl-registry` symlink, which runs the binary as a registry. Creates the link if
/// it is missing.
///
/// # Errors
/// When the program is not built, or the link cannot be made.
pub fn registry() -> anyhow::Result<PathBuf> {
    let program = axolotl()?;
    let link = program.with_file_name("axolotl-registry");
    if fs::read_link(&link).is_ok_and(|target| target == Path::new("axolotl")) {
        return Ok(link);
    }
    // Another test may create the link at the same time, so replace it atomically.
    let staging = tempfile::tempdir_in(directory()?)?;
    let staged_link = staging.path().join("link");
    symlink("axolotl", &staged_link).with_context(|| staged_link.display().to_string())?;
    fs::rename(&staged_link, &link).with_context(|| link.display().to_string())?;
    Ok(link)
}

/// Returns the directory of the built binaries. The test's own executable is in
/// `<target>/<triple>/release/build/<package>/<hash>/out`.
///
/// # Errors
/// When the test runs from elsewhere.
pub fn directory() -> anyhow::Result<PathBuf> {
    let test_executable = std::env::current_exe()?;
    let build = test_executable.ancestors().nth(4);
    let profile = build
        .filter(|build| build.ends_with("build"))
        .and_then(Path::parent);
    let profile = profile.with_context(|| {
        format!(
            "{} is not in a cargo target directory",
            test_executable.display()
        )
    })?;
    Ok(profile.to_owned())
}

/// Returns the root of the repository. It is found at run time, because another checkout may have
/// built the test.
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
