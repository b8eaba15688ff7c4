//! The steps of a member that replaces itself, and the marker file that records their progress.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_core::formation::{Disposal, OldMember};
use kvorum_core::membership::peer_urls;
use kvorum_core::start_decision::Declaration;
use kvorum_core::{ClusterId, MemberId};
use kvorum_member::internals::{known_member, other_peer_urls, random};
use kvorum_member::{MemberOptions, StartError};
use kvorum_peer::{LocalMember, PeerIdentity, PeerRequestError, Peers};
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{
    JoinAccepted, PeerMembersRequest, PeerMembersResponse, PeerReplaceRequest, PeerReplaceResponse,
    PeerRequest,
};
use kvorum_storage::data_dir::{Marker, PKI, last_directory};
use kvorum_storage::{DataDir, DataDirError, MemberOrigin, StorageError, StoredIdentity};

use crate::certificates::member_certificate::{ReplacementCert, has_certificate_for};
use crate::key_store::MemberCertError;

/// Timeout for one round of requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Reason why [`start_member`](super::start_member) has returned no member.
#[derive(Debug, thiserror::Error)]
pub enum ReplacementError {
    /// The member cannot start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The certificate for the member's new ID is unusable.
    #[error(transparent)]
    Certificate(#[from] MemberCertError),
    /// The member has a new ID and a new certificate, and must be started again to use them.
    #[error("this member was replaced under a new ID: restart it")]
    RestartRequired,
}

/// Peer response that does not allow the replacement to proceed.
#[derive(Debug, thiserror::Error)]
enum ResponseError {
    #[error("unexpected response from a peer")]
    Unexpected,
    #[error("the cluster has no member at {0}")]
    UnknownMember(String),
    #[error("the peer issued no certificate for the new member ID")]
    NoCertificate,
}

/// Contents of the marker file: a line of numbers, the same line again to detect corruption, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplacementMarker {
    /// Idempotency key shared by all retries of the request.
    attempt: u64,
    /// Old identity of this member, if it was readable.
    old: Option<(ClusterId, MemberId)>,
    /// True if opening the files shows the damage, so that the next start would notice its repair.
    is_found_at_start: bool,
    reason: String,
}

impl ReplacementMarker {
    fn parse(text: &str) -> Option<Self> {
        let (numbers, rest) = text.split_once('\n')?;
        let reason = rest.strip_prefix(numbers)?.strip_prefix('\n')?;
        let numbers = numbers
            .split(' ')
            .map(|n| u64::from_str_radix(n, 16))
            .collect::<Result<Vec<_>, _>>()
            .ok()?;
        let [attempt, cluster, member, found_at_start] = numbers[..] else {
            return None;
        };

        let old = (ClusterId(cluster), MemberId(member));
        Some(Self {
            attempt,
            old: (member != 0).then_some(old),
            is_found_at_start: found_at_start != 0,
            reason: reason.trim_end().to_owned(),
        })
    }

    /// Loads the marker. A corrupt marker still counts as present.
    fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = Marker::Replacement.read(data_dir)? else {
            return Ok(None);
        };
        let marker = Self::parse(&text);
        Ok(Some(marker.unwrap_or(Self {
            attempt: 0,
            is_found_at_start: false,
            old: None,
            reason: "the replacement marker is corrupt".into(),
        })))
    }

    fn save(&self, data_dir: &Path) -> io::Result<()> {
        let (cluster, member) = self.old.map_or((0, 0), |(c, m)| (c.0, m.0));
        let numbers = format!(
            "{:x} {cluster:x} {member:x} {}",
            self.attempt,
            u8::from(self.is_found_at_start)
        );
        let text = format!("{numbers}\n{numbers}\n{}\n", self.reason);
        Marker::Replacement.set(data_dir, &text)
    }
}

/// Removes the marker once the member no longer needs it.
pub(crate) fn remove_marker(dir: &Path) -> Result<(), StartError> {
    Marker::Replacement
        .clear(dir)
        .map_err(|e| prepare_error(dir, e))
}

fn prepare_error(path: &Path, error: io::Error) -> StartError {
    StartError::System {
        context: "failed to prepare the data directory for a replacement",
        source: io::Error::new(error.kind(), format!("{}: {error}", path.display())),
    }
}

/// Marks the files in a directory as corrupt, so that the next start replaces their member.
pub fn write_marker(data_dir: &Path, reason: &str) -> io::Result<()> {
    mark(data_dir, reason, false)
}

