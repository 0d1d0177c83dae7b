//! The program, built beforehand.

use std::path::PathBuf;

/// `axolotl`, beside the directory `build`. This test's own executable is in `build/<package>/<hash>/out`.
pub fn axolotl() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let release = own.ancestors().nth(5).unwrap();
    let program = release.join("axolotl");
    assert!(
        program.is_file(),
        "{} is not built: cargo build --release",
        program.display()
    );
    program
}
