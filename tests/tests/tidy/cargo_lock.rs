//! What Cargo has resolved: where each crate comes from, and what each package is built with.

use std::{collections::BTreeSet, fs};

use axolotl_tests::binaries::repository;

use crate::{
    report,
    source::{files, relative},
};

/// An entry of Cargo.lock.
struct LockedPackage {
    name: String,
    /// `None` for a package of this repository.
    source: Option<String>,
    /// For a package of the workspace, those of its tests too.
    dependencies: Vec<String>,
}

fn locked_packages() -> Vec<LockedPackage> {
    let lock = fs::read_to_string(repository().join("Cargo.lock")).unwrap();
    let entries = lock.split("[[package]]").skip(1);
    entries
        .map(|entry| LockedPackage {
            name: value_of("name", entry).unwrap(),
            source: value_of("source", entry),
            dependencies: entry.lines().filter_map(dependency_name).collect(),
        })
        .collect()
}

/// Returns the first string that a TOML text assigns to `key`.
fn value_of(key: &str, text: &str) -> Option<String> {
    let prefix = format!("{key} = ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix))?;
    Some(value.trim_matches('"').to_owned())
}

/// Returns the name in a line such as ` "syn 2.0.1",`.
fn dependency_name(line: &str) -> Option<String> {
    let (name, _) = line.strip_prefix(" \"")?.split_once([' ', '"'])?;
    Some(name.to_owned())
}

/// Returns the names of the packages in or below a top-level directory.
fn packages_in(directory: &str) -> BTreeSet<String> {
    let prefix = format!("{directory}/");
    files()
        .into_iter()
        .filter(|path| path.ends_with("Cargo.toml") && relative(path).starts_with(&prefix))
        .map(|manifest| value_of("name", &fs::read_to_string(manifest).unwrap()).unwrap())
        .collect()
}

/// Returns `roots` and all that they depend on, directly or not.
fn with_dependencies(roots: BTreeSet<String>, locked: &[LockedPackage]) -> BTreeSet<String> {
    let mut pending: Vec<String> = roots.into_iter().collect();
    let mut reached = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if reached.contains(&name) {
            continue;
        }
        for package in locked.iter().filter(|package| package.name == name) {
            pending.extend(package.dependencies.iter().cloned());
        }
        reached.insert(name);
    }
    reached
}

#[test]
fn every_crate_comes_from_the_public_registry() {
    let known = "registry+https://github.com/rust-lang/crates.io-index";
    let faults: Vec<String> = locked_packages()
        .into_iter()
        .filter_map(|package| package.source)
        .filter(|source| source != known)
        .collect();
    report("a crate from elsewhere", &faults);
}

/// Cargo only warns about a patch that no longer applies.
#[test]
fn the_only_futures_timer_is_ours() {
    let sources: Vec<Option<String>> = locked_packages()
        .into_iter()
        .filter(|package| package.name == "futures-timer")
        .map(|package| package.source)
        .collect();
    assert_eq!(
        sources,
        [None],
        "raise the version in node/network/timer/Cargo.toml"
    );
}

#[test]
fn no_package_of_node_or_gateway_depends_on_the_registry() {
    let locked = locked_packages();
    let of_registry = packages_in("registry");
    let registry_packages_used_by = |directory| {
        let used = with_dependencies(packages_in(directory), &locked);
        &used & &of_registry
    };

    assert_eq!(registry_packages_used_by("node"), BTreeSet::new());
    assert_eq!(registry_packages_used_by("gateway"), BTreeSet::new());

    // The program reaches this package only through others, so the search is not blind to indirect dependencies.
    assert!(registry_packages_used_by("axolotl").contains("axolotl-registry-runtime"));
}
