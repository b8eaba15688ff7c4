//! Lists the files of a folder, or those in a range of names.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::Path;

use futures_util::StreamExt as _;

use super::{BackupTarget, STALL_TIMEOUT, TargetError};
use crate::format::Entry;

/// Range of file names, without its bounds. The default contains all names.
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
        self.after.as_deref().is_none_or(|after| after < name) && !self.ends_before(name)
    }
}

impl BackupTarget {
    /// Returns the names and sizes of the files in this folder that are in `range`.
    pub(crate) async fn list(&self, range: &NameRange) -> Result<Vec<(String, u64)>, TargetError> {
        let mut files = Vec::new();
        let add = |name, bytes| {
            files.push((name, bytes));
            ControlFlow::Continue(())
        };
        self.scan(range, add).await?;
        Ok(files)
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

            // A number sign marks an upload in progress.
            let name = file.file_name().to_string_lossy().into_owned();
            if !range.contains(&name) || name.contains('#') {
                continue;
            }

            let found = self.unless_stalled(STALL_TIMEOUT, tokio::fs::metadata(file.path()));
            if let Some(metadata) = unless_missing(found.await?).map_err(failed)?
                && metadata.is_file()
                && visit(name, metadata.len()).is_break()
            {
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
