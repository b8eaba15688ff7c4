//! The unit of a bulk operation.

use kvorum_admin_api::plan::TxnSize;

use crate::store::KeyChange;

/// Change of one key, which is never split between transactions.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) change: KeyChange,
    /// For a rename, the deletion of the old key.
    pub(crate) removal: Option<KeyChange>,
}

impl Step {
    /// Returns the puts and deletes.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &KeyChange> {
        std::iter::once(&self.change).chain(&self.removal)
    }

    /// Returns its share of a transaction.
    #[must_use]
    pub(crate) fn size(&self) -> TxnSize {
        self.changes().map(KeyChange::size).sum()
    }
}

impl From<KeyChange> for Step {
    fn from(change: KeyChange) -> Self {
        Self {
            change,
            removal: None,
        }
    }
}
