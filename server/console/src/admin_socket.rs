//! Local administration: a Unix socket in the data directory for the status, setup links and relocation.
//!
//! It needs no password or certificate, as a process that can open it can also read and replace all files of the
//! member. Request and response are one line of JSON each.

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_console_api::health::{HealthSummary, assess_backups, assess_disks, assess_health};
use kvorum_console_api::{
    BackupReport, DiskReport, HistoryPoint, MemberReport, Overview, SettingReport,
};
use kvorum_core::auth::ROOT_USER;
use kvorum_member::console_changes::ConsoleRequestError;
use kvorum_member::{MemberHandle, NoticeKind};
use kvorum_pki::local_socket;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::members::program_access::ProcessInfo;
use crate::members::queries::{ClusterQueries, MemberQuery, ask_all};
use crate::metrics::history::latest_figures;
use crate::store::access::StoreAccess as _;
use crate::store::member::MemberStoreAccess;

/// Name of the socket in the data directory.
const SOCKET: &str = "admin.sock";
const LINE_BYTES_MAX: u64 = 4096;
/// Time limit for a request and its response, which requires a log entry.
const PATIENCE: Duration = Duration::from_secs(20);
/// Setting with the place of the backups.
const BACKUP_SETTING: &str = "backup-to";
/// Requester recorded in the audit log.
const BY: &str = "root at the machine";

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
enum SocketRequest {
    LoginLink { user: Option<String> },
    Reset {},
    Status {},
    Figures {},
    Relocate { moves: Vec<(String, String)> },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SocketResponse {
    Link(LoginLink),
    Status(Box<StatusReport>),
    Figures(Vec<MemberReport<HistoryPoint>>),
    Relocated(Vec<(String, Vec<String>)>),
    Refused(String),
}

/// State of the cluster as one member sees it: the first page of the console as data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatusReport {
    /// Summary in one sentence.
    pub health: HealthSummary,
    /// Backups, of the member that saves them; `None` if no answering member does.
    #[serde(default)]
    pub backups: Option<BackupReport>,
    /// Members, Raft status, alarms and statistics.
    #[serde(flatten)]
    pub overview: Overview,
}

/// New setup link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginLink {
    /// URL of the page that sets a password.
    pub url: String,
    /// Expiry, milliseconds since 1970.
    pub expires_unix_ms: i64,
}

impl fmt::Debug for LoginLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginLink").finish_non_exhaustive()
    }
}

