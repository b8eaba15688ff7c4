//! Directory or S3 bucket with backups. Each cluster has a folder of its own in it: after a restore, the new cluster gives
//! the same revisions to other changes.

use std::error::Error as _;
use std::fs;
use std::io::ErrorKind;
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
    GetResultPayload, ObjectStore, ObjectStoreExt as _, RetryConfig, WriteMultipart,
};
use tokio::io::AsyncWriteExt as _;

use crate::access_rows::decode_access_rows;
use crate::backup_file::{Access, BackupFile, Changes};
use crate::catalog::Catalog;
use crate::change_log::{ChangeLog, ChangeLogError};
use crate::encryption::{DecryptionKeys, Decryptor, EncryptionError, Encryptor, decrypt};
use crate::s3_connector::{S3ConnectError, S3Connector};

const S3: &str = "s3://";
/// Parts of an upload that are sent at once. Each has 5 MiB.
const PARTS_MAX: usize = 2;
/// Longest time for an upload.
const UPLOAD_MAX: Duration = Duration::from_secs(24 * 3600);

/// Reason for which a target cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The access control file with this name is corrupt.
    #[error("{0}: the file is corrupt")]
    CorruptAccess(String),
    /// The directory does not exist, or this user may not use it.
    #[error("{}: {source}: {}", dir.display(), advice(source))]
    Directory {
        /// Directory.
        dir: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
    /// The backups were there when this process began, and are not any more.
    #[error("{}: the backups are gone: is it mounted? If you have deleted them, create this directory again", .0.display())]
    Gone(PathBuf),
    /// The address has no bucket.
    #[error("{0:?} has no bucket: write s3://BUCKET/PREFIX")]
    NoBucket(String),
    /// The store has refused the request, or does not answer.
    #[error("{shown}: {}", describe(source))]
    Store {
        /// Place of the file.
        shown: String,
        /// Error of the client.
        source: object_store::Error,
    },
    /// A file with changes cannot be used.
    #[error("{shown}: {source}")]
    Changes {
        /// Place of the file.
        shown: String,
        /// What is wrong.
        source: ChangeLogError,
    },
    /// A file cannot be encrypted or opened.
    #[error("{shown}: {source}")]
    Encryption {
        /// Place of the file.
        shown: String,
        /// What is wrong.
        source: EncryptionError,
    },
    /// A copy cannot be written.
    #[error("{}: {source}", path.display())]
    Copy {
        /// Path of the copy.
        path: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
}

/// Returns what an administrator can do about a directory that cannot be used.
fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => "make the user of the member the owner of the directory",
        ErrorKind::ReadOnlyFilesystem => "add the directory to ReadWritePaths of the service",
        _ => "create it, or mount it, for the user of the member",
    }
}

/// Returns what an administrator can act on: the reason for which there is no connection, or the message of the S3 server
/// without the request and the XML around it.
fn describe(error: &object_store::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| (*error).source());
    if let Some(error) = sources
        .filter_map(|it| it.downcast_ref::<S3ConnectError>())
        .last()
    {
        return error.to_string();
    }

    let text = error.to_string();
    let message = text.split_once("<Message>").map(|(_, rest)| rest);
    let message = message.and_then(|rest| rest.split_once("</Message>"));
    match message {
        Some((message, _)) => message.to_owned(),
        None => text,
    }
}

/// Folder of one cluster, or the place with the folders of all.
#[derive(Clone, Debug)]
pub struct BackupTarget {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    /// Directory of the folder, unless it is in a bucket.
    directory: Option<PathBuf>,
    shown: String,
}

