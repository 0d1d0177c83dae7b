//! Objects in an S3 bucket: paged listings, downloads that resume, and uploads in parts.

use std::{
    iter,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use axolotl_service::backup_url::S3Location;
use bytes::{Buf, Bytes};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    GetOptions, GetRange, MultipartId, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
    list::{PaginatedListOptions, PaginatedListStore},
    multipart::{MultipartStore, PartId},
    path::Path,
};
use tokio::time::timeout;

use super::{
    connection::{BucketConnection, S3RequestPolicy, S3RetryPolicy},
    failure::S3RequestFailure,
    wait,
};
use crate::{ArchiveError, Base, BucketCredentials, HistoryPack, OldHistoryPart, catalog::BASES};

/// Most parts that S3 takes for one object.
const MAX_PARTS: usize = 10_000;
/// Parts are as small as they can be: each is held in memory, and the node's stream waits while it
/// is sent.
pub(super) const MIN_PART_BYTES: usize = 8 << 20;
const MAX_PART_BYTES: usize = 48 << 20;
/// The time limit of a request, excluding the time to upload its body. It is also the longest
/// silence within a download.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest upload that does not time out.
const MIN_UPLOAD_BYTES_PER_SECOND: usize = 64 << 10;
/// The time limit for a page of a listing, or for a batch of deletions.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_DELETIONS_PER_BATCH: usize = 200;
/// The extra time, for each part, that the server gets to complete a multipart upload.
const PER_PART_COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct S3Backend {
    pub(super) connection: BucketConnection,
    prefix: Path,
    /// Applies to every request except the transfers of bases and packs.
    default_retry: S3RetryPolicy,
    /// Whether an upload has run out of parts.
    needs_largest_parts: AtomicBool,
}

impl S3Backend {
    pub(super) fn open(
        bucket: &S3Location,
        credentials: &BucketCredentials,
        retry: S3RetryPolicy,
    ) -> Result<Self, ArchiveError> {
        Ok(Self {
            prefix: Path::parse(&bucket.prefix).map_err(ArchiveError::storage)?,
            connection: BucketConnection::new(bucket, credentials)?,
            default_retry: retry,
            needs_largest_parts: false.into(),
        })
    }

    fn path(&self, name: &str) -> Path {
        let name = Path::from(name);
        self.prefix.parts().chain(name.parts()).collect()
    }

