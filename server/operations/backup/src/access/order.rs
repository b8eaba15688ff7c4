//! The records by which a cluster tells the states of its site that are later than the one it went back to.
//!
//! The auth revision orders the states of one history. Every way back raises it above that of all earlier histories, so it
//! orders those too. Revocations have no such number, so a cluster records which saved states it has taken into account.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::auth::{AuthStore, is_usable_password};
use kvorum_core::backend::MetadataWrite;
use kvorum_core::console::ConsoleStore;
use kvorum_member::{Record, SITE_RECORD, SiteState};
use kvorum_types::Timestamp;
use prost::Message;

use super::users::name_of;
use super::withheld_users::WithheldUser;
use crate::format::{Entry, decode_rows, encode_rows};

pub(crate) const WAY_BACK_RECORD: Record<StoredWayBack> = Record::protobuf("way-back");
pub(crate) const CHECKED_RECORD: Record<CheckedStates> = Record::protobuf("backup-checked-states");
/// Number of timelines that are remembered, which keeps the record far below its size limit.
const TIMELINES_MAX: usize = 1024;

/// Returns `true` if both states belong to one site.
pub(crate) fn is_same_site(first: &SiteState, second: &SiteState) -> bool {
    if first.ca.is_initialized() && second.ca.is_initialized() {
        return first.ca.trust_domain() == second.ca.trust_domain();
    }

    let folder = |state: &SiteState| SITE_RECORD.get(&state.console).ok()?;
    if let (Some(first), Some(second)) = (folder(first), folder(second)) {
        return first == second;
    }

    // A hash has a random salt, so an equal one was copied. Identically configured sites have the same member IDs, but then their
    // files are not on one host.
    let mut users = first.auth.users();
    let has_same_hash = users.any(|user| {
        let other = second.auth.user(&name_of(&user.name));
        is_usable_password(&user.password)
            && other.is_some_and(|other| other.password == user.password)
    });
    let mut members = first.members.iter();
    let has_same_member = members.any(|member| second.members.get(MemberId(member.id)).is_some());

    has_same_hash || (has_same_member && may_be_same_site(first, second))
}

/// Returns `true` if no CA tells the sites of two states apart, and they have a user in common.
pub(crate) fn may_be_same_site(first: &SiteState, second: &SiteState) -> bool {
    let mut names = first.auth.users().map(|user| name_of(&user.name));
    !(first.ca.is_initialized() && second.ca.is_initialized())
        && names.any(|name| second.auth.user(&name).is_some())
}

/// The last restore or recovery of a cluster. It is kept for the later states that could not be read at that time.
#[derive(Clone, Debug)]
pub(crate) struct WayBack {
    /// The users and roles with which the cluster started.
    pub(crate) auth: AuthStore,
    /// Auth revision of the state that the cluster went back to.
    chosen_revision: u64,
    /// Highest auth revision of the states that were taken into account.
    pub(crate) known_revision: u64,
    /// Whether the administrator wanted the users as they were.
    pub(crate) has_reinstated_users: bool,
}

#[derive(Message)]
pub(crate) struct StoredWayBack {
    #[prost(bytes = "bytes", tag = "1")]
    auth_rows: Bytes,
    #[prost(uint64, tag = "2")]
    chosen_revision: u64,
    #[prost(uint64, tag = "3")]
    known_revision: u64,
    #[prost(bool, tag = "4")]
    has_reinstated_users: bool,
}

impl WayBack {
    /// Starts a history with the users `auth`, which have the revision of the chosen state.
    pub(crate) fn new(mut auth: AuthStore, known_revision: u64, now: Timestamp) -> Self {
        // A state that cannot be read may have any higher revision, but not one for each microsecond since it went back.
        let chosen_revision = auth.revision();
        let now_us = now.unix_ms().unsigned_abs().saturating_mul(1000);
        let revision = now_us.max(known_revision.saturating_add(1));
        auth.import_state(auth.is_enabled(), revision);

        Self {
            auth,
            chosen_revision,
            known_revision,
            has_reinstated_users: false,
        }
    }

    /// Stands in for a way back that has left no record, such as a reverted disk. The cluster has the users `auth`.
    pub(crate) fn unrecorded(auth: &AuthStore) -> Self {
        Self {
            auth: auth.clone(),
            chosen_revision: auth.revision(),
            known_revision: auth.revision(),
            has_reinstated_users: false,
        }
    }

    pub(crate) fn load(console: &ConsoleStore) -> Option<Self> {
        let stored = WAY_BACK_RECORD.get(console).ok()??;
        Some(Self {
            auth: SiteState::decode(&decode_rows(stored.auth_rows)?).auth,
            chosen_revision: stored.chosen_revision,
            known_revision: stored.known_revision,
            has_reinstated_users: stored.has_reinstated_users,
        })
    }

    /// Returns `true` if this way back has gone to a time before the users `other`, and is itself later than they are.
    pub(super) fn has_skipped(&self, other: &AuthStore) -> bool {
        (self.chosen_revision..self.auth.revision()).contains(&other.revision())
    }

    /// Returns the writes of this record, of the `withheld` users, and of `checked`, whose other states are yet
    /// to be checked.
    pub(crate) fn record_writes(
        &self,
        withheld: &[WithheldUser],
        mut checked: CheckedStates,
    ) -> Vec<MetadataWrite> {
        let stored = StoredWayBack {
            auth_rows: encode_rows(SiteState::rows_of(self.auth.to_metadata_writes())),
            chosen_revision: self.chosen_revision,
            known_revision: self.known_revision,
            has_reinstated_users: self.has_reinstated_users,
        };
        checked.has_gone_back = true;

        let mut records = vec![
            WAY_BACK_RECORD.initial(&stored),
            CHECKED_RECORD.initial(&checked),
        ];
        records.extend(withheld.iter().map(WithheldUser::initial_record));
        ConsoleStore::initial_writes(std::iter::empty(), &records)
    }
}

/// The states in the backups that a cluster has written or has taken into account. Their revocations are not applied again,
/// so one that an administrator has lifted stays lifted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CheckedStates {
    /// Order of the last such state of each timeline.
    #[prost(btree_map = "uint32, int64", tag = "1")]
    orders: BTreeMap<u32, i64>,
    /// Whether the cluster has saved no state since a restore or a recovery.
    #[prost(bool, tag = "2")]
    pub(crate) has_gone_back: bool,
}

impl CheckedStates {
    /// Returns `None` if the cluster has no such record yet.
    pub(crate) fn load(console: &ConsoleStore) -> Option<Self> {
        CHECKED_RECORD.get(console).ok()?
    }

    pub(crate) fn contains(&self, state: &Entry) -> bool {
        self.orders.get(&state.timeline.0) >= Some(&state.order)
    }

    pub(crate) fn add(&mut self, state: &Entry) {
        let order = self.orders.entry(state.timeline.0).or_insert(state.order);
        *order = state.order.max(*order);

        if self.orders.len() > TIMELINES_MAX {
            let oldest = self.orders.values().min().copied();
            self.orders.retain(|_, order| Some(*order) != oldest);
        }
    }
}
