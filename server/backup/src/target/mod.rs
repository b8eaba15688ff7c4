//! Backup targets: a directory or an S3 bucket.
//!
//! Each cluster has its own folder in the target, because a restored cluster reuses revisions for different changes.
//! Start reading at [`BackupTarget`]. `config` says where a target is, `probe` tests the connection to it, and `spool`
//! buffers change logs locally while it is unavailable.

mod config;
mod probe;
mod s3_connector;
pub(crate) mod spool;

use std::error::Error as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt as _, RetryConfig, WriteMultipart,
};
use tokio::sync::mpsc;

use crate::catalog::Catalog;
use crate::format::{
    Access, BackupFile, ChangeLog, ChangeLogError, Changes, DecryptionKeys, EncryptionError,
    Encryptor, decode_access_rows, decrypt, decrypt_to,
};
pub(crate) use config::S3Account;
pub use config::{AllowedPaths, S3Config, TargetConfig};
pub(crate) use s3_connector::parse_roots;
use s3_connector::{S3ConnectError, S3Connector};

pub(crate) const S3: &str = "s3://";
/// Maximum number of 5 MiB parts in flight per upload.
const MAX_PARTS_IN_FLIGHT: usize = 2;
/// Age after which a partial upload is considered abandoned.
const MAX_UPLOAD_AGE: Duration = Duration::from_secs(24 * 3600);

/// Maximum length of an error message from an S3 server, in characters.
const MESSAGE_CHARS_MAX: usize = 400;

/// Error accessing a backup target.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error("{0}: the file is corrupt")]
    CorruptAccess(String),
    /// The folder holds the backups of a build from before the first release.
    #[error(
        "{0} was written by a development build of kvorum, and this version cannot read it; nothing was changed. \
         To keep the data, restore it with that build, start the member, and run that build's `kvorum snapshot save \
         FILE --data-dir DIR`. Then create a new cluster with this version: `kvorum snapshot restore FILE --data-dir \
         NEW_DIR`. Move the folder away before a cluster of this version saves backups there"
    )]
    DevelopmentBuild(String),
    /// The directory does not exist or is not accessible.
    #[error("{}: {cause}: {}", dir.display(), advice(cause))]
    Directory { dir: PathBuf, cause: io::Error },
    /// The cluster's folder has disappeared since this process opened it.
    #[error(
        "{}: the backup directory no longer exists: check that it is mounted, or recreate it if you deleted it",
        .0.display()
    )]
    Missing(PathBuf),
    /// The cluster settings name a directory that the host does not allow.
    #[error("{}: not under a path that this host allows for backups ({}): choose another directory, or change \
        backup-allowed-paths in the member's configuration file", dir.display(), list(roots))]
    NotAllowed { dir: PathBuf, roots: Vec<PathBuf> },
    #[error("{}: inside the data directory, and would be lost with it: use another disk or host", .0.display())]
    InDataDir(PathBuf),
    #[error("{0}: the content read back differs from what was written")]
    ProbeMismatch(String),
    #[error("{0:?} has no bucket: use s3://BUCKET/PREFIX")]
    NoBucket(String),
    /// An object store request failed.
    #[error("{location}: {}", describe(cause))]
    Store {
        location: String,
        cause: object_store::Error,
    },
    #[error("{location}: {cause}")]
    Changes {
        location: String,
        cause: ChangeLogError,
    },
    #[error("{location}: {cause}")]
    Encryption {
        location: String,
        cause: EncryptionError,
    },
    /// Writing the local copy of a file failed.
    #[error("{}: {cause}", path.display())]
    Copy { path: PathBuf, cause: io::Error },
}

fn list(paths: &[PathBuf]) -> String {
    let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    if paths.is_empty() {
        return "none".to_owned();
    }
    paths.join(", ")
}

/// Returns the remedy for an unusable directory.
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => "make the member's user the owner of the directory",
        ErrorKind::ReadOnlyFilesystem => "add the directory to the service's ReadWritePaths",
        _ => "create or mount it, writable by the member's user",
    }
}

