//! Warnings about allow lists of JSON-RPC methods.

use std::path::Path;

use axolotl_jsonrpc::methods::routing;
use axolotl_service::rpc_access::{AllowedMethods, unknown_methods};
use axolotl_settings::{Finding, Problem, Source, Values};

/// Returns a warning for each entry that matches no method, in the allow lists and token files of some roles.
pub(crate) fn unknown(roles: &[&Values]) -> Vec<Finding> {
    let exists = |method: &str| routing(method).is_some();
    let mut findings = Vec::new();
    for (name, value) in roles.iter().copied().flatten() {
        let entries = match name.as_str() {
            // The setting that it follows from has the warning.
            _ if matches!(value.source, Source::Implied(_)) => continue,
            "RPC_TOKEN_FILE" | "GATEWAY_TOKEN_FILE" => {
                unknown_methods(Path::new(&value.text), exists)
            }
            "RPC_METHODS" | "GATEWAY_METHODS" => value
                .text
                .parse::<AllowedMethods>()
                .unwrap_or_default()
                .unknown(exists),
            _ => continue,
        };
        for entry in entries {
            let finding = Finding {
                name: name.clone(),
                source: value.source.clone(),
                problem: Problem::Entry {
                    why: entry.to_string(),
                },
                is_fatal: false,
            };
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    findings
}
