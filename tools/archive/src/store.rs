//! Named bytes in a directory or bucket, behind blocking calls.

mod bucket;
mod connection;
mod directory;
mod failure;
mod relay;

use std::{
    fs::File,
    io::{self, Read, Write},
    mem,
    time::Duration,
};

use axolotl_files::create_private_dir;
use axolotl_service::backup_url::BackupUrl;
use futures::{StreamExt, stream};
use tokio::{runtime::Handle, task::block_in_place};

pub(crate) use self::relay::relay;
use self::{
    bucket::{MIN_PART_BYTES, ResumableDownload, S3Backend, S3MultipartUpload},
    connection::S3RetryPolicy,
    directory::{DirectoryBackend, StagedObjectFile},
};
use crate::{ArchiveError, BucketCredentials};

/// The number of small objects that are requested concurrently.
const READ_AHEAD: usize = 8;

/// A listing that is read as it is consumed.
pub(crate) type Names<'a> = Box<dyn Iterator<Item = Result<String, ArchiveError>> + 'a>;

/// Blocks on a future, without stalling the other tasks of the runtime.
fn wait<T>(future: impl Future<Output = T>) -> T {
    block_in_place(|| Handle::current().block_on(future))
}

/// A directory or bucket.
pub struct ArchiveStore(ArchiveBackend);

enum ArchiveBackend {
    Directory(DirectoryBackend),
    Bucket(Box<S3Backend>),
}

impl ArchiveStore {
    /// Opens an existing store for reading. Once a bucket has answered, failed requests are
    /// repeated for minutes.
    ///
    /// # Errors
    /// When the directory does not exist, or the credentials are incomplete.
    pub fn open(url: &BackupUrl, credentials: &BucketCredentials) -> Result<Self, ArchiveError> {
        Self::new(url, credentials, S3RetryPolicy::Long)
    }

    /// Opens an existing store for writing. A writer must report an outage promptly, so only the
    /// transfers of bases and packs are repeated for minutes.
    ///
    /// # Errors
    /// When the directory does not exist, or the credentials are incomplete.
    pub fn append(url: &BackupUrl, credentials: &BucketCredentials) -> Result<Self, ArchiveError> {
        Self::new(url, credentials, S3RetryPolicy::Brief)
    }

    /// Creates the directory if necessary, and opens the store like [`Self::append`].
    ///
    /// # Errors
    /// When the directory cannot be created, or the credentials are incomplete.
    pub fn create(url: &BackupUrl, credentials: &BucketCredentials) -> Result<Self, ArchiveError> {
        if let BackupUrl::Directory(path) = url {
            create_private_dir(path)?;
        }
        Self::append(url, credentials)
    }

    fn new(
        url: &BackupUrl,
        credentials: &BucketCredentials,
        retry: S3RetryPolicy,
    ) -> Result<Self, ArchiveError> {
        Ok(Self(match url {
            BackupUrl::Directory(path) => ArchiveBackend::Directory(DirectoryBackend::open(path)?),
            BackupUrl::Bucket(bucket) => {
                ArchiveBackend::Bucket(S3Backend::open(bucket, credentials, retry)?.into())
            }
        }))
    }

    /// Sets the function that is called once for each request that keeps failing, and is still
    /// being repeated.
    #[must_use]
    pub fn on_retry(mut self, notify: fn(&ArchiveError)) -> Self {
        if let ArchiveBackend::Bucket(bucket) = &mut self.0 {
            bucket.connection.on_retry = notify;
        }
        self
    }