/// Extracts the actionable part of an error: the connection failure, or the S3 server's message without the surrounding
/// XML.
fn describe(error: &object_store::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| (*error).source());
    if let Some(error) = sources
        .filter_map(|inner| inner.downcast_ref::<S3ConnectError>())
        .last()
    {
        return error.to_string();
    }

    let text = error.to_string();
    let message = text.split_once("<Message>").map(|(_, rest)| rest);
    let message = message.and_then(|rest| rest.split_once("</Message>"));
    let message = message.map_or(&*text, |(message, _)| message);
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// Returns the builder of an S3 client. Access keys from the cluster settings are never combined with the environment.
fn s3_builder(config: Option<&S3Config>) -> AmazonS3Builder {
    let account = config.and_then(|config| config.account.as_ref());
    let mut builder = account.map_or_else(AmazonS3Builder::from_env, |account| {
        AmazonS3Builder::new()
            .with_access_key_id(&account.access_key)
            .with_secret_access_key(account.secret_key.as_str())
    });

    if let Some(endpoint) = account.and_then(|account| account.endpoint.as_ref()) {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(region) = config.and_then(|config| config.region.as_ref()) {
        builder = builder.with_region(region);
    }
    builder.with_http_connector(S3Connector {
        ca: config.and_then(|config| config.ca.clone()),
    })
}

/// The root of a backup target, or one cluster's folder in it.
#[derive(Clone, Debug)]
pub struct BackupTarget {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    /// Local path of the folder; `None` for S3.
    directory: Option<PathBuf>,
    display_name: String,
}

impl BackupTarget {
    /// Opens an existing directory, or `s3://BUCKET/PREFIX` as configured by the `AWS_*` environment variables.
    pub fn open(location: &str) -> Result<Self, TargetError> {
        Self::open_with(&TargetConfig::from_host(location))
    }

    /// Opens an existing directory or a bucket.
    pub fn open_with(config: &TargetConfig) -> Result<Self, TargetError> {
        let location = config.location.as_str();
        let display_name = location.trim_end_matches('/').to_owned();
        let invalid = |cause| TargetError::Store {
            location: display_name.clone(),
            cause,
        };

        if let Some(path) = location.strip_prefix(S3) {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            if bucket.is_empty() {
                return Err(TargetError::NoBucket(location.to_owned()));
            }

            let retry = RetryConfig {
                max_retries: 2,
                retry_timeout: Duration::from_secs(20),
                ..RetryConfig::default()
            };
            let store = s3_builder(config.s3.as_ref())
                .with_bucket_name(bucket)
                .with_retry(retry)
                .build()
                .map_err(invalid)?;
            return Ok(Self {
                store: Arc::new(store),
                folder: Path::from(prefix),
                directory: None,
                display_name,
            });
        }

        // Checked at every opening, as a symbolic link may have changed.
        let directory = match &config.allowed {
            Some(allowed) => allowed.check(FilePath::new(location))?,
            None => location.into(),
        };
        let directory = fs::canonicalize(directory).map_err(|cause| TargetError::Directory {
            dir: location.into(),
            cause,
        })?;
        let store = LocalFileSystem::new_with_prefix(&directory).map_err(invalid)?;
        Ok(Self {
            store: Arc::new(store.with_fsync(true)),
            folder: Path::default(),
            directory: Some(directory),
            display_name,
        })
    }

    /// Returns the folder of a cluster.
    #[must_use]
    pub fn cluster(&self, name: &str) -> Self {
        Self {
            store: Arc::clone(&self.store),
            folder: self.folder.clone().join(name),
            directory: self.directory.as_ref().map(|dir| dir.join(name)),
            display_name: format!("{}/{name}", self.display_name),
        }
    }

    /// Returns a cluster's folder, creating it if necessary. Only the owner gets access, as backups contain all data.
    pub fn create_cluster(&self, name: &str) -> Result<Self, TargetError> {
        let folder = self.cluster(name);
        if let Some(dir) = folder.directory.as_ref().filter(|dir| !dir.exists()) {
            let created = fs::DirBuilder::new().mode(0o700).create(dir);
            created.map_err(|cause| TargetError::Directory {
                dir: dir.clone(),
                cause,
            })?;
        }
        Ok(folder)
    }

    /// Deletes the temporary files of interrupted uploads from a directory target. Recent ones are kept, as their
    /// upload may still be in progress.
    pub fn remove_partial_files(&self) {
        let entries = self.directory.iter().flat_map(fs::read_dir).flatten();
        for entry in entries.flatten() {
            let name = entry.file_name();
            let partial = name.to_str().and_then(|name| name.split_once('#'));
            let is_partial = partial.is_some_and(|(name, _)| BackupFile::parse(name).is_some());
            let written = entry.metadata().and_then(|metadata| metadata.modified());
            let age = written.ok().and_then(|written| written.elapsed().ok());
            if is_partial && age.is_some_and(|age| age > MAX_UPLOAD_AGE) {
                // Retried on the next connection.
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Lists the cluster folders.
    pub async fn clusters(&self) -> Result<Vec<String>, TargetError> {
        let response = self.store.list_with_delimiter(Some(&self.folder)).await;
        let response = response.map_err(|cause| self.store_error(cause))?;
        let names = response.common_prefixes.iter();
        let names = names.filter_map(|folder| folder.filename().map(str::to_owned));
        Ok(names.collect())
    }

    /// Lists the backup files in this folder. Fails if a development build wrote them.
    pub async fn list(&self) -> Result<Catalog, TargetError> {
        let mut catalog = Catalog::default();
        let mut listing = self.store.list(Some(&self.folder));

        while let Some(listed) = listing.next().await {
            let listed = listed.map_err(|cause| self.store_error(cause))?;
            let is_own = listed.location.parts_count() == self.folder.parts_count() + 1;
            let name = listed.location.filename().filter(|_| is_own);
            if name.is_some_and(BackupFile::is_development_name) {
                return Err(TargetError::DevelopmentBuild(self.display_name.clone()));
            }
            let Some(file) = name.and_then(BackupFile::parse) else {
                continue;
            };

            catalog.add(file);
            if let BackupFile::Snapshot(snapshot) = file {
                catalog.set_size(snapshot, listed.size);
            }
        }
        Ok(catalog)
    }

    /// Rejects a target with the backups of a development build, unless the cluster `name` already has a folder in it.
    /// What cannot be listed is skipped, as it may belong to other clusters.
    pub(crate) async fn reject_development_build(&self, name: &str) -> Result<(), TargetError> {
        let clusters = self.clusters().await.unwrap_or_default();
        if clusters.iter().any(|cluster| cluster == name) {
            return Ok(());
        }

        let folders = clusters.iter().map(|name| self.cluster(name));
        for folder in std::iter::once(self.clone()).chain(folders) {
            if let Err(error @ TargetError::DevelopmentBuild(_)) = folder.list().await {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Writes a small file.
    pub async fn put(&self, file: BackupFile, content: Bytes) -> Result<(), TargetError> {
        self.check_exists().await?;
        let written = self.store.put(&self.path(file), content.into()).await;
        written
            .map(drop)
            .map_err(|cause| self.file_error(file, cause))
    }

    /// Starts a multipart upload, encrypted if `encryptor` is given. The file becomes visible on [`Upload::finish`].
    pub async fn upload(
        &self,
        file: BackupFile,
        encryptor: Option<Encryptor>,
    ) -> Result<Upload<'_>, TargetError> {
        self.check_exists().await?;
        let upload = self.store.put_multipart(&self.path(file)).await;
        let upload = upload.map_err(|cause| self.file_error(file, cause))?;
        Ok(Upload {
            target: self,
            file,
            encryptor,
            parts: WriteMultipart::new(upload),
        })
    }

    /// Deletes files, ignoring those that do not exist.
    pub async fn delete(&self, files: &[BackupFile]) -> Result<(), TargetError> {
        let paths: Vec<_> = files.iter().map(|file| Ok(self.path(*file))).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(cause) => return Err(self.store_error(cause)),
            }
        }
        Ok(())
    }

    /// Reads a small file.
    pub async fn get(&self, file: BackupFile) -> Result<Bytes, TargetError> {
        let store_error = |cause| self.file_error(file, cause);
        let response = self
            .store
            .get(&self.path(file))
            .await
            .map_err(store_error)?;
        response.bytes().await.map_err(store_error)
    }

    /// Returns the size of a file.
    pub async fn size(&self, file: BackupFile) -> Result<u64, TargetError> {
        let metadata = self.store.head(&self.path(file)).await;
        Ok(metadata.map_err(|cause| self.file_error(file, cause))?.size)
    }

    /// Reads a part of a file, which must start before its end. Also returns the size of the whole file.
    pub async fn get_part(
        &self,
        file: BackupFile,
        range: Range<u64>,
    ) -> Result<(Bytes, u64), TargetError> {
        let store_error = |cause| self.file_error(file, cause);
        let options = GetOptions {
            range: Some(range.into()),
            ..GetOptions::default()
        };

        let response = self.store.get_opts(&self.path(file), options).await;
        let response = response.map_err(store_error)?;
        let size = response.meta.size;
        Ok((response.bytes().await.map_err(store_error)?, size))
    }

    /// Reads, decrypts and decodes a change log.
    pub async fn changes(
        &self,
        file: Changes,
        keys: &DecryptionKeys,
    ) -> Result<ChangeLog, TargetError> {
        let name = BackupFile::Changes(file);
        let mut content = self.get(name).await?;
        if file.is_encrypted {
            let decrypted = decrypt(&content, keys);
            content = decrypted.map_err(|cause| self.encryption_error(name, cause))?;
        }

        ChangeLog::decode(&content, file).map_err(|cause| TargetError::Changes {
            location: self.location(name),
            cause,
        })
    }

    /// Returns `true` if a file must be downloaded or decrypted before it can be read locally.
    #[must_use]
    pub const fn needs_copy(&self, file: BackupFile) -> bool {
        self.directory.is_none() || file.is_encrypted()
    }

    /// Reads an access control file, and returns its rows of the meta table.
    pub async fn access_rows(
        &self,
        file: Access,
        keys: &DecryptionKeys,
    ) -> Result<Vec<(String, Bytes)>, TargetError> {
        let name = BackupFile::Access(file);
        let mut content = self.get(name).await?;
        if file.is_encrypted {
            let decrypted = decrypt(&content, keys);
            content = decrypted.map_err(|cause| self.encryption_error(name, cause))?;
        }
        decode_access_rows(&content).ok_or_else(|| TargetError::CorruptAccess(self.location(name)))
    }

    /// Makes a file readable locally. An unencrypted file in a directory is used in place. Any other file is downloaded
    /// and decrypted to `copy`, which is removed when the result is dropped.
    pub async fn local_copy(
        &self,
        file: BackupFile,
        copy: PathBuf,
        keys: &DecryptionKeys,
    ) -> Result<LocalFile, TargetError> {
        let store_error = |cause| self.file_error(file, cause);
        let response = self
            .store
            .get(&self.path(file))
            .await
            .map_err(store_error)?;
        if let GetResultPayload::File(_, path) = &response.payload
            && !file.is_encrypted()
        {
            return Ok(LocalFile {
                path: path.clone(),
                is_copy: false,
            });
        }

        let copy = LocalFile {
            path: copy,
            is_copy: true,
        };
        let write_error = |cause| TargetError::Copy {
            path: copy.path.clone(),
            cause,
        };
        let mut options = tokio::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let output = options.open(&copy.path).await.map_err(write_error)?;
        let mut output = output.into_std().await;

        // Decryption needs a blocking reader, so the download is piped to a blocking task.
        let (sender, receiver) = mpsc::channel(1);
        let keys = file.is_encrypted().then(|| keys.clone());
        let writer = tokio::task::spawn_blocking(move || {
            let mut input = ChannelReader::new(receiver);
            match keys {
                Some(keys) => decrypt_to(input, &keys, &mut output),
                None => io::copy(&mut input, &mut output).map(|_| Ok(())),
            }
        });

        let mut content = response.into_stream();
        while let Some(part) = content.try_next().await.map_err(store_error)? {
            if sender.send(part).await.is_err() {
                // The writer has failed; its error is returned below.
                break;
            }
        }
        drop(sender);

        let result = writer.await.unwrap_or_else(|error| Err(error.into()));
        let decrypted = result.map_err(write_error)?;
        decrypted.map_err(|cause| self.encryption_error(file, cause))?;
        Ok(copy)
    }

    /// Returns the full path or URL of a file, for messages.
    #[must_use]
    pub fn location(&self, file: BackupFile) -> String {
        format!("{}/{file}", self.display_name)
    }

    fn path(&self, file: BackupFile) -> Path {
        self.folder.clone().join(file.to_string())
    }

    /// Checks that the directory exists. `object_store` would create a missing one, even if its disk is not mounted.
    pub async fn check_exists(&self) -> Result<(), TargetError> {
        match &self.directory {
            Some(dir) if tokio::fs::metadata(dir).await.is_err() => {
                Err(TargetError::Missing(dir.clone()))
            }
            _ => Ok(()),
        }
    }

    fn store_error(&self, cause: object_store::Error) -> TargetError {
        TargetError::Store {
            location: self.display_name.clone(),
            cause,
        }
    }

    fn encryption_error(&self, file: BackupFile, cause: EncryptionError) -> TargetError {
        TargetError::Encryption {
            location: self.location(file),
            cause,
        }
    }

    fn file_error(&self, file: BackupFile, cause: object_store::Error) -> TargetError {
        TargetError::Store {
            location: self.location(file),
            cause,
        }
    }
}

impl std::fmt::Display for BackupTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.display_name)
    }
}

/// Multipart upload in progress.
pub struct Upload<'a> {
    target: &'a BackupTarget,
    file: BackupFile,
    encryptor: Option<Encryptor>,
    parts: WriteMultipart,
}

