//! Deletes the keys that the user has chosen, one by one. After a failure, it can be run again for the rest.

use kvorum_admin_api::display::name_keys;
use kvorum_admin_api::{KeySummary, format};

use crate::api::ApiError;

/// Number of changed keys that an error names.
const NAMED_KEYS: usize = 5;

#[derive(Clone, Debug)]
pub struct Deletion {
    /// The keys that remain, with the modification revision that the user knows of.
    pending: Vec<(Vec<u8>, i64)>,
    total: usize,
}

impl Deletion {
    pub fn new(rows: &[KeySummary]) -> Self {
        Self {
            pending: Vec::from_iter(rows.iter().map(|row| (row.key.bytes(), row.mod_revision))),
            total: rows.len(),
        }
    }

    /// Deletes the remaining keys. `delete` keeps a key whose revision differs, and returns that revision.
    ///
    /// # Errors
    /// Returns an error that says what was deleted. The next run also deletes the changed keys that it names.
    pub async fn run(
        &mut self,
        delete: impl AsyncFn(Vec<u8>, i64) -> Result<Option<i64>, ApiError>,
    ) -> Result<(), ApiError> {
        let mut changed = Vec::new();
        for (key, seen) in self.pending.clone() {
            match delete(key.clone(), seen).await {
                Ok(None) => self.pending.retain(|(other, _)| *other != key),
                Ok(Some(revision)) => changed.push((key, revision)),
                Err(error) => {
                    let message = self.describe_progress() + &error.message;
                    return Err(ApiError { message, ..error });
                }
            }
        }
        if changed.is_empty() {
            return Ok(());
        }

        let names = changed.iter().take(NAMED_KEYS).map(|(key, _)| key);
        let message = format!(
            "{}Kept because of a change in the meantime: {}. To delete anyway, choose Delete again.",
            self.describe_progress(),
            name_keys(names, changed.len() as u64)
        );
        self.pending = changed;
        Err(ApiError::unprocessable(message))
    }

    fn describe_progress(&self) -> String {
        match self.total - self.pending.len() {
            0 => String::new(),
            deleted => {
                let total = format::plural(self.total as u64, "key", "keys");
                format!("Deleted {deleted} of {total}. ")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use kvorum_admin_api::ByteString;

    use super::*;
    use crate::api::now;

    #[test]
    fn reports_what_remains_and_continues_with_it() {
        let rows = [b"a", b"b", b"c", b"d"].map(|key| KeySummary {
            key: ByteString::new(key),
            mod_revision: 5,
            ..KeySummary::default()
        });
        let (deleted, is_flaky) = (RefCell::new(Vec::new()), Cell::new(true));
        let delete = async |key: Vec<u8>, seen: i64| match &key[..] {
            b"b" if seen != 9 => Ok(Some(9)),
            b"d" if is_flaky.replace(false) => Err(ApiError::unprocessable("No leader.")),
            _ => {
                deleted.borrow_mut().extend_from_slice(&key);
                Ok(None)
            }
        };

        let mut deletion = Deletion::new(&rows);
        let mut run = || now(deletion.run(&delete)).map_err(|error| error.message);
        assert_eq!(run(), Err("Deleted 2 of 4 keys. No leader.".to_owned()));

        let kept = run().expect_err("the user has not seen the change of b");
        assert!(
            kept.starts_with("Deleted 3 of 4 keys. Kept because of a change in the meantime: b."),
            "{kept}"
        );
        assert_eq!(run(), Ok(()));
        assert_eq!(*deleted.borrow(), b"acdb");
    }
}
