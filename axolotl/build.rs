//! Links `src/libc.c`. Unlike `.cargo/config.toml`, a build script also applies to `cargo install`.

fn main() {
    println!("cargo::rerun-if-changed=src/libc.c");
    let mut build = cc::Build::new();
    let features = std::env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "crt-static") {
        build.define("STATIC", None);
    }
    // Nothing refers to its symbols by name.
    build
        .link_lib_modifier("+whole-archive")
        .file("src/libc.c")
        .compile("axolotl_libc");
}
