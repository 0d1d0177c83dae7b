//! A copy-on-write view of a file.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use parking_lot::{Mutex, MutexGuard};
use tempfile::SpooledTempFile;

const PAGE_BYTES: u64 = 4_096;
/// Beyond this size, the written pages move to an unnamed temporary file. A typical replay of
/// blocks needs less, and so works on a full disk.
const MAX_SPOOL_MEMORY_BYTES: usize = 128 << 20;

/// A view of a file that takes writes without changing the file. Nothing else may write to the file
/// while the view is open.
#[derive(Debug)]
pub(crate) struct CopyOnWriteFile(Mutex<CopyOnWritePages>);

#[derive(Debug)]
struct CopyOnWritePages {
    /// `None` if the file does not exist.
    original_file: Option<File>,
    /// How many bytes at the start of the file no truncation has hidden.
    visible_file_bytes: u64,
    /// The length of the view, after all writes and truncations.
    len: u64,
    /// Offset in `written_pages` of each written page, by the page's number.
    written_page_offsets: BTreeMap<u64, u64>,
    /// The copies of the written pages.
    written_pages: SpooledTempFile,
}

impl CopyOnWriteFile {
    /// Opens a file; a missing one reads as empty.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (len, file) = match File::open(path) {
            Ok(file) => (file.metadata()?.len(), Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, None),
            Err(error) => return Err(error),
        };

        Ok(Self(Mutex::new(CopyOnWritePages {
            original_file: file,
            visible_file_bytes: len,
            len,
            written_page_offsets: BTreeMap::new(),
            written_pages: SpooledTempFile::new(MAX_SPOOL_MEMORY_BYTES),
        })))
    }

    fn pages(&self) -> MutexGuard<'_, CopyOnWritePages> {
        self.0.lock()
    }

    pub(super) fn len(&self) -> u64 {
        self.pages().len
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        let mut pages = self.pages();
        if len < pages.len {
            // The truncated bytes must read as zeros if the file grows again.
            pages.write(&vec![0; rest_of_page(len)], len)?;
            pages
                .written_page_offsets
                .retain(|page, _| *page <= len / PAGE_BYTES);
            pages.visible_file_bytes = pages.visible_file_bytes.min(len);
        }
        pages.len = len;
        Ok(())
    }
}

impl FileExt for CopyOnWriteFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut pages = self.pages();
        let total_bytes = pages.len.saturating_sub(offset).min(out.len() as u64) as usize;

        let mut bytes_read = 0;
        while bytes_read < total_bytes {
            let file_offset = offset + bytes_read as u64;
            let end = total_bytes.min(bytes_read + rest_of_page(file_offset));
            pages.read(&mut out[bytes_read..end], file_offset)?;
            bytes_read = end;
        }
        Ok(total_bytes)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<usize> {
        let mut pages = self.pages();

        // Write at most to the end of the page. `write_all_at` calls again for the rest.
        let count = data.len().min(rest_of_page(offset));
        pages.write(&data[..count], offset)?;
        pages.len = pages.len.max(offset + count as u64);
        Ok(count)
    }
}

impl CopyOnWritePages {
    /// Reads within one page.
    fn read(&mut self, out: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some(start) = self.written_page_offsets.get(&(offset / PAGE_BYTES)) {
            self.written_pages
                .seek(SeekFrom::Start(start + offset % PAGE_BYTES))?;
            return self.written_pages.read_exact(out);
        }

        // The page is unchanged: read the visible part from the file, and fill the rest with zeros.
        let visible_bytes = self
            .visible_file_bytes
            .saturating_sub(offset)
            .min(out.len() as u64);
        let (from_file, beyond_file) = out.split_at_mut(visible_bytes as usize);
        beyond_file.fill(0);
        match &self.original_file {
            Some(file) => file.read_exact_at(from_file, offset),
            None => Ok(()),
        }
    }

    /// Writes within one page.
    fn write(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let page_number = offset / PAGE_BYTES;

        // The first write to a page copies the whole page to the spool.
        if !self.written_page_offsets.contains_key(&page_number) {
            let mut page = [0; PAGE_BYTES as usize];
            self.read(&mut page, page_number * PAGE_BYTES)?;
            let start = self.written_pages.seek(SeekFrom::End(0))?;
            self.written_pages.write_all(&page)?;
            self.written_page_offsets.insert(page_number, start);
        }

        let spool_offset = self.written_page_offsets[&page_number] + offset % PAGE_BYTES;
        self.written_pages.seek(SeekFrom::Start(spool_offset))?;
        self.written_pages.write_all(data)
    }
}

/// Returns the number of bytes from `offset` to the end of its page.
fn rest_of_page(offset: u64) -> usize {
    (PAGE_BYTES - offset % PAGE_BYTES) as usize
}
