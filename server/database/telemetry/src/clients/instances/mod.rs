//! The instances of the users: each address with a credential, and what succeeds and fails for it on this member.
//!
//! A listener reports through one [`ClientConnection`] for each connection. A client usually dials all members, so one member's
//! table cannot tell whether an instance is failing: [`merge`] decides that from the reports of all.

mod exports;
mod record;
mod table;
mod verdict;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use kvorum_admin_api::deliveries::ExportReport;
pub use kvorum_admin_api::instances::{AttemptKind, ErrorCause, UnidentifiedReason};
use parking_lot::Mutex;

pub use record::Outcome;
pub use table::{InstanceId, InstanceReport};
use table::{Row, Table};
pub use verdict::{Dismissals, has_recovered, merge, merge_unidentified};

use super::denials::DenialLog;

/// The instances of one member. Clones share them.
#[derive(Clone, Debug)]
pub struct Instances(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Origin of all times in the table. They are monotonic, so that no change of a clock makes an instance fail.
    started: Instant,
    table: Mutex<Table>,
    denial_log: Mutex<DenialLog>,
}

impl Default for Instances {
    fn default() -> Self {
        Self(Arc::new(Shared {
            started: Instant::now(),
            table: Mutex::default(),
            denial_log: Mutex::default(),
        }))
    }
}

impl Instances {
    /// Starts to track an accepted connection. `certificate` is the user and the key ID of a certificate of the cluster CA.
    #[must_use]
    pub fn connect(
        &self,
        address: IpAddr,
        certificate: Option<(&str, String)>,
    ) -> ClientConnection {
        let open = |(user, key_id)| self.open(InstanceId::new(user, address, Some(key_id)));
        ClientConnection {
            instances: self.clone(),
            address,
            certificate: certificate.map(open),
            login: Mutex::default(),
        }
    }

    /// Records that a handshake was rejected for a revoked or expired certificate.
    pub fn reject_certificate(&self, id: InstanceId, cause: ErrorCause) {
        let now_ms = self.now_ms();
        let row = self.0.table.lock().row(id, now_ms);
        row.record
            .lock()
            .add(Outcome::Rejected(AttemptKind::Connection, cause), now_ms);
    }

    /// Records that a client has failed before it was identified.
    pub fn reject_unidentified(&self, address: IpAddr, reason: UnidentifiedReason) {
        let mut table = self.0.table.lock();
        table.add_unidentified(address.to_canonical(), reason, self.now_ms());
    }

    /// Records the report of a file exporter for a prefix.
    pub fn add_export(&self, user: &str, address: IpAddr, prefix: &str, report: &ExportReport) {
        let id = InstanceId::new(user, address, None);
        self.0
            .table
            .lock()
            .add_export(id, prefix, report, self.now_ms());
    }

    /// Returns the instance, the prefix and the latest report of each file exporter that uses this member.
    #[must_use]
    pub fn exports(&self) -> Vec<(InstanceId, String, ExportReport)> {
        self.0.table.lock().exports(self.now_ms())
    }

    /// Returns `true` if an instance may be failing: it was rejected recently, and has not succeeded here since.
    #[must_use]
    pub fn has_rejections(&self) -> bool {
        self.0.table.lock().has_rejections(self.now_ms())
    }

    /// Returns the rows of the last day.
    #[must_use]
    pub fn report(&self) -> InstanceReport {
        self.0.table.lock().report(self.now_ms())
    }

    fn open(&self, id: InstanceId) -> OpenRow {
        let now_ms = self.now_ms();
        let row = self.0.table.lock().row(id, now_ms);
        row.record.lock().connect(now_ms);
        OpenRow {
            instances: self.clone(),
            row,
        }
    }

    fn now_ms(&self) -> i64 {
        self.time_ms(Instant::now())
    }

    fn time_ms(&self, time: Instant) -> i64 {
        let elapsed = time.saturating_duration_since(self.0.started);
        i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
    }
}

/// Counts a connection for an instance until it is dropped.
#[derive(Debug)]
struct OpenRow {
    instances: Instances,
    row: Arc<Row>,
}

