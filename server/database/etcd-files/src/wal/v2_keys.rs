//! Finds the keys of etcd's v2 API. They are not in the database file, but in the `.snap` file and the log after it.

use std::collections::BTreeSet;

use kvorum_storage::StorageError;
use prost::Message as _;
use serde_json::Value;

use super::EtcdWal;
use super::records::{RaftSnapshot, SnapFile, V2KeyRequest};

/// Returns the v2 keys, given the `.snap` file of the log's snapshot. The result can include keys that have expired or
/// that a conditional request has deleted.
pub fn v2_keys(wal: &EtcdWal, snap_file: Option<&[u8]>) -> Result<BTreeSet<String>, StorageError> {
    let mut keys = BTreeSet::new();
    let mut snapshot_index = 0;
    if let Some(file) = snap_file {
        let corrupt = || {
            StorageError::corrupt(
                wal.snapshot.file_name().as_str(),
                0,
                "invalid v2 store".to_owned(),
            )
        };
        let store = decode_store(file).ok_or_else(corrupt)?;
        collect(&store["Root"]["Children"]["1"], &mut keys);
        snapshot_index = wal.snapshot.index;
    }

    for entry in wal
        .entries
        .iter()
        .filter(|entry| entry.index > snapshot_index && !entry.is_conf_change)
    {
        if let Some(request) = V2KeyRequest::parse(&entry.data) {
            apply(request, &mut keys);
        }
    }
    Ok(keys)
}

fn decode_store(file: &[u8]) -> Option<Value> {
    let file = SnapFile::decode(file).ok()?;
    let snapshot = RaftSnapshot::decode(&*file.data).ok()?;
    if snapshot.data.is_empty() {
        return Some(Value::Null);
    }
    serde_json::from_str(&snapshot.data).ok()
}

fn collect(node: &Value, keys: &mut BTreeSet<String>) {
    if let Some(children) = node["Children"].as_object() {
        children.values().for_each(|child| collect(child, keys));
    } else if let Some(key) = node["Path"]
        .as_str()
        .and_then(|path| path.strip_prefix("/1/"))
    {
        keys.insert(format!("/{key}"));
    }
}

fn apply(request: V2KeyRequest, keys: &mut BTreeSet<String>) {
    let key = String::from_utf8_lossy(&request.path).into_owned();
    let directory = format!("{key}/");
    let is_unconditional = request.previous_value.is_empty() && request.previous_index == 0;

    match request.method.as_str() {
        "PUT" if !request.is_directory => drop(keys.insert(key)),
        // The store chooses the name of the key.
        "POST" => drop(keys.insert(directory)),
        "DELETE" if is_unconditional => {
            keys.remove(&key);
            if request.is_recursive {
                keys.retain(|other| !other.starts_with(&directory));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::WalEntry;
    use super::*;

    #[test]
    fn replays_the_log_on_the_snapshot() {
        let key = |path: &str| json!({"Path": path, "Children": null});
        let store = json!({"Root": {"Children": {
            "0": {"Children": {"version": key("/0/version")}},
            "1": {"Children": {"kept": key("/1/kept"), "dir": {"Children": {"a": key("/1/dir/a")}}}},
        }}});
        let snapshot = RaftSnapshot {
            data: store.to_string(),
            ..RaftSnapshot::default()
        };
        let file = SnapFile {
            checksum: 0,
            data: snapshot.encode_to_vec(),
        };

        let mut wal = EtcdWal::default();
        wal.snapshot.index = 1;
        let requests = [
            ("PUT", "/1/before-snapshot", 0),
            ("PUT", "/0/version", 0),
            ("PUT", "/1/dir2", 0),
            ("QGET", "/1/read", 0),
            ("DELETE", "/1/dir", 0),
            ("DELETE", "/1/kept", 7),
        ];
        for (index, (method, path, previous_index)) in (1..).zip(requests) {
            let request = V2KeyRequest {
                method: method.into(),
                path: path.into(),
                previous_index,
                is_recursive: true,
                ..V2KeyRequest::default()
            };
            wal.entries.push(WalEntry {
                index,
                data: request.encode_to_vec().into(),
                ..WalEntry::default()
            });
        }

        let keys = v2_keys(&wal, Some(&file.encode_to_vec())).expect("a valid file");
        assert_eq!(Vec::from_iter(keys), ["/dir2", "/kept"]);
    }
}