impl BackupTarget {
    /// Opens a directory, or `s3://BUCKET/PREFIX` with the settings of the `AWS_` variables.
    ///
    /// # Errors
    /// Returns an error if the directory does not exist, or the settings are invalid.
    pub fn open(location: &str) -> Result<Self, TargetError> {
        let shown = location.trim_end_matches('/').to_owned();
        let invalid = |source| TargetError::Store {
            shown: shown.clone(),
            source,
        };

        if let Some(place) = location.strip_prefix(S3) {
            let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
            if bucket.is_empty() {
                return Err(TargetError::NoBucket(location.to_owned()));
            }

            let retry = RetryConfig {
                max_retries: 2,
                retry_timeout: Duration::from_secs(20),
                ..RetryConfig::default()
            };
            let store = AmazonS3Builder::from_env()
                .with_bucket_name(bucket)
                .with_retry(retry)
                .with_http_connector(S3Connector)
                .build()
                .map_err(invalid)?;
            return Ok(Self {
                store: Arc::new(store),
                folder: Path::from(prefix),
                directory: None,
                shown,
            });
        }

        let directory = fs::canonicalize(location).map_err(|source| TargetError::Directory {
            dir: location.into(),
            source,
        })?;
        let store = LocalFileSystem::new_with_prefix(&directory).map_err(invalid)?;
        Ok(Self {
            store: Arc::new(store.with_fsync(true)),
            folder: Path::default(),
            directory: Some(directory),
            shown,
        })
    }

    /// Returns the folder of a cluster.
    #[must_use]
    pub fn cluster(&self, name: &str) -> Self {
        Self {
            store: Arc::clone(&self.store),
            folder: self.folder.clone().join(name),
            directory: self.directory.as_ref().map(|dir| dir.join(name)),
            shown: format!("{}/{name}", self.shown),
        }
    }

    /// Returns the folder of a cluster. Creates it if it does not exist, readable by its owner only, as backups contain
    /// all data.
    ///
    /// # Errors
    /// Returns an error if this user may not.
    pub fn create_cluster(&self, name: &str) -> Result<Self, TargetError> {
        let folder = self.cluster(name);
        if let Some(dir) = folder.directory.as_ref().filter(|dir| !dir.exists()) {
            let made = fs::DirBuilder::new().mode(0o700).create(dir);
            made.map_err(|source| TargetError::Directory {
                dir: dir.clone(),
                source,
            })?;
        }
        Ok(folder)
    }

    /// Deletes what interrupted uploads have left in a directory: the client writes a large file under a temporary name. An
    /// upload of the last day may still go on.
    pub fn remove_partial_files(&self) {
        let entries = self.directory.iter().flat_map(fs::read_dir).flatten();
        for entry in entries.flatten() {
            let name = entry.file_name();
            let partial = name.to_str().and_then(|name| name.split_once('#'));
            let is_partial = partial.is_some_and(|(name, _)| BackupFile::parse(name).is_some());
            let written = entry.metadata().and_then(|it| it.modified());
            let age = written.ok().and_then(|written| written.elapsed().ok());
            if is_partial && age.is_some_and(|age| age > UPLOAD_MAX) {
                // The next connection tries it again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Returns the names of the folders of clusters.
    ///
    /// # Errors
    /// Returns an error if the target does not answer.
    pub async fn clusters(&self) -> Result<Vec<String>, TargetError> {
        let found = self.store.list_with_delimiter(Some(&self.folder)).await;
        let found = found.map_err(|source| self.failed(source))?;
        let names = found.common_prefixes.iter();
        let names = names.filter_map(|folder| folder.filename().map(str::to_owned));
        Ok(names.collect())
    }

    /// Returns all files of this folder.
    ///
    /// # Errors
    /// Returns an error if the target does not answer.
    pub async fn list(&self) -> Result<Catalog, TargetError> {
        let files = self.store.list(Some(&self.folder));
        let names = files.try_filter_map(|file| {
            let is_own = file.location.parts_count() == self.folder.parts_count() + 1;
            let name = file.location.filename().filter(|_| is_own);
            std::future::ready(Ok(name.and_then(BackupFile::parse)))
        });
        let files: Vec<BackupFile> = names
            .try_collect()
            .await
            .map_err(|source| self.failed(source))?;
        Ok(files.into_iter().collect())
    }

    /// Writes a small file.
    ///
    /// # Errors
    /// Returns an error if the target does not accept it.
    pub async fn put(&self, file: BackupFile, content: Bytes) -> Result<(), TargetError> {
        self.check_present().await?;
        let written = self.store.put(&self.path(file), content.into()).await;
        written
            .map(drop)
            .map_err(|source| self.file_failed(file, source))
    }

    /// Begins to write a large file, which exists once `Upload::finish` has returned. It is encrypted if `encryptor` is
    /// given.
    ///
    /// # Errors
    /// Returns an error if the target does not accept it.
    pub async fn upload(
        &self,
        file: BackupFile,
        encryptor: Option<Encryptor>,
    ) -> Result<Upload<'_>, TargetError> {
        self.check_present().await?;
        let begun = self.store.put_multipart(&self.path(file)).await;
        let begun = begun.map_err(|source| self.file_failed(file, source))?;
        Ok(Upload {
            target: self,
            file,
            encryptor,
            parts: WriteMultipart::new(begun),
        })
    }

    /// Deletes files, as far as they exist.
    ///
    /// # Errors
    /// Returns an error if the target refuses.
    pub async fn delete(&self, files: &[BackupFile]) -> Result<(), TargetError> {
        let paths: Vec<_> = files.iter().map(|file| Ok(self.path(*file))).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(source) => return Err(self.failed(source)),
            }
        }
        Ok(())
    }

