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
/// Written pages beyond this move to an unnamed temporary file. A usual replay stays below it, and so works on a full disk.
const MEMORY_BYTES: usize = 128 << 20;

/// A file that stays unchanged whatever is written to it. Nothing else may write to the file meanwhile.
#[derive(Debug)]
pub(crate) struct Overlay(Mutex<Pages>);

#[derive(Debug)]
struct Pages {
    /// `None` if the file does not exist.
    file: Option<File>,
    /// Bytes of the file that no truncation has hidden.
    visible: u64,
    len: u64,
    /// Offset in `spool` of each written page, by the page's number.
    written: BTreeMap<u64, u64>,
    spool: SpooledTempFile,
}

impl Overlay {
    /// Opens a file; a missing one reads as empty.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (len, file) = match File::open(path) {
            Ok(file) => (file.metadata()?.len(), Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, None),
            Err(error) => return Err(error),
        };
        Ok(Self(Mutex::new(Pages {
            file,
            visible: len,
            len,
            written: BTreeMap::new(),
            spool: SpooledTempFile::new(MEMORY_BYTES),
        })))
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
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
            pages.written.retain(|page, _| *page <= len / PAGE_BYTES);
            pages.visible = pages.visible.min(len);
        }
        pages.len = len;
        Ok(())
    }
}

impl FileExt for Overlay {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut pages = self.pages();
        let total = pages.len.saturating_sub(offset).min(out.len() as u64) as usize;
        let mut done = 0;
        while done < total {
            let at = offset + done as u64;
            let end = total.min(done + rest_of_page(at));
            pages.read(&mut out[done..end], at)?;
            done = end;
        }
        Ok(total)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<usize> {
        let (mut pages, count) = (self.pages(), data.len().min(rest_of_page(offset)));
        pages.write(&data[..count], offset)?;
        pages.len = pages.len.max(offset + count as u64);
        Ok(count)
    }
}

impl Pages {
    /// Reads within one page.
    fn read(&mut self, out: &mut [u8], offset: u64) -> io::Result<()> {
        if let Some(start) = self.written.get(&(offset / PAGE_BYTES)) {
            self.spool
                .seek(SeekFrom::Start(start + offset % PAGE_BYTES))?;
            return self.spool.read_exact(out);
        }
        let stored = self.visible.saturating_sub(offset).min(out.len() as u64);
        let (stored, beyond) = out.split_at_mut(stored as usize);
        beyond.fill(0);
        self.file
            .iter()
            .try_for_each(|file| file.read_exact_at(stored, offset))
    }

    /// Writes within one page.
    fn write(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let number = offset / PAGE_BYTES;
        if !self.written.contains_key(&number) {
            let mut page = [0; PAGE_BYTES as usize];
            self.read(&mut page, number * PAGE_BYTES)?;
            let start = self.spool.seek(SeekFrom::End(0))?;
            self.spool.write_all(&page)?;
            self.written.insert(number, start);
        }
        self.spool
            .seek(SeekFrom::Start(self.written[&number] + offset % PAGE_BYTES))?;
        self.spool.write_all(data)
    }
}

fn rest_of_page(offset: u64) -> usize {
    (PAGE_BYTES - offset % PAGE_BYTES) as usize
}
