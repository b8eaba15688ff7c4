//! Backup targets: a directory or an S3 bucket.
//!
//! Each site has its own folder in the target. Nothing here authenticates a name; see `site`. Start reading at
//! [`BackupTarget`]. `config` says where a target is, `probe` tests the connection to it, `listing` lists its files,
//! `known_files` tells which of them are corrupt, `transfer` streams snapshots, `s3` connects to a bucket, and `spool` keeps
//! change logs locally while the target is unavailable.

mod config;
mod known_files;
mod listing;
mod probe;
mod purpose;
mod s3;
pub(crate) mod spool;
mod transfer;

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use kvorum_member::MemberHandle;
use kvorum_pki::redact;
use kvorum_types::shell_quote;
use object_store::aws::AmazonS3;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt as _, PutPayload};

use crate::format::{BackupFile, ChangeLogError, EncryptionError, SnapshotFile};
pub(crate) use config::S3Account;
pub use config::{AllowedPaths, S3Config, TargetConfig};
pub(crate) use known_files::{CorruptFile, KnownFiles};
pub(crate) use listing::NameRange;
pub(crate) use purpose::Purpose;
pub(crate) use transfer::Upload;

pub(crate) const S3: &str = "s3://";
/// Start of the name of a site's folder.
pub(crate) const SITE_PREFIX: &str = "site-";
/// Time after which an operation on a directory counts as stalled, as on a hard mount whose server is gone.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Age after which a partial upload is considered abandoned.
const MAX_UPLOAD_AGE: Duration = Duration::from_secs(24 * 3600);
/// Size of the largest index that is read, in bytes. Its name does not authenticate it, so it may be anything.
const INDEX_BYTES_MAX: u64 = 32 << 20;
/// Maximum number of files that S3 deletes in one request.
const S3_DELETIONS_MAX: usize = 1000;

/// Error accessing a backup target.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The content does not have the digest in the authenticated name.
    #[error("{0}: the file is corrupt, or was altered")]
    Altered(String),
    #[error("{0}: the backup target does not respond: check that its server is running")]
    Stalled(String),
    /// The directory does not exist or is not accessible.
    #[error("{}: {cause}: {}", dir.display(), advice(cause))]
    Directory { dir: PathBuf, cause: io::Error },
    /// The site's folder has disappeared since this host last saw it.
    #[error(
        "{}: the backup folder is missing: mount its disk or share, or to start over on an empty one, run `{}` as root",
        .0.display(),
        create_command(.0)
    )]
    Missing(PathBuf),
    /// The cluster settings name a directory that the host does not allow.
    #[error("{}: not under a path that this host allows for backups ({}): choose another directory, or change \
        backup-allowed-paths in the member's configuration file", dir.display(), list(roots))]
    NotAllowed { dir: PathBuf, roots: Vec<PathBuf> },
    #[error("{}: inside the data directory, and would be lost with it: use another disk or host", .0.display())]
    InDataDir(PathBuf),
    #[error(
        "{0}: FAT holds only about 4,000 backup files in a folder: use another file system, such as ext4"
    )]
    Fat(String),
    #[error(
        "{0}: the file system rejects the long names of backup files, as eCryptfs does: use another one ({1})"
    )]
    LongName(String, io::Error),
    /// The target shares its file system with the data directory.
    #[error(
        "{0}: backups are paused, because the store needs the remaining space or inodes of this disk"
    )]
    StoreNeedsSpace(String),
    #[error("{0}: the content read back differs from what was written")]
    ProbeMismatch(String),
    #[error("{0:?} has no bucket: use s3://BUCKET/PREFIX")]
    NoBucket(String),
    #[error(
        "the backup target must not contain credentials: use s3://BUCKET/PREFIX, and set the AWS_* variables"
    )]
    CredentialsInLocation,
    /// An object store request failed.
    #[error("{location}: {}", s3::describe(cause))]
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
    /// Examining a file of a directory target, or writing the local copy of a file, failed.
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
}

