//! `member.json`: identity of the member that owns a data directory.

use kvorum_core::start_decision::IdentityFile;
use kvorum_core::types::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use super::FORMAT;
use crate::disk::{Disk, OpenMode, RealDisk};
use crate::error::StorageError;

/// Maximum file size in bytes; far more than any cluster needs.
const MAX_BYTES: u64 = 1 << 20;

/// Identity of a member, as stored in its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredIdentity {
    pub cluster_id: ClusterId,
    pub member_id: MemberId,
    pub name: String,
    pub origin: MemberOrigin,
    /// Last known members, this one included. The fallback for finding peers if the state store is lost.
    pub members: Vec<StoredMember>,
}

/// How the member entered its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberOrigin {
    /// Initial member of a new cluster whose initial state may not be durable yet.
    Bootstrapping,
    /// Initial member of a cluster, with durable initial state.
    #[default]
    Bootstrapped,
    /// Joined an existing cluster and gets its state from the peers.
    Joined,
}

impl From<MemberOrigin> for IdentityFile {
    fn from(origin: MemberOrigin) -> Self {
        match origin {
            MemberOrigin::Bootstrapping => Self::Creating,
            MemberOrigin::Bootstrapped => Self::Created,
            MemberOrigin::Joined => Self::Joined,
        }
    }
}

/// Last known address of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredMember {
    pub id: MemberId,
    /// Empty if unknown.
    pub name: String,
    pub peer_urls: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct StoredMemberJson {
    member_id: String,
    name: String,
    peer_urls: Vec<String>,
}

/// JSON form of the file. IDs are hexadecimal strings, as in etcd, because many JSON readers round a u64.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityJson {
    format: u32,
    cluster_id: String,
    member_id: String,
    name: String,
    origin: MemberOrigin,
    members: Vec<StoredMemberJson>,
    /// CRC-32C of the file content, computed with zeros in this field.
    checksum: String,
}

/// The checksum field while the checksum is computed. Also used to locate the field.
const NO_CHECKSUM: &str = "\"checksum\": \"00000000\"";
const CHECKSUM_DIGITS: usize = 8;

fn insert_checksum(text: &str) -> String {
    let crc = crc32c::crc32c(text.as_bytes());
    text.replacen(NO_CHECKSUM, &format!("\"checksum\": \"{crc:08x}\""), 1)
}

/// Returns `true` if the checksum matches. A missing one is left to the parser, as other formats may have none.
fn checksum_matches(text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else {
        return false;
    };

    let key = NO_CHECKSUM.trim_end_matches(['0', '"']);
    let Some(at) = text.rfind(key).map(|at| at + key.len() + 1) else {
        return true;
    };

    let mut zeroed = text.to_owned();
    if zeroed.get(at..at + CHECKSUM_DIGITS).is_none() {
        return false;
    }

    zeroed.replace_range(at..at + CHECKSUM_DIGITS, "00000000");
    insert_checksum(&zeroed) == text
}

/// Format version, parsed first, as a newer version may have changed all other fields.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl StoredIdentity {
    /// Returns `true` if this member knows no other one. The length of the list does not show that: a member that has
    /// applied its own removal from a cluster of two lists only the other member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.members
            .iter()
            .all(|member| member.id == self.member_id)
    }

    pub(crate) fn load(disk: &RealDisk, name: &str) -> Result<Option<Self>, StorageError> {
        let path = disk.path(name);
        let io_error = |op, e| StorageError::io(&path, op, e);
        if !disk.exists(name).map_err(|e| io_error("stat", e))? {
            return Ok(None);
        }

        let file = disk
            .open(name, OpenMode::Existing)
            .map_err(|e| io_error("open", e))?;
        let len = file.len().map_err(|e| io_error("read the length of", e))?;
        let corrupt = |reason: String| StorageError::corrupt_file(&path, reason);
        if len == 0 || len > MAX_BYTES {
            return Err(corrupt(format!("invalid file size: {len} bytes")));
        }

        let mut text = vec![0; usize::try_from(len).unwrap_or(0)];
        file.read_at(0, &mut text)
            .map_err(|e| io_error("read", e))?;
        if !checksum_matches(&text) {
            return Err(corrupt("checksum mismatch".into()));
        }

        let version: Version = serde_json::from_slice(&text).map_err(|e| corrupt(e.to_string()))?;
        StorageError::check_format(&path, version.format, FORMAT)?;

        let json: IdentityJson =
            serde_json::from_slice(&text).map_err(|e| corrupt(e.to_string()))?;
        let parse_id = |field: &str, text: &str| {
            u64::from_str_radix(text, 16)
                .map_err(|_| corrupt(format!("{field} {text:?} is not hexadecimal")))
        };
        let parse_member = |m: StoredMemberJson| {
            Ok(StoredMember {
                id: MemberId(parse_id("member_id", &m.member_id)?),
                name: m.name,
                peer_urls: m.peer_urls,
            })
        };
        let members: Result<Vec<_>, StorageError> =
            json.members.into_iter().map(parse_member).collect();

        Ok(Some(Self {
            origin: json.origin,
            members: members?,
            cluster_id: ClusterId(parse_id("cluster_id", &json.cluster_id)?),
            member_id: MemberId(parse_id("member_id", &json.member_id)?),
            name: json.name,
        }))
    }

    /// Saves atomically: writes a temporary file, syncs and renames it.
    pub(super) fn save(&self, disk: &RealDisk, name: &str) -> Result<(), StorageError> {
        let new = format!("{name}.new");
        let path = disk.path(&new);
        let io_error = |op, e| StorageError::io(&path, op, e);
        let on_disk = IdentityJson {
            format: FORMAT,
            cluster_id: self.cluster_id.to_string(),
            member_id: self.member_id.to_string(),
            name: self.name.clone(),
            origin: self.origin,
            members: self.members.iter().map(member_to_json).collect(),
            checksum: "0".repeat(CHECKSUM_DIGITS),
        };
        let text = serde_json::to_string_pretty(&on_disk)
            .map_err(|e| io_error("encode", std::io::Error::other(e)))?;

        let text = insert_checksum(&(text + "\n"));
        if disk.exists(&new).map_err(|e| io_error("stat", e))? {
            disk.remove(&new).map_err(|e| io_error("remove", e))?;
        }

        let file = disk
            .open(&new, OpenMode::New)
            .map_err(|e| io_error("create", e))?;
        file.write_at(0, text.as_bytes())
            .map_err(|e| io_error("write", e))?;
        file.sync().map_err(|e| io_error("sync", e))?;
        disk.rename(&new, name).map_err(|e| io_error("rename", e))?;
        disk.sync_dir()
            .map_err(|e| io_error("sync the directory of", e))
    }
}

fn member_to_json(member: &StoredMember) -> StoredMemberJson {
    StoredMemberJson {
        member_id: member.id.to_string(),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_any_flipped_bit() {
        let text = insert_checksum(&format!(
            "{{\n  \"member_id\": \"8e9e05c5\",\n  {NO_CHECKSUM}\n}}\n"
        ));
        assert!(checksum_matches(text.as_bytes()), "{text}");

        for at in 0..text.len() {
            for bit in 0..8 {
                let mut bytes = text.clone().into_bytes();
                bytes[at] ^= 1 << bit;
                let key = text.find("\"checksum").expect("checksum field");
                // A changed key name is rejected as an unknown field.
                let in_key = (key..key + 12).contains(&at);
                assert!(in_key || !checksum_matches(&bytes), "byte {at}, bit {bit}");
            }
        }
    }
}