    pub(crate) fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        match &self.0 {
            ArchiveBackend::Directory(files) => files.has(name),
            ArchiveBackend::Bucket(bucket) => bucket.has(name),
        }
    }

    /// Lists the objects below a directory whose names sort after `after`, in that order.
    pub(crate) fn list(&self, directory: &str, after: Option<&str>) -> Names<'_> {
        match &self.0 {
            ArchiveBackend::Directory(files) => {
                files.list(directory, after.unwrap_or_default().to_owned())
            }
            ArchiveBackend::Bucket(bucket) => {
                Box::new(bucket.list(directory, after).map(|object| Ok(object?.0)))
            }
        }
    }

    /// Starts reading objects, some ahead of the caller.
    pub(crate) fn downloads<'a>(
        &'a self,
        names: impl Iterator<Item = String> + 'a,
    ) -> impl Iterator<Item = Result<ObjectDownload<'a>, ArchiveError>> + 'a {
        let mut started = stream::iter(names)
            .map(|name| self.request(name))
            .buffered(READ_AHEAD);
        std::iter::from_fn(move || wait(started.next()))
    }

    pub(crate) fn download(&self, name: &str) -> Result<ObjectDownload<'_>, ArchiveError> {
        wait(self.request(name.to_owned()))
    }

    async fn request(&self, name: String) -> Result<ObjectDownload<'_>, ArchiveError> {
        let source = match &self.0 {
            ArchiveBackend::Directory(files) => DownloadSource::File(files.read(&name)?),
            ArchiveBackend::Bucket(bucket) => DownloadSource::Body(bucket.get(&name).await?),
        };
        Ok(ObjectDownload {
            object_name: name,
            source,
            storage_failure: None,
        })
    }

    pub(crate) fn upload<'a>(&'a self, name: &'a str) -> Result<ObjectUpload<'a>, ArchiveError> {
        let (part_bytes, sink) = match &self.0 {
            ArchiveBackend::Directory(files) => {
                (MIN_PART_BYTES, UploadSink::File(files.stage(name)?))
            }
            ArchiveBackend::Bucket(bucket) => (
                bucket.part_bytes(name)?,
                UploadSink::Parts(bucket.upload(name)),
            ),
        };
        Ok(ObjectUpload {
            sink,
            buffer: Vec::new(),
            part_size_bytes: part_bytes,
            storage_failure: None,
        })
    }

    /// Writes an object unless it exists.
    pub(crate) fn put_new(&self, name: &str, bytes: Vec<u8>) -> Result<(), ArchiveError> {
        match &self.0 {
            ArchiveBackend::Directory(files) => files.put_new(name, &bytes),
            ArchiveBackend::Bucket(bucket) => bucket.put_new(name, bytes),
        }
    }

    pub(crate) fn delete(&self, names: Vec<String>) -> Result<(), ArchiveError> {
        match &self.0 {
            ArchiveBackend::Directory(files) => {
                names.iter().try_for_each(|name| files.delete(name))
            }
            ArchiveBackend::Bucket(bucket) => bucket.delete(&names),
        }
    }

    /// Removes the files of uploads that were killed. A bucket needs a lifecycle rule for that.
    pub(crate) fn remove_unfinished(&self, directory: &str, idle: Duration) {
        if let ArchiveBackend::Directory(files) = &self.0 {
            files.remove_unfinished(directory, idle);
        }
    }
}

/// An object that is being read.
pub(crate) struct ObjectDownload<'a> {
    pub(crate) object_name: String,
    source: DownloadSource<'a>,
    /// Set when the storage failed. The decrypting reader on top cannot distinguish such a failure
    /// from a damaged object.
    pub(crate) storage_failure: Option<ArchiveError>,
}

enum DownloadSource<'a> {
    File(io::BufReader<File>),
    Body(ResumableDownload<'a>),
}

impl Read for ObjectDownload<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.storage_failure.is_some() {
            return Err(io::ErrorKind::Other.into());
        }

        let name = &self.object_name;
        let read = match &mut self.source {
            DownloadSource::File(file) => file
                .read(buffer)
                .map_err(|error| ArchiveError::storage(format!("{name}: {error}"))),
            DownloadSource::Body(body) => body.read(name, buffer),
        };
        read.map_err(|error| {
            self.storage_failure = Some(error);
            io::ErrorKind::Other.into()
        })
    }
}

/// An object that is being written. It becomes visible only when [`Self::finish`] is called.
pub(crate) struct ObjectUpload<'a> {
    sink: UploadSink<'a>,
    buffer: Vec<u8>,
    part_size_bytes: usize,
    /// Set when the storage failed, like [`ObjectDownload::storage_failure`].
    pub(crate) storage_failure: Option<ArchiveError>,
}

enum UploadSink<'a> {
    File(StagedObjectFile<'a>),
    Parts(S3MultipartUpload<'a>),
}

impl ObjectUpload<'_> {
    pub(crate) fn finish(self) -> Result<(), ArchiveError> {
        match self.sink {
            UploadSink::File(file) => file.finish(&self.buffer),
            UploadSink::Parts(parts) => parts.finish(self.buffer),
        }
    }
}

impl Write for ObjectUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_size_bytes {
            let part = mem::take(&mut self.buffer);
            let sent = match &mut self.sink {
                UploadSink::File(file) => file.append(&part),
                UploadSink::Parts(parts) => parts.append(part),
            };
            self.storage_failure = sent.err();
            self.buffer.reserve_exact(self.part_size_bytes);
        }
        if self.storage_failure.is_some() {
            return Err(io::ErrorKind::Other.into());
        }

        let room = self.part_size_bytes - self.buffer.len();
        self.buffer.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
