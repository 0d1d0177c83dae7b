//! Links `src/libc.c`, and shrinks the program. Unlike `.cargo/config.toml`, a build script also applies to `cargo install`.

use std::{env, fs, path::PathBuf, process::Command};

/// Each is used only where it works: they need a recent linker, and packed relocations glibc 2.36.
const SMALLER: [&str; 2] = [
    // Every process reads all relocations at its start; this packs their 5 MB into 34 KB.
    "-Wl,-z,pack-relative-relocs",
    // Folds identical functions, of which unoptimised crates have many.
    "-Wl,--icf=all",
];

fn main() {
    println!("cargo::rerun-if-changed=src/libc.c");
    let mut build = cc::Build::new();
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "crt-static") {
        build.define("STATIC", None);
    }
    // Nothing refers to its symbols by name.
    build
        .link_lib_modifier("+whole-archive")
        .file("src/libc.c")
        .compile("axolotl_libc");

    for option in SMALLER {
        if runs_when_linked_with(option) == Some(true) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// Links an empty program as the real one will be, and runs it. `None` where that cannot be tried, as in a cross build.
fn runs_when_linked_with(option: &str) -> Option<bool> {
    let target = env::var("TARGET").ok()?;
    if env::var("HOST").ok()? != target {
        return None;
    }
    let probe = PathBuf::from(env::var_os("OUT_DIR")?).join("probe");
    let source = probe.with_extension("rs");
    fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let linker = env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}"));
    let linked = Command::new(env::var_os("RUSTC")?)
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .args(linker)
        .args(["--target", &target, &format!("-Clink-arg={option}"), "-o"])
        .args([&probe, &source])
        .output();
    Some(linked.ok()?.status.success() && Command::new(probe).status().ok()?.success())
}
