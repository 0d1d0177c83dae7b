//! Warnings about single entries of a list or a file that have no effect, while the others do.

use std::path::Path;

use axolotl_jsonrpc::methods::routing;
use axolotl_service::{
    http_url,
    pem::skipped_certificates,
    rpc_access::{AllowedMethods, unknown_methods},
    user_file::value::list,
};
use axolotl_settings::{Finding, Problem, Source, Values};

/// Returns a warning for each such entry in the settings of some roles.
pub(crate) fn ineffective(roles: &[&Values]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, value) in roles.iter().copied().flatten() {
        // The setting that it follows from has the warning.
        if matches!(value.source, Source::Implied(_)) {
            continue;
        }

        for why in of_setting(name, &value.text) {
            let finding = Finding {
                name: name.clone(),
                source: value.source.clone(),
                problem: Problem::Entry { why },
                is_fatal: false,
            };
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    findings
}

fn of_setting(name: &str, text: &str) -> Vec<String> {
    let exists = |method: &str| routing(method).is_some();
    let has_certificates = name.ends_with("CA_FILE") || name.ends_with("CERT_FILE");

    match name {
        "RPC_TOKEN_FILE" | "GATEWAY_TOKEN_FILE" => {
            let unknown = unknown_methods(Path::new(text), exists);
            unknown.iter().map(ToString::to_string).collect()
        }
        "RPC_METHODS" | "GATEWAY_METHODS" => {
            let methods: AllowedMethods = text.parse().unwrap_or_default();
            let unknown = methods.unknown(exists);
            unknown.iter().map(ToString::to_string).collect()
        }
        // An entry is named by its place, since it may hold a token.
        "GATEWAY_NODES" => (1_usize..)
            .zip(list(text))
            .filter(|(_, entry)| http_url::parse(entry).is_none())
            .map(|(place, _)| {
                format!("is used without entry {place}; expected one URL there, such as http://10.0.0.1:8545")
            })
            .collect(),
        _ if has_certificates => skipped_certificates(Path::new(text))
            .iter()
            .map(|skipped| format!("cannot be used in full: {skipped}"))
            .collect(),
        _ => Vec::new(),
    }
}