/// Reason for which there is no link. The text contains the remedy.
#[derive(Debug, thiserror::Error)]
pub enum AdminSocketError {
    /// No member listens on the socket.
    #[error(
        "no member runs on {}: start it, or name the data directory of the one that runs with --data-dir ({source})",
        data_dir.display()
    )]
    NotRunning {
        /// Searched directory.
        data_dir: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// The files belong to another user.
    #[error("the member on {} belongs to another user: run this as that user or as root", data_dir.display())]
    NotYours {
        /// Searched directory.
        data_dir: PathBuf,
    },
    /// The member did not answer in time.
    #[error("the member does not answer: {0}")]
    NoAnswer(#[from] io::Error),
    /// The member rejected the request.
    #[error("{0}")]
    Refused(String),
}

/// Requests a link that sets the password of a user, or of root, from the member of a data directory.
///
/// # Errors
/// Returns an error if no member runs there, it has no quorum, or the user does not exist.
pub fn login_link(data_dir: &Path, user: Option<&str>) -> Result<LoginLink, AdminSocketError> {
    let user = user.map(str::to_owned);
    ask_for_link(data_dir, &SocketRequest::LoginLink { user })
}

/// Ends all sessions of the console, and returns a link that sets the password of root.
///
/// # Errors
/// Returns the errors of `login_link`.
pub fn reset(data_dir: &Path) -> Result<LoginLink, AdminSocketError> {
    ask_for_link(data_dir, &SocketRequest::Reset {})
}

/// Returns the state of the cluster as the member of a data directory sees it.
///
/// # Errors
/// Returns an error if no member runs there.
pub fn status(data_dir: &Path) -> Result<StatusReport, AdminSocketError> {
    match ask(data_dir, &SocketRequest::Status {})? {
        SocketResponse::Status(report) => Ok(*report),
        _ => Err(unexpected()),
    }
}

/// Returns the figures of all members in the last second, as the member of a data directory gets them.
///
/// # Errors
/// Returns an error if no member runs there.
pub fn figures(data_dir: &Path) -> Result<Vec<MemberReport<HistoryPoint>>, AdminSocketError> {
    match ask(data_dir, &SocketRequest::Figures {})? {
        SocketResponse::Figures(figures) => Ok(figures),
        _ => Err(unexpected()),
    }
}

/// Tells the member of a data directory the new hosts of other members, as in [`MemberHandle::relocate`]. Returns the
/// name and peer URLs of each member.
///
/// # Errors
/// Returns an error if no member runs there, or if the relocation fails.
pub fn relocate(
    data_dir: &Path,
    moves: Vec<(String, String)>,
) -> Result<Vec<(String, Vec<String>)>, AdminSocketError> {
    match ask(data_dir, &SocketRequest::Relocate { moves })? {
        SocketResponse::Relocated(members) => Ok(members),
        _ => Err(unexpected()),
    }
}

fn ask_for_link(data_dir: &Path, request: &SocketRequest) -> Result<LoginLink, AdminSocketError> {
    match ask(data_dir, request)? {
        SocketResponse::Link(link) => Ok(link),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> AdminSocketError {
    AdminSocketError::NoAnswer(io::Error::other(
        "its response is of another kind than the request",
    ))
}

fn ask(data_dir: &Path, request: &SocketRequest) -> Result<SocketResponse, AdminSocketError> {
    let opened = local_socket::connect(data_dir, SOCKET);
    let mut socket = opened.map_err(|source| {
        let data_dir = data_dir.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => AdminSocketError::NotYours { data_dir },
            _ => AdminSocketError::NotRunning { data_dir, source },
        }
    })?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;

    let mut line = serde_json::to_string(request).map_err(io::Error::other)?;
    line.push('\n');
    socket.write_all(line.as_bytes())?;
    let mut answer = String::new();
    BufReader::new(socket).read_line(&mut answer)?;

    match serde_json::from_str(&answer).map_err(io::Error::other)? {
        SocketResponse::Refused(why) => Err(AdminSocketError::Refused(why)),
        response => Ok(response),
    }
}

/// Opens the socket in a data directory. A socket left by a crash is replaced, as the caller has locked the directory.
///
/// # Errors
/// Returns an error if the system cannot open it.
pub fn listen(data_dir: &Path) -> io::Result<UnixListener> {
    UnixListener::from_std(local_socket::listen(data_dir, SOCKET)?)
}

/// Service behind the socket.
pub struct AdminSocket {
    /// Member that answers.
    pub handle: MemberHandle,
    /// Name of the cluster, for its status.
    pub cluster_name: String,
    /// Address of the console that links lead to; `None` without a console or without its login.
    pub console_url: Option<String>,
    /// What members tell each other of their program.
    pub program: ProcessInfo,
}

impl AdminSocket {
    /// Answers requests until `stop` becomes true.
    pub async fn serve(self, listener: UnixListener, mut stop: watch::Receiver<bool>) {
        let reader = MemberStoreAccess::new(self.handle.clone(), self.cluster_name.clone());
        let members = ClusterQueries::new(self.handle.clone(), self.program.clone());
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                // One request at a time, each with a time limit.
                Ok((socket, _)) => {
                    let answered =
                        tokio::time::timeout(PATIENCE, self.answer(socket, &reader, &members));
                    match answered.await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => {
                            tracing::debug!(%error, "a request at the admin socket failed")
                        }
                        Err(_) => tracing::debug!("a request at the admin socket took too long"),
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "the admin socket cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn answer(
        &self,
        socket: UnixStream,
        reader: &MemberStoreAccess,
        members: &ClusterQueries,
    ) -> io::Result<()> {
        let uid = socket.peer_cred()?.uid();
        let (read, mut write) = socket.into_split();
        let response = if local_socket::is_trusted(uid) {
            let mut line = String::new();
            let mut read = tokio::io::BufReader::new(read.take(LINE_BYTES_MAX));
            read.read_line(&mut line).await?;
            match serde_json::from_str(&line) {
                Ok(SocketRequest::Status {}) => {
                    SocketResponse::Status(Box::new(self.report(reader, members).await))
                }
                Ok(SocketRequest::Figures {}) => {
                    SocketResponse::Figures(latest_figures(members).await)
                }
                Ok(SocketRequest::Relocate { moves }) => match self.handle.relocate(&moves).await {
                    Ok(members) => SocketResponse::Relocated(
                        members
                            .into_iter()
                            .map(|member| (member.name, member.peer_ur_ls))
                            .collect(),
                    ),
                    Err(error) => SocketResponse::Refused(error.to_string()),
                },
                Ok(request) => self.link_for(request).await,
                Err(_) => SocketResponse::Refused(
                    "the member does not know this request: is it another version?".into(),
                ),
            }
        } else {
            SocketResponse::Refused("only root and the user of the member may connect".into())
        };

        let mut line = serde_json::to_string(&response).map_err(io::Error::other)?;
        line.push('\n');
        write.write_all(line.as_bytes()).await
    }

    /// Returns the state of the cluster and of its backups.
    async fn report(&self, reader: &MemberStoreAccess, members: &ClusterQueries) -> StatusReport {
        // At once, as a member that is gone costs the time limit.
        let (answers, disks, notices) = tokio::join!(
            ask_all::<Vec<BackupReport>>(members, MemberQuery::Backups),
            ask_all::<DiskReport>(members, MemberQuery::Disk),
            ask_all::<Vec<HealthSummary>>(members, MemberQuery::Notices)
        );
        let reports = answers.iter().filter_map(MemberReport::report).flatten();
        let backups = reports.max_by_key(|report| report.verified_unix_ms).cloned();
        let backups = match backups {
            None => missing_backups(members).await,
            saved => saved,
        };

        let mut overview = reader.overview();
        overview.notices.extend(notices_of_peers(&notices));
        let health = assess_health(&overview, &reader.recent_samples());
        let health = assess_disks(&disks, health);
        StatusReport {
            health: assess_backups(backups.as_ref(), health),
            backups,
            overview,
        }
    }

    async fn link_for(&self, request: SocketRequest) -> SocketResponse {
        let refused = |why: String| SocketResponse::Refused(why);
        let Some(console_url) = self.console_url.as_deref() else {
            return refused("this member has no console with a login: start it with --listen-console-url and --console-login \
                            required".into());
        };

        let user = match request {
            SocketRequest::LoginLink { user } => user,
            _ => match self.handle.end_console_sessions(BY).await {
                Ok(()) => None,
                Err(error) => return refused(format!("the sessions cannot be ended now: {error}")),
            },
        };
        let user = user.as_deref().unwrap_or(ROOT_USER);
        match create_link(&self.handle, console_url, (false, user), BY).await {
            Ok(link) => SocketResponse::Link(link),
            Err(ConsoleRequestError::Refused(error)) => refused(format!("{user:?}: {error}")),
            Err(error) => refused(format!("no link can be created now: {error}")),
        }
    }
}

/// Returns the notices of the other members, each with the member's name. This member's own covers all clocks.
fn notices_of_peers(
    answers: &[MemberReport<Vec<HealthSummary>>],
) -> impl Iterator<Item = HealthSummary> {
    answers
        .iter()
        .filter(|answer| !answer.is_self)
        .flat_map(|answer| {
            let notices = answer.report().into_iter().flatten();
            let notices = notices.filter(|notice| notice.title != NoticeKind::Clock.title());
            notices.map(|notice| HealthSummary {
                reason: format!("On {}: {}", answer.member_name, notice.reason),
                ..notice.clone()
            })
        })
}

/// Returns the state of backups that are configured on any member, and that no answering member saves.
async fn missing_backups(members: &ClusterQueries) -> Option<BackupReport> {
    let answers = ask_all::<Vec<SettingReport>>(members, MemberQuery::Settings).await;
    let mut settings = answers.iter().filter_map(MemberReport::report).flatten();
    let place = settings.find_map(|it| it.value.as_ref().filter(|_| it.name == BACKUP_SETTING))?;
    let problem = "no running member saves them: set backup-to on all members, and check the name in backup-member";

    Some(BackupReport {
        place: place.clone(),
        is_old: true,
        is_paused: true,
        problem: Some(problem.to_owned()),
        ..BackupReport::default()
    })
}

async fn create_link(
    handle: &MemberHandle,
    console_url: &str,
    (first_run, user): (bool, &str),
    by: &str,
) -> Result<LoginLink, ConsoleRequestError> {
    let link = handle.create_setup_link(first_run, user, by).await?;
    Ok(LoginLink {
        url: url_of(console_url, &link.code),
        expires_unix_ms: link.expires_unix_ms,
    })
}

/// Returns the URL of a setup link. The code follows `#`, which browsers do not send to the server.
fn url_of(console_url: &str, code: &str) -> String {
    format!("{}/setup#{code}", console_url.trim_end_matches('/'))
}

/// Returns a link that sets the password of root; `None` if somebody can sign in as an administrator. Call it when the
/// member is ready.
///
/// # Errors
/// Returns an error if there is no quorum, or there is an administrator meanwhile.
pub async fn first_link(
    handle: &MemberHandle,
    console_url: &str,
) -> Result<Option<LoginLink>, ConsoleRequestError> {
    handle.create_session_key().await?;
    if handle.auth().has_administrator() {
        return Ok(None);
    }
    let created = create_link(handle, console_url, (true, ROOT_USER), "the member's start");
    created.await.map(Some)
}

/// Logs the link for the first administrator if there is none. Call it when the member is ready.
pub async fn log_setup_link(handle: &MemberHandle, console_url: &str) {
    match first_link(handle, console_url).await {
        Ok(None) => {}
        Ok(Some(LoginLink { url, .. })) => tracing::info!(
            target: crate::SECRET_LOG_TARGET,
            url,
            "the console has no administrator yet: this link makes the first one; it works once, for 15 minutes \
             (`kvorum admin login-link` prints another)"
        ),
        Err(error) => {
            tracing::info!(%error, "no link for the console's first administrator could be created: run `kvorum admin \
                                    login-link`");
        }
    }
}
