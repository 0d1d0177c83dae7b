//! Named bytes in a directory or bucket, behind blocking calls.

use std::{
    fs,
    io::{self, Read, Write},
    mem,
    path::PathBuf,
    time::Duration,
};

use axolotl_service::backup_url::BackupUrl;
use axolotl_storage::files::create_private_dir;
use bytes::{Buf, Bytes};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, local::LocalFileSystem, path::Path,
    prefix::PrefixStore,
};
use tokio::{runtime::Handle, task::block_in_place, time::timeout};

use crate::{ArchiveError, Credentials, SpaceError, check_space};

/// Size of the first parts of a large object.
const PART_BYTES: usize = 8 << 20;
/// Parts double after each so many, since S3 takes 10,000: that allows 500 GB.
const PARTS_OF_A_SIZE: usize = 2_000;
/// Time for storing an object, besides its transfer at the lowest rate, in bytes a second.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_RATE: u64 = 64 << 10;
/// Small objects that are fetched at a time.
const READ_AHEAD: usize = 8;

fn wait<T>(future: impl Future<Output = T>) -> T {
    block_in_place(|| Handle::current().block_on(future))
}

/// A directory or bucket.
#[derive(Debug)]
pub struct Store {
    objects: Box<dyn ObjectStore>,
    directory: Option<PathBuf>,
}

impl Store {
    /// Opens a place that exists.
    ///
    /// # Errors
    /// When the directory does not, or the credentials are incomplete.
    pub fn open(url: &BackupUrl, credentials: &Credentials) -> Result<Self, ArchiveError> {
        match url {
            BackupUrl::Directory(path)
                if matches!(path.try_exists(), Ok(false)) || path.is_file() =>
            {
                Err(ArchiveError::NoArchive)
            }
            BackupUrl::Directory(path) => {
                let files = LocalFileSystem::new_with_prefix(path)
                    .map_err(|error| ArchiveError::of("", &error))?;
                let files = files.with_fsync(true).with_automatic_cleanup(true);
                Ok(Self {
                    objects: Box::new(files),
                    directory: Some(path.clone()),
                })
            }
            BackupUrl::Bucket(bucket) => {
                let prefix = Path::parse(&bucket.prefix).map_err(ArchiveError::storage)?;
                Ok(Self {
                    objects: Box::new(PrefixStore::new(credentials.client(bucket)?, prefix)),
                    directory: None,
                })
            }
        }
    }

    /// As [`Self::open`], but creates a directory.
    ///
    /// # Errors
    /// When that fails.
    pub fn create(url: &BackupUrl, credentials: &Credentials) -> Result<Self, ArchiveError> {
        if let BackupUrl::Directory(path) = url {
            create_private_dir(path).map_err(SpaceError::from)?;
        }
        Self::open(url, credentials)
    }

    fn check_space(&self) -> Result<(), ArchiveError> {
        Ok(self.directory.as_deref().map_or(Ok(()), check_space)?)
    }

