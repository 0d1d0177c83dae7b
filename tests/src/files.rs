//! Copies directory trees, and edits genesis templates.

use std::{fs, os::unix::fs::FileTypeExt, path::Path};

use anyhow::Context;
use axolotl_common::genesis::{DEV_CHAIN_ID, chain_config, dev_alloc};

/// Copies a directory with everything in it, permissions included. `to` must hold no files yet.
///
/// # Errors
/// When something cannot be read or written.
pub fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to).with_context(|| format!("making {}", to.display()))?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if !entry.file_type()?.is_socket() {
            // A process that was killed leaves its socket.
            fs::copy(entry.path(), target)?;
        }
    }
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    Ok(())
}

/// Replaces a directory by a copy of it. As with a machine's snapshot, directories keep their
/// inodes, which leases are bound to.
///
/// # Errors
/// When something cannot be read or written.
pub fn revert_tree(copy: &Path, destination: &Path) -> anyhow::Result<()> {
    fn clear(copy: &Path, destination: &Path) -> std::io::Result<()> {
        for entry in fs::read_dir(destination)? {
            let entry = entry?;
            match (entry.file_type()?.is_dir(), copy.join(entry.file_name())) {
                (true, saved) if saved.is_dir() => clear(&saved, &entry.path())?,
                (true, _) => fs::remove_dir_all(entry.path())?,
                (false, _) => fs::remove_file(entry.path())?,
            }
        }
        Ok(())
    }
    clear(copy, destination)?;
    copy_tree(copy, destination)
}

/// Adds contracts to a genesis template until it exceeds 2 MiB, above which registry and nodes
/// treat it as large.
pub fn enlarge_template(template: &mut serde_json::Value) {
    let contract =
        serde_json::json!({"balance": "1", "code": format!("0x{}", "00".repeat(20_000))});
    for number in 100..160 {
        template["alloc"][format!("0x{number:1>40}")] = contract.clone();
    }
}

/// An origin at which a height that is cut to 32 bits, or a walk from block 0, cannot go unnoticed.
pub const HIGH_ORIGIN: u64 = 5_000_000_000;

/// Makes the chain of a genesis template begin at a height, on a parent that no node has.
pub fn set_origin(template: &mut serde_json::Value, origin: u64) {
    if origin > 0 {
        template["number"] = format!("{origin:#x}").into();
        template["parentHash"] = format!("0x{}", "01".repeat(32)).into();
    }
}

/// Makes the chain of a genesis template follow Prague, until a record activates Osaka.
pub fn remove_osaka(template: &mut serde_json::Value) {
    if let Some(config) = template["config"].as_object_mut() {
        config.remove("osakaTime");
    }
}

/// Returns the genesis template of a development chain.
pub fn dev_template() -> serde_json::Value {
    serde_json::json!({ "config": chain_config(DEV_CHAIN_ID), "alloc": dev_alloc() })
}
