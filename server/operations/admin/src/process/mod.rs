//! State of this process that the background tasks publish and other members query.

pub(crate) mod executable;
pub(crate) mod health_results;
pub(crate) mod host;
pub(crate) mod member_health;
pub(crate) mod notifications;

use std::sync::Arc;

use kvorum_admin_api::applications::GrantAccessRequest;
use kvorum_admin_api::{BackupReport, LogPage, LogRequest, SettingReport};
use kvorum_backup::BackupService;
use kvorum_notify::Channels;
use kvorum_proto::kvorumpb::UserSection;
use kvorum_trust::ClientCertAuthenticator;
use tokio::sync::watch;

use crate::process::executable::Executable;
use crate::process::health_results::HealthResults;
use crate::process::host::HostInfo;
use crate::process::notifications::Notifications;

/// Source of a section that is in effect, and that this member's file lacks.
pub const OTHER_FILES: &str = "the configuration file of another host";

/// Application that the configuration file declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredApplication {
    /// Its name and keys.
    pub access: GrantAccessRequest,
    /// Absolute path of the directory in which this member keeps its key and certificate.
    pub certificate_dir: Option<String>,
    /// Group that may read the key.
    pub group: Option<KeyGroup>,
    /// File and line of the declarations.
    pub source: String,
}

/// User that the configuration file declares.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredUser {
    /// Its name, key and rights.
    pub section: UserSection,
    /// File and line of the section.
    pub source: String,
}

/// Notification channels that the configuration file declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredChannels {
    /// The channels with their credentials.
    pub channels: Channels,
    /// Names of the channels whose files with credentials cannot be read.
    pub unreadable: Vec<String>,
}

/// Group of this host whose members may read an application's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyGroup {
    /// Name or number, as in the configuration file.
    pub name: String,
    /// `None` if the host had no such group when the file was read.
    pub id: Option<u32>,
}

/// Settings, log and backup status of this process.
#[derive(Clone, Debug)]
pub struct ProcessInfo {
    /// Effective settings, without secrets.
    pub settings: watch::Receiver<Arc<[SettingReport]>>,
    /// Applications of the configuration file.
    pub applications: watch::Receiver<Vec<DeclaredApplication>>,
    /// Users of the configuration file.
    pub users: watch::Receiver<Vec<DeclaredUser>>,
    /// Notification channels of the configuration file.
    pub channels: watch::Receiver<DeclaredChannels>,
    /// The channels that the hosts' files have put into effect; `None` while this member's own file applies.
    pub site_channels: watch::Sender<Option<Channels>>,
    /// Latest results of the health checks.
    pub health: HealthResults,
    /// URL under which browsers reach this member's console; `None` if it has none.
    pub console_url: Option<String>,
    /// Like `console_url`, but `None` if the console has no login. Notifications and setup links point there.
    pub login_url: Option<String>,
    /// State of the notifications.
    pub notifications: Notifications,
    /// How the process was started, and how it authenticates clients.
    pub host: Arc<HostInfo>,
    /// The binary of this process, for rolling upgrades.
    pub executable: Arc<Executable>,
    /// Returns the latest lines of the log. Must not block.
    pub read_log: fn(&LogRequest) -> LogPage,
    /// Knows which keys have connected to this member; `None` without a cluster CA.
    pub authenticator: Option<ClientCertAuthenticator>,
    /// The backup service.
    pub backup_service: BackupService,
    /// Backup status; `None` while this member is not taking backups.
    pub backups: watch::Receiver<Option<BackupReport>>,
}
