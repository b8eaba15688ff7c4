//! Revision, ID and log position types.

use std::fmt;

pub use kvorum_types::{ClusterId, LeaseId, MemberId};

/// Position of one change in the history of the store.
///
/// `main` counts write transactions from 2 on (an empty store is at revision 1); `sub` counts the changes inside one
/// transaction from 0. Ordered by `main`, then `sub`. (etcd: server/storage/mvcc/revision.go)
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// Number of the transaction.
    pub main: i64,
    /// Number of the change inside the transaction.
    pub sub: u32,
}

impl Revision {
    /// Returns the first position of transaction `main`.
    #[must_use]
    pub const fn first_of(main: i64) -> Self {
        Self { main, sub: 0 }
    }

    /// Returns a position after all changes of transaction `main`.
    #[must_use]
    pub const fn last_of(main: i64) -> Self {
        Self {
            main,
            sub: u32::MAX,
        }
    }

    /// Returns the next position in the same transaction.
    #[must_use]
    pub const fn successor(self) -> Self {
        Self {
            main: self.main,
            sub: self.sub.saturating_add(1),
        }
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $repr:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $repr);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// Raft term.
    Term, u64
);
number!(
    /// Position in the Raft log. The first entry has index 1.
    Index, u64
);
number!(
    /// ID of a watcher within its watch stream.
    WatchId, i64
);
number!(
    /// ID of a proposal. Never reused, so that a duplicate of a forwarded proposal is applied once.
    RequestId, u64
);

/// Feature level of a cluster. Independent of the etcd version that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Level of release 0.1, and of a state that records none yet.
    pub const BASE: Self = Self(1);
    /// Level of the releases 0.2 to 0.4. Members propose its commands at any level, so no cluster stays below it.
    pub const UNGATED: Self = Self(2);
    /// Level of release 0.5, at which the history has a budget, and data on disk is compressed.
    pub const V0_5: Self = Self(3);
    /// Level of release 0.6.
    pub const V0_6: Self = Self(4);
    /// Level of release 0.7.
    pub const V0_7: Self = Self(5);
    /// Exists only in test builds, and enables `TestCommand`. It stays one above the highest released level.
    pub const TEST: Self = Self(6);
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
