//! A sorted table in a temporary file, for data that may not fit in memory. It is written once and then only read.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;

use redb::backends::FileBackend;
use redb::{Builder, Database, ReadableDatabase as _, ReadableTable as _, Table, TableDefinition};

const TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("rows");
const CACHE_BYTES: usize = 4 << 20;

/// Table of byte strings, ordered by key.
#[derive(Debug)]
pub struct ScratchTable(Database);

/// Write access to a [`ScratchTable`] that is being built.
pub struct ScratchWriter<'a>(Table<'a, &'static [u8], &'static [u8]>);

fn io_error(error: impl Into<redb::Error>) -> io::Error {
    io::Error::other(error.into().to_string())
}

impl ScratchTable {
    /// Builds a table in `file`, which must be empty. Returns it with the result of `fill`.
    ///
    /// # Errors
    /// Returns the error of `fill`, or an I/O error if the file cannot be written, as on a full disk.
    pub fn build<T, E: From<io::Error>>(
        file: File,
        fill: impl FnOnce(&mut ScratchWriter<'_>) -> Result<T, E>,
    ) -> Result<(Self, T), E> {
        let database = Builder::new()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(FileBackend::new(file))
            .map_err(io_error)?;
        let txn = database.begin_write().map_err(io_error)?;

        let mut writer = ScratchWriter(txn.open_table(TABLE).map_err(io_error)?);
        let result = fill(&mut writer)?;
        drop(writer);

        txn.commit().map_err(io_error)?;
        Ok((Self(database), result))
    }

    /// Passes the rows from key `from` on to `visit`, until it breaks.
    ///
    /// # Errors
    /// Returns the first error of `visit`, or an error if the file cannot be read.
    pub fn scan(
        &self,
        from: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let txn = self.0.begin_read().map_err(io_error)?;
        let table = txn.open_table(TABLE).map_err(io_error)?;

        for row in table.range(from..).map_err(io_error)? {
            let (key, value) = row.map_err(io_error)?;
            if visit(key.value(), value.value())?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl ScratchWriter<'_> {
    /// Returns the value of a row, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let value = self.0.get(key).map_err(io_error)?;
        Ok(value.map(|value| value.value().to_vec()))
    }

    /// Adds or replaces a row.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or written, as on a full disk.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.0.insert(key, value).map(drop).map_err(io_error)
    }

    /// Removes a row, if it exists.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or written.
    pub fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.0.remove(key).map(drop).map_err(io_error)
    }
}
