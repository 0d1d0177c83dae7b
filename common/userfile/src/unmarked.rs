//! UTF-16 without a byte order mark, as `iconv -t UTF-16LE` writes it.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

/// A reader that prepends a byte order mark if its source starts with two ASCII characters in
/// UTF-16. UTF-8 text is never mistaken for that, because it has no zero bytes.
pub(crate) struct WithByteOrderMark<R> {
    /// The mark, if any, and the source's first bytes. It is `None` before the first read.
    mark_and_first_bytes: Option<VecDeque<u8>>,
    source: R,
}

impl<R> WithByteOrderMark<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            mark_and_first_bytes: None,
            source,
        }
    }
}

impl<R: Read> Read for WithByteOrderMark<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let prefix = match &mut self.mark_and_first_bytes {
            Some(prefix) => prefix,
            unread => unread.insert(read_marked_prefix(&mut self.source)?),
        };
        prefix.chain(&mut self.source).read(buffer)
    }
}

/// Reads the first four bytes, and returns them behind the byte order mark that they imply, if any.
fn read_marked_prefix(source: impl Read) -> io::Result<VecDeque<u8>> {
    let mut first_bytes = Vec::new();
    source.take(4).read_to_end(&mut first_bytes)?;

    let mark: &[u8] = match first_bytes[..] {
        [1..0x80, 0, 1..0x80, 0] => b"\xff\xfe", // UTF-16LE
        [0, 1..0x80, 0, 1..0x80] => b"\xfe\xff", // UTF-16BE
        _ => b"",
    };
    Ok([mark, &first_bytes].concat().into())
}