/// Returns `true` if the replacement has changed nothing yet, and is unnecessary if the files are intact now.
pub(crate) fn may_be_obsolete(data_dir: &Path) -> bool {
    let marker = ReplacementMarker::load(data_dir).ok().flatten();
    marker
        .filter(|marker| marker.is_found_at_start)
        .is_some_and(|marker| {
            let dir = DataDir::open(data_dir).ok();
            let stored = dir.as_ref().and_then(DataDir::identity);
            stored.is_some_and(|stored| marker.old.is_none_or(|(_, old)| old == stored.member_id))
        })
}

fn mark(data_dir: &Path, reason: &str, is_found_at_start: bool) -> io::Result<()> {
    if Marker::Replacement.is_set(data_dir) {
        return Ok(());
    }

    let attempt = random().map_err(io::Error::other)?;
    let marker = ReplacementMarker {
        attempt: attempt.max(1),
        old: None,
        is_found_at_start,
        reason: reason.replace('\n', " "),
    };
    marker.save(data_dir)
}

/// Returns why the member in a data directory waits for its replacement, or `None` if it does not.
#[must_use]
pub fn reason(data_dir: &Path) -> Option<String> {
    Some(ReplacementMarker::load(data_dir).ok()??.reason)
}

/// Returns a notice for as long as the corrupt files from before a replacement are in `last`. Kept files have a notice of
/// their own, and a declared cluster reports its replacements from the audit log.
#[must_use]
pub fn notice(data_dir: &Path, declaration: Declaration) -> Option<String> {
    let last = last_directory(data_dir).filter(|_| declaration != Declaration::Listed)?;
    let certificates = if data_dir.join(PKI).exists() {
        " Its previous pki/admin.crt is revoked, so replace any copies of it."
    } else {
        ""
    };
    Some(format!(
        "This member's files were corrupt, and it was replaced under a new ID.{certificates} Check the disk, and then \
         remove {}.",
        last.display()
    ))
}

/// Marks the directory as corrupt, and replaces this member. The directory must not be open.
pub(crate) fn replace(
    options: &MemberOptions,
    peers: &Peers,
    reason: &str,
) -> Result<(), ReplacementError> {
    let dir = &options.data_dir;
    mark(dir, reason, true).map_err(|e| prepare_error(dir, e))?;
    resume(options, peers)
}

/// Replaces this member if its directory is marked. Afterward, the directory holds only a joining member's identity.
pub(crate) fn resume(options: &MemberOptions, peers: &Peers) -> Result<(), ReplacementError> {
    let dir = &options.data_dir;
    let marker = ReplacementMarker::load(dir).map_err(|e| prepare_error(dir, e))?;
    let Some(mut marker) = marker.filter(|_| peers.has_listener()) else {
        return Ok(());
    };

    let mut data_dir = lock(dir)?;
    let dir = data_dir.path().to_path_buf();
    let stored = data_dir.identity().cloned();
    let urls = other_peer_urls(options, stored.as_ref());
    if urls.is_empty() {
        // Without peers, leave the files in place; opening them reports the corruption.
        return Ok(remove_marker(&dir)?);
    }

    tracing::warn!(
        reason = marker.reason,
        "member data is corrupt; requesting a replacement from a peer"
    );
    if is_done(&dir, peers, &marker, stored.as_ref())? {
        return Ok(remove_marker(&dir)?);
    }

    let has_own_tls = peers.has_own_tls();
    if marker.old.is_none() {
        let find = || find_previous_member(options, peers, &urls);
        add_identity(&mut marker, &dir, stored, has_own_tls, find)?;
    }

    let (cluster_id, old) = marker.old.expect("the identity was just added");
    let certificate = has_own_tls
        .then(|| ReplacementCert::generate(&dir))
        .transpose()?;
    let csr_der = certificate.as_ref().map(|new| new.csr_der.clone());
    let request = RequestBody::Replace(PeerReplaceRequest {
        old_member: old.0,
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        attempt: marker.attempt,
        csr_der: csr_der.unwrap_or_default().into(),
    });
    let response = request_replacement(
        peers,
        &urls,
        cluster_id,
        old,
        &PeerRequest {
            request: Some(request),
        },
    )?;

    // Until a quorum has granted the replacement, these files may be the best that the cluster has.
    set_data_aside(&data_dir, &mut marker, &response).map_err(|e| prepare_error(&dir, e))?;
    let member_id = MemberId(response.member.map_or(0, |member| member.id));
    data_dir
        .replace_identity(StoredIdentity {
            cluster_id,
            member_id,
            name: options.name.clone(),
            origin: MemberOrigin::Joined,
            members: response.members.iter().map(known_member).collect(),
        })
        .map_err(StartError::from)?;
    if let Some(certificate) = certificate {
        certificate.install(&response.chain_der)?;
    }

    remove_marker(&dir)?;
    tracing::info!(
        name = options.name,
        old_id = %old,
        %member_id,
        "member was replaced under a new ID; fetching state from a peer"
    );

    if has_own_tls {
        Err(ReplacementError::RestartRequired)
    } else {
        Ok(())
    }
}

