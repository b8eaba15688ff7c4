//! The keys of the cluster CA with which clients have connected in the last day.

use std::collections::BTreeMap;

use kvorum_types::Timestamp;
use parking_lot::Mutex;

/// Use of one key on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyConnections {
    /// Number of open connections.
    pub open: u64,
    /// Last time at which one was open.
    pub last_open: Timestamp,
}

/// The latest report of the certificate manager, by the SHA-256 of each public key.
#[derive(Debug, Default)]
pub struct KeyUses(Mutex<BTreeMap<[u8; 32], KeyConnections>>);

impl KeyUses {
    /// Replaces the report.
    pub fn set(&self, uses: BTreeMap<[u8; 32], KeyConnections>) {
        *self.0.lock() = uses;
    }

    /// Returns the report.
    #[must_use]
    pub fn get(&self) -> BTreeMap<[u8; 32], KeyConnections> {
        self.0.lock().clone()
    }
}