impl Upload<'_> {
    /// Appends bytes, waiting while too many parts are in flight. May return the error of an earlier part.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), TargetError> {
        if let Some(encryptor) = &mut self.encryptor {
            let encrypted = encryptor.update(&bytes);
            bytes = encrypted.map_err(|cause| self.target.encryption_error(self.file, cause))?;
        }
        let sent = self.parts.wait_for_capacity(MAX_PARTS_IN_FLIGHT).await;
        sent.map_err(|cause| self.target.file_error(self.file, cause))?;
        self.parts.put(bytes);
        Ok(())
    }

    /// Completes the upload.
    pub async fn finish(mut self) -> Result<(), TargetError> {
        if let Some(encryptor) = self.encryptor.take() {
            let last = encryptor.finish();
            let last = last.map_err(|cause| self.target.encryption_error(self.file, cause))?;
            self.parts.put(last);
        }
        let done = self.parts.finish().await;
        done.map(drop)
            .map_err(|cause| self.target.file_error(self.file, cause))
    }

    /// Discards the uploaded parts.
    pub async fn abort(self) {
        // Leftover parts are harmless: they are never listed as backup files.
        let _ = self.parts.abort().await;
    }
}

/// A backup file that is readable on this host.
#[derive(Debug)]
pub struct LocalFile {
    path: PathBuf,
    is_copy: bool,
}

impl LocalFile {
    #[must_use]
    pub fn path(&self) -> &FilePath {
        &self.path
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        if self.is_copy {
            // It may not have been created.
            let _ = fs::remove_file(&self.path);
        }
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