/// Records this member's old identity in the marker. `find` queries the cluster for it.
fn add_identity(
    marker: &mut ReplacementMarker,
    dir: &Path,
    stored: Option<StoredIdentity>,
    has_own_tls: bool,
    find: impl FnOnce() -> Result<(ClusterId, MemberId), StartError>,
) -> Result<(), StartError> {
    // If the marker is corrupt, the member may already have been replaced without learning its new ID, which only the
    // cluster knows. A member with a certificate can only be the member that the certificate names.
    let is_lost = marker.attempt == 0 && !has_own_tls;
    let stored = stored
        .filter(|_| !is_lost)
        .map(|identity| (identity.cluster_id, identity.member_id));
    marker.old = Some(stored.map_or_else(find, Ok)?);
    if marker.attempt == 0 {
        // This is a new request.
        marker.attempt = random()?.max(1);
    }

    if is_lost {
        // Do not persist the ID: it may change again before the next start, which then queries it again.
        Ok(())
    } else {
        marker.save(dir).map_err(|e| prepare_error(dir, e))
    }
}

/// Returns `true` if an earlier start completed everything except removing the marker. The member then has its new
/// certificate and can no longer authenticate as the old member.
fn is_done(
    dir: &Path,
    peers: &Peers,
    marker: &ReplacementMarker,
    stored: Option<&StoredIdentity>,
) -> Result<bool, MemberCertError> {
    let (Some(stored), Some((_, old))) = (stored, marker.old) else {
        return Ok(false);
    };
    Ok(stored.member_id != old
        && peers.has_own_tls()
        && has_certificate_for(dir, stored.member_id)?)
}

/// Locks the directory, even if its identity file is corrupt.
fn lock(path: &Path) -> Result<DataDir, StartError> {
    match DataDir::open(path) {
        Err(DataDirError::Storage(StorageError::Corrupt { .. })) => {
            Ok(DataDir::open_without_identity(path)?)
        }
        opened => Ok(opened?),
    }
}

/// Moves the data of the replaced member to `replaced/`.
fn set_data_aside(
    dir: &DataDir,
    marker: &mut ReplacementMarker,
    response: &PeerReplaceResponse,
) -> io::Result<()> {
    // The old member is removed, so a start after a crash must not take what is left of its files for repaired ones.
    if marker.is_found_at_start {
        marker.is_found_at_start = false;
        marker.save(dir.path())?;
    }

    let is_kept = disposal(dir, response) != Disposal::Bounded;
    if let Some(old) = dir.set_data_aside(is_kept)? {
        tracing::warn!(directory = %old.display(), "moved the files of the earlier member aside");
    }
    Ok(())
}

/// Decides on the data by the same rule as a declared host that is readmitted.
fn disposal(dir: &DataDir, response: &PeerReplaceResponse) -> Disposal {
    let cluster = JoinAccepted {
        cluster_id: response.cluster_id,
        applied_index: response.applied_index,
        ..JoinAccepted::default()
    };
    let member = OldMember {
        cluster_id: dir.identity().map(|identity| identity.cluster_id.0),
        // The cluster has accepted this member as its peer, so both have the same CA, if any.
        domain: Some(cluster.domain.clone()),
        last_index: dir.last_log_index(),
        has_data: true,
        was_alone: dir.identity().is_some_and(StoredIdentity::is_alone),
        has_reported_loss: Marker::DataLoss.is_set(dir.path()),
        ..OldMember::default()
    };
    member.disposal(&cluster)
}

