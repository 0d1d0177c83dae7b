//! Bounds what a streaming JSON parser holds in memory, and knows its line.

use std::{
    cell::Cell,
    io::{self, BufReader, Read},
    rc::Rc,
};

use serde::de::{Error, MapAccess};
use serde_json::{Map, Value};

use super::MAX_ENTRY_BYTES;

/// Bytes that are read of the file at once.
const READ_BYTES: usize = 256 << 10;

/// Counts what the parser reads.
#[derive(Debug)]
pub struct Meter {
    /// Bytes that the current entry may still have.
    left: Cell<u64>,
    is_exceeded: Cell<bool>,
    line: Cell<usize>,
}

impl Meter {
    /// Returns a meter and the input of the parser, which fails in an entry that is too long.
    pub fn on<R: Read>(file: R) -> (Rc<Self>, Metered<R>) {
        let meter = Rc::new(Self {
            left: Cell::new(MAX_ENTRY_BYTES),
            is_exceeded: Cell::new(false),
            line: Cell::new(1),
        });
        let metered = Metered {
            inner: BufReader::with_capacity(READ_BYTES, file),
            meter: Rc::clone(&meter),
        };
        (meter, metered)
    }

    /// Begins an entry of up to [`MAX_ENTRY_BYTES`].
    pub fn next_entry(&self) {
        self.left.set(MAX_ENTRY_BYTES);
    }

    /// Runs `read` without counting it for the current entry. It has no limit until it begins entries of its own.
    pub fn apart<T>(&self, read: impl FnOnce() -> T) -> T {
        let left = self.left.replace(u64::MAX);
        let outcome = read();
        self.left.set(left);
        outcome
    }

    /// Returns whether an entry was too long.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    /// Returns the line that is being read.
    pub fn line(&self) -> usize {
        self.line.get()
    }
}

/// Input of the parser.
#[derive(Debug)]
pub struct Metered<R> {
    inner: BufReader<R>,
    meter: Rc<Meter>,
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        let Some(left) = self.meter.left.get().checked_sub(read as u64) else {
            self.meter.is_exceeded.set(true);
            return Err(io::ErrorKind::InvalidData.into());
        };
        self.meter.left.set(left);
        let lines = buffer[..read].iter().filter(|byte| **byte == b'\n').count();
        self.meter.line.set(self.meter.line.get() + lines);
        Ok(read)
    }
}

/// Returns the message of a parser's error without line and column.
pub fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    match text.strip_suffix(&position).unwrap_or(&text) {
        // serde_json refuses this key before our own check, and does not name it.
        "unsupported nesting of RawValue" => {
            "keys that begin with $serde_json::private:: are reserved"
        }
        text => text,
    }
    .to_owned()
}

/// Reads the next name in an object.
///
/// # Errors
/// When it is among the known ones.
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
