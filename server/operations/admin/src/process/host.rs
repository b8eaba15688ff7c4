//! How a member runs on its host and authenticates clients, for instructions that work as printed.

use serde::{Deserialize, Serialize};

/// Facts about this process that do not change while it runs.
#[derive(Clone, Debug, Default)]
pub struct HostInfo {
    /// TLS settings of the client listener.
    pub client_tls: ClientTls,
    /// True if a client listener takes the name in a certificate of the operator's CA as the user.
    pub has_external_users: bool,
    /// How the process was started.
    pub launch: Launch,
}

/// TLS settings of the client listener. Sent between members as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTls {
    /// The listener uses the cluster CA rather than the operator's certificates.
    pub uses_cluster_ca: bool,
    /// Clients must present a certificate.
    pub requires_certificate: bool,
    /// A client listener also accepts connections without TLS.
    pub allows_plaintext: bool,
}

impl ClientTls {
    /// Returns `true` if every client has a certificate of the cluster CA, so that roles are enforced even while
    /// authentication is disabled.
    #[must_use]
    pub const fn identifies_all_clients(self) -> bool {
        self.uses_cluster_ca && self.requires_certificate && !self.allows_plaintext
    }
}

/// How a member's process was started. Contains no secrets. Sent between members as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// What starts and stops the process.
    pub supervisor: Supervisor,
    /// Name or path of the binary.
    pub program: String,
    /// Name or ID of the user that runs it.
    pub user: String,
    /// Working directory of the process.
    pub working_dir: String,
    /// Absolute path of the data directory.
    pub data_dir: String,
    /// Command that starts the member again, as words.
    pub start_command: Vec<String>,
    /// Flags that give `kvorum restore` and `kvorum join` this member's settings; `None` in etcd mode.
    pub setting_flags: Option<Vec<String>>,
    /// Settings with secret values, which the commands omit.
    pub omitted_settings: Vec<String>,
}

/// What starts and stops a member's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Supervisor {
    /// A systemd service.
    Systemd {
        /// Name of the unit.
        unit: String,
        /// True for a unit of a user's service manager.
        is_user_unit: bool,
    },
    /// A shell, or a supervisor that cannot be detected.
    Shell {
        /// Process ID.
        pid: u32,
        /// File that receives the log.
        log_file: String,
    },
    /// A container runtime.
    #[default]
    Container,
}