impl TargetError {
    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::Store {
                cause: object_store::Error::NotFound { .. },
                ..
            }
        )
    }

    /// Returns the error for a site's folder that has existed, but cannot be accessed now.
    pub(crate) fn lost_folder(dir: &FilePath, cause: io::Error) -> Self {
        let dir = dir.to_owned();
        match cause.kind() {
            ErrorKind::NotFound => Self::Missing(dir),
            _ => Self::Directory { dir, cause },
        }
    }
}

/// Returns the shell command that creates a directory for this process's user only.
fn create_command(dir: &FilePath) -> String {
    let user = rustix::process::geteuid().as_raw();
    let dir = shell_quote(&dir.to_string_lossy());
    format!("install -d -m 700 -o {user} {dir}")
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
        ErrorKind::PermissionDenied => {
            "mount its disk or share, or make the member's user the owner of the directory: with chown, or on SMB and exFAT with the mount option uid="
        }
        ErrorKind::ReadOnlyFilesystem => "add the directory to the service's ReadWritePaths",
        _ => "create or mount it, writable by the member's user",
    }
}

/// The root of a backup target, or one site's folder in it.
#[derive(Clone, Debug)]
pub struct BackupTarget {
    store: Arc<dyn ObjectStore>,
    /// The same store, if it is a bucket.
    bucket: Option<AmazonS3>,
    folder: Path,
    /// Local path of the folder; `None` for S3.
    directory: Option<PathBuf>,
    /// Whether the store lists files in the order of their names.
    is_sorted: bool,
    display_name: String,
    /// Member whose data is on the same file system, and has priority there.
    shared_with: Option<MemberHandle>,
    known: Arc<KnownFiles>,
    /// Whether a corrupt file counts as missing. Not for a restore, which would then silently end earlier.
    hides_corrupt_files: bool,
    purpose: Purpose,
}

impl BackupTarget {
    /// Opens an existing directory, or `s3://BUCKET/PREFIX` as configured by the `AWS_*` environment variables.
    pub fn open(location: &str) -> Result<Self, TargetError> {
        Self::open_with(&TargetConfig::from_host(location))
    }

    /// Opens an existing directory or a bucket. Blocks.
    pub fn open_with(config: &TargetConfig) -> Result<Self, TargetError> {
        Self::open_for(config, Purpose::Member)
    }

