//! Encoding of a log that starts at a snapshot, and of that snapshot's file.

use prost::Message;
use serde_json::{Map, Value, json};

use super::records::{self, HAS_PADDING, PADDING_SHIFT, Record};
use super::{EtcdWal, WalSnapshot};
use crate::bbolt::SnapshotTables;

/// Name of the first file of a log.
pub const FIRST_WAL_FILE: &str = "0000000000000000-0000000000000000.wal";

/// Returns the content of [`FIRST_WAL_FILE`].
#[must_use]
pub fn encode_wal(wal: &EtcdWal) -> Vec<u8> {
    let mut file = WalEncoder::default();
    file.add(records::CHECKSUM, &());
    let ids = records::Metadata {
        member_id: wal.member_id.0,
        cluster_id: wal.cluster_id.0,
    };
    file.add(records::METADATA, &ids);

    let snapshot = records::Snapshot {
        index: wal.snapshot.index,
        term: wal.snapshot.term,
        conf_state: wal.snapshot.conf_state.clone(),
    };
    file.add(records::SNAPSHOT, &snapshot);

    for entry in &wal.entries {
        let entry = records::Entry {
            kind: entry.is_conf_change.into(),
            term: entry.term,
            index: entry.index,
            data: entry.data.clone(),
        };
        file.add(records::ENTRY, &entry);
    }

    let state = records::State {
        term: wal.hard_state.term,
        vote: wal.hard_state.vote,
        commit: wal.hard_state.commit,
    };
    file.add(records::STATE, &state);
    file.bytes
}

#[derive(Default)]
struct WalEncoder {
    bytes: Vec<u8>,
    checksum: u32,
}

impl WalEncoder {
    fn add(&mut self, kind: i64, message: &impl Message) {
        let data = message.encode_to_vec();
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let message = Record {
            kind,
            checksum: self.checksum,
            data: data.into(),
        };
        let record = message.encode_to_vec();

        let padding = record.len().next_multiple_of(8) - record.len();
        let length = match padding {
            0 => record.len() as u64,
            _ => record.len() as u64 | HAS_PADDING | (padding as u64) << PADDING_SHIFT,
        };
        self.bytes.extend(length.to_le_bytes());
        self.bytes.extend(record);
        self.bytes.resize(self.bytes.len() + padding, 0);
    }
}

/// Returns name and content of the `.snap` file. Up to version 3.6, etcd reads the members from the v2 store in it.
#[must_use]
pub fn encode_snap_file(snapshot: &WalSnapshot, tables: &SnapshotTables) -> (String, Vec<u8>) {
    let raft = records::RaftSnapshot {
        data: v2_store(tables).to_string(),
        metadata: records::RaftSnapshotMetadata {
            conf_state: snapshot.conf_state.clone(),
            index: snapshot.index,
            term: snapshot.term,
        },
    };
    let data = raft.encode_to_vec();
    let file = records::SnapFile {
        checksum: crc32c::crc32c(&data),
        data,
    };

    (snapshot.file_name(), file.encode_to_vec())
}

fn v2_store(tables: &SnapshotTables) -> Value {
    let members = tables.members.iter().map(|member| {
        let path = format!("/0/members/{:x}", member.id);
        let raft = json!({"peerURLs": member.peer_urls, "isLearner": member.is_learner});
        let attributes = json!({"name": member.name, "clientURLs": member.client_urls});
        let children = [
            v2_key(format!("{path}/raftAttributes"), &raft.to_string()),
            v2_key(format!("{path}/attributes"), &attributes.to_string()),
        ];
        v2_directory(path, children)
    });

    let removed = tables
        .members_removed
        .iter()
        .map(|id| v2_key(format!("/0/removed_members/{id:x}"), ""));

    let cluster = [
        v2_directory("/0/members".into(), members),
        v2_directory("/0/removed_members".into(), removed),
    ];
    let top = [
        v2_directory("/0".into(), cluster),
        v2_directory("/1".into(), []),
    ];
    json!({"Root": v2_directory("/".into(), top).1, "CurrentVersion": 2})
}

/// Node of the v2 store with its path.
type V2Node = (String, Value);

fn v2_key(path: String, value: &str) -> V2Node {
    let node = json!({"Path": path, "Value": value});
    (path, node)
}

fn v2_directory(path: String, children: impl IntoIterator<Item = V2Node>) -> V2Node {
    let by_name = |(path, node): V2Node| {
        let name = path.rsplit('/').next().unwrap_or_default();
        (name.to_owned(), node)
    };
    let children: Map<String, Value> = children.into_iter().map(by_name).collect();
    let node = json!({"Path": path, "Children": children});
    (path, node)
}
