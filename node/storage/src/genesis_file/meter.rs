//! Limits how much a streaming JSON parser holds in memory, and tracks its line number.

use std::{
    cell::Cell,
    io::{self, BufReader, Read},
    rc::Rc,
};

use serde::de::{Error, MapAccess};
use serde_json::{Map, Value};

use super::MAX_ENTRY_BYTES;

/// How many bytes are read from the file at once.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// Counts the bytes and lines that the parser reads. The size limit applies to each *entry*: a part
/// of the document that is held in memory whole, such as a slot.
#[derive(Debug)]
pub struct EntrySizeMeter {
    /// How many more bytes the current entry may have.
    remaining_entry_bytes: Cell<u64>,
    is_limit_exceeded: Cell<bool>,
    line_number: Cell<usize>,
}

impl EntrySizeMeter {
    /// Returns a meter, and a reader of `file` for the parser. Reading fails if an entry is too
    /// long.
    pub fn wrap<R: Read>(file: R) -> (Rc<Self>, MeteredReader<R>) {
        let meter = Rc::new(Self {
            remaining_entry_bytes: Cell::new(MAX_ENTRY_BYTES),
            is_limit_exceeded: Cell::new(false),
            line_number: Cell::new(1),
        });
        let metered = MeteredReader {
            inner: BufReader::with_capacity(READ_BUFFER_BYTES, file),
            meter: Rc::clone(&meter),
        };
        (meter, metered)
    }

    /// Begins an entry of up to [`MAX_ENTRY_BYTES`].
    pub fn next_entry(&self) {
        self.remaining_entry_bytes.set(MAX_ENTRY_BYTES);
    }

    /// Runs `read` without counting its bytes towards the current entry. No limit applies to `read`
    /// until it begins entries of its own.
    pub fn without_counting<T>(&self, read: impl FnOnce() -> T) -> T {
        let saved_bytes = self.remaining_entry_bytes.replace(u64::MAX);
        let outcome = read();
        self.remaining_entry_bytes.set(saved_bytes);
        outcome
    }

    /// Returns whether an entry was too long.
    pub fn is_exceeded(&self) -> bool {
        self.is_limit_exceeded.get()
    }

    /// Returns the line that is being read.
    pub fn line(&self) -> usize {
        self.line_number.get()
    }
}

/// The parser's input, which reports every read to a [`EntrySizeMeter`].
#[derive(Debug)]
pub struct MeteredReader<R> {
    inner: BufReader<R>,
    meter: Rc<EntrySizeMeter>,
}

impl<R: Read> Read for MeteredReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes_read = self.inner.read(buffer)?;

        let meter = &self.meter;
        let allowed_bytes = meter.remaining_entry_bytes.get();
        let Some(remaining_bytes) = allowed_bytes.checked_sub(bytes_read as u64) else {
            meter.is_limit_exceeded.set(true);
            return Err(io::ErrorKind::InvalidData.into());
        };
        meter.remaining_entry_bytes.set(remaining_bytes);

        let newlines = buffer[..bytes_read]
            .iter()
            .filter(|byte| **byte == b'\n')
            .count();
        meter.line_number.set(meter.line_number.get() + newlines);
        Ok(bytes_read)
    }
}

/// Returns the message of a parser's error without line and column.
pub fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    match text.trim_suffix(&position) {
        // serde_json refuses this key before our own check, and does not name it.
        "unsupported nesting of RawValue" => {
            "keys that begin with $serde_json::private:: are reserved"
        }
        text => text,
    }
    .to_owned()
}

/// Reads the next field name of an object.
///
/// # Errors
/// When `known`, the fields read so far, already has that name.
pub fn next_name<'de, A: MapAccess<'de>>(
    map: &mut A,
    known: &Map<String, Value>,
) -> Result<Option<String>, A::Error> {
    let name: Option<String> = map.next_key()?;
    match name {
        Some(name) if known.contains_key(&name) => {
            let why = format_args!("the field `{}` appears twice", name.escape_debug());
            Err(A::Error::custom(why))
        }
        name => Ok(name),
    }
}