    pub(crate) fn open_for(config: &TargetConfig, purpose: Purpose) -> Result<Self, TargetError> {
        let location = config.location.as_str();
        let display_name = location.trim_end_matches('/').to_owned();
        let invalid = |cause| TargetError::Store {
            location: display_name.clone(),
            cause,
        };

        if let Some(path) = location.strip_prefix(S3) {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            if redact::contains_secret(location) {
                return Err(TargetError::CredentialsInLocation);
            }
            if bucket.is_empty() {
                return Err(TargetError::NoBucket(location.to_owned()));
            }

            let folder = Path::from(prefix);
            let store = s3::open(bucket, &folder, config.s3.as_ref(), purpose).map_err(invalid)?;
            return Ok(Self {
                store: Arc::new(store.clone()),
                bucket: Some(store),
                folder,
                directory: None,
                is_sorted: !s3::is_directory_bucket(bucket),
                display_name,
                shared_with: None,
                known: Arc::default(),
                hides_corrupt_files: false,
                purpose,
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
            bucket: None,
            folder: Path::default(),
            directory: Some(directory),
            is_sorted: false,
            display_name,
            shared_with: None,
            known: Arc::default(),
            hides_corrupt_files: false,
            purpose,
        })
    }

    /// Returns a target that behaves like a bucket.
    #[cfg(test)]
    pub(crate) fn in_memory(store: impl ObjectStore) -> Self {
        Self {
            store: Arc::new(store),
            bucket: None,
            folder: Path::default(),
            directory: None,
            is_sorted: true,
            display_name: "memory".to_owned(),
            shared_with: None,
            known: Arc::default(),
            hides_corrupt_files: false,
            purpose: Purpose::Member,
        }
    }

    /// Returns the last component of the location.
    pub(crate) fn name(&self) -> &str {
        let directory = self
            .directory
            .as_ref()
            .and_then(|dir| dir.file_name()?.to_str());
        directory.or(self.folder.filename()).unwrap_or_default()
    }

    /// Returns `true` if this is a directory on the same file system as `dir`. Blocks.
    pub(crate) fn shares_disk_with(&self, dir: &FilePath) -> bool {
        let device = |dir: &FilePath| fs::metadata(dir).ok().map(|metadata| metadata.dev());
        self.directory
            .as_deref()
            .and_then(device)
            .is_some_and(|own| Some(own) == device(dir))
    }

    /// Makes writes fail that would take the disk space which the store of this member needs.
    pub(crate) fn leave_space_for(&mut self, member: MemberHandle) {
        self.shared_with = Some(member);
    }

    /// Makes the files that are corrupt according to `known` count as missing.
    pub(crate) fn hide_corrupt_files(&mut self, known: Arc<KnownFiles>) {
        self.known = known;
        self.hides_corrupt_files = true;
    }

    pub(crate) fn known(&self) -> &KnownFiles {
        &self.known
    }

    /// Returns `false` if a file that is listed with this size counts as missing.
    pub(crate) fn accepts(&self, file: BackupFile, bytes: u64) -> bool {
        !self.hides_corrupt_files || self.known.accepts(file, bytes)
    }

    /// Returns `true` if other files may be readable after this error. A bucket fails as a whole, but a disk also in parts.
    pub(crate) const fn is_fault_of_file(&self, error: &TargetError) -> bool {
        match error {
            TargetError::Altered(_) => true,
            TargetError::Store { .. } => self.directory.is_some() || error.is_not_found(),
            _ => false,
        }
    }

    /// Returns the error that pauses the backups for the store's sake, or `None` if this target is on another disk.
    pub(crate) fn pause_error(&self) -> Option<TargetError> {
        let is_shared = self.shared_with.is_some();
        is_shared.then(|| TargetError::StoreNeedsSpace(self.display_name.clone()))
    }

    fn check_space(&self, bytes: usize) -> Result<(), TargetError> {
        match &self.shared_with {
            Some(member) if bytes > 0 && !member.backup_space().fits(bytes) => {
                Err(TargetError::StoreNeedsSpace(self.display_name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Returns a subfolder.
    #[must_use]
    pub fn folder(&self, name: &str) -> Self {
        Self {
            folder: self.folder.clone().join(name),
            directory: self.directory.as_ref().map(|dir| dir.join(name)),
            display_name: format!("{}/{name}", self.display_name),
            ..self.clone()
        }
    }

    /// Returns a subfolder, and creates it for the owner only if it is missing. Blocks.
    pub(crate) fn create_folder(&self, name: &str) -> Result<Self, TargetError> {
        let folder = self.folder(name);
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
            if partial.is_none_or(|(name, _)| BackupFile::parse(name).is_none()) {
                continue;
            }

            let written = entry.metadata().and_then(|metadata| metadata.modified());
            let age = written.ok().and_then(|written| written.elapsed().ok());
            if age.is_some_and(|age| age > MAX_UPLOAD_AGE) {
                // Retried after the next snapshot.
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Fails an operation on a directory that takes longer than `limit`. S3 requests detect stalls themselves.
    async fn unless_stalled<T>(
        &self,
        limit: Duration,
        operation: impl Future<Output = T>,
    ) -> Result<T, TargetError> {
        if self.directory.is_none() {
            return Ok(operation.await);
        }
        let result = tokio::time::timeout(limit, operation).await;
        result.map_err(|_| TargetError::Stalled(self.display_name.clone()))
    }

    /// Fails with the error of a file that may not be needed, unless this target serves a restore, which only warns.
    pub(crate) fn tolerate(&self, error: TargetError) -> Result<(), TargetError> {
        match self.purpose {
            Purpose::Member => return Err(error),
            Purpose::Restore(warn) => warn(&format!("failed to read {error}")),
        }
        Ok(())
    }

    /// Writes a small file.
    pub(crate) async fn put(
        &self,
        file: BackupFile,
        content: impl Into<PutPayload>,
    ) -> Result<(), TargetError> {
        let content = content.into();
        self.check_exists().await?;
        self.check_space(content.content_length())?;

        let written = self
            .unless_stalled(STALL_TIMEOUT, self.store.put(&self.path(file), content))
            .await?;
        written
            .map(drop)
            .map_err(|cause| self.file_error(file, cause))
    }

    /// Writes the index that belongs to a snapshot.
    pub(crate) async fn put_index(
        &self,
        snapshot: SnapshotFile,
        content: Vec<Bytes>,
    ) -> Result<(), TargetError> {
        let content = PutPayload::from_iter(content);
        self.check_exists().await?;
        self.check_space(content.content_length())?;

        let path = self.index_path(snapshot);
        let written = self.unless_stalled(STALL_TIMEOUT, self.store.put(&path, content));
        written
            .await?
            .map(drop)
            .map_err(|cause| self.store_error(cause))
    }

    /// Reads the index that belongs to a snapshot, if it has a readable one.
    pub(crate) async fn get_index(&self, snapshot: SnapshotFile) -> Option<Bytes> {
        let read = async {
            let response = self.store.get(&self.index_path(snapshot)).await.ok();
            let response = response.filter(|response| response.meta.size <= INDEX_BYTES_MAX)?;
            response.bytes().await.ok()
        };
        self.unless_stalled(STALL_TIMEOUT, read).await.ok()?
    }

    fn index_path(&self, snapshot: SnapshotFile) -> Path {
        self.folder.clone().join(snapshot.index_name())
    }

    /// Returns how many files the target deletes in one operation, which an interruption of this process cannot split.
    pub(crate) fn files_per_deletion(&self) -> usize {
        if self.directory.is_some() {
            1
        } else {
            S3_DELETIONS_MAX
        }
    }

    /// Deletes files concurrently, ignoring those that do not exist. After an error, any of them may remain.
    pub(crate) async fn delete(&self, files: &[BackupFile]) -> Result<(), TargetError> {
        // An index goes first, because only its snapshot leads to it.
        let indexes = files.iter().filter_map(|file| match file {
            BackupFile::Snapshot(snapshot) => Some(self.index_path(*snapshot)),
            BackupFile::Entry(_) => None,
        });
        let paths = indexes.chain(files.iter().map(|file| self.path(*file)));
        let paths: Vec<_> = paths.map(Ok).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = self.unless_stalled(STALL_TIMEOUT, deleted.next()).await? {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(cause) => return Err(self.store_error(cause)),
            }
        }

        files.iter().for_each(|file| self.known.forget(*file));
        Ok(())
    }

    /// Reads a small file.
    pub(crate) async fn get(&self, file: BackupFile) -> Result<Bytes, TargetError> {
        let read = async { self.store.get(&self.path(file)).await?.bytes().await };
        self.unless_stalled(STALL_TIMEOUT, read)
            .await?
            .map_err(|cause| self.file_error(file, cause))
    }

    /// Returns the size of a file in bytes.
    pub(crate) async fn size_of(&self, file: BackupFile) -> Result<u64, TargetError> {
        let found = self
            .unless_stalled(STALL_TIMEOUT, self.store.head(&self.path(file)))
            .await?;
        Ok(found.map_err(|cause| self.file_error(file, cause))?.size)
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

        let response = self
            .store
            .get_opts(&self.path(file), options)
            .await
            .map_err(store_error)?;
        let size = response.meta.size;
        Ok((response.bytes().await.map_err(store_error)?, size))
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
        let Some(dir) = &self.directory else {
            return Ok(());
        };

        let found = self.unless_stalled(STALL_TIMEOUT, tokio::fs::metadata(dir));
        match found.await? {
            Ok(_) => Ok(()),
            Err(cause) => Err(TargetError::lost_folder(dir, cause)),
        }
    }

    /// Returns `true` if a file cannot be found in a directory. Sends no request to S3, which cannot be unmounted.
    pub(crate) async fn has_lost(&self, file: BackupFile) -> Result<bool, TargetError> {
        let Some(dir) = &self.directory else {
            return Ok(false);
        };

        let path = dir.join(file.to_string());
        let found = self.unless_stalled(STALL_TIMEOUT, tokio::fs::metadata(path));
        Ok(found.await?.is_err())
    }

    fn store_error(&self, cause: object_store::Error) -> TargetError {
        TargetError::Store {
            location: self.display_name.clone(),
            cause,
        }
    }

    pub(crate) fn encryption_error(&self, file: BackupFile, cause: EncryptionError) -> TargetError {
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
