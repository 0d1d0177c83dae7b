//! What this program says of itself to the registry and to peers.

use axolotl_common::SupportedVersions;
use axolotl_storage::data_dir::FORMAT_VERSION;

/// Versions of the protocol and of data that this program knows.
pub(crate) const VERSIONS: SupportedVersions = SupportedVersions::of_this_program(FORMAT_VERSION);

/// Returns name, version and range of the protocol, as sent to peers: `axolotl/0.7.0 protocol/1-1`.
pub(crate) fn agent() -> String {
    format!("axolotl/{} protocol/{VERSIONS}", env!("CARGO_PKG_VERSION"))
}
