//! The syntax of `NODE_ENV`: `KEY=VALUE` entries separated by commas. A value may hold commas too.

/// Returns the entries, or `None` if the text does not start with an entry. An example of the
/// latter is Node.js's `NODE_ENV=production`.
pub fn parse(text: &str) -> Option<Vec<(String, String)>> {
    let mut entries: Vec<(String, String)> = Vec::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        // `RUST_LOG=info,axolotl_rpc=debug` is one entry: names of settings are in upper case.
        let is_name = |name: &str| {
            !name.is_empty() && (entries.is_empty() || !name.contains(char::is_lowercase))
        };
        let assignment = part
            .split_once('=')
            .filter(|(name, _)| is_name(name.trim()));

        match assignment {
            Some((name, value)) => entries.push((name.trim().to_owned(), value.to_owned())),
            // The comma before this part belongs to the previous value.
            None => entries.last_mut()?.1.extend([",", part]),
        }
    }
    Some(entries)
}

/// Returns the text from which [`parse`] reads these entries.
pub fn join<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    entries
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_env_entries_round_trip_even_if_their_values_contain_commas() {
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
