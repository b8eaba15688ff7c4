//! The leases in a backup. A grant, and the end of a lease without keys, create no revision, so the changes of the keys
//! do not show them.
//!
//! Each state has all leases, and each change log their changes. Both are optional: backups of feature level 1 may lack them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_member::StateRows;
use kvorum_proto::leasepb::Lease;
use prost::Message;

/// Row of a state with its [`LeaseUpdate`].
const LEASES_ROW: &str = "backup/leases";

/// Leases by ID.
pub(crate) type LeaseTable = BTreeMap<i64, LeaseTerms>;

/// What a backup keeps of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseTerms {
    /// Granted TTL, in seconds.
    pub ttl_s: i64,
    pub owner: Option<Arc<str>>,
}

impl LeaseTerms {
    pub(crate) const fn unowned(ttl_s: i64) -> Self {
        Self { ttl_s, owner: None }
    }

    fn of(lease: &Lease) -> Self {
        Self {
            ttl_s: lease.ttl,
            owner: (!lease.owner.is_empty()).then(|| lease.owner.as_str().into()),
        }
    }
}

/// Returns a lease that starts with its full TTL.
pub(crate) fn full_lease((id, terms): (i64, LeaseTerms)) -> Lease {
    Lease {
        id,
        ttl: terms.ttl_s,
        remaining_ttl: 0,
        owner: terms.owner.as_deref().unwrap_or_default().to_owned(),
    }
}

/// The leases that existed when a file was written, after the changes of its keys were read.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseUpdate {
    /// Whether `granted` has all leases. Otherwise this is the difference from the preceding file.
    #[prost(bool, tag = "1")]
    pub is_complete: bool,
    #[prost(message, repeated, tag = "2")]
    pub granted: Vec<Lease>,
    /// IDs of the leases that were revoked or have expired.
    #[prost(int64, repeated, tag = "3")]
    pub ended: Vec<i64>,
    /// Last time at which the leases were still those of the preceding file; 0 if it is unknown.
    #[prost(int64, tag = "4")]
    pub since_unix_ms: i64,
}

impl LeaseUpdate {
    /// Returns the update from `earlier` to `current`, or a complete one without `earlier`.
    pub(crate) fn new(earlier: Option<&LeaseTable>, current: &LeaseTable) -> Self {
        let is_new = |(id, terms): &(i64, LeaseTerms)| {
            earlier.and_then(|earlier| earlier.get(id)) != Some(terms)
        };
        let leases = current.iter().map(|(id, terms)| (*id, terms.clone()));
        let earlier_ids = earlier.into_iter().flat_map(LeaseTable::keys).copied();
        Self {
            is_complete: earlier.is_none(),
            granted: leases.filter(is_new).map(full_lease).collect(),
            ended: earlier_ids.filter(|id| !current.contains_key(id)).collect(),
            since_unix_ms: 0,
        }
    }

    /// Returns `table` with this update. From a part of the earlier leases, it gives a part of the later ones.
    pub(crate) fn apply(&self, mut table: LeaseTable) -> LeaseTable {
        if self.is_complete {
            table.clear();
        }
        for id in &self.ended {
            table.remove(id);
        }
        table.extend(
            self.granted
                .iter()
                .map(|lease| (lease.id, LeaseTerms::of(lease))),
        );
        table
    }

    pub(crate) fn to_row(&self) -> (String, Bytes) {
        (LEASES_ROW.to_owned(), self.encode_to_vec().into())
    }

    /// Returns the update of a state, if it has one.
    pub(crate) fn from_rows(rows: &StateRows) -> Option<Self> {
        let (_, value) = rows.iter().find(|(name, _)| name == LEASES_ROW)?;
        Self::decode(value.clone()).ok()
    }
}
