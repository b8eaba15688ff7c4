//! Console tables as rows of the meta table.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, ClusterSetting, SessionEnd, SetupLink, TaskRecord};
use prost::Message;

use super::{ConsoleStore, ENDED_MAX, EventKind, TEXT_BYTES_MAX};
use crate::auth::{AuthStore, ROOT_ROLE};
use crate::backend::MetadataWrite;

/// Prefix of the meta keys of the console.
const META_CONSOLE: &str = "console/";
const SESSION_KEY: &str = "key";
const ENDED_SESSION: &str = "ended-session";
const LINK: &str = "setup-link";
const SETTING: &str = "setting";
const RECORD: &str = "task-record";

/// Returns the name of the table for events of this kind.
const fn table(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Administration => "admin-event",
        EventKind::User => "user-event",
        EventKind::Rejected => "rejected-event",
        EventKind::Deletion => "deletion-event",
    }
}

/// Console change in progress, with the metadata writes to persist.
pub(super) struct ConsoleTxn<'a> {
    pub(super) console_store: &'a mut ConsoleStore,
    pub(super) writes: &'a mut Vec<MetadataWrite>,
    /// Users of the store.
    pub(super) auth: &'a AuthStore,
    pub(super) now_ms: i64,
}

impl ConsoleTxn<'_> {
    fn put_row(&mut self, table: &str, name: &str, row: &impl Message) {
        let value = row.encode_to_vec().into();
        self.writes
            .push(MetadataWrite::MetaPut(key(table, name), value));
    }

    fn delete_row(&mut self, table: &str, name: &str) {
        self.writes
            .push(MetadataWrite::MetaDelete(key(table, name)));
    }

    pub(super) fn put_session_key(&mut self, value: Bytes) {
        let row = key(SESSION_KEY, "session");
        self.writes.push(MetadataWrite::MetaPut(row, value.clone()));
        self.console_store.session_key = Some(value);
    }

    pub(super) fn put_ended_session(&mut self, end: SessionEnd) {
        self.put_row(ENDED_SESSION, &HEXLOWER.encode(&end.id), &end);
        let ended = &mut self.console_store.ended_sessions;
        ended.insert(end.id.clone(), Arc::new(end));
        while self.console_store.ended_sessions.len() > ENDED_MAX {
            let ended = self.console_store.ended_sessions.values();
            let first = ended.min_by_key(|end| (end.expires_unix_ms, end.id.clone()));
            let Some(id) = first.map(|end| end.id.clone()) else {
                break;
            };
            self.remove_ended_session(&id);
        }
    }

    fn remove_ended_session(&mut self, id: &[u8]) {
        if self.console_store.ended_sessions.remove(id).is_some() {
            self.delete_row(ENDED_SESSION, &HEXLOWER.encode(id));
        }
    }

    pub(super) fn put_link(&mut self, link: SetupLink) {
        self.put_row(LINK, &HEXLOWER.encode(&link.digest), &link);
        let digest = link.digest.clone();
        self.console_store.links.insert(digest, Arc::new(link));
    }

    pub(super) fn remove_link(&mut self, digest: &[u8]) {
        if self.console_store.links.remove(digest).is_some() {
            self.delete_row(LINK, &HEXLOWER.encode(digest));
        }
    }

    pub(super) fn put_setting(&mut self, setting: ClusterSetting) {
        self.put_row(SETTING, &setting.name, &setting);
        Arc::make_mut(&mut self.console_store.settings).insert(setting.name.clone(), setting);
    }

    pub(super) fn remove_setting(&mut self, name: &str) {
        self.delete_row(SETTING, name);
        Arc::make_mut(&mut self.console_store.settings).remove(name);
    }

    pub(super) fn put_record(&mut self, record: TaskRecord) {
        self.put_row(RECORD, &record.name, &record);
        self.console_store
            .records
            .insert(record.name.clone(), record);
    }

    /// Appends an event, classified by the user who caused it.
    pub(super) fn push_event(&mut self, event: AuditEvent) {
        let user = self.auth.user(&event.actor);
        let is_user = user.is_some_and(|user| user.roles.iter().all(|role| role != ROOT_ROLE));
        let kind = if event.operation == AuditOperation::KeysDeleted.as_str() {
            EventKind::Deletion
        } else if is_user {
            EventKind::User
        } else {
            EventKind::Administration
        };
        self.push(kind, event);
    }

    /// Appends an event, and evicts old events of its kind if the limit is exceeded.
    pub(super) fn push(&mut self, kind: EventKind, event: AuditEvent) {
        let row = |number: u64| format!("{number:016x}");
        let event = self.prepare_event(event);
        let table = table(kind);
        self.put_row(table, &row(event.number), &event);
        let evicts_by_subject = self.console_store.evicts_by_subject;
        let Some(events) = self.console_store.events.get_mut(kind as usize) else {
            return;
        };

        events.insert(event.number, Arc::new(event));
        let mut removed = Vec::new();
        while events.len() > kind.max() {
            let oldest = match kind {
                EventKind::User | EventKind::Deletion => {
                    oldest_of_largest_group(events, |event| event.actor.as_str())
                }
                EventKind::Administration if evicts_by_subject => {
                    oldest_of_largest_group(events, subject)
                }
                EventKind::Administration | EventKind::Rejected => events.keys().next().copied(),
            };
            let Some(oldest) = oldest else { break };
            events.remove(&oldest);
            removed.push(oldest);
        }

        for number in removed {
            self.delete_row(table, &row(number));
        }
    }

    /// Assigns the event's sequence number and timestamp, and truncates its text fields.
    fn prepare_event(&self, mut event: AuditEvent) -> AuditEvent {
        event.number = self.console_store.next_number();
        event.unix_ms = self.now_ms;
        for text in [
            &mut event.actor,
            &mut event.from,
            &mut event.operation,
            &mut event.result,
            &mut event.detail,
        ] {
            truncate(text);
        }

        event
    }
}

