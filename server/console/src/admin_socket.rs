//! Local administration over a Unix socket in the data directory: status, metrics, setup links and relocation.
//!
//! No password or certificate is required, because a process that can open the socket can also read and replace all of
//! the member's files. A connection carries either one line of JSON in each direction, or HTTP requests
//! to the admin API ([`get`], [`post`]).

mod api;

pub use api::{get, get_file, post};

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::Router;
use kvorum_admin::Admin;
use kvorum_admin::queries::{ClusterQueries, MemberQuery};
use kvorum_admin_api::health::{HealthSummary, summarize};
use kvorum_admin_api::{BackupReport, HistoryPoint, MemberReport, Overview, SettingReport};
use kvorum_core::auth::ROOT_USER;
use kvorum_member::MemberHandle;
use kvorum_member::console_changes::ConsoleRequestError;
use kvorum_pki::local_socket;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::login::LOCAL_USER;
use crate::metrics::history::latest_metrics;

/// Name of the socket in the data directory.
const SOCKET: &str = "admin.sock";
const LINE_BYTES_MAX: u64 = 4096;
/// Timeout for a request, which may have to commit a Raft entry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Name of the setting that holds the backup target.
const BACKUP_SETTING: &str = "backup-target";

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
enum SocketRequest {
    LoginLink {
        user: Option<String>,
    },
    Reset {},
    Status {},
    #[serde(rename = "figures")]
    Metrics {},
    Relocate {
        moves: Vec<(String, String)>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SocketResponse {
    Link(LoginLink),
    Status(Box<StatusReport>),
    #[serde(rename = "figures")]
    Metrics(Vec<MemberReport<HistoryPoint>>),
    Relocated(Vec<(String, Vec<String>)>),
    #[serde(rename = "refused")]
    Rejected(String),
}

/// Cluster status as seen by one member; the data of the console's Overview page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatusReport {
    /// One-sentence health summary.
    pub health: HealthSummary,
    /// Backup status from the member that takes backups; `None` if no reachable member does.
    #[serde(default)]
    pub backups: Option<BackupReport>,
    /// Members, Raft status, health checks and statistics.
    #[serde(flatten)]
    pub overview: Overview,
}

/// New setup link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginLink {
    /// URL of the page that sets a password.
    pub url: String,
    /// Expiry, in Unix milliseconds.
    pub expires_unix_ms: i64,
}

impl fmt::Debug for LoginLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginLink").finish_non_exhaustive()
    }
}

/// Error of an admin socket request. The message includes the recommended action.
#[derive(Debug, thiserror::Error)]
pub enum AdminSocketError {
    /// No member listens on the socket.
    #[error(
        "no member is running on {}: start it, or pass the data directory of the running member with --data-dir \
         ({source})",
        data_dir.display()
    )]
    NotRunning {
        /// Data directory of the request.
        data_dir: PathBuf,
        /// Error from connecting to the socket.
        source: io::Error,
    },
    /// The files belong to another user.
    #[error("the member on {} belongs to another user: run this as that user or as root", data_dir.display())]
    PermissionDenied {
        /// Data directory of the request.
        data_dir: PathBuf,
    },
    /// The member did not send a valid response in time.
    #[error("the member is not responding: {0}")]
    NoResponse(#[from] io::Error),
    /// The member rejected the request.
    #[error("{0}")]
    Rejected(String),
}

/// Asks the member running on `data_dir` for a link that sets the password of `user` (root by default).
///
/// # Errors
/// Returns an error if no member runs there, it has no quorum, or the user does not exist.
pub fn login_link(data_dir: &Path, user: Option<&str>) -> Result<LoginLink, AdminSocketError> {
    let user = user.map(str::to_owned);
    request_link(data_dir, &SocketRequest::LoginLink { user })
}

/// Invalidates all console sessions and returns a link that sets the root password.
pub fn reset(data_dir: &Path) -> Result<LoginLink, AdminSocketError> {
    request_link(data_dir, &SocketRequest::Reset {})
}

/// Returns the cluster status as seen by the member running on `data_dir`.
pub fn status(data_dir: &Path) -> Result<StatusReport, AdminSocketError> {
    match send(data_dir, &SocketRequest::Status {})? {
        SocketResponse::Status(report) => Ok(*report),
        _ => Err(unexpected_response()),
    }
}

/// Returns the latest one-second metrics of all members, collected by the member running on `data_dir`.
pub fn metrics(data_dir: &Path) -> Result<Vec<MemberReport<HistoryPoint>>, AdminSocketError> {
    match send(data_dir, &SocketRequest::Metrics {})? {
        SocketResponse::Metrics(metrics) => Ok(metrics),
        _ => Err(unexpected_response()),
    }
}

