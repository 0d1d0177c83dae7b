//! The program, built beforehand.

use std::path::PathBuf;

/// `axolotl`, beside the directory `deps` in which this test's own executable lies.
pub fn axolotl() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let release = own.ancestors().nth(2).unwrap();
    let program = release.join("axolotl");
    assert!(
        program.is_file(),
        "{} is not built: cargo build --release",
        program.display()
    );
    program
}