/// Returns the number of the oldest event in the group with the most events, so that a flood evicts only its own group.
fn oldest_of_largest_group(
    events: &BTreeMap<u64, Arc<AuditEvent>>,
    group_of: fn(&AuditEvent) -> &str,
) -> Option<u64> {
    let mut groups: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
    for (number, event) in events {
        groups.entry(group_of(event)).or_insert((0, *number)).0 += 1;
    }
    let largest = groups.into_values().max_by_key(|(count, _)| *count);
    largest.map(|(_, oldest)| oldest)
}

/// Returns the operation without its verb, such as `setting` for both `setting changed` and `setting unset`. Events that
/// undo each other are thus evicted in their order. The actor would be no limit, because an administrator can create others.
fn subject(event: &AuditEvent) -> &str {
    let operation = event.operation.as_str();
    operation
        .rsplit_once(' ')
        .map_or(operation, |(subject, _)| subject)
}

impl ConsoleStore {
    /// Returns the writes that give an empty meta table these settings and this record.
    pub fn initial_writes<'a>(
        settings: impl Iterator<Item = &'a ClusterSetting>,
        records: impl IntoIterator<Item = &'a TaskRecord>,
    ) -> Vec<MetadataWrite> {
        let settings = settings.map(|row| (key(SETTING, &row.name), row.encode_to_vec()));
        let records = records
            .into_iter()
            .map(|row| (key(RECORD, &row.name), row.encode_to_vec()));
        settings
            .chain(records)
            .map(|(key, row)| MetadataWrite::MetaPut(key, row.into()))
            .collect()
    }

    /// Loads one metadata row. Returns `false` if the key is not a console key.
    pub fn restore(&mut self, key: &str, value: &Bytes) -> bool {
        let Some(rest) = key.strip_prefix(META_CONSOLE) else {
            return false;
        };

        let (name, _) = rest.split_once('/').unwrap_or((rest, ""));
        let value = value.clone();
        match name {
            SESSION_KEY => self.session_key = Some(value),
            ENDED_SESSION => decode_row(value, |row: SessionEnd| {
                self.ended_sessions.insert(row.id.clone(), Arc::new(row));
            }),
            LINK => decode_row(value, |row: SetupLink| {
                self.links.insert(row.digest.clone(), Arc::new(row));
            }),
            SETTING => decode_row(value, |row: ClusterSetting| {
                Arc::make_mut(&mut self.settings).insert(row.name.clone(), row);
            }),
            RECORD => decode_row(value, |row: TaskRecord| {
                self.records.insert(row.name.clone(), row);
            }),
            name => {
                let kinds = self.events.iter_mut().zip(EventKind::ALL);
                let events = kinds.into_iter().find(|(_, kind)| table(*kind) == name);
                // Unknown tables belong to later versions.
                if let Some((events, _)) = events {
                    decode_row(value, |row: AuditEvent| {
                        events.insert(row.number, Arc::new(row));
                    });
                }
            }
        }

        true
    }
}

/// Decodes and inserts a row. Skips rows of later versions that do not decode; they stay in the state store.
fn decode_row<M: Message + Default>(value: Bytes, mut insert: impl FnMut(M)) {
    if let Ok(row) = M::decode(value) {
        insert(row);
    }
}

fn key(table: &str, name: &str) -> String {
    format!("{META_CONSOLE}{table}/{name}")
}

fn truncate(text: &mut String) {
    let mut end = text.len().min(TEXT_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}
