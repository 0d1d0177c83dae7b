//! Reads the argument of `--owner`: either the owner itself, or a member's file that names it.

use std::path::Path;

use anyhow::{Context, anyhow, bail};
use axolotl_common::owners::FoundingOwner;
use axolotl_service::user_file;

/// Limit on a member's file. The largest valid one, with every seat, has under 10 KiB.
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The playbooks write this flag before the owner, so that the file's content can also be pasted
/// into a command line.
const FLAG: &str = "--owner";

/// Reads `NAME,KEY,VALIDATOR`, or the file with that name.
///
/// # Errors
/// When the argument is neither, with a message for the command line.
pub fn read_founder(argument: &str) -> anyhow::Result<FoundingOwner> {
    let path = Path::new(argument);
    let founder = if argument.contains(',') && !path.exists() {
        argument.parse().map_err(anyhow::Error::from)
    } else {
        read_file(path)
    };

    // clap shows only the outermost error, so put the whole chain of causes into its text.
    founder.map_err(|error| anyhow!("{error:#}"))
}

fn read_file(path: &Path) -> anyhow::Result<FoundingOwner> {
    let text = user_file::read_up_to(path, MAX_FILE_BYTES)
        .context("expected NAME,KEY,VALIDATOR, or a member's owner.txt")?;
    parse_file(&text)
}

fn parse_file(text: &str) -> anyhow::Result<FoundingOwner> {
    let lines = text.lines().map(str::trim);
    let content: String = lines.filter(|line| !line.starts_with('#')).collect();

    // Mail programs wrap the long line, and no part of an owner contains a space.
    let content: String = content.split_whitespace().collect();
    let content = content.trim_prefix(FLAG).trim_start_matches('=');

    if content.is_empty() {
        bail!("the file names no owner; ask that member for its owner.txt again");
    }
    if content.split(',').skip(1).any(|key| key.contains(FLAG)) {
        bail!("the file names several owners; pass each member's file with a {FLAG} of its own");
    }
    content
        .parse()
        .context("the file is not a member's owner.txt")
}

#[cfg(test)]
mod tests {
    use axolotl_common::KeyPair;

    use super::*;

    fn owner() -> String {
        let key = |seed| KeyPair::from_seed(&[seed; 32]).public();
        format!("org2,{},{}", key(1), key(2))
    }

    fn read(bytes: &[u8]) -> anyhow::Result<FoundingOwner> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("org 2, final.txt");
        std::fs::write(&path, bytes).unwrap();
        read_founder(path.to_str().unwrap())
    }

    #[test]
    fn an_owner_file_parses_like_the_argument_despite_bom_utf16_comments_or_line_breaks() {
        let owner = owner();
        let (start, end) = owner.split_at(70);
        let utf16 = format!("\u{feff}--owner {owner}\r\n");
        let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();

        for bytes in [
            format!("--owner {owner}\n").into_bytes(),
            format!("--owner {owner}").into_bytes(),
            format!("\u{feff}--owner {owner}\r\n\r\n").into_bytes(),
            format!("# from org2\n  {owner}  \n").into_bytes(),
            format!("--owner\u{a0}{start}\n{end}\n").into_bytes(),
            format!("--owner={owner}\n").into_bytes(),
            utf16,
        ] {
            assert_eq!(
                read(&bytes).unwrap(),
                read_founder(&owner).unwrap(),
                "{bytes:?}"
            );
        }
        assert_eq!(read_founder(&owner).unwrap().name.to_string(), "org2");
    }

    #[test]
    fn a_file_without_exactly_one_owner_is_refused_with_the_cause() {
        let owner = owner();
        for (text, cause) in [
            (String::new(), "names no owner"),
            ("--owner \n".to_owned(), "names no owner"),
            (
                format!("--owner {owner}\n--owner {owner}\n"),
                "several owners",
            ),
            (
                format!("--owner {}\n", &owner[..100]),
                "not a member's owner.txt",
            ),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
        assert!(
            read_founder("absent.txt")
                .unwrap_err()
                .to_string()
                .contains("owner.txt")
        );
    }
}
