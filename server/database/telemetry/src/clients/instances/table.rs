//! The bounded table of one member.
//!
//! Anyone can add rows, by presenting a copy of a revoked certificate from many addresses. So a full table never evicts an
//! instance that was accepted recently: a new row replaces the least informative of the others, or is not listed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use kvorum_admin_api::deliveries::ExportReport;
use kvorum_admin_api::instances::UnidentifiedReason;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::record::{PAUSE_MS, Record};

/// Maximum number of instances, and of those of one user.
pub(super) const ROWS_MAX: usize = 1024;
pub(super) const USER_ROWS_MAX: usize = ROWS_MAX / 2;
pub(super) const UNIDENTIFIED_MAX: usize = 64;
/// Number of attempts from which an unidentified client outlasts those that a scan of the port leaves.
const REPEATED: u64 = 3;
const RETENTION_MS: i64 = 24 * 3_600_000;

/// An address with a credential.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceId {
    /// Name of the user.
    pub user: String,
    /// Address of the client.
    pub address: IpAddr,
    /// Serial number of the first certificate of its key; `None` without a certificate of the cluster CA. A revoked key
    /// therefore never shares a row with one that works.
    pub key_id: Option<String>,
}

impl InstanceId {
    /// Returns the ID, with an IPv4 address in its own form even if it came through an IPv6 socket.
    #[must_use]
    pub fn new(user: &str, address: IpAddr, key_id: Option<String>) -> Self {
        Self {
            user: user.to_owned(),
            address: address.to_canonical(),
            key_id,
        }
    }
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) id: InstanceId,
    pub(super) record: Mutex<Record>,
}

/// Attempts from one address that failed for one reason.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Unidentified {
    pub(super) address: IpAddr,
    pub(super) reason: UnidentifiedReason,
    pub(super) count: u64,
    pub(super) last_ms: i64,
}

/// The table of one member. Sent between members as JSON, so field names must stay stable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InstanceReport {
    /// Time of the report, on the clock of all other times in it.
    pub(super) now_ms: i64,
    pub(super) rows: Vec<(InstanceId, Record)>,
    pub(super) unidentified: Vec<Unidentified>,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    rows: BTreeMap<InstanceId, Arc<Row>>,
    unidentified: Vec<Unidentified>,
}

impl Table {
    pub(super) fn find(&self, id: &InstanceId) -> Option<Arc<Row>> {
        self.rows.get(id).cloned()
    }

    /// Returns the row of an instance, and adds it if it is new. Without space, the returned row is not in the table.
    pub(super) fn row(&mut self, id: InstanceId, now_ms: i64) -> Arc<Row> {
        if let Some(row) = self.find(&id) {
            return row;
        }

        let row = Arc::new(Row {
            id: id.clone(),
            record: Mutex::default(),
        });
        if self.make_space(&id.user, now_ms) {
            self.rows.insert(id, Arc::clone(&row));
        }
        row
    }

    /// Evicts a row if another one of `user` does not fit. Returns `false` if none may be evicted.
    fn make_space(&mut self, user: &str, now_ms: i64) -> bool {
        let own = self.rows.keys().filter(|id| id.user == user);
        let is_user_full = own.count() >= USER_ROWS_MAX;
        if !is_user_full && self.rows.len() < ROWS_MAX {
            return true;
        }

        let candidates = self.rows.values();
        let candidates = candidates.filter(|row| !is_user_full || row.id.user == user);
        let ranked = candidates.filter_map(|row| Some((eviction_rank(row, now_ms)?, &row.id)));
        let evicted = ranked.min().map(|(_, id)| id.clone());
        evicted.and_then(|id| self.rows.remove(&id)).is_some()
    }

    pub(super) fn add_unidentified(
        &mut self,
        address: IpAddr,
        reason: UnidentifiedReason,
        now_ms: i64,
    ) {
        let all = &mut self.unidentified;
        all.retain(|client| now_ms - client.last_ms < RETENTION_MS);

        let is_same = |client: &Unidentified| (client.address, client.reason) == (address, reason);
        let earlier = all.iter().position(is_same);
        let earlier = earlier.map(|index| all.swap_remove(index));
        if all.len() >= UNIDENTIFIED_MAX {
            all.sort_by_key(|client| {
                let is_retrying = client.count >= REPEATED && now_ms - client.last_ms < PAUSE_MS;
                (is_retrying, client.last_ms)
            });
            all.remove(0);
        }

        all.push(Unidentified {
            address,
            reason,
            count: 1 + earlier.map_or(0, |earlier| earlier.count),
            last_ms: now_ms,
        });
    }

    /// Records the report of a file exporter. `id` has no key, so the report counts for each credential with which that user
    /// is connected from that address.
    pub(super) fn add_export(
        &mut self,
        id: InstanceId,
        prefix: &str,
        report: &ExportReport,
        now_ms: i64,
    ) {
        let own = self.rows.range(&id..).map(|(_, row)| row);
        let own = own.take_while(|row| (&row.id.user, row.id.address) == (&id.user, id.address));
        let mut rows = Vec::from_iter(own.filter(|row| row.record.lock().connections > 0).cloned());
        if rows.is_empty() {
            rows.push(self.row(id, now_ms));
        }

        for row in rows {
            row.record.lock().add_export(prefix, report.clone(), now_ms);
        }
    }

    pub(super) fn exports(&self, now_ms: i64) -> Vec<(InstanceId, String, ExportReport)> {
        let mut exports = Vec::new();
        for row in self.rows.values() {
            for (prefix, report) in row.record.lock().exporters.current(now_ms) {
                exports.push((row.id.clone(), prefix.to_owned(), report.clone()));
            }
        }
        exports
    }

    pub(super) fn has_rejections(&self, now_ms: i64) -> bool {
        self.rows.values().any(|row| {
            let record = row.record.lock();
            let mut rejections = record.rejections();
            rejections.any(|at_ms| now_ms - at_ms < PAUSE_MS)
        })
    }

    /// Deletes what is older than a day, and returns the rest.
    pub(super) fn report(&mut self, now_ms: i64) -> InstanceReport {
        let is_retained = |last_ms: i64| now_ms - last_ms < RETENTION_MS;
        self.rows
            .retain(|_, row| is_retained(row.record.lock().seen_ms(now_ms)));
        self.unidentified
            .retain(|client| is_retained(client.last_ms));

        let copy = |row: &Arc<Row>| (row.id.clone(), row.record.lock().clone());
        InstanceReport {
            now_ms,
            rows: self.rows.values().map(copy).collect(),
            unidentified: self.unidentified.clone(),
        }
    }
}

/// Returns the order in which rows are evicted, lowest first; `None` for a row that must stay. An instance that has proven
/// its credentials outlasts one that has not, and one that keeps trying outlasts the single attempts of a flood.
fn eviction_rank(row: &Row, now_ms: i64) -> Option<(bool, usize, i64)> {
    let record = row.record.lock();
    let is_recent = |at_ms: &i64| now_ms - at_ms < PAUSE_MS;
    if record.connections > 0 || record.connected_ms.as_ref().is_some_and(is_recent) {
        return None;
    }

    let seen_ms = record.seen_ms(now_ms);
    let is_proven = record.connected_ms.is_some() && now_ms - seen_ms < RETENTION_MS;
    let attempts = record.rejections().filter(is_recent).count();
    Some((is_proven, attempts, seen_ms))
}
