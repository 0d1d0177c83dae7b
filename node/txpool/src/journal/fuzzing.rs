//! The decoder of the journal, for the list of all decoders in `tests/decoders`; nothing else uses
//! it.

use alloy_primitives::Bytes;

use super::format::{JournalEntry, Salt, encode, header, parse};

/// The salt of journals that are written here.
const SALT: Salt = Salt(*b"fuzzing!");

/// Parses a journal, and encodes its readable entries as a new one. Returns `None` if the bytes are
/// not a journal.
pub fn journal(bytes: &[u8]) -> Option<Vec<u8>> {
    let parsed = parse(&Bytes::copy_from_slice(bytes));
    (!parsed.is_unreadable).then(|| write(&parsed.entries))
}

/// Returns a sample journal that holds these transactions.
pub fn encode_journal(transactions: &[Bytes]) -> Vec<u8> {
    let entries: Vec<JournalEntry> = transactions
        .iter()
        .cloned()
        .map(JournalEntry::Transaction)
        .collect();
    write(&entries)
}

fn write(entries: &[JournalEntry]) -> Vec<u8> {
    let mut bytes = header(SALT).to_vec();
    for entry in entries {
        encode(SALT, entry, &mut bytes);
    }
    bytes
}
