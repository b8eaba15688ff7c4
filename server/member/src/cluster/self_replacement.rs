//! Automatic replacement of a member with damaged files: moves the files away, requests a new member id from a peer
//! and rejoins with it.
//!
//! The member must not return under its old id, as the lost files may contain entries that it acknowledged. A marker
//! file in the data directory records the progress, so that a restart after a crash continues here; it is removed once
//! the new identity is durable. A member without known peers cannot be replaced and refuses to start.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use kvorum_core::membership::peer_urls;
use kvorum_core::{ClusterId, Error, MemberId};
use kvorum_proto::kvorumpb::{
    PeerMembersRequest, PeerMembersResponse, PeerReplaceRequest, PeerReplaceResponse, PeerRequest,
    peer_request::Ask, peer_response::Told,
};
use kvorum_storage::{DataDir, DataDirError, MemberOrigin, StorageError, StoredIdentity};

use crate::ca::{ReplacementCert, is_at};
use crate::cluster::identity::known_member;
use crate::options::MemberOptions;
use crate::peer::{AskError, LocalMember, PeerIdentity, Peers};
use crate::runtime::random::random;
use crate::start_error::StartError;

/// File that marks a data directory as damaged, with the reason.
const MARKER: &str = "rebuild";
const MARKER_NEW: &str = "rebuild.new";
/// Subdirectory for damaged files; those of an earlier replacement are deleted.
const ASIDE: &str = "damaged";
const IDENTITY: &str = "member.json";
/// Files of the log and the state store.
const FILES: [&str; 2] = ["log", "state.redb"];
/// Time limit of one round of requests.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

const MISMATCH: &str = "the response of a peer does not match the request";

/// Contents of the marker file: a line of numbers, the same line again to notice damage, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RebuildMarker {
    /// Number that is equal in all requests, so that they are applied once.
    attempt: u64,
    /// Old identity of this member, if it was readable.
    old: Option<(ClusterId, MemberId)>,
    reason: String,
}

impl RebuildMarker {
    fn parse(text: &str) -> Option<Self> {
        let (numbers, rest) = text.split_once('\n')?;
        let reason = rest.strip_prefix(numbers)?.strip_prefix('\n')?;
        let numbers = numbers.split(' ').map(|n| u64::from_str_radix(n, 16));
        let numbers = numbers.collect::<Result<Vec<_>, _>>().ok()?;
        let [attempt, cluster, member] = numbers[..] else {
            return None;
        };

        let old = (ClusterId(cluster), MemberId(member));
        Some(Self {
            attempt,
            old: (member != 0).then_some(old),
            reason: reason.trim_end().to_owned(),
        })
    }

    /// Loads the marker of a directory. An unreadable marker is still a marker.
    fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        let text = match fs::read(data_dir.join(MARKER)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let marker = Self::parse(&String::from_utf8_lossy(&text));
        Ok(Some(marker.unwrap_or(Self {
            attempt: 0,
            old: None,
            reason: "its marker cannot be read".into(),
        })))
    }

    fn save(&self, data_dir: &Path) -> io::Result<()> {
        let (cluster, member) = self.old.map_or((0, 0), |(c, m)| (c.0, m.0));
        let numbers = format!("{:x} {cluster:x} {member:x}", self.attempt);
        let new = data_dir.join(MARKER_NEW);
        let mut file = File::create(&new)?;
        writeln!(file, "{numbers}\n{numbers}\n{}", self.reason)?;
        file.sync_all()?;
        fs::rename(&new, data_dir.join(MARKER))?;
        sync(data_dir)
    }
}

/// Removes the marker once the member no longer needs it.
fn remove_marker(dir: &Path) -> Result<(), StartError> {
    let removed = fs::remove_file(dir.join(MARKER)).and_then(|()| sync(dir));
    removed.map_err(|e| failed(dir, e))
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn failed(path: &Path, error: io::Error) -> StartError {
    StartError::System {
        what: "the data directory cannot be prepared for a new state",
        source: io::Error::new(error.kind(), format!("{}: {error}", path.display())),
    }
}

/// Returns `true` if a directory is marked: its member is being rebuilt.
#[must_use]
pub fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(MARKER).exists()
}

