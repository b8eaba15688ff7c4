//! HTTP front end of the control plane: the admin API (`/admin/v1`), and the console's sessions and static files.
//!
//! # Access
//! `routes::table` holds the access rule of every route; unlisted paths are rejected.
//!
//! - [`Console::browser_router`] serves the console's port. With [`Login::Required`], every route except the login
//!   routes requires a session, which is opened with a password, a one-time link or an administrator's client
//!   certificate. Changes are accepted only from the console's own origin, and only for its host names, which protects
//!   against DNS rebinding. With [`Login::Off`], any client that can connect can read every key, so the binary binds
//!   such a console to loopback.
//! - [`Console::administrator_router`] serves the admin socket and the client port, which verify the caller themselves.
//!
//! # Layout
//! Start reading at `routes::table`, which connects the endpoints of `kvorum_admin_api` with their handlers.
//! Each feature has a module with its handlers, which call `kvorum_admin` or the
//! member through the shared `state`.

mod audit_log;
mod backups;
mod ca;
mod call;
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
pub mod socket;
mod state;
mod users;
mod watches;
mod web;

pub use login::Login;
pub use options::ConsoleOptions;
pub use routes::rule::ExtraAccess;
pub use routes::table::paths_open_to;

use std::sync::Arc;

use axum::Router;
use kvorum_admin::Admin;

use state::ConsoleState;

/// The console of a running member, with the state that all listeners share.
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
    pub fn browser_router(&self) -> Router {
        routes::browser_guard::router(Arc::clone(&self.state), self.options.clone())
    }

    /// Returns the router for administrators. Requests must also carry a [`kvorum_member::Administrator`].
    pub fn administrator_router(&self) -> Router {
        routes::administrator_guard::router(Arc::clone(&self.state))
    }
}

#[cfg(test)]
mod tests;
