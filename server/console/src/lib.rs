//! Server side of the console: admin JSON API, live event stream, and the embedded single-page app.
//!
//! # Access
//! With [`Login::Required`] every route except for those of the login requires a session, which is opened by password,
//! one-time link or an administrator's client certificate. `route_access` lists the access rule of every route, and
//! others are rejected. Changes must come from the console's own page (`request_guard`), and requests must name a host
//! of this console, which protects against DNS rebinding.
//!
//! With [`Login::Off`] every client that can connect can read every key, so the binary binds such a console to
//! loopback.

pub mod admin_socket;
mod audit_record;
mod ca;
mod error;
mod keys;
mod leases;
mod login;
mod maintenance;
mod members;
mod metrics;
mod state;
mod store;
mod users;
mod watches;
mod web;

pub use login::Login;
pub use members::program_access::ProcessInfo;
pub use members::queries::serve_queries;

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use kvorum_console_api::PublicCertificateStatus;
use kvorum_member::MemberHandle;
use tokio::sync::watch;

use ca::CaService;
use login::Gate;
use members::queries::MemberQueries;
use metrics::overview_stream::OverviewStream;
use store::access::StoreAccess;
use users::store::UserStore;

/// Target of log lines that contain a secret. They are for those who can read the log of the process, and not shown in
/// the console.
pub const SECRET_LOG_TARGET: &str = "kvorum_console::secret";

/// Options of the console.
#[derive(Clone, Debug, Default)]
pub struct AdminOptions {
    /// Displayed name of the cluster.
    pub cluster_name: String,
    /// Host names accepted in requests besides `localhost` and loopback addresses.
    pub host_names: Vec<String>,
    /// Addresses of the listener besides loopback, accepted in requests.
    pub listen_addresses: Vec<IpAddr>,
    /// Login requirement for clients.
    pub login: Login,
    /// Browsers reach the console over TLS, directly or through a proxy whose name is in `host_names`.
    pub https: bool,
    /// Status of the certificate of a public CA, if configured. Its names are accepted as host names.
    pub public: Option<watch::Receiver<PublicCertificateStatus>>,
    /// Becomes true when the process stops, to end event streams, which would otherwise keep their connections open.
    pub stopping: Option<watch::Receiver<bool>>,
}

/// Returns the console of a running member. Requests have their [`kvorum_member::ConnectionInfo`] as an extension. Must
/// be called in a tokio runtime: it starts a sampling task, which ends when the router is dropped or `stopping` becomes
/// true.
pub fn router(handle: MemberHandle, program: ProcessInfo, options: AdminOptions) -> Router {
    let users = Arc::new(handle.clone());
    let authority = Arc::new(handle.clone());
    let members = Arc::new(members::queries::ClusterQueries::new(
        handle.clone(),
        program,
    ));
    let source = store::member::MemberStoreAccess::new(handle, options.cluster_name.clone());
    router_over(Arc::new(source), users, authority, members, options)
}

/// Returns the console over any implementation of store, users and CA.
fn router_over(
    source: Arc<dyn StoreAccess>,
    users: Arc<dyn UserStore>,
    authority: Arc<dyn CaService>,
    members: Arc<dyn MemberQueries>,
    options: AdminOptions,
) -> Router {
    let feed = OverviewStream::start(Arc::clone(&source), options.stopping.clone());
    let gate = Arc::new(Gate::new(options.login, options.https, users));
    let console = Arc::new(state::ConsoleState {
        source,
        feed,
        gate: Arc::clone(&gate),
        authority,
        members,
        tails: watches::tail_limit::TailLimit::default(),
        bulk: keys::bulk_state::BulkChanges::default(),
        public: options.public.clone(),
    });
    web::request_guard::with_guard(web::routes::router(console), gate, options)
}

#[cfg(test)]
mod tests;
