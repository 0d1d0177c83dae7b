//! The syntax of `NODE_ENV`: `KEY=VALUE` entries with commas between them. A value may hold commas too.

/// Returns the entries; `None` if the text does not start with one, as Node.js's `NODE_ENV=production` does not.
pub fn parse(text: &str) -> Option<Vec<(String, String)>> {
    let mut entries: Vec<(String, String)> = Vec::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        // `RUST_LOG=info,axolotl_rpc=debug` is one entry: names of settings are in upper case.
        let is_name = |name: &str| {
            !name.is_empty() && (entries.is_empty() || !name.contains(char::is_lowercase))
        };
        match part
            .split_once('=')
            .filter(|(name, _)| is_name(name.trim()))
        {
            Some((name, value)) => entries.push((name.trim().to_owned(), value.to_owned())),
            None => entries.last_mut()?.1.extend([",", part]),
        }
    }
    Some(entries)
}

/// Returns the text from which [`parse`] reads these entries.
pub fn join<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let entries = entries
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"));
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_be_a_list() {
        let entries = [
            ("RPC_METHODS", "eth_,axolotl_status"),
            ("RUST_LOG", "info,axolotl_rpc=debug"),
            ("SYNC", "full"),
        ];
        let owned = entries.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parse(&join(entries)), Some(owned.into()));
        assert_eq!(parse(""), Some(Vec::new()));
        assert_eq!(parse("development"), None);
    }
}
