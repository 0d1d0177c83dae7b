//! Simulates disk corruption in the files of a stopped node.

use std::{
    fs::{self, OpenOptions},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use anyhow::Context;

use crate::Dice;

/// The zeros that a simulated disk fault writes over a part of a file.
pub const HOLE: [u8; 256] = [0; 256];

/// Returns the non-empty files below a directory, sorted.
///
/// # Errors
/// When a file operation fails.
pub fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            found.extend(files(&path)?);
        } else if metadata.is_file() && metadata.len() > 0 {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Damages a file of a stopped node in one place; returns how.
///
/// # Errors
/// When a file operation fails.
pub fn damage(dice: &mut Dice, path: &Path) -> anyhow::Result<String> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let before = file.metadata()?;
    let length = before.len();

    let mut offset = 0;
    let mut byte = [0];
    // Look for a non-zero byte, because most of a state store is unused space.
    for _ in 0..1_000 {
        offset = dice.below(length);
        file.read_exact_at(&mut byte, offset)?;
        if byte != [0] {
            break;
        }
    }

    let how = match dice.below(3) {
        0 => {
            file.write_all_at(&[byte[0] ^ 1 << dice.below(8)], offset)?;
            "a flipped bit"
        }
        1 => {
            let hole = usize::try_from(length - offset)?.min(HOLE.len());
            file.write_all_at(&HOLE[..hole], offset)?;
            "a hole"
        }
        _ => {
            file.set_len(offset)?;
            "cut"
        }
    };
    // A fault of the disk changes no time stamp.
    file.set_modified(before.modified()?)?;
    Ok(format!(
        "{how} at {offset} of {length} bytes of {}",
        path.display()
    ))
}

/// Returns the newest segment of a node's log, `blocks` or `consensus`; an empty path if there is
/// none.
pub fn segment(data: &Path, log: &str) -> PathBuf {
    let all = files(&data.join(log)).into_iter().flatten();
    all.filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max()
        .unwrap_or_default()
}

/// Flips a bit in the first place where a file holds these bytes.
///
/// # Errors
/// When it does not hold them.
pub fn flip_within(path: &Path, pattern: &[u8]) -> anyhow::Result<()> {
    let mut bytes = fs::read(path)?;
    let offset = bytes
        .windows(pattern.len())
        .position(|window| window == pattern)
        .with_context(|| format!("{} lacks the pattern", path.display()))?;
    bytes[offset] ^= 4;
    Ok(fs::write(path, bytes)?)
}

/// Zeroes the end of a file.
///
/// # Errors
/// When a file operation fails.
pub fn lose_tail(path: &Path, bytes: u64) -> anyhow::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let length = file.metadata()?.len();
    file.set_len(length.saturating_sub(bytes))?;
    Ok(file.set_len(length)?)
}

/// Cuts a node's block log off before the first block at or above a height.
///
/// # Errors
/// When a file operation fails.
pub fn lose_blocks(data: &Path, first: u64) -> anyhow::Result<()> {
    let path = segment(data, "blocks");
    let bytes = fs::read(&path)?;
    if let Some(record) = find_block(&bytes, |height| height >= first) {
        fs::write(&path, &bytes[..record.start])?;
    }
    Ok(())
}

/// Flips a bit in the middle of a block's record.
///
/// # Errors
/// When the newest segment of the node's block log does not hold the block.
pub fn flip_block(data: &Path, height: u64) -> anyhow::Result<()> {
    let path = segment(data, "blocks");
    let mut bytes = fs::read(&path)?;
    let record = find_block(&bytes, |found| found == height)
        .with_context(|| format!("{} lacks block {height}", path.display()))?;
    bytes[record.start + record.len() / 2] ^= 4;
    Ok(fs::write(path, bytes)?)
}

/// Returns where the first record of a wanted height lies in a segment. docs/protocol.md has the
/// format.
fn find_block(segment: &[u8], is_wanted: impl Fn(u64) -> bool) -> Option<Range<usize>> {
    const SEGMENT_HEADER_BYTES: usize = 32;
    const FRAME_BYTES: usize = 20;
    const BLOCK_VERSIONS: [u8; 2] = [2, 3];
    let mut offset = SEGMENT_HEADER_BYTES;
    loop {
        let record = segment.get(offset..offset + FRAME_BYTES + 9)?;
        let end = offset + FRAME_BYTES + u32::from_le_bytes(*record[8..].first_chunk()?) as usize;
        let height = u64::from_le_bytes(*record.last_chunk()?);
        if BLOCK_VERSIONS.contains(&record[FRAME_BYTES]) && is_wanted(height) {
            return Some(offset..end);
        }
        offset = end;
    }
}
