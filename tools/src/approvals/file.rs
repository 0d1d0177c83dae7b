//! The file in which a decision collects its approvals. The file may be the only copy of those
//! approvals.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{Context, ensure};
use axolotl_common::Approval;
use axolotl_service::user_file;

use crate::files::replace;

/// The size limit of a decision file. An appointment may hold the records of tens of thousands of
/// epochs.
const MAX_DECISION_BYTES: u64 = 256 << 20;

/// Reads the decision that an earlier signer wrote. Returns `None` if the file does not exist.
pub(crate) fn read_decision<T: serde::de::DeserializeOwned>(
    path: &Path,
) -> anyhow::Result<Option<T>> {
    let name = || path.display().to_string();
    let bytes = fs::metadata(path).map_or(0, |file| file.len());
    ensure!(
        bytes <= MAX_DECISION_BYTES,
        "{}: it has {bytes} bytes, and a file with approvals has at most {MAX_DECISION_BYTES}",
        name()
    );

    match user_file::read_up_to(path, MAX_DECISION_BYTES).map(String::into_bytes) {
        Ok(text) => Ok(Some(serde_json::from_slice(&text).with_context(name)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(name),
    }
}

/// Reads the file of `--approvals`, if one is given.
pub(crate) fn read_approvals(path: Option<&Path>) -> anyhow::Result<Vec<Approval>> {
    path.map_or(Ok(Vec::new()), |path| {
        read_decision(path)?.with_context(|| format!("{} does not exist", path.display()))
    })
}

/// Writes a decision. After a failure or a crash, the file has either its old content or the new.
pub(crate) fn write_decision(path: &Path, decision: &impl serde::Serialize) -> anyhow::Result<()> {
    let text = format!("{}\n", serde_json::to_string_pretty(decision)?);
    replace(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}
