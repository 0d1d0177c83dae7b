//! Why a setting that was not translated has no counterpart.
//!
//! A setting counts as harmless only if its own name is listed here. Its section proves nothing:
//! Besu keeps a cap on the gas of transactions among the settings of its consensus engine.

use super::{fields::ForeignSetting, report::FieldDeviationReason, translate::HEADER};

/// Forks of geth, GoQuorum, Besu and Subnet-EVM up to Osaka, without the ending of their field.
const FORKS: &str = "arrowglacier berlin bpo1 bpo2 bpo3 bpo4 bpo5 byzantium cancun catalyst constantinople \
    constantinoplefix daofork durango eip150 eip155 eip158 etna grayglacier homestead istanbul london \
    maxcodesizechange mergenetsplit muirglacier osaka petersburg prague qip714 shanghai subnetevm yolov3";

/// The endings that turn a fork's name into the name of a field, as in `londonblock`.
const FORK_ENDINGS: [&str; 5] = ["block", "time", "timestamp", "hash", "support"];

/// The further forks of Polygon Edge.
const EDGE_FORKS: &str = "governance londonfix quorumcalcalignment txhashwithtype";

/// Sections whose settings are all about nodes, validators or the merge.
const NODE_SECTIONS: [&str; 8] = [
    ".blockchain",
    ".bootnodes",
    ".config.checkpoint",
    ".config.discovery",
    ".extradata",
    ".params.engine.polybft.initialvalidatorset",
    ".config.terminaltotaldifficulty",
    ".config.terminaltotaldifficultypassed",
];

/// Parts of the keys of consensus engines and their transitions.
const ENGINE_SECTIONS: [&str; 7] = [
    ".clique",
    ".engine.",
    ".ethash",
    ".ibft",
    ".istanbul",
    ".qbft",
    ".transitions.",
];

/// Settings in [`ENGINE_SECTIONS`] that concern only the agreement on blocks. The sections' own
/// names are listed too, because an empty section appears as a setting with that name.
const CONSENSUS: &str = "2fplus1enabled algorithm allowedfutureblocktime blocktimedrift blocktrackerpollinterval \
    ceil2nby3block clique dev duplicatemessagelimit epoch epochlength epochsize ethash fixeddifficulty \
    futuremessageslimit futuremessagesmaxdistance gossipedhistorylimit ibft ibft2 istanbul maxrequesttimeoutseconds \
    maxvalidatorcount maxvalidatorsetsize messagequeuelimit minvalidatorcount minvalidatorsetsize policy polybft qbft \
    requesttimeoutseconds sprintsize testqbftblock type validator_type validatorcontractaddress validators \
    validatorselectionmode";

/// Settings of fee markets.
const FEES: &str = "basefee basefeechangedenom basefeechangedenominator basefeeem basefeepergas blockgascoststep \
    burncontractdestinationaddress enablegaspriceblock gaspriceenabled maxblockgascost minbasefee minblockgascost targetgas";

/// Parts of the keys of precompiles and bridges. A partial match is enough, because these settings
/// are reported with a warning and never count as harmless.
const PRECOMPILES: [&str; 6] = [
    "bridge",
    "precompile",
    "minterconfig",
    "managerconfig",
    "warpconfig",
    "tokenconfig",
];

/// Parts of the keys of private transactions, which are matched like [`PRECOMPILES`].
const PRIVACY: [&str; 3] = ["privacy", ".ismps", ".mpsblock"];

fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

fn is_fork(key: &str) -> bool {
    if let Some(below) = key.strip_prefix(".params.forks.") {
        let fork = below.trim_suffix(".block");
        return is_listed(FORKS, fork) || is_listed(EDGE_FORKS, fork);
    }
    let Some(name) = key.strip_prefix(".config.") else {
        return key == ".params.forks";
    };

    name.starts_with("blobschedule")
        || FORK_ENDINGS
            .iter()
            .filter_map(|ending| name.strip_suffix(ending))
            .any(|fork| is_listed(FORKS, fork))
}

/// Returns why a setting has no counterpart; [`FieldDeviationReason::Unknown`] if that is not known.
pub(super) fn reason_for(field: &ForeignSetting) -> FieldDeviationReason {
    let key = field.normalized_path.as_str();
    let name = key.rsplit('.').next().unwrap_or(key);
    let has_part = |parts: &[&str]| parts.iter().any(|part| key.contains(part));

    if has_part(&PRIVACY) {
        FieldDeviationReason::Privacy
    } else if is_fork(key) {
        FieldDeviationReason::Forks
    } else if has_part(&PRECOMPILES) {
        FieldDeviationReason::Precompile
    } else if is_listed(FEES, name) || field.is_in(".params.burncontract") {
        FieldDeviationReason::FeeMarket
    } else if NODE_SECTIONS.iter().any(|section| field.is_in(section))
        || (has_part(&ENGINE_SECTIONS) && is_listed(CONSENSUS, name))
    {
        FieldDeviationReason::Consensus
    } else if HEADER.contains(&key) {
        FieldDeviationReason::Header
    } else if key == ".config.evmstacksize" {
        FieldDeviationReason::StackSize
    } else {
        FieldDeviationReason::Unknown
    }
}
