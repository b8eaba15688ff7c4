//! Reads spooled changes from other members.
//!
//! A member that has caught up from a snapshot, or has joined, lacks the changes that were compacted before. If it takes over
//! the backups before the target has those, only the spools of the others have them.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use futures_util::future::BoxFuture;
use kvorum_core::MemberId;
use kvorum_member::MemberHandle;

use super::error::BackupError;
use crate::backup_target::spool::Spool;
use crate::format::ChangeLog;

/// Size of the parts in which a file is sent.
const PART_BYTES: u64 = 1 << 20;

/// Part of a spooled file.
#[derive(Debug)]
pub struct SpoolPart {
    /// First and last revision of the file.
    pub revisions: (i64, i64),
    pub content: Vec<u8>,
    /// Size of the whole file.
    pub file_bytes: u64,
}

/// Calls [`read_spool`] on another member, with a revision and an offset. The error is a message.
pub type ReadPeerSpool =
    fn(MemberHandle, MemberId, i64, u64) -> BoxFuture<'static, Result<Option<SpoolPart>, String>>;

/// Returns a part of the spooled file that has `revision`, or `None` if this member will never have one. Blocks.
///
/// # Errors
/// Fails if the revision is still in the store, from which it is spooled within seconds of its compaction.
pub fn read_spool(
    handle: &MemberHandle,
    data_dir: &Path,
    revision: i64,
    offset: u64,
) -> io::Result<Option<SpoolPart>> {
    // Read first, because a revision is spooled before it is removed.
    let is_removed = revision <= handle.maintenance().removed_to();
    let spool = Spool::open(data_dir, handle.identity().cluster_id);
    let revisions = match spool.find(revision) {
        Some(revisions) => revisions,
        None if is_removed => return Ok(None),
        None => return Err(io::Error::other("it has not spooled them yet")),
    };

    let mut file = File::open(spool.path(revisions))?;
    let file_bytes = file.metadata()?.len();
    let mut content = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(PART_BYTES).read_to_end(&mut content)?;

    Ok(Some(SpoolPart {
        revisions,
        content,
        file_bytes,
    }))
}

/// Returns changes from revision `from` on, or `None` if no other member has that revision.
///
/// # Errors
/// Fails if only a member that cannot provide it now may have it.
pub(super) async fn fetch(
    handle: &MemberHandle,
    read: ReadPeerSpool,
    from: i64,
) -> Result<Option<ChangeLog>, BackupError> {
    let mut result = Ok(None);
    for member in handle.members() {
        let id = MemberId(member.id);
        // A member without a name has never started.
        if id == handle.identity().member_id || handle.is_arbiter(id) || member.name.is_empty() {
            continue;
        }

        match fetch_from(handle, read, id, from).await {
            Ok(Some(log)) => return Ok(Some(log)),
            Ok(None) => {}
            Err(reason) => {
                let member = member.name;
                result = Err(BackupError::AwaitsMember { member, reason });
            }
        }
    }
    result
}

async fn fetch_from(
    handle: &MemberHandle,
    read: ReadPeerSpool,
    member: MemberId,
    from: i64,
) -> Result<Option<ChangeLog>, String> {
    let (mut parts, mut offset) = (Vec::new(), 0);
    let revisions = loop {
        let Some(part) = read(handle.clone(), member, from, offset).await? else {
            return Ok(None);
        };

        offset += part.content.len() as u64;
        let is_last = part.content.is_empty() || offset >= part.file_bytes;
        parts.push(part.content.into());
        if is_last {
            break part.revisions;
        }
    };

    let mut log = ChangeLog::decode(parts, revisions).map_err(|error| error.to_string())?;
    log.records.retain(|record| record.revision.main >= from);
    Ok(Some(log))
}