    /// Reads a small file.
    ///
    /// # Errors
    /// Returns an error if it does not exist or the target does not answer.
    pub async fn get(&self, file: BackupFile) -> Result<Bytes, TargetError> {
        let failed = |source| self.file_failed(file, source);
        let found = self.store.get(&self.path(file)).await.map_err(failed)?;
        found.bytes().await.map_err(failed)
    }

    /// Reads a file with changes.
    ///
    /// # Errors
    /// Returns an error if it does not exist, is damaged, no key opens it, or the target does not answer.
    pub async fn changes(
        &self,
        file: Changes,
        keys: &DecryptionKeys,
    ) -> Result<ChangeLog, TargetError> {
        let name = BackupFile::Changes(file);
        let mut content = self.get(name).await?;
        if file.is_encrypted {
            let opened = decrypt(&content, keys);
            content = opened.map_err(|source| self.not_opened(name, source))?;
        }

        ChangeLog::decode(&content, file).map_err(|source| TargetError::Changes {
            shown: self.shown(name),
            source,
        })
    }

    /// Returns `true` if a file must be copied or decrypted before it can be read as a local one.
    #[must_use]
    pub const fn needs_copy(&self, file: BackupFile) -> bool {
        self.directory.is_none() || file.is_encrypted()
    }

    /// Reads an access control file, and returns its rows of the meta table.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or decrypted, or is corrupt.
    pub async fn access_rows(
        &self,
        file: Access,
        keys: &DecryptionKeys,
    ) -> Result<Vec<(String, Bytes)>, TargetError> {
        let name = BackupFile::Access(file);
        let mut content = self.get(name).await?;
        if file.is_encrypted {
            let opened = decrypt(&content, keys);
            content = opened.map_err(|source| self.not_opened(name, source))?;
        }
        decode_access_rows(&content).ok_or_else(|| TargetError::CorruptAccess(self.shown(name)))
    }

    /// Returns a path at which a file can be read: its own, or `copy` for a decrypted copy, which is removed when the
    /// result is dropped.
    ///
    /// # Errors
    /// Returns an error if the file does not exist, no key opens it, the target does not answer, or the copy cannot be
    /// written.
    pub async fn local_copy(
        &self,
        file: BackupFile,
        copy: PathBuf,
        keys: &DecryptionKeys,
    ) -> Result<LocalFile, TargetError> {
        let failed = |source| self.file_failed(file, source);
        let found = self.store.get(&self.path(file)).await.map_err(failed)?;
        if let GetResultPayload::File(_, path) = &found.payload
            && !file.is_encrypted()
        {
            return Ok(LocalFile {
                path: path.clone(),
                is_copy: false,
            });
        }

        let mut decryptor = file.is_encrypted().then(|| Decryptor::new(keys));
        let not_opened = |source| self.not_opened(file, source);
        let mut content = found.into_stream();
        let copy = LocalFile {
            path: copy,
            is_copy: true,
        };
        let unwritten = |source| TargetError::Copy {
            path: copy.path.clone(),
            source,
        };
        let mut options = tokio::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);

