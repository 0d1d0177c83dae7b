//! The boundary between the kernel of the registry's core and its features.

use super::{
    report,
    source::{Source, identifier, sources},
};

const ROOT: &str = "registry/core/src/";
/// A module imports only from those before it. Features take the whole cluster, and the cluster holds their state.
const LAYERS: [&[&str]; 18] = [
    &["types"],
    &[
        "kernel::settings",
        "kernel::feature_requests",
        "kernel::endorsements",
    ],
    &["kernel::nodes"],
    &["kernel::recovery"],
    &["kernel::membership"],
    &["kernel::fleet"],
    &[
        "kernel::failover",
        "kernel::progress",
        "kernel::refused_validators",
        "kernel::frontier_sources",
    ],
    &["kernel::state"],
    &["kernel::frontier"],
    &["kernel::planner"],
    &["kernel::observe"],
    &["kernel::discovery"],
    &["kernel::signatures"],
    &["kernel::handlers"],
    &["features", "cluster"],
    &["planning"],
    &["views", "operator"],
    &["inputs"],
];
/// The ways to a signed record. A feature calls `planner::propose`, which checks both quorums.
const SIGNING: [&str; 6] = [
    "CoreSettings",
    "AuthoritySigner",
    "PlanAction::Propose",
    "StoreWrite::Record",
    "StoreWrite::RecoveryRecord",
    "StoreWrite::LearnedRecord",
];

/// Returns the crate's product code, each file with its module's path.
fn modules() -> Vec<(String, Source)> {
    let product = sources().into_iter().filter(|source| !source.for_tests);
    product
        .filter_map(|source| {
            let module = source
                .path
                .strip_prefix(ROOT)?
                .trim_end_matches(".rs")
                .trim_end_matches("/mod")
                .replace('/', "::");
            Some((module, source))
        })
        .collect()
}

/// Expands the paths at the start of a text, such as `a::{b, c::D}`. Returns the rest of the text.
fn expand<'a>(prefix: &str, text: &'a str, paths: &mut Vec<String>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = expand(prefix, rest, paths)
                .trim_start_matches(|c| c != ',' && c != '}')
                .trim_start_matches([',', ' ']);
            if let Some(after) = rest.strip_prefix('}') {
                return after;
            }
        }
    }
    let name = identifier(text);
    let rest = &text[name.len()..];
    match rest.strip_prefix("::") {
        Some(rest) => expand(&format!("{prefix}{name}::"), rest, paths),
        None => {
            paths.push(format!("{prefix}{name}"));
            rest
        }
    }
}

/// Returns what a module names in its crate.
fn imports(module: &str, source: &Source) -> Vec<String> {
    let (text, mut paths) = (source.code.join(" "), Vec::new());
    let parent = module
        .rsplit_once("::")
        .map_or(String::new(), |(parent, _)| format!("{parent}::"));
    for (root, prefix) in [("crate::", ""), ("super::", &parent)] {
        for (at, _) in text.match_indices(root) {
            expand(prefix, &text[at + root.len()..], &mut paths);
        }
    }
    paths
}

fn level(path: &str) -> Option<usize> {
    // The crate's root re-exports these from features.
    let path = if path.ends_with("Warning") && !path.contains("::") {
        "features"
    } else {
        path
    };
    LAYERS.iter().position(|layer| {
        layer
            .iter()
            .any(|module| format!("{path}::").starts_with(&format!("{module}::")))
    })
}

#[test]
fn the_kernel_imports_no_feature_and_layers_import_downwards() {
    let mut faults = Vec::new();
    for (module, source) in modules().iter().filter(|(module, _)| module != "lib") {
        for path in imports(module, source) {
            let lists_feature = module.starts_with("types")
                && path.starts_with("features::")
                && path.contains("::types::");
            if level(&path) > level(module) && !lists_feature {
                faults.push(format!("{}: uses {path}", source.path));
            }
        }
    }
    report("an import from a higher layer", &faults);
}

/// A rename would otherwise switch the next rule off without a failure.
#[test]
fn every_signing_name_that_feature_modules_may_not_use_still_occurs_in_the_registry_kernel() {
    let kernel: Vec<String> = modules()
        .into_iter()
        .filter(|(module, _)| module.starts_with("kernel"))
        .flat_map(|(_, source)| source.code)
        .collect();

    let unused: Vec<String> = SIGNING
        .into_iter()
        .filter(|name| !kernel.iter().any(|code| code.contains(name)))
        .map(str::to_owned)
        .collect();
    report("a name in SIGNING that the kernel does not use", &unused);
}

#[test]
fn registry_feature_modules_never_refer_to_the_code_that_signs_epoch_records() {
    let mut faults = Vec::new();
    for (_, source) in modules()
        .iter()
        .filter(|(module, _)| module.starts_with("features") || module == "planning")
    {
        let text = source.code.join(" ");
        let is_named = |name: &&str| {
            text.match_indices(name)
                .any(|(at, _)| !text[..at].ends_with(char::is_alphanumeric))
        };
        faults.extend(
            SIGNING
                .into_iter()
                .filter(is_named)
                .map(|name| format!("{}: names {name}", source.path)),
        );
    }
    report("a way to a signature outside the kernel", &faults);
}
