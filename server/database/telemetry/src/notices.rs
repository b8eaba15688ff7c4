//! Conditions that parts of this member detect, for the health checks.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Kind of a notice, most urgent first. There is at most one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoticeKind {
    /// Clients reject the certificate of the client listener.
    ServerCertificate,
    /// The key index has almost reached its share of the memory limit.
    MemoryLimit,
    /// New watchers are rejected for lack of memory.
    TooManyWatchers,
    /// New leases are rejected for lack of memory.
    TooManyLeases,
    /// The member may have lost log entries, and waits for its peers.
    LogDamaged,
    /// The member has lost writes.
    DataLoss,
    /// The member has replaced its corrupt files, and still keeps them.
    Rebuilt,
    /// The host has rejoined, and keeps files that only an administrator may remove.
    KeptFiles,
    /// A clock is wrong. This notice covers all members.
    Clock,
    /// Managed client certificates cannot be renewed.
    ManagedCertificates,
    /// Client certificates in use expire soon.
    ClientCertificates,
    /// An application of the configuration file cannot be set up.
    DeclaredApplications,
}

impl NoticeKind {
    /// Returns the title under which the notice is shown.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::ServerCertificate => "Invalid server certificate",
            Self::MemoryLimit => "Memory limit",
            Self::TooManyWatchers => "Too many watchers",
            Self::TooManyLeases => "Too many leases",
            Self::LogDamaged => "Log damaged",
            Self::DataLoss => "Data loss",
            Self::Rebuilt => "Member rebuilt",
            Self::KeptFiles => "Earlier files kept",
            Self::Clock => "Wrong clock",
            Self::ManagedCertificates => "Renewal failed",
            Self::ClientCertificates => "Certificate expires",
            Self::DeclaredApplications => "Application not set up",
        }
    }
}

/// Current notices.
#[derive(Debug, Default)]
pub struct Notices(Mutex<BTreeMap<NoticeKind, String>>);

impl Notices {
    /// Sets or clears a notice. Logs when the check starts failing and when it recovers.
    pub fn set(&self, kind: NoticeKind, text: Option<String>) {
        let mut notices = self.0.lock();
        let check = kind.title();
        match text {
            Some(reason) => {
                if !notices.contains_key(&kind) {
                    tracing::warn!(check, reason, "health check is failing");
                }
                notices.insert(kind, reason);
            }
            None if notices.remove(&kind).is_some() => {
                tracing::info!(check, "health check has recovered")
            }
            None => {}
        }
    }

    /// Returns the text of a notice.
    #[must_use]
    pub fn get(&self, kind: NoticeKind) -> Option<String> {
        self.0.lock().get(&kind).cloned()
    }
}