impl Drop for OpenRow {
    fn drop(&mut self) {
        self.row.record.lock().disconnect(self.instances.now_ms());
    }
}

/// Connection of a client. It keeps the rows of its instances, so that a request needs no lookup in the table.
#[derive(Debug)]
pub struct ClientConnection {
    instances: Instances,
    address: IpAddr,
    /// The instance with the connection's certificate of the cluster CA.
    certificate: Option<OpenRow>,
    /// The instance of the latest request with other credentials.
    login: Mutex<Option<OpenRow>>,
}

impl ClientConnection {
    /// Records a request of `user` that completed at `now`. Logs it if it was denied, unless it repeats a recent one.
    pub fn record(&self, user: &str, outcome: Outcome, now: Instant) {
        let now_ms = self.instances.time_ms(now);
        if let Some(ErrorCause::PermissionDenied { method, missing }) = outcome.cause() {
            let log = &self.instances.0.denial_log;
            let admitted = log.lock().admit(user, method, missing.as_ref(), now_ms);
            if let Some(missing) = admitted {
                let (operation, address) = (method.as_str(), self.address.to_canonical());
                tracing::warn!(user, operation, missing, %address, "permission denied");
            }
        }

        self.with_row(user, |row| {
            let mut record = row.record.lock();
            record.count_request(now_ms);
            record.add(outcome, now_ms);
        });
    }

    /// Records a failed login. Anyone can claim a name, so it counts for an instance only if that user has been accepted from
    /// this address before.
    pub fn reject_login(&self, user: &str) {
        let id = InstanceId::new(user, self.address, None);
        let known = self.instances.0.table.lock().find(&id);

        match known {
            Some(row) => row.record.lock().add(
                Outcome::Rejected(AttemptKind::Connection, ErrorCause::PasswordRejected),
                self.instances.now_ms(),
            ),
            None => self.reject_unidentified(UnidentifiedReason::PasswordRejected),
        }
    }

    /// Records a request that was rejected because its sender is unknown.
    pub fn reject_unidentified(&self, reason: UnidentifiedReason) {
        self.instances.reject_unidentified(self.address, reason);
    }

    /// Returns a counter for the watchers of one of `user`'s streams.
    #[must_use]
    pub fn count_watchers(&self, user: &str) -> WatcherCount {
        WatcherCount {
            instances: self.instances.clone(),
            row: self.with_row(user, Arc::clone),
            count: 0,
        }
    }

    fn with_row<T>(&self, user: &str, visit: impl FnOnce(&Arc<Row>) -> T) -> T {
        let is_of_user = |open: &&OpenRow| open.row.id.user == user;
        if let Some(open) = self.certificate.as_ref().filter(is_of_user) {
            return visit(&open.row);
        }

        let mut login = self.login.lock();
        login.take_if(|open| open.row.id.user != user);
        let open = || {
            self.instances
                .open(InstanceId::new(user, self.address, None))
        };
        visit(&login.get_or_insert_with(open).row)
    }
}

/// Counts the watchers of one stream for an instance until it is dropped.
#[derive(Debug)]
pub struct WatcherCount {
    instances: Instances,
    row: Arc<Row>,
    count: u64,
}

impl WatcherCount {
    /// Sets the number of the stream's watchers.
    pub fn set(&mut self, count: u64) {
        let mut record = self.row.record.lock();
        record.watchers = record.watchers - self.count + count;
        self.count = count;
    }

    /// Records that the member has ended one watcher, and has sent this reason to the client.
    pub fn end_one(&self, message: &str) {
        self.end(1, message);
    }

    /// Records that the member has ended the stream, and has sent this reason to the client.
    pub fn end_all(&self, message: &str) {
        if self.count > 0 {
            self.end(self.count, message);
        }
    }

    fn end(&self, count: u64, message: &str) {
        let cause = ErrorCause::WatchersEnded {
            message: message.to_owned(),
        };
        let now_ms = self.instances.now_ms();
        self.row.record.lock().note(cause, count, now_ms);
    }
}

impl Drop for WatcherCount {
    fn drop(&mut self) {
        self.set(0);
    }
}
