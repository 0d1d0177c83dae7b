//! Links in documents, and the pages that programs, scripts and alerts name, lead to a file and a heading.

use std::{collections::BTreeSet, fs, path::Path};

use axolotl_tests::binaries::repository;

use super::{report, source::texts};

/// A page of redb's repository, which comments cite.
const FOREIGN: &str = "docs/design.md";

/// Returns the numbered lines of a document that are outside its fenced blocks.
fn prose(document: &str) -> Vec<(usize, &str)> {
    let mut fenced = false;
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(document.lines()) {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        } else if !fenced {
            lines.push((number, line));
        }
    }
    lines
}

/// Returns the anchor that GitHub derives from a heading.
fn slug(heading: &str) -> String {
    let mut slug = heading.trim().to_lowercase().replace(' ', "-");
    slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    slug
}

/// Returns the anchors of a document. Repeated headings are numbered.
fn anchors(document: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(document) {
        if line.starts_with('#') {
            let first = slug(line.trim_start_matches('#'));
            let mut anchor = first.clone();
            let mut repeats = 0;
            while !anchors.insert(anchor) {
                repeats += 1;
                anchor = format!("{first}-{repeats}");
            }
        }
    }
    anchors
}

/// Returns the targets of the relative links and images in a line of Markdown.
fn links(line: &str) -> Vec<&str> {
    line.split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
        .collect()
}

/// Returns the pages that a line of source names. A quoted heading after the page counts as its anchor.
fn mentions(line: &str) -> Vec<String> {
    let line = line.replace("\\\"", "\"");
    let mut found = Vec::new();
    for (start, _) in line.match_indices("docs/") {
        let rest = &line[start..];
        let end = rest.find(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c));
        let (target, after) = rest.split_at(end.unwrap_or(rest.len()));
        let target = target.trim_end_matches('.');
        if target.contains(".md") && target != FOREIGN {
            let quoted = after.strip_prefix(", \"");
            found.push(match quoted.and_then(|text| text.split_once('"')) {
                Some((heading, _)) => format!("{target}#{}", slug(heading)),
                None => target.to_owned(),
            });
        }
    }
    found
}

/// Returns whether `target` exists, seen from the document `from`.
fn resolves(from: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() {
        from.to_owned()
    } else {
        from.with_file_name(file)
    };
    if anchor.is_empty() {
        return path.exists();
    }
    fs::read_to_string(path).is_ok_and(|text| anchors(&text).contains(anchor))
}

#[test]
fn links_lead_to_files_and_headings() {
    let top = repository().join("README.md");
    let mut faults = Vec::new();
    for (path, text) in texts() {
        let file = repository().join(&path);
        if file.extension().is_some_and(|extension| extension == "md") {
            for (number, line) in prose(&text) {
                let broken = links(line).into_iter().filter(|to| !resolves(&file, to));
                faults.extend(broken.map(|to| format!("{path}:{number}: {to}")));
            }
        }
        // Documents count too: docs/codes.md has on one line the messages that the sources wrap.
        if !path.contains("tests/") {
            for (number, line) in (1..).zip(text.lines()) {
                let broken = mentions(line).into_iter().filter(|to| !resolves(&top, to));
                faults.extend(broken.map(|to| format!("{path}:{number}: {to}")));
            }
        }
    }
    report("a broken link", &faults);
}

#[test]
fn broken_links_are_found() {
    let found = anchors("# A `b`, c\n```sh\n# comment\n```\n## D\n## D\n");
    assert_eq!(
        found,
        BTreeSet::from(["a-b-c", "d", "d-1"].map(String::from))
    );
    assert_eq!(
        links("[a](a.md#b), ![c](c.png), [d](https://d.example)"),
        ["a.md#b", "c.png"]
    );
    assert_eq!(
        mentions(r#"see docs/a.md, \"B c\" or docs/d.md#e."#),
        ["docs/a.md#b-c", "docs/d.md#e"]
    );
    let readme = repository().join("README.md");
    assert!(resolves(&readme, "#axolotl"));
    assert!(resolves(&readme, "docs/runbooks.md#runbooks"));
    assert!(!resolves(&readme, "docs/runbooks.md#missing"));
    assert!(!resolves(&readme, "docs/missing.md"));
}
