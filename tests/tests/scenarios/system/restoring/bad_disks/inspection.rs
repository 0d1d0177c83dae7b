//! Commands that only inspect change no file, whatever they find.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::ensure;
use axolotl_common::Hash;
use axolotl_tests::{
    Dice,
    damage::{damage, files, flip_block, lose_blocks, lose_tail, segment},
};

use super::{Site, TO_DIRECTORY};

/// Each command, and whether it succeeds on a sound chain that is down.
const COMMANDS: [(&str, bool); 17] = [
    ("restore --dry-run", true),
    ("restore archive --password-file pass --dry-run", true),
    (
        "restore archive --password-file pass --unpack out/files",
        true,
    ),
    (
        "restore archive --password-file pass --height HEIGHT --dry-run",
        true,
    ),
    ("prune --dry-run", true),
    ("config check", true),
    ("status", false),
    ("doctor --data-dir DATA", false),
    ("keys show --data-dir DATA", true),
    ("conflict show --data-dir DATA", true),
    ("snapshot export --data-dir DATA out/state", true),
    ("snapshot export --data-dir DATA --blocks out/blocks", true),
    ("snapshot dump --data-dir DATA out/dump", true),
    (
        "snapshot verify --genesis DATA/genesis.json out/blocks",
        true,
    ),
    (
        "registry backup out/registry --data-dir chain/registry --password-file pass",
        true,
    ),
    ("backup list archive --password-file pass", true),
    ("backup verify archive --password-file pass", true),
];

/// Every entry of a tree, with the content and the time of each file.
type Listing = BTreeMap<PathBuf, Option<(Hash, SystemTime)>>;

fn list(directory: &Path, listing: &mut Listing) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let file = match path.is_file() {
            true => Some((
                Hash::sha256(&fs::read(&path)?),
                path.metadata()?.modified()?,
            )),
            false => None,
        };
        if path.is_dir() {
            list(&path, listing)?;
        }
        listing.insert(path, file);
    }
    Ok(())
}

async fn inspect(site: &Site, restorable: u64, is_sound: bool) -> anyhow::Result<()> {
    let listing = || {
        let mut listing = Listing::new();
        ["chain", "archive"]
            .iter()
            .try_for_each(|name| list(&site.shell.path(name), &mut listing))
            .map(|()| listing)
    };
    let (mut before, mut faults) = (listing()?, Vec::new());
    for node in 1..=site.validators {
        fs::create_dir(site.shell.path("out"))?;
        for (command, succeeds) in COMMANDS
            .into_iter()
            .filter(|(command, _)| node == 1 || command.contains("DATA"))
        {
            let line = command
                .replace("DATA", &format!("chain/nodes/node{node}/data"))
                .replace("HEIGHT", &restorable.to_string());
            if !site.shell.output(&line).await?.0 && is_sound && succeeds {
                faults.push(format!("`{line}` fails"));
            }
            let after = listing()?;
            let changed = before
                .keys()
                .chain(after.keys())
                .filter(|path| before.get(*path) != after.get(*path));
            faults.extend(changed.map(|path| format!("`{line}` changes {}", path.display())));
            before = after;
        }
        fs::remove_dir_all(site.shell.path("out"))?;
    }
    ensure!(faults.is_empty(), "{faults:#?}");
    Ok(())
}

#[tokio::test]
async fn inspection_changes_no_file_of_sound_or_damaged_disks() -> anyhow::Result<()> {
    let mut dice = Dice::new("inspection");
    let mut site = Site::new(4, TO_DIRECTORY).await?;
    // On a busy machine, the first base snapshot may lie above any fixed height.
    let restorable = site.shell.archived(1).await?;
    site.transfer(9, 0).await?;
    site.shell.run("down").await?;
    // After the power cut there are blocks on both sides of the checkpoint, and stores that were not closed.
    site.shell.up(TO_DIRECTORY, "").await?;
    site.transfer(2, 0).await?;
    site.shell.archived(site.last_block()).await?;
    site.cut_power().await?;
    inspect(&site, restorable, true).await?;

    lose_blocks(&site.data(1), site.receipts[8].block_number)?;
    fs::write(site.data(2).join("state.redb"), [0x5a; 8_192])?;
    flip_block(&site.data(3), site.receipts[12].block_number)?;
    fs::remove_file(site.data(3).join("blocks/heights.idx"))?;
    for log in ["blocks", "consensus"] {
        lose_tail(&segment(&site.data(4), log), 100)?;
    }
    inspect(&site, restorable, false).await?;

    let all = [
        files(&site.shell.path("chain"))?,
        files(&site.shell.path("archive"))?,
    ]
    .concat();
    for path in all {
        match dice.below(16) {
            0 => fs::remove_file(path)?,
            1 | 2 => println!("{}", damage(&mut dice, &path)?),
            _ => {}
        }
    }
    inspect(&site, restorable, false).await
}
