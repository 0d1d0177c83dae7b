//! The version information that this program sends to the registry and to peers.

use axolotl_common::SupportedVersions;
use axolotl_storage::data_dir::FORMAT_VERSION;

/// The protocol versions and data formats that this program supports.
pub(crate) const VERSIONS: SupportedVersions = SupportedVersions::of_this_program(FORMAT_VERSION);

/// Returns the program's name, version and range of protocol versions, as sent to peers:
/// `axolotl/0.8.0 protocol/1-1`.
pub(crate) fn agent() -> String {
    format!("axolotl/{} protocol/{VERSIONS}", env!("CARGO_PKG_VERSION"))
}
