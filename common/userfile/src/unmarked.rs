//! UTF-16 without a byte order mark, as `iconv -t UTF-16LE` writes it.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

/// Adds the byte order mark to UTF-16 that starts with two ASCII characters. Text in UTF-8 has no zero bytes.
pub(crate) struct WithMark<R> {
    /// The mark and the first bytes; `None` before the first read.
    start: Option<VecDeque<u8>>,
    source: R,
}

impl<R> WithMark<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            start: None,
            source,
        }
    }
}

impl<R: Read> Read for WithMark<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let start = match &mut self.start {
            Some(start) => start,
            unread => unread.insert(marked_start(&mut self.source)?),
        };
        start.chain(&mut self.source).read(buffer)
    }
}

fn marked_start(source: impl Read) -> io::Result<VecDeque<u8>> {
    let mut start = Vec::new();
    source.take(4).read_to_end(&mut start)?;
    let mark: &[u8] = match start[..] {
        [1..0x80, 0, 1..0x80, 0] => b"\xff\xfe",
        [0, 1..0x80, 0, 1..0x80] => b"\xfe\xff",
        _ => b"",
    };
    Ok([mark, &start].concat().into())
}
