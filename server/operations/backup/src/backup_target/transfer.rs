//! Streams snapshots to and from a target, with their encryption and digest.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::multipart::MultipartStore as _;
use object_store::{GetOptions, GetRange, MultipartUpload, ObjectStoreExt as _, WriteMultipart};
use tokio::sync::mpsc;

use super::s3::BucketUpload;
use super::{BackupTarget, STALL_TIMEOUT, TargetError};
use crate::format::{BackupFile, DecryptionKeys, Digest, SnapshotEncoder, decode_snapshot};

/// Maximum number of 5 MiB parts in flight per upload.
const MAX_PARTS_IN_FLIGHT: usize = 2;
/// Limit for one step on a directory. The last step of an upload syncs the whole file.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

impl BackupTarget {
    /// Starts a multipart upload. The file becomes visible on [`Upload::finish`].
    pub(crate) async fn upload(
        &self,
        file: BackupFile,
        encoder: SnapshotEncoder,
    ) -> Result<Upload<'_>, TargetError> {
        self.check_exists().await?;
        let started = self.unless_stalled(STEP_TIMEOUT, self.start_upload(file));
        let (upload, id) = started
            .await?
            .map_err(|cause| self.file_error(file, cause))?;

        Ok(Upload {
            id,
            target: self,
            file,
            encoder,
            digest: Digest::new(),
            bytes: 0,
            parts: WriteMultipart::new(upload),
        })
    }

    async fn start_upload(
        &self,
        file: BackupFile,
    ) -> object_store::Result<(Box<dyn MultipartUpload>, Option<String>)> {
        let Some(bucket) = &self.bucket else {
            return Ok((self.store.put_multipart(&self.path(file)).await?, None));
        };

        let upload = BucketUpload::start(bucket.clone(), self.path(file)).await?;
        let id = upload.id.clone();
        Ok((Box::new(upload), Some(id)))
    }

    /// Discards the parts of the upload with this [`Upload::id`], unless it has ended.
    pub(crate) async fn abort_upload(&self, file: BackupFile, id: &str) -> Result<(), TargetError> {
        let Some(bucket) = &self.bucket else {
            return Ok(());
        };

        match bucket
            .abort_multipart(&self.path(file), &id.to_owned())
            .await
        {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(cause) => Err(self.file_error(file, cause)),
        }
    }

    /// Passes the content of a file to `visit`, in parts. An `offset` other than 0 must lie before its end.
    pub(crate) async fn read_from(
        &self,
        file: BackupFile,
        offset: u64,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), TargetError> {
        let store_error = |cause| self.file_error(file, cause);
        let options = GetOptions {
            range: (offset > 0).then_some(GetRange::Offset(offset)),
            ..GetOptions::default()
        };
        let response = self
            .unless_stalled(
                STALL_TIMEOUT,
                self.store.get_opts(&self.path(file), options),
            )
            .await?;

        let mut content = response.map_err(store_error)?.into_stream();
        while let Some(part) = self
            .unless_stalled(STALL_TIMEOUT, content.try_next())
            .await?
            .map_err(store_error)?
        {
            visit(&part);
        }
        Ok(())
    }

    /// Downloads a file, checks that it has `digest`, and decrypts it to `copy`. After an error, `copy` is garbage.
    /// `on_progress` receives the bytes so far, and the size of the file.
    pub(crate) async fn download(
        &self,
        file: BackupFile,
        digest: u128,
        keys: &DecryptionKeys,
        copy: &Path,
        mut on_progress: impl FnMut(u64, u64),
    ) -> Result<(), TargetError> {
        let store_error = |cause| self.file_error(file, cause);
        let write_error = |cause| TargetError::File {
            path: copy.to_owned(),
            cause,
        };
        let response = self
            .unless_stalled(STEP_TIMEOUT, self.store.get(&self.path(file)))
            .await?;
        let response = response.map_err(store_error)?;
        let size = response.meta.size;
        let mut content = response.into_stream();

        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut output = options.open(copy).map_err(write_error)?;

        // Decryption needs a blocking reader, so the download is piped to a blocking task.
        let (sender, receiver) = mpsc::channel(1);
        let keys = keys.clone();
        let writer = tokio::task::spawn_blocking(move || {
            decode_snapshot(ChannelReader::new(receiver), &keys, &mut output)
        });

        let mut actual = Digest::new();
        let mut received = 0;
        while let Some(part) = self
            .unless_stalled(STEP_TIMEOUT, content.try_next())
            .await?
            .map_err(store_error)?
        {
            actual.update(&part);
            received += part.len() as u64;
            on_progress(received, size);

            // If the writer has failed, the digest decides whether the file or the key is at fault.
            let _ = sender.send(part).await;
        }
        drop(sender);

        let decrypted = writer
            .await
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(write_error)?;
        if actual.finish() != digest {
            return Err(TargetError::Altered(self.location(file)));
        }
        decrypted.map_err(|cause| self.encryption_error(file, cause))
    }
}

/// Multipart upload in progress.
pub(crate) struct Upload<'a> {
    /// ID in a bucket, which stores and bills the parts until the upload is completed or aborted.
    pub(crate) id: Option<String>,
    target: &'a BackupTarget,
    file: BackupFile,
    encoder: SnapshotEncoder,
    digest: Digest,
    bytes: u64,
    parts: WriteMultipart,
}

impl Upload<'_> {
    /// Appends plaintext, waiting while too many parts are in flight. May return the error of an earlier part.
    pub(crate) async fn write(&mut self, plaintext: &[u8]) -> Result<(), TargetError> {
        let (target, file) = (self.target, self.file);
        let part = self
            .encoder
            .update(plaintext)
            .map_err(|cause| target.encryption_error(file, cause))?;
        target.check_space(part.len())?;

        let sent = target
            .unless_stalled(
                STEP_TIMEOUT,
                self.parts.wait_for_capacity(MAX_PARTS_IN_FLIGHT),
            )
            .await?;
        sent.map_err(|cause| target.file_error(file, cause))?;

        self.digest.update(&part);
        self.bytes += part.len() as u64;
        self.parts.put(part);
        Ok(())
    }

    /// Completes the upload, and returns the digest and the size of the file.
    pub(crate) async fn finish(mut self) -> Result<(u128, u64), TargetError> {
        let (target, file) = (self.target, self.file);
        let last = self
            .encoder
            .finish()
            .map_err(|cause| target.encryption_error(file, cause))?;
        self.digest.update(&last);
        self.bytes += last.len() as u64;
        self.parts.put(last);

        let done = target
            .unless_stalled(STEP_TIMEOUT, self.parts.finish())
            .await?;
        done.map_err(|cause| target.file_error(file, cause))?;
        Ok((self.digest.finish(), self.bytes))
    }

    /// Discards the uploaded parts.
    pub(crate) async fn abort(self) {
        // If this fails, they are removed with a later snapshot.
        let _ = self
            .target
            .unless_stalled(STEP_TIMEOUT, self.parts.abort())
            .await;
    }
}

/// Blocking reader for the parts received on a channel.
struct ChannelReader {
    receiver: mpsc::Receiver<Bytes>,
    part: Bytes,
}

impl ChannelReader {
    fn new(receiver: mpsc::Receiver<Bytes>) -> Self {
        Self {
            receiver,
            part: Bytes::new(),
        }
    }
}

impl io::Read for ChannelReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.receiver.blocking_recv() {
                Some(part) => self.part = part,
                None => return Ok(0),
            }
        }

        let length = buffer.len().min(self.part.len());
        buffer[..length].copy_from_slice(&self.part.split_to(length));
        Ok(length)
    }
}
