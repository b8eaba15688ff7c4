//! Counted read transactions. The count matters because redb cannot reuse pages that an open transaction may read.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use redb::ReadTransaction;

use super::StateStore;
use super::database_file::OpenDatabase;

/// Open read transaction. Keeps its file open, even after another file has replaced it.
#[derive(Debug)]
pub(super) struct ReadTxnGuard {
    txn: ReadTransaction,
    open: Arc<AtomicUsize>,
    /// Declared last, to be dropped after the transaction.
    _opened: Arc<OpenDatabase>,
}

impl ReadTxnGuard {
    pub(super) fn new(
        txn: ReadTransaction,
        opened: Arc<OpenDatabase>,
        open: Arc<AtomicUsize>,
    ) -> Self {
        open.fetch_add(1, Ordering::Relaxed);
        Self {
            txn,
            open,
            _opened: opened,
        }
    }
}

impl Deref for ReadTxnGuard {
    type Target = ReadTransaction;

    fn deref(&self) -> &ReadTransaction {
        &self.txn
    }
}

impl Drop for ReadTxnGuard {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl StateStore {
    /// Returns the number of open read transactions.
    #[must_use]
    pub fn open_reads(&self) -> usize {
        self.readers.load(Ordering::Relaxed)
    }
}
