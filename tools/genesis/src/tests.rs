use clap::Parser;
use serde_json::Value;

use super::{DEFAULT_EXIT_VETO_MS, MakeArgs, make};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: MakeArgs,
}

/// Returns the `axolotl` object that `genesis make` writes with these flags.
fn made(flags: &[&str]) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let out = directory.path().join("genesis.json");
    let validator = format!("node1,0x{},0x{}", "11".repeat(32), "22".repeat(16));
    let mut words = vec!["make", "--dev", "--validator", validator.as_str()];
    words.extend(["--out", out.to_str().unwrap()]);
    words.extend(flags);

    make(&Line::try_parse_from(words).unwrap().args).unwrap();
    let genesis: Value = serde_json::from_slice(&std::fs::read(&out).unwrap()).unwrap();
    genesis["axolotl"].clone()
}

#[test]
fn no_exit_veto_changes_nothing_but_the_veto() {
    let mut usual = made(&[]);
    let timing = usual["timing"].as_object_mut().unwrap();
    assert_eq!(timing.remove("exitVetoMs").unwrap(), DEFAULT_EXIT_VETO_MS);

    assert_eq!(made(&["--no-exit-veto"]), usual);
}