    fn request<'a>(&self, name: &'a str) -> S3RequestPolicy<'a> {
        S3RequestPolicy {
            object_name: name,
            first_attempt_timeout: REQUEST_TIMEOUT,
            retry: self.default_retry,
        }
    }

    pub(super) fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        let path = self.path(name);
        let head = wait(
            self.connection
                .send(self.request(name), async |s3| s3.head(&path).await),
        );
        match head {
            Ok(_) => Ok(true),
            Err(failure) if failure.status() == Some(404) => Ok(false),
            Err(failure) => Err(failure.about(name)),
        }
    }

    /// Lists names and sizes, with one page in memory.
    pub(super) fn list<'a>(
        &'a self,
        directory: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = Result<(String, u64), ArchiveError>> + use<'a> {
        let prefix = format!("{}/", self.path(directory));
        let directory = format!("{directory}/");

        let mut next = Some(PaginatedListOptions {
            offset: after.map(|name| self.path(name).to_string()),
            ..Default::default()
        });
        let pages = iter::from_fn(move || {
            let options = next.take()?;
            let request = S3RequestPolicy {
                first_attempt_timeout: BATCH_TIMEOUT,
                ..self.request(&directory)
            };
            let page = wait(self.connection.send(request, async |s3| {
                s3.list_paginated(Some(&prefix), options.clone()).await
            }));
            let page = match page {
                Ok(page) => page,
                Err(failure) => return Some(vec![Err(failure.about(&directory))]),
            };

            let token = page.page_token.filter(|token| !token.is_empty());
            next = token.map(|token| PaginatedListOptions {
                page_token: Some(token),
                ..options
            });

            let objects = page.result.objects.iter().filter_map(|object| {
                let rest = object.location.as_ref().strip_prefix(&prefix)?;
                Some(Ok((format!("{directory}{rest}"), object.size)))
            });
            Some(objects.collect())
        });
        pages.flatten()
    }

    pub(super) async fn get(&self, name: &str) -> Result<ResumableDownload<'_>, ArchiveError> {
        self.get_from(name, 0, None).await
    }

    /// Requests the rest of an object. An attempt succeeds only once the first bytes arrive, so a
    /// download gets a fresh retry period only if it makes progress.
    async fn get_from(
        &self,
        name: &str,
        offset: u64,
        e_tag: Option<String>,
    ) -> Result<ResumableDownload<'_>, ArchiveError> {
        let path = self.path(name);
        let mut request = self.request(name);
        if name.ends_with(Base::SNAPSHOT) || is_history(name) {
            request.retry = S3RetryPolicy::Long;
        }

        // Resume only the same version of the object: a second writer may replace a segment, and
        // its ciphertext would differ.
        let options = GetOptions::default()
            .with_if_match(e_tag)
            .with_range((offset > 0).then_some(GetRange::Offset(offset)));
        let body = self.connection.send(request, async |s3| {
            let object = s3.get_opts(&path, options.clone()).await?;
            let size = object.meta.size;
            let e_tag = object.meta.e_tag.clone();
            let mut chunks = object.into_stream().fuse().boxed();
            let chunk = chunks.try_next().await?.unwrap_or_default();
            Ok(ResumableDownload {
                bucket: self,
                chunks,
                current_chunk: chunk,
                bytes_returned_to_reader: offset,
                object_size_bytes: size,
                e_tag,
            })
        });
        body.await.map_err(|failure| failure.about(name))
    }

    /// Returns the size of all parts of a new object but its last. Cloudflare R2 refuses parts of
    /// different sizes.
    pub(super) fn part_bytes(&self, name: &str) -> Result<usize, ArchiveError> {
        if !name.ends_with(Base::SNAPSHOT) {
            return Ok(MIN_PART_BYTES);
        }
        if self.needs_largest_parts.load(Relaxed) {
            return Ok(MAX_PART_BYTES);
        }

        self.list(BASES, None)
            .try_fold(MIN_PART_BYTES, |bytes, base| {
                Ok(bytes.max(part_bytes_after(base?.1)))
            })
    }

    pub(super) fn upload<'a>(&'a self, name: &'a str) -> S3MultipartUpload<'a> {
        S3MultipartUpload {
            bucket: self,
            object_name: name,
            path: self.path(name),
            upload_id: None,
            uploaded_parts: Vec::new(),
        }
    }

    pub(super) fn put_new(&self, name: &str, bytes: Vec<u8>) -> Result<(), ArchiveError> {
        let path = self.path(name);
        let payload = PutPayload::from(bytes);
        let sent = self.connection.upload(self.request(name), async |s3| {
            s3.put_opts(&path, payload.clone(), PutMode::Create.into())
                .await
        });

        // Servers report an object that already exists with one of these three statuses.
        match wait(sent) {
            Err(failure) if !matches!(failure.status(), Some(304 | 409 | 412)) => {
                Err(failure.about(name))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn delete(&self, names: &[String]) -> Result<(), ArchiveError> {
        for batch in names.chunks(MAX_DELETIONS_PER_BATCH) {
            let request = S3RequestPolicy {
                first_attempt_timeout: BATCH_TIMEOUT,
                ..self.request(&batch[0])
            };
            let deleted = self.connection.send(request, async |s3| {
                let paths: Vec<_> = batch.iter().map(|name| Ok(self.path(name))).collect();
                let mut outcomes = s3.delete_stream(stream::iter(paths).boxed());
                while let Some(outcome) = outcomes.next().await {
                    if !matches!(outcome, Err(object_store::Error::NotFound { .. })) {
                        outcome?;
                    }
                }
                Ok(())
            });
            wait(deleted).map_err(|failure| failure.about(request.object_name))?;
        }
        Ok(())
    }
}

/// Returns a part size that allows a base twice as large as an earlier base. The size of the new
/// base is unknown until its stream ends.
fn part_bytes_after(base_bytes: u64) -> usize {
    let bytes = base_bytes.div_ceil(MAX_PARTS as u64 / 2);
    bytes.clamp(MIN_PART_BYTES as u64, MAX_PART_BYTES as u64) as usize
}

/// A download, which resumes where its connection broke or stalled.
pub(super) struct ResumableDownload<'a> {
    bucket: &'a S3Backend,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    current_chunk: Bytes,
    /// The number of bytes that were returned to the reader.
    bytes_returned_to_reader: u64,
    object_size_bytes: u64,
    e_tag: Option<String>,
}

impl ResumableDownload<'_> {
    pub(super) fn read(&mut self, name: &str, buffer: &mut [u8]) -> Result<usize, ArchiveError> {
        while self.current_chunk.is_empty()
            && self.bytes_returned_to_reader < self.object_size_bytes
        {
            match wait(timeout(REQUEST_TIMEOUT, self.chunks.try_next())) {
                Ok(Ok(Some(chunk))) => self.current_chunk = chunk,
                Ok(Ok(None)) => {
                    return Err(ArchiveError::storage(format!(
                        "{name}: the server sent only a part of it"
                    )));
                }
                // The connection broke or stalled, so request the rest.
                _ => {
                    *self = wait(self.bucket.get_from(
                        name,
                        self.bytes_returned_to_reader,
                        self.e_tag.clone(),
                    ))?;
                }
            }
        }

        let length = buffer.len().min(self.current_chunk.len());
        self.current_chunk.copy_to_slice(&mut buffer[..length]);
        self.bytes_returned_to_reader += length as u64;
        Ok(length)
    }
}

