//! Lists the sites of a target, and the files of a site.
//!
//! Others may keep files in the target too. A name that no backup can have is skipped before its file is examined.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::Path;

use futures_util::StreamExt as _;

use super::{BackupTarget, SITE_PREFIX, STALL_TIMEOUT, TargetError};
use crate::format::{BackupFile, Entry, TimelineId};

/// Range of the names of backup files, without its bounds. The default contains all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameRange {
    after: Option<String>,
    before: Option<String>,
}

impl NameRange {
    /// Contains the entries from this order on, and all snapshot files.
    pub(crate) fn starting_at(first: i64) -> Self {
        Self {
            after: Some(Entry::name_prefix(first)),
            before: None,
        }
    }

    /// Contains the entries with these orders.
    pub(crate) fn orders(orders: &std::ops::Range<i64>) -> Self {
        Self {
            after: Some(Entry::name_prefix(orders.start)),
            before: Some(Entry::name_prefix(orders.end)),
        }
    }

    fn ends_before(&self, name: &str) -> bool {
        self.before.as_deref().is_some_and(|before| before <= name)
    }

    fn contains(&self, name: &str) -> bool {
        let is_after_start = self.after.as_deref().is_none_or(|after| after < name);
        is_after_start && !self.ends_before(name) && may_be_backup(name)
    }
}

/// Returns `true` for the name of a backup file, and for one that starts like an entry: it may have been altered, or be
/// from a later release. A number sign marks an upload in progress.
fn may_be_backup(name: &str) -> bool {
    let mut fields = name.split('-');
    let is_order = |text: &str| {
        let order = text.parse();
        order.is_ok_and(|order| Entry::name_prefix(order) == text)
    };
    let is_timeline = |text: &str| {
        let timeline = text.parse::<TimelineId>();
        timeline.is_ok_and(|timeline| timeline.to_string() == text)
    };

    let is_entry = fields.next().is_some_and(is_order) && fields.next().is_some_and(is_timeline);
    (is_entry && !name.contains('#')) || BackupFile::parse(name).is_some()
}

fn is_site(name: &str) -> bool {
    let id = name.strip_prefix(SITE_PREFIX);
    id.is_some_and(|id| u64::from_str_radix(id, 16).is_ok())
}

impl BackupTarget {
    /// Returns the subfolders that have the name of a site's folder. A missing directory is an error.
    pub(crate) async fn site_folders(&self) -> Result<Vec<Self>, TargetError> {
        let mut names = match &self.directory {
            Some(dir) => self.names_in_directory(dir).await?,
            None => {
                let listing = self.store.list_with_delimiter(Some(&self.folder)).await;
                let listing = listing.map_err(|cause| self.store_error(cause))?;
                let folders = listing.common_prefixes.iter();
                folders
                    .filter_map(|folder| folder.filename().map(str::to_owned))
                    .collect()
            }
        };

        names.retain(|name| is_site(name));
        names.sort();
        Ok(names.iter().map(|name| self.folder(name)).collect())
    }

    /// Returns the names of everything but regular files. A link may lead to a folder.
    async fn names_in_directory(&self, dir: &Path) -> Result<Vec<String>, TargetError> {
        let failed = |cause| TargetError::Directory {
            dir: dir.to_owned(),
            cause,
        };
        let opened = self.unless_stalled(STALL_TIMEOUT, tokio::fs::read_dir(dir));
        let mut entries = opened.await?.map_err(failed)?;

        let mut names = Vec::new();
        loop {
            let next = self.unless_stalled(STALL_TIMEOUT, entries.next_entry());
            let Some(entry) = next.await?.map_err(failed)? else {
                return Ok(names);
            };

            let kind = self
                .unless_stalled(STALL_TIMEOUT, entry.file_type())
                .await?;
            if !kind.is_ok_and(|kind| kind.is_file()) {
                names.extend(entry.file_name().into_string().ok());
            }
        }
    }

    /// Passes the name and size of each file in `range` to `visit`, in any order, until that breaks.
    pub(crate) async fn scan(
        &self,
        range: &NameRange,
        mut visit: impl FnMut(String, u64) -> ControlFlow<()>,
    ) -> Result<(), TargetError> {
        if let Some(dir) = &self.directory {
            return self.scan_directory(dir, range, visit).await;
        }

        let folder = Some(&self.folder);
        let mut listing = match &range.after {
            Some(after) => {
                let offset = self.folder.clone().join(after.as_str());
                self.store.list_with_offset(folder, &offset)
            }
            None => self.store.list(folder),
        };

        while let Some(listed) = listing.next().await {
            let listed = listed.map_err(|cause| self.store_error(cause))?;
            let is_own = listed.location.parts_count() == self.folder.parts_count() + 1;
            let Some(name) = listed.location.filename().filter(|_| is_own) else {
                continue;
            };

            if self.is_sorted && range.ends_before(name) {
                break;
            }
            if range.contains(name) && visit(name.to_owned(), listed.size).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// A directory is not sorted, so all of its names are read. Unlike `object_store`, this examines only the files in
    /// the range, each of which can cost a request to a network share.
    async fn scan_directory(
        &self,
        dir: &Path,
        range: &NameRange,
        mut visit: impl FnMut(String, u64) -> ControlFlow<()>,
    ) -> Result<(), TargetError> {
        let failed = |cause| TargetError::Directory {
            dir: dir.to_owned(),
            cause,
        };
        let opened = self.unless_stalled(STALL_TIMEOUT, tokio::fs::read_dir(dir));
        let Some(mut files) = unless_missing(opened.await?).map_err(failed)? else {
            return Ok(());
        };

        loop {
            let next = self.unless_stalled(STALL_TIMEOUT, files.next_entry());
            let Some(file) = next.await?.map_err(failed)? else {
                return Ok(());
            };

            let name = file.file_name().to_string_lossy().into_owned();
            if !range.contains(&name) {
                continue;
            }

            let found = self.unless_stalled(STALL_TIMEOUT, tokio::fs::metadata(file.path()));
            let bytes = match unless_missing(found.await?) {
                Ok(Some(metadata)) if metadata.is_file() => metadata.len(),
                Ok(_) => continue,
                // It stays listed, so that a restore that needs it fails instead of ending earlier.
                Err(cause) => {
                    let path = file.path();
                    self.tolerate(TargetError::File { path, cause })?;
                    0
                }
            };
            if visit(name, bytes).is_break() {
                return Ok(());
            }
        }
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
