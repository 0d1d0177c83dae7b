//! The encoding of the journal, independent of files.
//!
//! ```text
//! file:   magic 8 | salt 8 | crc32c 4 | salt 8 | crc32c 4 | records …
//! record: marker 4 | crc32c 4 | length 4 | kind 1 | body (length counts kind and body)
//! kind 1: a transaction as clients send it
//! kind 2: hash 32 | sender 20 | nonce 8 | standing 1 | milliseconds 8   (an interrupted transaction)
//! ```
//!
//! Numbers are little-endian. A record's checksum covers salt, length, kind and body; the header's
//! covers magic and salt. After damage, the reader searches for the next record's marker. The
//! marker is part of the random salt, so an attacker cannot put bytes into a transaction that read
//! as a record. The header holds the salt twice, so that damage in one place loses at most one
//! record.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes};
use axolotl_ledger::MAX_TRANSACTION_TIME;

use crate::{
    interrupted::{InterruptedTransaction, InterruptionStatus},
    queue::TX_OVERHEAD_BYTES,
};

const MAGIC: [u8; 8] = *b"AXPOOL1\n";
const SALT_BYTES: usize = 8;
const HEADER_BYTES: usize = MAGIC.len() + 2 * (SALT_BYTES + 4);
const RECORD_HEADER_BYTES: usize = 12;
// The pool counts the overhead plus twice the encoded size for a transaction. That must be at least
// twice the size of its record, or the bound on the journal's size would not hold.
const _: () = assert!(TX_OVERHEAD_BYTES >= 2 * (RECORD_HEADER_BYTES + 1));
/// A longer record is damage: the largest transaction has 480 KiB.
const RECORD_MAX_BYTES: usize = 1 << 20;

const KIND_TRANSACTION: u8 = 1;
const KIND_INTERRUPTED: u8 = 2;
const INTERRUPTED_BYTES: usize = 32 + 20 + 8 + 1 + 8;
/// Bytes of the record of an interrupted transaction.
pub(super) const INTERRUPTED_RECORD_BYTES: usize = RECORD_HEADER_BYTES + 1 + INTERRUPTED_BYTES;

const STANDING_HEAVY: u8 = 0;
const STANDING_EXECUTION_TIME: u8 = 1;
const STANDING_BLOCK_NOT_DECIDED: u8 = 2;

/// A record of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JournalEntry {
    /// A transaction, as clients send it.
    Transaction(Bytes),
    /// An interrupted transaction.
    Interrupted(InterruptedTransaction),
}

impl JournalEntry {
    /// Returns the size of the entry's record.
    pub(super) fn record_bytes(&self) -> usize {
        let body = match self {
            Self::Transaction(raw) => raw.len(),
            Self::Interrupted(_) => INTERRUPTED_BYTES,
        };
        RECORD_HEADER_BYTES + 1 + body
    }
}

/// A random value that is chosen for each file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Salt(pub(super) [u8; SALT_BYTES]);

impl Salt {
    fn marker(self) -> [u8; 4] {
        let [a, b, c, d, ..] = self.0;
        [a, b, c, d]
    }

    fn checksum(self, length: [u8; 4], payload: &[u8]) -> u32 {
        let crc = crc32c::crc32c(&self.0);
        crc32c::crc32c_append(crc32c::crc32c_append(crc, &length), payload)
    }
}

/// Returns the header of a file.
pub(super) fn header(salt: Salt) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let copy = salt_with_checksum(salt);
    header[..MAGIC.len()].copy_from_slice(&MAGIC);
    header[MAGIC.len()..MAGIC.len() + copy.len()].copy_from_slice(&copy);
    header[MAGIC.len() + copy.len()..].copy_from_slice(&copy);
    header
}

fn salt_with_checksum(salt: Salt) -> [u8; SALT_BYTES + 4] {
    let mut copy = [0; SALT_BYTES + 4];
    let crc = crc32c::crc32c_append(crc32c::crc32c(&MAGIC), &salt.0);
    copy[..SALT_BYTES].copy_from_slice(&salt.0);
    copy[SALT_BYTES..].copy_from_slice(&crc.to_le_bytes());
    copy
}

/// Returns the salt of a file, from the first copy that is intact.
fn read_salt(bytes: &[u8]) -> Option<Salt> {
    let copies = bytes.get(MAGIC.len()..)?.chunks(SALT_BYTES + 4).take(2);
    copies
        .filter_map(|copy| copy.first_chunk().map(|salt| (Salt(*salt), copy)))
        .find(|(salt, copy)| salt_with_checksum(*salt) == **copy)
        .map(|(salt, _)| salt)
}