/// An upload, which is aborted on drop. An object of one part takes a single request.
pub(super) struct S3MultipartUpload<'a> {
    bucket: &'a S3Backend,
    object_name: &'a str,
    path: Path,
    upload_id: Option<MultipartId>,
    uploaded_parts: Vec<PartId>,
}

impl<'a> S3MultipartUpload<'a> {
    fn request(&self, bytes: usize) -> S3RequestPolicy<'a> {
        let mut request = self.bucket.request(self.object_name);
        request.first_attempt_timeout +=
            Duration::from_secs((bytes / MIN_UPLOAD_BYTES_PER_SECOND) as u64);

        // A base's manifest gets long retries too, because the snapshot is lost without it.
        if self.object_name.starts_with(BASES) || is_history(self.object_name) {
            request.retry = S3RetryPolicy::Long;
        }
        request
    }

    pub(super) fn append(&mut self, part: Vec<u8>) -> Result<(), ArchiveError> {
        // Reserve the last part number for the part that `finish` sends.
        if self.uploaded_parts.len() + 1 == MAX_PARTS {
            self.bucket.needs_largest_parts.store(true, Relaxed);
            if part.len() < MAX_PART_BYTES {
                return Err(ArchiveError::PartsTooSmall);
            }
            return Err(ArchiveError::storage(format!(
                "{}: it exceeds 500 GB; back up to a directory",
                self.object_name
            )));
        }

        wait(self.put_part(part))
            .map(drop)
            .map_err(|failure| failure.about(self.object_name))
    }

    async fn put_part(&mut self, part: Vec<u8>) -> Result<MultipartId, S3RequestFailure> {
        let connection = &self.bucket.connection;
        let path = &self.path;

        let id = match self.upload_id.clone() {
            Some(id) => id,
            None => {
                connection
                    .upload(self.request(0), async |s3| s3.create_multipart(path).await)
                    .await?
            }
        };
        self.upload_id = Some(id.clone());

        let request = self.request(part.len());
        let index = self.uploaded_parts.len();
        let payload = PutPayload::from(part);
        let sent = connection.upload(request, async |s3| {
            s3.put_part(path, &id, index, payload.clone()).await
        });
        self.uploaded_parts.push(sent.await?);
        Ok(id)
    }

    pub(super) fn finish(mut self, last: Vec<u8>) -> Result<(), ArchiveError> {
        let connection = &self.bucket.connection;
        let name = self.object_name;

        // No part was sent yet, so the whole object fits into one request.
        if self.upload_id.is_none() {
            let request = self.request(last.len());
            let payload = PutPayload::from(last);
            let sent = wait(connection.upload(request, async |s3| {
                s3.put(&self.path, payload.clone()).await
            }));
            return sent.map(drop).map_err(|failure| failure.about(name));
        }

        let id = wait(self.put_part(last)).map_err(|failure| failure.about(name))?;
        let mut request = self.request(0);
        request.first_attempt_timeout +=
            PER_PART_COMPLETION_TIMEOUT * self.uploaded_parts.len() as u32;
        let joined = wait(connection.send(request, async |s3| {
            s3.complete_multipart(&self.path, &id, self.uploaded_parts.clone())
                .await
        }));
        match joined {
            Ok(_) => {}
            // An earlier attempt succeeded, and its response was lost.
            Err(failure) if failure.status() == Some(404) && self.bucket.has(name)? => {}
            Err(failure) => {
                // A server may refuse the checksums of parts only at completion. Send the next
                // upload without checksums.
                if failure.may_concern_checksum() {
                    connection.sends_checksums.store(false, Relaxed);
                }
                return Err(failure.about(name));
            }
        }

        // Keep `drop` from aborting the completed upload.
        self.upload_id = None;
        Ok(())
    }
}

impl Drop for S3MultipartUpload<'_> {
    fn drop(&mut self) {
        if let Some(id) = &self.upload_id {
            let request = self.bucket.request(self.object_name);
            // The caller already has an error to report.
            let _ = wait(
                self.bucket
                    .connection
                    .send(request, async |s3| s3.abort_multipart(&self.path, id).await),
            );
        }
    }
}

/// Returns whether an object holds old blocks, and is therefore large and not urgent.
fn is_history(name: &str) -> bool {
    HistoryPack::parse(name).is_some() || OldHistoryPart::parse(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_multipart_upload_part_size_fits_twice_the_last_snapshot_up_to_500_gb() {
        const GB: u64 = 1_000_000_000;
        for (last, room) in [(0, 83), (40, 83), (100, 200), (250, 500), (499, 503)] {
            assert_eq!((part_bytes_after(last * GB) * MAX_PARTS) as u64 / GB, room);
        }
    }
}
