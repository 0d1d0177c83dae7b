//! The version information that this program sends to the registry and to peers.

use axolotl_common::SupportedVersions;

/// The data format that a node announces. A registry refuses to roll an upgrade back once this
/// number has risen, so it rises only when the previous release cannot run on this one's data. It is
/// not the `version` of the data directory.
const DATA_FORMAT: u32 = 1;

/// The protocol versions and data formats that this program supports.
pub(crate) const VERSIONS: SupportedVersions = SupportedVersions::of_this_program(DATA_FORMAT);

/// Returns the program's name, version and range of protocol versions, as sent to peers:
/// `axolotl/0.8.0 protocol/1-1`.
pub(crate) fn agent() -> String {
    format!("axolotl/{} protocol/{VERSIONS}", env!("CARGO_PKG_VERSION"))
}