        let mut out = options.open(&copy.path).await.map_err(unwritten)?;
        while let Some(mut part) = content.try_next().await.map_err(failed)? {
            if let Some(decryptor) = &mut decryptor {
                part = decryptor.update(&part).map_err(not_opened)?;
            }
            out.write_all(&part).await.map_err(unwritten)?;
        }

        if let Some(decryptor) = decryptor {
            let last = decryptor.finish().map_err(not_opened)?;
            out.write_all(&last).await.map_err(unwritten)?;
        }

        out.flush().await.map_err(unwritten)?;
        Ok(copy)
    }

    /// Returns the place of a file, for messages.
    #[must_use]
    pub fn shown(&self, file: BackupFile) -> String {
        format!("{}/{file}", self.shown)
    }

    fn path(&self, file: BackupFile) -> Path {
        self.folder.clone().join(file.to_string())
    }

    /// Checks that the directory exists. The client would create a missing one, such as one on a disk that is not mounted.
    ///
    /// # Errors
    /// Returns an error if it is gone.
    pub async fn check_present(&self) -> Result<(), TargetError> {
        match &self.directory {
            Some(dir) if tokio::fs::metadata(dir).await.is_err() => {
                Err(TargetError::Gone(dir.clone()))
            }
            _ => Ok(()),
        }
    }

    fn failed(&self, source: object_store::Error) -> TargetError {
        TargetError::Store {
            shown: self.shown.clone(),
            source,
        }
    }

    fn not_opened(&self, file: BackupFile, source: EncryptionError) -> TargetError {
        TargetError::Encryption {
            shown: self.shown(file),
            source,
        }
    }

    fn file_failed(&self, file: BackupFile, source: object_store::Error) -> TargetError {
        TargetError::Store {
            shown: self.shown(file),
            source,
        }
    }
}

impl std::fmt::Display for BackupTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.shown)
    }
}

/// Large file that is being written.
pub struct Upload<'a> {
    target: &'a BackupTarget,
    file: BackupFile,
    encryptor: Option<Encryptor>,
    parts: WriteMultipart,
}

impl Upload<'_> {
    /// Appends bytes. Waits while many are on their way.
    ///
    /// # Errors
    /// Returns an error if the target has not accepted earlier ones.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), TargetError> {
        if let Some(encryptor) = &mut self.encryptor {
            let encrypted = encryptor.update(&bytes);
            bytes = encrypted.map_err(|source| self.target.not_opened(self.file, source))?;
        }
        let sent = self.parts.wait_for_capacity(PARTS_MAX).await;
        sent.map_err(|source| self.target.file_failed(self.file, source))?;
        self.parts.put(bytes);
        Ok(())
    }

    /// Completes the file.
    ///
    /// # Errors
    /// Returns an error if the target has not accepted all of it.
    pub async fn finish(mut self) -> Result<(), TargetError> {
        if let Some(encryptor) = self.encryptor.take() {
            let last = encryptor.finish();
            let last = last.map_err(|source| self.target.not_opened(self.file, source))?;
            self.parts.put(last);
        }
        let done = self.parts.finish().await;
        done.map(drop)
            .map_err(|source| self.target.file_failed(self.file, source))
    }

    /// Removes what was written.
    pub async fn abort(self) {
        // What remains is no file of the backup.
        let _ = self.parts.abort().await;
    }
}

/// File that can be read on this machine.
#[derive(Debug)]
pub struct LocalFile {
    path: PathBuf,
    is_copy: bool,
}

impl LocalFile {
    /// Path of the file.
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
