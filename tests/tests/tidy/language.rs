//! Comments, printed texts and documents use the terms of the field; docs/glossary.md explains them.

use crate::{
    reasons::is_product,
    report,
    source::{lines_of_product, sources, texts},
};

/// Words and phrases that stand for a term: notified, reported, a node that, timeout, grace period, again, started,
/// state, healthy.
const UNWANTED: [&str; 8] = [
    "told",
    "whoever",
    "patience",
    "anew",
    "begun",
    "fares",
    "is well",
    "it is said",
];

/// The length of the comment or string that a Rust source begins with, if it does.
fn prose_length(source: &str) -> Option<usize> {
    if source.starts_with("//") {
        return Some(source.find('\n').unwrap_or(source.len()));
    }
    if let Some(text) = source.strip_prefix('"') {
        let mut escaped = false;
        let end = text.find(|c: char| {
            let ends = c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            ends
        });
        return Some(end.map_or(source.len(), |at| at + 2));
    }
    // r"…" or r#"…"#
    let hashed = source.strip_prefix('r')?;
    let text = hashed.trim_start_matches('#');
    let hashes = hashed.len() - text.len();
    let text = text.strip_prefix('"')?;
    let end = format!("\"{}", "#".repeat(hashes));
    let length = text.find(&end).map_or(text.len(), |at| at + end.len());
    Some(source.len() - text.len() + length)
}

/// A Rust source with blanks in place of its code: comments and strings stay on their lines.
fn prose(source: &str) -> String {
    let mut prose = String::with_capacity(source.len());
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        if let Some(length) = prose_length(rest) {
            prose.push_str(&rest[..length]);
            rest = &rest[length..];
            continue;
        }
        // A quotation mark as a character opens no string.
        let quotes = ["'\"'", "'\\\"'"];
        let quote = quotes.iter().find(|quote| rest.starts_with(**quote));
        prose.push(if first == '\n' { '\n' } else { ' ' });
        rest = &rest[quote.map_or(first.len_utf8(), |quote| quote.len())..];
    }
    prose
}

/// Whether a character belongs to a word; marks of names in code do, so that such a name is another word.
fn in_word(c: char) -> bool {
    c.is_alphanumeric() || ['_', '-', '`', '{'].contains(&c)
}

/// The unwanted words and phrases of a text, with their lines. Names of code do not count: `name`, {name}.
fn unwanted(text: &str) -> Vec<(usize, &'static str)> {
    let text = text.replace("\\n", "  ").to_lowercase();
    let words: Vec<(usize, &str)> = (1..)
        .zip(text.lines())
        .flat_map(|(line, content)| {
            let words = content.split(|c: char| !in_word(c));
            words.map(move |word| (line, word))
        })
        .filter(|(_, word)| !word.is_empty())
        .collect();
    let mut found = Vec::new();
    for phrase in UNWANTED {
        let parts: Vec<&str> = phrase.split(' ').collect();
        for place in words.windows(parts.len()) {
            if place
                .iter()
                .map(|(_, word)| *word)
                .eq(parts.iter().copied())
            {
                found.push((place[0].0, phrase));
            }
        }
    }
    found
}

#[test]
fn texts_use_the_terms_of_the_field() {
    let mut faults = Vec::new();
    for source in sources().iter().filter(|source| is_product(source)) {
        let lines = lines_of_product(source);
        let found = unwanted(&prose(&source.text)).into_iter();
        let found = found.filter(|(line, _)| *line <= lines);
        faults.extend(found.map(|(line, phrase)| format!("{}:{line}: {phrase}", source.path)));
    }
    for (path, text) in texts() {
        let is_document = path.ends_with(".md") || path.starts_with("docs/");
        if is_document || path.starts_with("scripts/") {
            let found = unwanted(&text).into_iter();
            faults.extend(found.map(|(line, phrase)| format!("{path}:{line}: {phrase}")));
        }
    }
    report(
        "a text without the field's term (docs/glossary.md)",
        &faults,
    );
}

#[test]
fn unwanted_words_are_found_in_prose_only() {
    let source = "let told = '\"'; // Told\nlet x = \"a \\\" {told} whoever\\nanew\"; let begun = 1;\n\
                  f(r#\"\"fares\" \"#, patience); /// it is\n/// said: `told`, is well-formed\n";
    let found = unwanted(&prose(source));
    let expected = [
        (1, "told"),
        (2, "whoever"),
        (2, "anew"),
        (3, "fares"),
        (3, "it is said"),
    ];
    assert_eq!(found, expected);
}