/// Retries a request until a peer returns a response that `parse` accepts. Repeated errors are logged once.
fn request_until_accepted<T>(
    peers: &Peers,
    urls: &[String],
    request: &PeerRequest,
    mut parse: impl FnMut(ResponseBody) -> Result<T, ResponseError>,
) -> Result<T, StartError> {
    let mut last_logged = String::new();
    let mut duplicate_since = None;

    loop {
        let result = peers.request_blocking(urls, request.clone(), REQUEST_TIMEOUT);
        let is_duplicate = matches!(result, Err(PeerRequestError::Duplicate));
        duplicate_since = is_duplicate.then(|| duplicate_since.unwrap_or_else(Instant::now));
        if duplicate_since.is_some_and(|since| since.elapsed() >= peers.duplicate_timeout()) {
            return Err(StartError::Recovery(
                PeerRequestError::Duplicate.to_string(),
            ));
        }

        let reason = match result {
            Ok(response) => match parse(response) {
                Ok(value) => return Ok(value),
                Err(error) => error.to_string(),
            },
            Err(PeerRequestError::UnknownMember(reason)) => {
                return Err(StartError::Recovery(format!(
                    "the cluster no longer knows this member ({reason}): move the files out of the data directory, add a new \
                     member, and start it with --initial-cluster-state existing"
                )));
            }
            Err(error) => error.to_string(),
        };
        if reason != last_logged {
            tracing::warn!(reason, "failed to request a replacement; retrying");
            last_logged = reason;
        }

        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns the member that the cluster lists with this member's peer URLs.
fn find_previous_member(
    options: &MemberOptions,
    peers: &Peers,
    urls: &[String],
) -> Result<(ClusterId, MemberId), StartError> {
    let own = peer_urls(&options.peer_urls).unwrap_or_default();
    let request = PeerRequest {
        request: Some(RequestBody::Members(PeerMembersRequest::default())),
    };
    request_until_accepted(peers, urls, &request, |response| match response {
        ResponseBody::Members(PeerMembersResponse {
            cluster_id,
            members,
            ..
        }) => {
            let mut members = members.iter();
            let stored = members
                .find(|m| peer_urls(&m.peer_urls).as_ref() == Ok(&own))
                .map(|m| (ClusterId(cluster_id), MemberId(m.id)));
            stored.ok_or_else(|| ResponseError::UnknownMember(own.join(",")))
        }
        _ => Err(ResponseError::Unexpected),
    })
}

/// Sends the replacement request and returns the response.
fn request_replacement(
    peers: &Peers,
    urls: &[String],
    cluster_id: ClusterId,
    old: MemberId,
    request: &PeerRequest,
) -> Result<PeerReplaceResponse, StartError> {
    // Only a member may request a replacement, so assume the old identity, but serve no peers.
    let identity = PeerIdentity {
        cluster_id,
        member_id: old,
        run_id: random()?,
    };
    peers.set_local_member(LocalMember {
        is_awaiting_replacement: true,
        ..LocalMember::request_only(identity)
    });

    let lacks_certificate =
        |response: &PeerReplaceResponse| peers.has_own_tls() && response.chain_der.is_empty();
    request_until_accepted(peers, urls, request, |response| match response {
        ResponseBody::Replace(response) if lacks_certificate(&response) => {
            Err(ResponseError::NoCertificate)
        }
        ResponseBody::Replace(response) if response.member.is_some() => Ok(response),
        _ => Err(ResponseError::Unexpected),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    fn temp_dir(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("kvorum-heal-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a directory");
        path
    }

    #[test]
    fn marker_round_trips_and_is_not_overwritten() {
        let dir = temp_dir("marker");
        assert_eq!(ReplacementMarker::load(&dir).expect("reads"), None);
        write_marker(&dir, "state.redb:\nthe checksum is wrong").expect("writes");
        let first = ReplacementMarker::load(&dir)
            .expect("reads")
            .expect("is there");
        assert_eq!(first.reason, "state.redb: the checksum is wrong");
        assert!(first.attempt > 0 && first.old.is_none());

        write_marker(&dir, "something else").expect("writes");
        assert_eq!(
            ReplacementMarker::load(&dir).expect("reads"),
            Some(first.clone())
        );

        let stored = ReplacementMarker {
            old: Some((ClusterId(7), MemberId(u64::MAX))),
            ..first
        };
        stored.save(&dir).expect("writes");
        assert_eq!(
            ReplacementMarker::load(&dir).expect("reads"),
            Some(stored.clone())
        );

        let numbers = format!("{:x} 7 {:x} 0", stored.attempt, u64::MAX);
        let flipped = format!("{numbers}\n{}\nreason", numbers.replace(" 7 ", " 5 "));
        for corrupt in [flipped.as_bytes(), &[0xff, 0, 7]] {
            fs::write(dir.join(Marker::Replacement.name()), corrupt).expect("writes");
            let corrupt = ReplacementMarker::load(&dir)
                .expect("reads")
                .expect("still a marker");
            assert_eq!((corrupt.attempt, corrupt.old), (0, None));
        }

        fs::remove_dir_all(&dir).expect("removes");
    }
}