/// Marks the files in a directory as damaged, so that the next start rebuilds them.
pub fn write_rebuild_marker(data_dir: &Path, reason: &str) -> io::Result<()> {
    if is_marked(data_dir) {
        return Ok(());
    }

    let attempt = random().map_err(|e| io::Error::other(e.to_string()))?;
    let marker = RebuildMarker {
        attempt: attempt.max(1),
        old: None,
        reason: reason.replace('\n', " "),
    };
    marker.save(data_dir)
}

/// Returns `true` if a rebuild from peers would fix this error.
pub(crate) fn is_recoverable(options: &MemberOptions, peers: &Peers, error: &StartError) -> bool {
    error.is_corruption()
        && peers.has_listener
        && !others(options, known(&options.data_dir).as_ref()).is_empty()
}

/// Returns the identity in a data directory, if it is readable. The directory is locked only briefly.
fn known(data_dir: &Path) -> Option<StoredIdentity> {
    DataDir::open(data_dir).ok()?.identity().cloned()
}

/// Returns the peer URLs of all other members in the directory and the settings.
fn others(options: &MemberOptions, known: Option<&StoredIdentity>) -> Vec<String> {
    let own = peer_urls(&options.peer_urls).unwrap_or_default();
    let told = known.iter().flat_map(|identity| {
        let members = identity.members.iter();
        members.filter(|member| member.id != identity.member_id)
    });
    let told = told.flat_map(|member| &member.peer_urls);
    let set = options.initial_cluster.iter().flat_map(|m| &m.peer_urls);
    let others = told.chain(set).filter(|url| !own.contains(url)).cloned();
    others.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Rebuilds this member if its directory is marked: afterwards the directory is empty and belongs to a joining member.
pub(crate) fn resume_rebuild(options: &MemberOptions, peers: &Peers) -> Result<(), StartError> {
    let dir = &options.data_dir;
    let marker = RebuildMarker::load(dir).map_err(|e| failed(dir, e))?;
    let Some(mut marker) = marker.filter(|_| peers.has_listener) else {
        return Ok(());
    };

    let mut data_dir = open_without_files(dir)?;
    let dir = data_dir.path().to_path_buf();
    let known = data_dir.identity().cloned();
    let urls = others(options, known.as_ref());
    if urls.is_empty() {
        // Without peers the files stay, and opening them reports the damage.
        return remove_marker(&dir);
    }

    quarantine_files(&dir, &FILES).map_err(|e| failed(&dir, e))?;
    tracing::warn!(
        reason = marker.reason,
        set_aside = %dir.join(ASIDE).display(),
        "the files of this member are damaged: requesting its replacement from a peer"
    );
    if is_done(&dir, peers, &marker, known.as_ref())? {
        return remove_marker(&dir);
    }

    let signs = peers.has_own_tls();
    if marker.old.is_none() {
        let find = || find_previous_member(options, peers, &urls);
        add_identity(&mut marker, &dir, known, signs, find)?;
    }

    let (cluster_id, old) = marker.old.unwrap_or_default();
    let certificate = signs.then(|| ReplacementCert::of(&dir)).transpose()?;
    let csr_der = certificate.as_ref().map(|new| new.csr_der.clone());
    let request = Ask::Replace(PeerReplaceRequest {
        old_member: old.0,
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        attempt: marker.attempt,
        csr_der: csr_der.unwrap_or_default().into(),
    });
    let told = replaced(peers, &urls, (cluster_id, old), &request)?;
    let member_id = MemberId(told.member.map_or(0, |member| member.id));
    data_dir.replace_identity(StoredIdentity {
        cluster_id,
        member_id,
        name: options.name.clone(),
        origin: MemberOrigin::Joined,
        members: told.members.iter().map(known_member).collect(),
    })?;
    if let Some(certificate) = certificate {
        certificate.take(&told.chain_der)?;
    }

    remove_marker(&dir)?;
    tracing::info!(
        old = format!("{:x}", old.0),
        member_id = format!("{:x}", member_id.0),
        "this member was replaced under a new id, and receives its state from a peer"
    );

    if signs {
        Err(StartError::MemberReplaced)
    } else {
        Ok(())
    }
}

/// Adds the old identity of this member to its marker. `find` asks the cluster for it.
fn add_identity(
    marker: &mut RebuildMarker,
    dir: &Path,
    known: Option<StoredIdentity>,
    signs: bool,
    find: impl FnOnce() -> Result<(ClusterId, MemberId), StartError>,
) -> Result<(), StartError> {
    // The marker was damaged. The member may have been replaced before that without learning its new id, which only the
    // cluster knows. A member with a certificate can only be the one that it names.
    let is_lost = marker.attempt == 0 && !signs;
    let known = known.filter(|_| !is_lost);
    let known = known.map(|identity| (identity.cluster_id, identity.member_id));
    marker.old = Some(known.map_or_else(find, Ok)?);
    if marker.attempt == 0 {
        // This is a new request.
        marker.attempt = random()?.max(1);
    }

    if is_lost {
        // The id may change again before the next start, which then asks for it once more.
        Ok(())
    } else {
        marker.save(dir).map_err(|e| failed(dir, e))
    }
}

/// Returns `true` if an earlier start has done everything except for removing the marker: the member has its new
/// certificate and can no longer authenticate as the old one.
fn is_done(
    dir: &Path,
    peers: &Peers,
    marker: &RebuildMarker,
    known: Option<&StoredIdentity>,
) -> Result<bool, StartError> {
    let (Some(known), Some((_, old))) = (known, marker.old) else {
        return Ok(false);
    };
    Ok(known.member_id != old && peers.has_own_tls() && is_at(dir, known.member_id)?)
}

/// Opens the directory. If its identity file is damaged, it is moved away.
fn open_without_files(path: &Path) -> Result<DataDir, StartError> {
    match DataDir::open(path) {
        Err(DataDirError::Storage(StorageError::Corrupt { .. })) => {
            let all = [FILES[0], FILES[1], IDENTITY];
            quarantine_files(path, &all).map_err(|e| failed(path, e))?;
            Ok(DataDir::open(path)?)
        }
        opened => Ok(opened?),
    }
}

/// Moves files away and deletes those of an earlier replacement. A missing file or an empty directory replaces nothing.
fn quarantine_files(dir: &Path, names: &[&str]) -> io::Result<()> {
    let aside = dir.join(ASIDE);
    fs::create_dir_all(&aside)?;
    for name in names {
        let from = dir.join(name);
        let to = aside.join(name);
        let is_empty = from.is_dir() && fs::read_dir(&from)?.next().is_none();
        if !from.exists() || is_empty {
            continue;
        }

        match fs::symlink_metadata(&to) {
            Err(_) => {}
            Ok(found) if found.is_dir() => fs::remove_dir_all(&to)?,
            Ok(_) => fs::remove_file(&to)?,
        }

        fs::rename(&from, &to)?;
    }

    sync(&aside)?;
    sync(dir)
}

/// Repeats a request until a peer answers it. Each new error is logged once.
fn ask<T>(
    peers: &Peers,
    urls: &[String],
    ask: &Ask,
    mut take: impl FnMut(Told) -> Result<T, String>,
) -> Result<T, StartError> {
    let request = || PeerRequest {
        ask: Some(ask.clone()),
    };
    let removed = Error::MemberNotFound.to_string();
    let mut told = String::new();

    loop {
        let answer = match peers.ask(urls, request(), PATIENCE) {
            Ok(answer) => take(answer),
            // Between members, refusals travel as text only.
            Err(AskError::Refused(reason)) if reason.contains(&removed) => {
                return Err(StartError::Recovery(format!(
                    "the cluster no longer knows this member ({reason}): move the data directory aside, add a new \
                     member, and start it with --initial-cluster-state existing"
                )));
            }
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(answer) => return Ok(answer),
            Err(reason) if reason != told => {
                tracing::warn!(reason, "not replaced yet; trying again");
                told = reason;
            }
            Err(_) => {}
        }

        std::thread::sleep(PAUSE);
    }
}

/// Returns the member that the cluster lists with this member's peer URLs.
fn find_previous_member(
    options: &MemberOptions,
    peers: &Peers,
    urls: &[String],
) -> Result<(ClusterId, MemberId), StartError> {
    let own = peer_urls(&options.peer_urls).unwrap_or_default();
    let question = Ask::Members(PeerMembersRequest::default());
    ask(peers, urls, &question, |told| match told {
        Told::Members(PeerMembersResponse {
            cluster_id,
            members,
            ..
        }) => {
            let mut members = members.iter();
            let known = members.find(|m| peer_urls(&m.peer_ur_ls).as_ref() == Ok(&own));
            let known = known.map(|m| (ClusterId(cluster_id), MemberId(m.id)));
            known.ok_or_else(|| format!("the cluster has no member at {}", own.join(",")))
        }
        _ => Err(MISMATCH.to_owned()),
    })
}

/// Sends the replacement request and returns the response.
fn replaced(
    peers: &Peers,
    urls: &[String],
    (cluster_id, old): (ClusterId, MemberId),
    question: &Ask,
) -> Result<PeerReplaceResponse, StartError> {
    // Only a member may request a replacement. It serves no peers meanwhile.
    let identity = PeerIdentity {
        cluster_id,
        member_id: old,
        boot: random()?,
    };
    peers.begin(LocalMember::asking(identity));

    let lacks = |reply: &PeerReplaceResponse| peers.has_own_tls() && reply.chain_der.is_empty();
    ask(peers, urls, question, |told| match told {
        Told::Replace(reply) if lacks(&reply) => {
            Err("a peer of an older version issued no certificate for the new member id".to_owned())
        }
        Told::Replace(reply) if reply.member.is_some() => Ok(reply),
        _ => Err(MISMATCH.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("kvorum-heal-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a directory");
        path
    }

    #[test]
    fn a_marker_says_what_it_was_told_and_stays_the_first() {
        let dir = scratch("marker");
        assert_eq!(RebuildMarker::load(&dir).expect("reads"), None);
        write_rebuild_marker(&dir, "state.redb:\nthe checksum is wrong").expect("writes");
        let first = RebuildMarker::load(&dir).expect("reads").expect("is there");
        assert_eq!(first.reason, "state.redb: the checksum is wrong");
        assert!(first.attempt > 0 && first.old.is_none());

        write_rebuild_marker(&dir, "something else").expect("writes");
        assert_eq!(
            RebuildMarker::load(&dir).expect("reads"),
            Some(first.clone())
        );

        let known = RebuildMarker {
            old: Some((ClusterId(7), MemberId(u64::MAX))),
            ..first
        };
        known.save(&dir).expect("writes");
        assert_eq!(
            RebuildMarker::load(&dir).expect("reads"),
            Some(known.clone())
        );

        let numbers = format!("{:x} 7 {:x}", known.attempt, u64::MAX);
        let flipped = format!("{numbers}\n{}\nreason", numbers.replace(" 7 ", " 5 "));
        for damaged in [flipped.as_bytes(), &[0xff, 0, 7]] {
            fs::write(dir.join(MARKER), damaged).expect("writes");
            let damaged = RebuildMarker::load(&dir)
                .expect("reads")
                .expect("is a marker all the same");
            assert_eq!((damaged.attempt, damaged.old), (0, None));
        }

        fs::remove_dir_all(&dir).expect("removes");
    }

    #[test]
    fn damaged_files_are_set_aside_and_the_last_ones_kept() {
        let dir = scratch("aside");
        for content in ["first", "second"] {
            fs::create_dir_all(dir.join("log")).expect("makes");
            fs::write(dir.join("log/1.seg"), content).expect("writes");
            fs::write(dir.join("state.redb"), content).expect("writes");
            quarantine_files(&dir, &FILES).expect("moves");
            assert!(!dir.join("log").exists() && !dir.join("state.redb").exists());
            for name in ["log/1.seg", "state.redb"] {
                let kept = fs::read_to_string(dir.join(ASIDE).join(name)).expect("is kept");
                assert_eq!(kept, content);
            }
        }

        // An empty log must not replace the quarantined one.
        fs::create_dir(dir.join("log")).expect("makes");
        quarantine_files(&dir, &FILES).expect("moves");
        assert!(dir.join(ASIDE).join("log/1.seg").exists());
        fs::remove_dir_all(&dir).expect("removes");
    }
}
