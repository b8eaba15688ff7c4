//! Server side of the console: admin JSON API, live event stream, and the embedded single-page app.
//!
//! # Access
//! With [`Login::Required`], every route except the login routes requires a session, which is opened with a password, a
//! one-time link or an administrator's client certificate. `routes::table` holds the access rule of every route; unlisted
//! paths are rejected. `routes::browser_guard` accepts changes only from the console's own origin, and only for the
//! console's host names, which protects against DNS rebinding.
//!
//! With [`Login::Off`], any client that can connect can read every key, so the binary binds such a console to loopback.
//!
//! # Layout
//! Start reading at `routes::table`. Each console page has a folder with its handlers, which call the member through the
//! shared `state`.

pub mod admin_socket;
mod applications;
mod audit_log;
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
mod options;
mod process_reports;
mod routes;
mod sessions;
mod settings;
mod state;
mod store;
mod users;
mod watches;
mod web;

pub use login::Login;
pub use options::ConsoleOptions;

use std::sync::Arc;

use axum::Router;
use kvorum_admin::Admin;

use state::ConsoleState;

/// Tracing target for log lines that contain a secret. They go to the process log but are not shown in the console.
pub const SECRET_LOG_TARGET: &str = "kvorum_console::secret";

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
    pub fn new(admin: Admin, options: ConsoleOptions) -> Self {
        let state = ConsoleState::new(admin, &options);
        Self { state, options }
    }

    /// Returns the router for browsers. Requests must carry their [`kvorum_member::ConnectionInfo`] as an extension.
    pub fn router(&self) -> Router {
        guarded_router(Arc::clone(&self.state), self.options.clone())
    }

    /// Returns the router for the admin socket. It grants every request the rights of root.
    pub fn local_router(&self) -> Router {
        routes::browser_guard::as_local_root(routes::table::router(Arc::clone(&self.state)))
    }
}

fn guarded_router(console: Arc<ConsoleState>, options: ConsoleOptions) -> Router {
    let gate = Arc::clone(&console.gate);
    routes::browser_guard::with_guard(routes::table::router(console), gate, options)
}

#[cfg(test)]
mod tests;