/// Appends an entry's record to `out`.
pub(super) fn encode(salt: Salt, entry: &JournalEntry, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&salt.marker());
    // Leave space for the checksum and the length, which are filled in below.
    out.extend_from_slice(&[0; 8]);

    match entry {
        JournalEntry::Transaction(raw) => {
            out.push(KIND_TRANSACTION);
            out.extend_from_slice(raw);
        }
        JournalEntry::Interrupted(interruption) => {
            out.push(KIND_INTERRUPTED);
            out.extend_from_slice(interruption.hash.as_slice());
            out.extend_from_slice(interruption.sender.as_slice());
            out.extend_from_slice(&interruption.nonce.to_le_bytes());
            let (standing, limit) = match interruption.status {
                InterruptionStatus::Heavy => (STANDING_HEAVY, Duration::ZERO),
                InterruptionStatus::SetAside => (STANDING_EXECUTION_TIME, MAX_TRANSACTION_TIME),
            };
            let limit = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
            out.push(standing);
            out.extend_from_slice(&limit.to_le_bytes());
        }
    }

    let payload_start = start + RECORD_HEADER_BYTES;
    let length = ((out.len() - payload_start) as u32).to_le_bytes();
    let crc = salt.checksum(length, &out[payload_start..]).to_le_bytes();
    out[start + 4..start + 8].copy_from_slice(&crc);
    out[start + 8..payload_start].copy_from_slice(&length);
}

/// The decoded contents of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ParsedJournal {
    /// The intact records, in order.
    pub(super) entries: Vec<JournalEntry>,
    /// The number of damaged regions between intact records, and of records of an unknown kind.
    pub(super) damaged_record_count: usize,
    /// The bytes after the last intact record, left by a write during which the process ended.
    pub(super) torn_tail_bytes: usize,
    /// Whether the file is not a journal, or has no readable header.
    pub(super) is_unreadable: bool,
}

/// Reads all intact records.
pub(super) fn parse(bytes: &Bytes) -> ParsedJournal {
    let mut parsed = ParsedJournal::default();
    if bytes.is_empty() {
        return parsed;
    }
    let Some(salt) = read_salt(bytes) else {
        parsed.is_unreadable = true;
        return parsed;
    };

    let mut offset = HEADER_BYTES;
    while offset < bytes.len() {
        if let Some(end) = record_end(bytes, offset, salt) {
            match read_payload(bytes, offset + RECORD_HEADER_BYTES, end) {
                Some(entry) => parsed.entries.push(entry),
                None => parsed.damaged_record_count += 1,
            }
            offset = end;
        } else if let Some(next) = find_record(bytes, offset + 1, salt) {
            // An intact record follows, so this is damage and not a torn last write.
            parsed.damaged_record_count += 1;
            offset = next;
        } else {
            parsed.torn_tail_bytes = bytes.len() - offset;
            break;
        }
    }
    parsed
}

/// Returns the end of the record at `offset`, if the record is intact.
fn record_end(bytes: &[u8], offset: usize, salt: Salt) -> Option<usize> {
    let header = bytes.get(offset..)?.first_chunk::<RECORD_HEADER_BYTES>()?;
    let [m0, m1, m2, m3, c0, c1, c2, c3, l0, l1, l2, l3] = *header;
    if [m0, m1, m2, m3] != salt.marker() {
        return None;
    }

    let length = [l0, l1, l2, l3];
    let payload_bytes = u32::from_le_bytes(length) as usize;
    if payload_bytes == 0 || payload_bytes > RECORD_MAX_BYTES {
        return None;
    }

    let start = offset + RECORD_HEADER_BYTES;
    let end = start + payload_bytes;
    let payload = bytes.get(start..end)?;
    let is_intact = salt.checksum(length, payload) == u32::from_le_bytes([c0, c1, c2, c3]);
    is_intact.then_some(end)
}

/// Returns the offset of the first intact record at or after `from`.
fn find_record(bytes: &[u8], from: usize, salt: Salt) -> Option<usize> {
    let marker = salt.marker();
    bytes
        .get(from..)?
        .windows(marker.len())
        .enumerate()
        .filter(|(_, window)| *window == marker)
        .map(|(distance, _)| from + distance)
        .find(|offset| record_end(bytes, *offset, salt).is_some())
}

fn read_payload(bytes: &Bytes, start: usize, end: usize) -> Option<JournalEntry> {
    let (kind, body) = bytes.get(start..end)?.split_first()?;
    match *kind {
        KIND_TRANSACTION => Some(JournalEntry::Transaction(bytes.slice(start + 1..end))),
        KIND_INTERRUPTED => read_interrupted(body).map(JournalEntry::Interrupted),
        _ => None,
    }
}

pub(super) fn read_interrupted(body: &[u8]) -> Option<InterruptedTransaction> {
    let body: &[u8; INTERRUPTED_BYTES] = body.try_into().ok()?;
    let (hash, rest) = body.split_first_chunk::<32>()?;
    let (sender, rest) = rest.split_first_chunk::<20>()?;
    let (nonce, rest) = rest.split_first_chunk::<8>()?;
    let (standing, limit) = rest.split_first()?;
    let limit = Duration::from_millis(u64::from_le_bytes(limit.try_into().ok()?));

    Some(InterruptedTransaction {
        hash: B256::from(*hash),
        sender: Address::from(*sender),
        nonce: u64::from_le_bytes(*nonce),
        status: match *standing {
            STANDING_EXECUTION_TIME if limit >= MAX_TRANSACTION_TIME => {
                InterruptionStatus::SetAside
            }
            // Releases up to 0.4 set transactions aside at lower limits, so give those transactions
            // another attempt.
            STANDING_HEAVY | STANDING_EXECUTION_TIME | STANDING_BLOCK_NOT_DECIDED => {
                InterruptionStatus::Heavy
            }
            _ => return None,
        },
    })
}
