//! Replicated console tables, which let any member serve the console: audit log, cluster settings, setup links and
//! session state. Start reading at `ConsoleStore::apply` in `apply.rs`.
//!
//! Users, roles and passwords come from [`crate::auth`]. Link codes are stored as SHA-256 digests. The session signing
//! key is stored unencrypted, because anyone who can read the data directory can impersonate the member anyway.
//! Timestamps come from the clock of the member that proposed the change. No row is deleted by date, because a clock
//! that is ahead would revive terminated sessions.

mod apply;
mod persistence;
mod settings;
mod setup_links;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{AuditEvent, ClusterSetting, SessionEnd, SetupLink, TaskRecord};

pub use crate::console_error::ConsoleError;

/// Maximum number of stored events of administrators, and of other users.
pub const EVENTS_MAX: usize = 1000;
/// Maximum number of stored failed logins. Separate from the other events, which an attacker could otherwise evict.
pub const FAILED_LOGINS_MAX: usize = 500;
/// Maximum number of stored deletions by clients.
const DELETIONS_MAX: usize = 200;
/// Length of the key that signs sessions, in bytes.
pub const SESSION_KEY_BYTES: usize = 32;
/// Maximum number of stored sessions that were terminated early. The one that expires first is evicted first.
const ENDED_MAX: usize = 1024;
/// Maximum length of a text field of an event, in bytes.
const TEXT_BYTES_MAX: usize = 256;

/// Maximum size of a task record, in bytes.
pub const RECORD_BYTES_MAX: usize = 64 * 1024;

/// Replicated settings by name. The state machine stores the values without interpreting them.
pub type SettingsTable = BTreeMap<String, ClusterSetting>;

/// Kind of an audit event. Events only evict others of the same kind, so that a flood cannot erase more important ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventKind {
    /// Changes by administrators and by the cluster itself.
    Administration,
    /// Changes and logins by non-root users.
    User,
    /// Failed logins and other rejected attempts, which anyone can cause.
    Rejected,
    /// Large deletions by clients, which are routine for some applications.
    Deletion,
}

impl EventKind {
    const ALL: [Self; 4] = [
        Self::Administration,
        Self::User,
        Self::Rejected,
        Self::Deletion,
    ];

    /// Returns the maximum number of stored events.
    const fn max(self) -> usize {
        match self {
            Self::Administration | Self::User => EVENTS_MAX,
            Self::Rejected => FAILED_LOGINS_MAX,
            Self::Deletion => DELETIONS_MAX,
        }
    }
}

/// Replicated tables of the console. Rows are shared, so that copies for readers are cheap.
#[derive(Clone, Default, PartialEq)]
pub struct ConsoleStore {
    session_key: Option<Bytes>,
    /// Keyed by session ID.
    ended_sessions: BTreeMap<Bytes, Arc<SessionEnd>>,
    /// Keyed by the digest of the link code.
    links: BTreeMap<Bytes, Arc<SetupLink>>,
    /// Audit log by kind and sequence number. All kinds share one sequence.
    events: [BTreeMap<u64, Arc<AuditEvent>>; EventKind::ALL.len()],
    settings: Arc<SettingsTable>,
    /// State of background tasks, by name.
    records: BTreeMap<String, TaskRecord>,
    /// True from feature level 4 on. Below it, all members must evict the oldest event of administrators.
    evicts_by_subject: bool,
}

impl std::fmt::Debug for ConsoleStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the session key.
        f.debug_struct("ConsoleStore")
            .field("ended_sessions", &self.ended_sessions)
            .field("links", &self.links)
            .field("events", &self.events)
            .finish_non_exhaustive()
    }
}

impl ConsoleStore {
    /// Makes the events of administrators evict those of the most frequent subject.
    pub(crate) fn enable_eviction_by_subject(&mut self) {
        self.evicts_by_subject = true;
    }

    /// Returns the session signing key, or `None` if there is none yet.
    #[must_use]
    pub fn session_key(&self) -> Option<&Bytes> {
        self.session_key.as_ref()
    }

    /// Returns `true` if a session was terminated before it expired.
    #[must_use]
    pub fn has_ended(&self, session: &[u8]) -> bool {
        self.ended_sessions.contains_key(session)
    }

    /// Returns a time in Unix milliseconds up to which [`Self::has_ended`] may have forgotten terminated sessions, because
    /// only the latest ones are stored. `None` if it has forgotten none.
    #[must_use]
    pub fn ended_sessions_horizon_ms(&self) -> Option<i64> {
        if self.ended_sessions.len() < ENDED_MAX {
            return None;
        }

        let ended = self.ended_sessions.values();
        ended.map(|end| end.expires_unix_ms).min()
    }

    /// Returns the cluster settings. The pointer changes only if a setting does.
    #[must_use]
    pub fn settings(&self) -> &Arc<SettingsTable> {
        &self.settings
    }

    /// Returns the record of a background task.
    #[must_use]
    pub fn record(&self, name: &str) -> Option<&TaskRecord> {
        self.records.get(name)
    }

    /// Returns the task records whose names start with `prefix`.
    pub fn records_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &TaskRecord> {
        let records = self.records.values();
        records.filter(move |record| record.name.starts_with(prefix))
    }

    /// Returns the events with numbers below `before`, of all kinds, newest first.
    pub fn events(&self, before: u64) -> impl Iterator<Item = &AuditEvent> {
        let mut kinds = self
            .events
            .each_ref()
            .map(|events| events.range(..before).rev().peekable());
        std::iter::from_fn(move || {
            let numbered = kinds.iter_mut().map(|events| {
                let number = events.peek().map(|(number, _)| **number);
                (number, events)
            });
            let (_, latest) = numbered.max_by_key(|(number, _)| *number)?;
            latest.next().map(|(_, event)| event.as_ref())
        })
    }

    /// Returns the stored events from the number `first` on, oldest first.
    pub(crate) fn events_from(&self, first: u64) -> impl Iterator<Item = &AuditEvent> {
        let newest_first = self.events(u64::MAX);
        let events = newest_first.take_while(|event| event.number >= first);
        events.collect::<Vec<_>>().into_iter().rev()
    }

    /// Returns the number of the next event.
    pub(crate) fn next_number(&self) -> u64 {
        let latest = self
            .events
            .iter()
            .filter_map(BTreeMap::last_key_value)
            .map(|(number, _)| *number);
        latest.max().unwrap_or(0).saturating_add(1)
    }
}
