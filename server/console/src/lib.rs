//! Server side of the console: admin JSON API, live event stream, and the embedded single-page app.
//!
//! # Access
//! With [`Login::Required`], every route except the login routes requires a session, which is opened with a password, a
//! one-time link or an administrator's client certificate. `web::routes` holds the access rule of every route; unlisted
//! paths are rejected. `web::request_guard` accepts changes only from the console's own origin, and only for the
//! console's host names, which protects against DNS rebinding.
//!
//! With [`Login::Off`], any client that can connect can read every key, so the binary binds such a console to loopback.
//!
//! # Layout
//! Start reading at `web::routes`. Each console page has a folder with its handlers, which call the member through the
//! shared `state`.

pub mod admin_socket;
mod applications;
mod audit_record;
mod backups;
mod ca;
mod error;
mod health;
mod keys;
mod leases;
mod login;
mod maintenance;
mod members;
mod metrics;
mod notifications;
mod recovery;
mod settings;
mod state;
mod store;
mod time;
mod upgrade;
mod users;
mod watches;
mod web;

pub use health::monitor::monitor_health;
pub use health::results::HealthResults;
pub use login::Login;
pub use members::host_info::{ClientTls, HostInfo, Launch, Supervisor};
pub use members::process_info::ProcessInfo;
pub use members::queries::serve_queries;
pub use notifications::shared::Notifications;
pub use upgrade::executable::{BuildInfo, Executable};

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use kvorum_member::MemberHandle;
use kvorum_pki::acme::AcmeStatus;
use tokio::sync::watch;

use state::ConsoleState;

/// Tracing target for log lines that contain a secret. They go to the process log but are not shown in the console.
pub const SECRET_LOG_TARGET: &str = "kvorum_console::secret";

/// Options of the console.
#[derive(Clone, Debug, Default)]
pub struct ConsoleOptions {
    /// Displayed name of the cluster.
    pub cluster_name: String,
    /// Host names accepted in requests besides `localhost` and loopback addresses.
    pub host_names: Vec<String>,
    /// Non-loopback listener addresses accepted as the request host.
    pub listen_addresses: Vec<IpAddr>,
    /// Login requirement for clients.
    pub login: Login,
    /// Browsers reach the console over TLS, directly or through a proxy whose name is in `host_names`.
    pub https: bool,
    /// Status of the certificate of a public CA, if configured. Its names are accepted as host names.
    pub public: Option<watch::Receiver<AcmeStatus>>,
    /// Becomes true at shutdown. Ends the event streams, which would otherwise keep their connections open.
    pub stopping: Option<watch::Receiver<bool>>,
}

/// The console of a running member, with the state that its listener and the admin socket share.
pub struct Console {
    state: Arc<ConsoleState>,
    options: ConsoleOptions,
}

impl Console {
    /// Creates the console.
    ///
    /// Must be called within a tokio runtime: it spawns background tasks, which end when the console and its routers are
    /// dropped or `stopping` becomes true.
    #[must_use]
    pub fn new(member: MemberHandle, process: ProcessInfo, options: ConsoleOptions) -> Self {
        let state = ConsoleState::new(member, process, &options);
        Self { state, options }
    }

    /// Returns the router for browsers. Requests must carry their [`kvorum_member::ConnectionInfo`] as an extension.
    pub fn router(&self) -> Router {
        guarded_router(Arc::clone(&self.state), self.options.clone())
    }

    /// Starts the task that sends notifications. It keeps a file in `data_dir` during an outage. Messages link to
    /// `console_url`.
    pub fn start_notifications(
        &self,
        health: &HealthResults,
        data_dir: std::path::PathBuf,
        console_url: Option<String>,
    ) {
        self.state.notifications.set_console_url(console_url);
        let state = Arc::clone(&self.state);
        tokio::spawn(notifications::service::run(
            state,
            health.subscribe(),
            data_dir,
        ));
    }

    /// Returns the router for the admin socket. It grants every request the rights of root.
    pub fn local_router(&self) -> Router {
        web::request_guard::as_local_root(web::routes::router(Arc::clone(&self.state)))
    }
}

fn guarded_router(console: Arc<ConsoleState>, options: ConsoleOptions) -> Router {
    let gate = Arc::clone(&console.gate);
    web::request_guard::with_guard(web::routes::router(console), gate, options)
}

#[cfg(test)]
mod tests;
