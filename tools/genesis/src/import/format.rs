//! Recognizes the format of a genesis. Many formats have a `config` or `params`, so those names
//! alone prove nothing.

use super::fields::{SettingFault, UntranslatedSettings};

/// Fields, in lower case, in which other formats keep their state. The reader skips these fields,
/// so that a file of any size is recognized.
pub(super) const FOREIGN_STATE: [&str; 6] = [
    "accounts",
    "app_state",
    "codesubstitutes",
    "raw",
    "runtime",
    "runtimegenesis",
];
/// Fields that show a `config` to be that of geth, or of a client with its format.
const GETH_FIELDS: [&str; 13] = [
    ".alloc",
    ".config.berlinblock",
    ".config.clique",
    ".config.ethash",
    ".config.feeconfig",
    ".config.homesteadblock",
    ".config.ibft2",
    ".config.isquorum",
    ".config.istanbul",
    ".config.londonblock",
    ".config.qbft",
    ".difficulty",
    ".gaslimit",
];
/// Fields that only Polygon Edge has.
const POLYGON_EDGE_FIELDS: [&str; 10] = [
    ".params.blockgastarget",
    ".params.contractdeployerallowlist",
    ".params.contractdeployerblocklist",
    ".params.engine.dev",
    ".params.engine.ibft",
    ".params.engine.polybft",
    ".params.forks",
    ".params.transactionsallowlist",
    ".params.transactionsblocklist",
    ".params.whitelists",
];

/// A format that is recognized, but not imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnsupportedGenesisFormat {
    #[error("a chainspec of Nethermind or OpenEthereum")]
    Chainspec,
    #[error("a genesis of CometBFT or the Cosmos SDK")]
    CometBft,
    #[error("a chain specification of Substrate")]
    Substrate,
}

impl UnsupportedGenesisFormat {
    fn of(fields: &UntranslatedSettings) -> Option<Self> {
        let chainspec_parts = [".accounts", ".engine", ".params", ".seal"]
            .into_iter()
            .filter(|part| fields.has(&[*part]))
            .count();
        if chainspec_parts > 1 {
            Some(Self::Chainspec)
        } else if fields.has(&[".app_hash", ".app_state", ".consensus_params"]) {
            Some(Self::CometBft)
        } else if fields.has(&[".chaintype", ".id"])
            && fields.has(&[".raw", ".runtime", ".runtimegenesis"])
        {
            Some(Self::Substrate)
        } else {
            None
        }
    }
}

/// Returns whether a genesis is one of Polygon Edge.
pub(super) fn is_polygon_edge(fields: &UntranslatedSettings) -> bool {
    fields.has(&POLYGON_EDGE_FIELDS)
        || (fields.has(&[".params.chainid"])
            && fields.has(&[".alloc"])
            && !fields.has(&[".config"]))
}

/// Checks that the fields are those of a genesis that can be translated.
pub(super) fn check(fields: &UntranslatedSettings, has_dump: bool) -> Result<(), SettingFault> {
    if fields.has(&[".axolotl", ".config.axolotl"]) {
        return Err(SettingFault::Own);
    }

    // A file with `config` and `alloc` is a geth-style genesis, even if it also has the fields of a
    // second client. Those fields then appear in the report.
    let has_config = fields.has(&[".config"]);
    if has_config && fields.has(&[".alloc"]) {
        return Ok(());
    }

    if let Some(format) = UnsupportedGenesisFormat::of(fields) {
        return Err(SettingFault::Foreign(format));
    }
    if fields.has(&[".accounts", ".root"]) {
        return Err(if has_config {
            SettingFault::NoGenesis
        } else {
            SettingFault::Dump
        });
    }

    let is_geth =
        (has_config && fields.has(&GETH_FIELDS)) || (has_dump && fields.has(&[".config.chainid"]));
    if is_geth || is_polygon_edge(fields) {
        Ok(())
    } else {
        Err(SettingFault::NoGenesis)
    }
}