    pub(crate) fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        match wait(self.objects.head(&name.into())) {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(ArchiveError::of(name, &error)),
        }
    }

    /// Visits the objects below a directory whose names sort after `after`, in any order.
    pub(crate) fn list(
        &self,
        directory: &str,
        after: Option<&str>,
        visit: &mut dyn FnMut(&str),
    ) -> Result<(), ArchiveError> {
        let prefix = directory.into();
        wait(async {
            let mut objects = match after {
                Some(name) => self.objects.list_with_offset(Some(&prefix), &name.into()),
                None => self.objects.list(Some(&prefix)),
            };
            while let Some(object) = objects.try_next().await? {
                visit(object.location.as_ref());
            }
            Ok(())
        })
        .map_err(|error| ArchiveError::of(directory, &error))
    }

    /// Returns the names of the directories in a directory.
    pub(crate) fn directories(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = wait(self.objects.list_with_delimiter(Some(&directory.into())));
        let paths = listed
            .map_err(|error| ArchiveError::of(directory, &error))?
            .common_prefixes;
        Ok(paths
            .iter()
            .filter_map(Path::filename)
            .map(str::to_owned)
            .collect())
    }

    /// Starts reading objects, some ahead of the caller.
    pub(crate) fn downloads<'a>(
        &'a self,
        names: impl Iterator<Item = String> + 'a,
    ) -> impl Iterator<Item = Result<Download, ArchiveError>> + 'a {
        let mut started = stream::iter(names)
            .map(|name| self.request(name))
            .buffered(READ_AHEAD);
        std::iter::from_fn(move || wait(started.next()))
    }

    pub(crate) fn download(&self, name: &str) -> Result<Download, ArchiveError> {
        wait(self.request(name.to_owned()))
    }

    async fn request(&self, name: String) -> Result<Download, ArchiveError> {
        let object = self.objects.get(&name.as_str().into()).await;
        let chunks = object
            .map_err(|error| ArchiveError::of(&name, &error))?
            .into_stream()
            .fuse()
            .boxed();
        Ok(Download {
            name,
            chunks,
            chunk: Bytes::new(),
            failure: None,
        })
    }

    pub(crate) fn upload<'a>(&'a self, name: &'a str) -> Upload<'a> {
        Upload {
            store: self,
            name,
            buffer: Vec::new(),
            multipart: None,
            parts: 0,
            failure: None,
        }
    }

    /// Writes an object unless it exists.
    pub(crate) fn put_new(&self, name: &str, bytes: Vec<u8>) -> Result<(), ArchiveError> {
        self.check_space()?;
        match wait(
            self.objects
                .put_opts(&name.into(), bytes.into(), PutMode::Create.into()),
        ) {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(ArchiveError::of(name, &error)),
        }
    }

    pub(crate) fn delete(&self, names: Vec<String>) -> Result<(), ArchiveError> {
        let mut outcomes = self
            .objects
            .delete_stream(stream::iter(names).map(|name| Ok(name.into())).boxed());
        while let Some(outcome) = wait(outcomes.next()) {
            match outcome {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(ArchiveError::of("", &error)),
            }
        }
        Ok(())
    }

    /// Removes the files `NAME#N` of uploads that were killed, which the library hides. A bucket needs a lifecycle rule for that.
    pub(crate) fn remove_unfinished(&self, directory: &str, idle: Duration) {
        let listed = self
            .directory
            .iter()
            .flat_map(|root| fs::read_dir(root.join(directory)));
        for entry in listed.flatten().flatten() {
            let age = entry
                .metadata()
                .and_then(|data| data.modified())
                .ok()
                .and_then(|time| time.elapsed().ok());
            if entry.file_name().to_string_lossy().contains(".age#")
                && age.is_some_and(|age| age > idle)
            {
                // The next base tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

/// An object that is being read.
pub(crate) struct Download {
    pub(crate) name: String,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    chunk: Bytes,
    /// Set when the storage failed, which readers above this one cannot tell from damage.
    pub(crate) failure: Option<ArchiveError>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match wait(self.chunks.next()) {
                None => break,
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(error)) => {
                    self.failure = Some(ArchiveError::of(&self.name, &error));
                    return Err(io::ErrorKind::Other.into());
                }
            }
        }
        (&mut self.chunk).reader().read(buffer)
    }
}

/// An object that is being written. It appears with [`Self::finish`], or never.
pub(crate) struct Upload<'a> {
    store: &'a Store,
    name: &'a str,
    buffer: Vec<u8>,
    multipart: Option<Box<dyn MultipartUpload>>,
    parts: usize,
    /// As [`Download::failure`].
    pub(crate) failure: Option<ArchiveError>,
}

impl Upload<'_> {
    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.parts / PARTS_OF_A_SIZE).min(4)
    }

    fn send(&mut self, is_last: bool) -> Result<(), ArchiveError> {
        self.store.check_space()?;
        // Joining the parts of a large object takes a server minutes.
        let limit = match self.multipart {
            None => PUT_TIMEOUT + Duration::from_secs(self.buffer.len() as u64 / MIN_RATE),
            Some(_) => Duration::MAX,
        };
        let (objects, path, bytes) = (
            &self.store.objects,
            self.name.into(),
            mem::take(&mut self.buffer).into(),
        );
        self.parts += 1;
        let send = async {
            let multipart = match &mut self.multipart {
                None if is_last => return objects.put(&path, bytes).await.map(drop),
                Some(multipart) => multipart,
                none => none.insert(objects.put_multipart(&path).await?),
            };
            multipart.put_part(bytes).await?;
            if is_last {
                multipart.complete().await?;
                self.multipart = None;
            }
            Ok(())
        };
        let sent =
            wait(timeout(limit, send)).map_err(|_| ArchiveError::storage("it does not answer"))?;
        sent.map_err(|error| ArchiveError::of(self.name, &error))
    }

    pub(crate) fn finish(mut self) -> Result<(), ArchiveError> {
        self.send(true)
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes()
            && let Err(error) = self.send(false)
        {
            self.failure = Some(error);
            return Err(io::ErrorKind::Other.into());
        }
        let room = self.part_bytes() - self.buffer.len();
        self.buffer.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if let Some(multipart) = &mut self.multipart {
            // The caller already has an error to report.
            let _ = wait(multipart.abort());
        }
    }
}
