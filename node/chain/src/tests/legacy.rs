//! The data directory that release 6eadb4c wrote.

use std::{fs, path::Path, process::Command};

use axolotl_common::{Epoch, Height, genesis::GenesisDocument};
use axolotl_ledger::ChainSpec;
use tempfile::TempDir;

use super::{crash::copied, support::dump};
use crate::{Chain, GenesisState, ReplayProgress, StorageOptions};

const HEAD: Height = Height(4);
const BLOCK_LOG: &str = "blocks/00000000000000000000.log";

fn released() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let releases = std::path::absolute("../../tests/releases").unwrap();
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(releases.join("chain-6eadb4c.tar.gz"))
        .args(["--strip-components=4", "./nodes/node1/data"])
        .current_dir(dir.path())
        .status();
    assert!(unpacked.unwrap().success());
    dir
}

fn open(dir: &Path, progress: &mut dyn FnMut(ReplayProgress)) -> Chain {
    let file = dir.join("genesis.json");
    let document = GenesisDocument::parse(&fs::read(&file).unwrap()).unwrap();
    let (spec, _) = ChainSpec::from_document(document).unwrap();
    let options = StorageOptions {
        blocks_per_checkpoint: 1,
        // As on a long chain, where a node that lost its state waits for a peer's.
        min_blocks_for_state_sync: Some(1),
        ..StorageOptions::default()
    };
    Chain::open(dir, spec, GenesisState::File(file), options, progress).unwrap()
}

#[test]
fn a_migration_resumes_after_a_crash_at_each_step() {
    let renamed = released();
    let file = |name| renamed.path().join(name);
    fs::rename(file("state.redb"), file("state.legacy")).unwrap();
    let mut crashes = vec![copied(renamed.path())];
    for unfinished in [&[][..], &[0; 8_192]] {
        fs::write(file("state.redb"), unfinished).unwrap();
        crashes.push(copied(renamed.path()));
    }
    let dir = released();
    let blocks = fs::read(dir.path().join(BLOCK_LOG)).unwrap();
    // After the genesis and after each block; then after the old file is deleted.
    let migrated = open(dir.path(), &mut |_| crashes.push(copied(dir.path())));
    crashes.push(copied(dir.path()));
    assert_eq!(crashes.len(), 9);

    for (step, crashed) in crashes.iter().enumerate() {
        let chain = open(crashed.path(), &mut |_| {});
        assert_eq!(
            chain.head().height_and_epoch(),
            (HEAD.0, Epoch(1)),
            "step {step}"
        );
        for height in 0..=HEAD.0 {
            let state = |chain: &Chain| dump(&*chain.state(Height(height)).unwrap());
            assert_eq!(state(&chain), state(&migrated), "step {step}");
        }
        assert!(!crashed.path().join("state.legacy").exists(), "step {step}");
        assert_eq!(fs::read(crashed.path().join(BLOCK_LOG)).unwrap(), blocks);
    }
}

#[test]
fn the_legacy_store_is_kept_while_a_damaged_block_prevents_the_migration() {
    let dir = released();
    let file = |name| dir.path().join(name);
    let state = fs::read(file("state.redb")).unwrap();
    let mut blocks = fs::read(file(BLOCK_LOG)).unwrap();
    blocks[500] ^= 1;
    fs::write(file(BLOCK_LOG), blocks).unwrap();
    assert!(open(dir.path(), &mut |_| {}).head().height() < HEAD);
    assert_eq!(fs::read(file("state.legacy")).unwrap(), state);
}