/// Passes the new hosts of other members to the member running on `data_dir`; see
/// [`kvorum_member::ClusterHandle::relocate`]. Returns the name and peer URLs of each member.
pub fn relocate(
    data_dir: &Path,
    moves: Vec<(String, String)>,
) -> Result<Vec<(String, Vec<String>)>, AdminSocketError> {
    match send(data_dir, &SocketRequest::Relocate { moves })? {
        SocketResponse::Relocated(members) => Ok(members),
        _ => Err(unexpected_response()),
    }
}

fn request_link(data_dir: &Path, request: &SocketRequest) -> Result<LoginLink, AdminSocketError> {
    match send(data_dir, request)? {
        SocketResponse::Link(link) => Ok(link),
        _ => Err(unexpected_response()),
    }
}

fn unexpected_response() -> AdminSocketError {
    AdminSocketError::NoResponse(io::Error::other("unexpected response type"))
}

fn connect(data_dir: &Path) -> Result<std::os::unix::net::UnixStream, AdminSocketError> {
    let opened = local_socket::connect(data_dir, SOCKET);
    let socket = opened.map_err(|source| {
        let data_dir = data_dir.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => AdminSocketError::PermissionDenied { data_dir },
            _ => AdminSocketError::NotRunning { data_dir, source },
        }
    })?;
    socket.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    socket.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(socket)
}

fn send(data_dir: &Path, request: &SocketRequest) -> Result<SocketResponse, AdminSocketError> {
    let mut socket = connect(data_dir)?;
    let mut line = serde_json::to_string(request).map_err(io::Error::other)?;
    line.push('\n');
    socket.write_all(line.as_bytes())?;
    let mut response = String::new();
    BufReader::new(socket).read_line(&mut response)?;

    match serde_json::from_str(&response).map_err(io::Error::other)? {
        SocketResponse::Rejected(message) => Err(AdminSocketError::Rejected(message)),
        response => Ok(response),
    }
}

/// Binds the socket in `data_dir`. A stale socket left by a crash is replaced, which is safe because the caller has
/// locked the directory.
pub fn listen(data_dir: &Path) -> io::Result<UnixListener> {
    UnixListener::from_std(local_socket::listen(data_dir, SOCKET)?)
}

/// Server for the admin socket.
pub struct AdminSocket {
    /// The control plane.
    pub admin: Admin,
    /// The admin API, from [`Console::local_router`](crate::Console::local_router).
    pub api: Router,
}

