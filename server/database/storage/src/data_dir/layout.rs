//! Names of the entries in a data directory.

use super::marker::Marker;
pub use crate::file_names::STATE;

/// PID of the process that holds the file lock. The kernel releases the lock when the process exits.
pub const LOCK: &str = "lock";
/// Identity of the member, and format version of the directory.
pub const IDENTITY: &str = "member.json";
/// Directory of the Raft log.
pub const LOG: &str = "log";
/// Directory with the keys and certificates, if the cluster has its own CA.
pub const PKI: &str = "pki";
/// Directory with the files of this host's earlier members.
pub const REPLACED: &str = "replaced";
/// Directory in which the releases before 0.4.0 kept corrupt files. Opening the data directory moves it into [`REPLACED`].
pub(super) const CORRUPT: &str = "corrupt";
/// The console's charts, leader changes and outages. The second name is used while the first has an unknown format.
pub const METRICS_HISTORY: [&str; 2] = ["metrics-history", "metrics-history-2"];
/// Start of the names of the files with the charts of other members. A number follows.
pub const PEER_HISTORY: &str = "peer-history-";
/// End of the name that a file of an unknown format gets, if its own name is needed. It belongs to the host.
pub const KEPT_SUFFIX: &str = ".kept";
/// Directory with the account and the certificate from an ACME CA.
pub const ACME: &str = "acme";
/// Directory with the changes that wait for the backup target.
pub const BACKUP_SPOOL: &str = "backup";
/// Settled cluster time, and its temporary file.
pub const CLOCK: [&str; 2] = ["clock", "clock.new"];
/// The sections of the configuration file as the member has last reported them.
pub const SECTIONS: &str = "sections";
/// Last address of each peer that has a host name, and its temporary file.
pub const PEER_ADDRESSES: [&str; 2] = ["peer-addresses", "peer-addresses.new"];

/// Entries that belong to the host rather than to its member, and so stay when the member is set aside.
const HOST_ENTRIES: [&str; 6] = [ACME, "admin.sock", "client.sock", CORRUPT, LOCK, REPLACED];
/// Other entries that may exist before the identity does: files left by a crash, and the keys of a member that has not
/// started yet.
const EARLY_ENTRIES: [&str; 10] = [
    Marker::Arbiter.name(),
    Marker::Replacement.name(),
    Marker::Restoring.name(),
    CLOCK[0],
    CLOCK[1],
    PKI,
    SECTIONS,
    "member.json.new",
    "notifications.json",
    "state.redb.new",
];
/// Entries that file systems create at the root of a volume.
pub const FILE_SYSTEM_ENTRIES: [&str; 2] = ["lost+found", ".snapshot"];

/// Returns `true` if kvorum creates an entry with this name in a data directory. Others may belong to an installer.
#[must_use]
pub fn is_own_entry(name: &str) -> bool {
    [BACKUP_SPOOL, IDENTITY, LOG, STATE].contains(&name)
        || Marker::ALL.iter().any(|marker| marker.name() == name)
        || is_early_entry(name)
}

/// Returns `true` for an entry that says nothing about a member, so that a directory with only such entries is empty.
#[must_use]
pub fn is_host_entry(name: &str) -> bool {
    is_own_host_entry(name) || FILE_SYSTEM_ENTRIES.contains(&name)
}

/// Returns `true` if an entry may exist in a directory without an identity.
pub(super) fn may_precede_identity(name: &str) -> bool {
    is_early_entry(name) || FILE_SYSTEM_ENTRIES.contains(&name)
}

fn is_own_host_entry(name: &str) -> bool {
    HOST_ENTRIES.contains(&name) || name.ends_with(KEPT_SUFFIX)
}

fn is_early_entry(name: &str) -> bool {
    is_own_host_entry(name)
        || EARLY_ENTRIES.contains(&name)
        || PEER_ADDRESSES.contains(&name)
        || METRICS_HISTORY.contains(&name.strip_suffix(".new").unwrap_or(name))
        || name.starts_with(PEER_HISTORY)
        || Marker::ALL
            .iter()
            .any(|marker| marker.temporary_name() == name)
        || crate::temp_file::is_temp_file(name)
        || crate::file_names::is_incoming(name)
}
