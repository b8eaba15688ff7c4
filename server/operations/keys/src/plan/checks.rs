//! What a plan must pass before its first write. Each error says what to do instead.

use kvorum_admin_api::format;
use kvorum_member::{AdminError, WriteRoom};

use super::source::{Reader, Scope, Source};
use crate::bulk::Step;
use crate::text::quote;

/// The keys and folders that a request leaves out, each with `true` once it is known to match a key.
pub(super) struct Exclusions(Vec<(Scope, bool)>);

impl Exclusions {
    /// A name that ends with a slash covers that folder. `scopes` are the keys that the plan reads and writes.
    pub(super) fn new(names: Vec<Vec<u8>>, reader: &Reader, scopes: &[&Scope]) -> Self {
        let exclusion = |key: Vec<u8>| {
            let is_inside = scopes.iter().any(|scope| scope.contains(&key));
            let name = Scope {
                is_prefix: key.ends_with(b"/"),
                key,
            };
            let exists = is_inside && reader.check_read(&name).is_ok() && reader.has_had(&name);
            (name, exists)
        };
        Self(names.into_iter().map(exclusion).collect())
    }

    pub(super) fn cover(&mut self, key: &[u8]) -> bool {
        let mut is_covered = false;
        for (_, has_matched) in self.0.iter_mut().filter(|(name, _)| name.contains(key)) {
            *has_matched = true;
            is_covered = true;
        }
        is_covered
    }

    /// Rejects a deletion in a folder that has the name of an excluded key, because the folder may have been meant.
    pub(super) fn check_deletions(&self, step: &Step) -> Result<(), AdminError> {
        for deleted in step.changes().filter(|change| change.value.is_none()) {
            let mut folders = self
                .0
                .iter()
                .map(|(name, _)| [&name.key[..], b"/"].concat());
            if let Some(folder) = folders.find(|folder| deleted.key.starts_with(folder)) {
                let (key, folder) = (quote(&deleted.key), quote(&folder));
                return Err(AdminError::unprocessable(format!(
                    "this would delete {key}; to keep it, exclude {folder} with its final slash"
                )));
            }
        }
        Ok(())
    }

    /// Returns the names that are neither in the store nor in the part of the source that has been read.
    pub(super) fn unmatched(&self) -> impl Iterator<Item = &[u8]> {
        let unmatched = self.0.iter().filter(|(_, has_matched)| !has_matched);
        unmatched.map(|(name, _)| &name.key[..])
    }
}

/// Recognizes a prefix such as `/shop` that was meant as the folder `/shop/`, but also covers `/shop2/`.
pub(super) struct MissingSlash {
    folder: Scope,
    has_folder: bool,
}

impl MissingSlash {
    /// Returns `None` unless `deletable` is a prefix without a final slash.
    pub(super) fn new(deletable: &Scope, reader: &Reader) -> Option<Self> {
        let folder = Scope {
            key: [&deletable.key[..], b"/"].concat(),
            is_prefix: true,
        };

        (deletable.is_prefix && !deletable.key.ends_with(b"/")).then(|| Self {
            has_folder: reader.has_had(&folder),
            folder,
        })
    }

    /// Rejects a deletion beside the folder. The folder may exist only in the source, whose keys come first.
    pub(super) fn check(&mut self, step: &Step) -> Result<(), AdminError> {
        self.has_folder |= self.folder.contains(&step.change.key);

        let deleted = step.changes().find(|change| change.value.is_none());
        match deleted {
            Some(deleted) if self.has_folder && !self.folder.contains(&deleted.key) => {
                let folder = quote(&self.folder.key);
                Err(AdminError::unprocessable(format!(
                    "this would also delete {}, which is outside the folder {folder}; use {folder} as the prefix",
                    quote(&deleted.key)
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that each write fits into a request, and all of them into the store.
///
/// A write that finds the store full compacts the history. A rollback that is then interrupted could not be repeated. Other
/// sources outlast a compaction, so they may use the space of the history.
pub(super) struct Capacity {
    room: WriteRoom,
    free_bytes: u64,
}

impl Capacity {
    pub(super) fn new(reader: &Reader, source: &Source<'_>) -> Self {
        let needs_history = source.is_in_history();
        let room = reader.store.member.write_room(needs_history);
        Self {
            free_bytes: room.quota_bytes(),
            room,
        }
    }

    pub(super) fn check(
        &mut self,
        step: &Step,
        reader: &Reader,
        source: &Source<'_>,
    ) -> Result<(), AdminError> {
        let Some(value) = &step.change.value else {
            return Ok(());
        };

        let store = &reader.store;
        if !step.size().fits(store.txn_limit())
            && !store.fits_request(&reader.auth_info, step.changes())
        {
            return Err(AdminError::too_large(format!(
                "the value of {} ({}) is too large for a transaction; exclude that key, or raise max-request-bytes",
                quote(&step.change.key),
                format::bytes(value.len() as u64)
            )));
        }

        if self.room.take(&step.change.key, value.len()) {
            return Ok(());
        }

        let remedy = match source {
            _ if source.is_in_history() => {
                "Save them with `kvorum keys export PREFIX --revision N`. Then raise the limit, or compact the history and import that file"
            }
            _ => "Raise the limit, or compact the history",
        };
        Err(AdminError::too_large(format!(
            "the values do not fit into the free quota ({}), or their keys into the memory limit. {remedy}",
            format::bytes(self.free_bytes)
        )))
    }
}
