//! Tells the simulator that it runs against rules that can be switched off.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-cfg=mutants");
}