impl AdminSocket {
    /// Serves requests until `stop` becomes true.
    pub async fn serve(self, listener: UnixListener, mut stop: watch::Receiver<bool>) {
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                // Requests are served one at a time; the timeout keeps a stalled client from blocking others.
                Ok((socket, _)) => {
                    let result = tokio::time::timeout(
                        REQUEST_TIMEOUT,
                        self.serve_connection(socket, &self.admin.queries),
                    );
                    match result.await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => {
                            tracing::debug!(%error, "admin socket request failed")
                        }
                        Err(_) => tracing::debug!("admin socket request timed out"),
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept admin socket connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn serve_connection(
        &self,
        socket: UnixStream,
        members: &ClusterQueries,
    ) -> io::Result<()> {
        let uid = socket.peer_cred()?.uid();
        let mut socket = tokio::io::BufReader::new(socket);
        let response = if local_socket::is_trusted(uid) {
            // HTTP starts with a method name.
            let start = socket.fill_buf().await?;
            if start.starts_with(b"GET ") || start.starts_with(b"POST ") {
                tokio::spawn(api::serve(socket, self.api.clone()));
                return Ok(());
            }

            let mut line = String::new();
            let mut limited = (&mut socket).take(LINE_BYTES_MAX);
            limited.read_line(&mut line).await?;
            match serde_json::from_str(&line) {
                Ok(SocketRequest::Status {}) => {
                    SocketResponse::Status(Box::new(self.report(members).await))
                }
                Ok(SocketRequest::Metrics {}) => {
                    SocketResponse::Metrics(latest_metrics(members).await)
                }
                Ok(SocketRequest::Relocate { moves }) => {
                    match self.admin.member.cluster().relocate(&moves).await {
                        Ok(members) => SocketResponse::Relocated(
                            members
                                .into_iter()
                                .map(|member| (member.name, member.peer_ur_ls))
                                .collect(),
                        ),
                        Err(error) => SocketResponse::Rejected(error.to_string()),
                    }
                }
                Ok(request) => self.handle_link_request(request).await,
                Err(_) => SocketResponse::Rejected(
                    "unknown request; the member may be running a different version".into(),
                ),
            }
        } else {
            SocketResponse::Rejected(
                "only root and the user that runs the member may connect".into(),
            )
        };

        let mut line = serde_json::to_string(&response).map_err(io::Error::other)?;
        line.push('\n');
        socket.write_all(line.as_bytes()).await
    }

    /// Returns the status of the cluster and its backups.
    async fn report(&self, members: &ClusterQueries) -> StatusReport {
        // Query concurrently, because each query to an unresponsive member takes the full timeout.
        let (responses, ()) = tokio::join!(
            members.query_all::<Vec<BackupReport>>(MemberQuery::Backups),
            self.admin.process.health.refresh()
        );
        let reports = responses.iter().filter_map(MemberReport::report).flatten();
        let backups = reports
            .max_by_key(|report| report.verified_unix_ms)
            .cloned();
        let backups = match backups {
            None => missing_backups(members).await,
            saved => saved,
        };

        let overview = self.admin.overview();
        StatusReport {
            health: summarize(&overview),
            backups,
            overview,
        }
    }

    async fn handle_link_request(&self, request: SocketRequest) -> SocketResponse {
        let Some(console_url) = self.admin.process.login_url.as_deref() else {
            let message = "console login is not enabled on this member: start it with --listen-console-url and \
                --console-login required";
            return SocketResponse::Rejected(message.into());
        };

        let user = match request {
            SocketRequest::LoginLink { user } => user,
            _ => match self
                .admin
                .member
                .inspector()
                .end_console_sessions(LOCAL_USER)
                .await
            {
                Ok(()) => None,
                Err(error) => {
                    return SocketResponse::Rejected(format!(
                        "failed to invalidate sessions: {error}"
                    ));
                }
            },
        };
        let user = user.as_deref().unwrap_or(ROOT_USER);

        match create_link(&self.admin.member, console_url, false, user, LOCAL_USER).await {
            Ok(link) => SocketResponse::Link(link),
            Err(ConsoleRequestError::Rejected(error)) => {
                SocketResponse::Rejected(format!("{user:?}: {error}"))
            }
            Err(error) => SocketResponse::Rejected(format!("failed to create setup link: {error}")),
        }
    }
}

/// Returns a report for backups that are configured but that no reachable member is taking.
async fn missing_backups(members: &ClusterQueries) -> Option<BackupReport> {
    let responses = members
        .query_all::<Vec<SettingReport>>(MemberQuery::Settings)
        .await;
    let mut settings = responses.iter().filter_map(MemberReport::report).flatten();
    let target = settings.find_map(|setting| {
        setting
            .value
            .as_ref()
            .filter(|_| setting.name == BACKUP_SETTING)
    })?;
    let problem = "no running member is taking backups: set backup-target on all members, and check the name in \
        backup-member";

    Some(BackupReport {
        target: target.clone(),
        is_stale: true,
        is_paused: true,
        last_error: Some(problem.to_owned()),
        ..BackupReport::default()
    })
}

async fn create_link(
    handle: &MemberHandle,
    console_url: &str,
    first_run: bool,
    user: &str,
    by: &str,
) -> Result<LoginLink, ConsoleRequestError> {
    let link = handle
        .inspector()
        .create_setup_link(first_run, user, by)
        .await?;
    Ok(LoginLink {
        url: setup_url(console_url, &link.code),
        expires_unix_ms: link.expires_unix_ms,
    })
}

/// Returns the URL of a setup link. The code follows `#`, which browsers do not send to the server.
fn setup_url(console_url: &str, code: &str) -> String {
    format!("{}/setup#{code}", console_url.trim_end_matches('/'))
}

/// Returns a link that sets the root password, or `None` if an administrator already exists. Call this once the member
/// is ready.
///
/// # Errors
/// Returns an error if there is no quorum, or if an administrator was created concurrently.
pub async fn first_link(
    handle: &MemberHandle,
    console_url: &str,
) -> Result<Option<LoginLink>, ConsoleRequestError> {
    handle.create_session_key().await?;
    if handle.auth().store().has_administrator() {
        return Ok(None);
    }
    let created = create_link(handle, console_url, true, ROOT_USER, "member startup");
    created.await.map(Some)
}

/// Logs the setup link for the first administrator, unless one exists. Call this once the member is ready.
pub async fn log_setup_link(handle: &MemberHandle, console_url: &str) {
    match first_link(handle, console_url).await {
        Ok(None) => {}
        Ok(Some(LoginLink { url, .. })) => tracing::info!(
            target: crate::SECRET_LOG_TARGET,
            url,
            "the console has no administrator yet; create one with this single-use link, valid for 15 minutes \
             (`kvorum admin login-link` prints a new one)"
        ),
        Err(error) => {
            tracing::info!(%error, "failed to create console setup link; run `kvorum admin login-link`");
        }
    }
}
