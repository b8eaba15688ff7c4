//! Blocking client of the admin API.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use kvorum_admin_api::{
    Download, Empty, Endpoint as ApiEndpoint, ErrorBody, ErrorCode, Input, Route, STALE_HEADER,
};
use kvorum_ctl::{
    CallError, Client, ConnectError, Credentials, Endpoint, HttpConnection, RpcResult,
};
use kvorum_pki::local_socket::{self, ADMIN_SOCKET};
use kvorum_proto::etcdserverpb::AuthenticateRequest;
use kvorum_storage::data_dir::Marker;
use kvorum_trust::replacement;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::Code;

use super::body::Body;
use super::local_member;
use crate::output::escape::escape_for_terminal;

/// Failed request. The message includes the recommended action.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error(
        "no member is running on {}: start it, pass the data directory of the running member with --data-dir, or \
         specify --endpoints{}",
        data_dir.display(),
        if data_dir.exists() { "" } else { " (no such directory)" }
    )]
    NotRunning {
        data_dir: PathBuf,
        /// `None` if the socket is missing or refuses connections, as that of any stopped member does.
        source: Option<io::Error>,
    },
    #[error(
        "the member on {} belongs to another user: run this as that user or as root, or specify --endpoints",
        data_dir.display()
    )]
    PermissionDenied { data_dir: PathBuf },
    #[error(
        "a process is using {}, but has no admin socket there. If it is a member that has finished starting, the file \
         system may not support sockets: see its log, or specify --endpoints",
        data_dir.display()
    )]
    NoSocket { data_dir: PathBuf },
    #[error("the member on this host has stopped: {0}")]
    Fenced(String),
    #[error(
        "the member on this host has corrupt files, and waits for its replacement: {0}\nThat needs a quorum of the other \
         members. If they have none, run `kvorum recover plan` on one of them"
    )]
    AwaitingReplacement(String),
    #[error(
        "the names in the arguments are too long for one request; exclude whole folders instead of their keys"
    )]
    TooLong,
    /// The request was not sent.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The request may have been executed.
    #[error("no valid response from the member: {0}")]
    NoResponse(String),
    #[error("{message}")]
    Rejected { code: ErrorCode, message: String },
    #[error(
        "the server responded with {0}; check that it is a member of a kvorum cluster, and that this is its client port"
    )]
    NoAdminApi(StatusCode),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Warns if a response shows the last known state of a member without a quorum.
pub(crate) fn warn_if_stale(is_stale: bool) {
    if is_stale {
        eprintln!("warning: the member has no contact with a quorum; this is its last known state");
    }
}

fn no_response(error: impl ToString) -> ClientError {
    ClientError::NoResponse(error.to_string())
}

/// Sends each request to the first reachable member. A request that may have been executed is never repeated.
pub(crate) struct AdminClient {
    /// Data directory of the member whose Unix socket is tried first.
    data_dir: Option<PathBuf>,
    endpoints: Vec<Endpoint>,
    credentials: Option<Credentials>,
    /// Token for `credentials`, kept because checking a password is slow.
    token: Mutex<Option<String>>,
    /// True until a response from a member without a leader has been warned of.
    warns_if_stale: AtomicBool,
}

impl AdminClient {
    pub(crate) fn new(
        data_dir: Option<PathBuf>,
        endpoints: Vec<Endpoint>,
        credentials: Option<Credentials>,
    ) -> Self {
        Self {
            data_dir,
            endpoints,
            credentials,
            token: Mutex::default(),
            warns_if_stale: AtomicBool::new(false),
        }
    }

    /// Makes the client warn once if a member without a leader responds. For commands that print replicated data.
    pub(crate) fn with_stale_warning(self) -> Self {
        self.warns_if_stale.store(true, Ordering::Relaxed);
        self
    }

    /// Returns another client of the same members.
    pub(super) fn duplicate(&self) -> Self {
        Self::new(
            self.data_dir.clone(),
            self.endpoints.clone(),
            self.credentials.clone(),
        )
    }

    /// Creates a client of the member that runs on `data_dir`, and of no other.
    pub(crate) fn local(data_dir: &Path) -> Self {
        Self::new(Some(data_dir.to_owned()), Vec::new(), None)
    }

    /// Returns the address of each endpoint with a client of it alone; none if there are not several.
    pub(crate) fn split(&self) -> Vec<(String, Self)> {
        let client = |endpoint: &Endpoint| {
            let client = Self::new(None, vec![endpoint.clone()], self.credentials.clone());
            (endpoint.address.clone(), client)
        };
        let endpoints = self.endpoints.iter().filter(|_| self.endpoints.len() > 1);
        endpoints.map(client).collect()
    }

    /// Sends a request.
    pub(crate) fn call<E: ApiEndpoint<Response: DeserializeOwned>>(
        &self,
        endpoint: E,
        request: &E::Request,
    ) -> Result<E::Response, ClientError> {
        let body = match E::ROUTE.input {
            Input::Post => serde_json::to_vec(request).map_err(io::Error::from)?,
            Input::Get | Input::Upload => Vec::new(),
        };
        self.upload(endpoint, request, &body.into())
    }

    /// Sends a query whose response has no content, without blocking.
    pub(crate) async fn notify<E: ApiEndpoint<Response = Empty>>(
        &self,
        endpoint: E,
        query: &E::Request,
    ) -> Result<(), ClientError> {
        let path = endpoint.url(query);
        self.request(&E::ROUTE, &path, &Body::default(), &mut io::sink())
            .await
    }

    /// Sends a request that has no parameters.
    pub(crate) fn get<E: ApiEndpoint<Request = Empty, Response: DeserializeOwned>>(
        &self,
        endpoint: E,
    ) -> Result<E::Response, ClientError> {
        self.call(endpoint, &Empty {})
    }

    /// Sends a request with the contents of a file.
    pub(crate) fn upload<E: ApiEndpoint<Response: DeserializeOwned>>(
        &self,
        endpoint: E,
        query: &E::Request,
        file: &Body,
    ) -> Result<E::Response, ClientError> {
        let mut response = Vec::new();
        self.exchange(&E::ROUTE, &endpoint.url(query), file, &mut response)?;
        serde_json::from_slice(&response).map_err(no_response)
    }

    /// Sends a request, and streams the response to `output`.
    pub(crate) fn download<E: ApiEndpoint<Response = Download>>(
        &self,
        endpoint: E,
        query: &E::Request,
        output: &mut (dyn Write + Send),
    ) -> Result<(), ClientError> {
        self.exchange(&E::ROUTE, &endpoint.url(query), &Body::default(), output)
    }

    /// Calls an RPC of etcd's API on `endpoint`, as the user that the command has specified.
    pub(crate) fn rpc<T: Send, F>(
        &self,
        endpoint: &Endpoint,
        rpc: impl FnOnce(Client) -> F + Send,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = RpcResult<T>> + Send,
    {
        block_on(async {
            let credentials = self.credentials.clone();
            let endpoints = std::slice::from_ref(endpoint);
            let call = kvorum_ctl::call(endpoints, async |client: Client| {
                let client = client.log_in(credentials).await;
                rpc(client.map_err(|failure| tonic::Status::unauthenticated(failure.text))?).await
            });
            Ok(call.await?)
        })
    }

    fn exchange(
        &self,
        route: &Route,
        path: &str,
        body: &Body,
        output: &mut (dyn Write + Send),
    ) -> Result<(), ClientError> {
        block_on(self.request(route, path, body, output))
    }

    async fn request(
        &self,
        route: &Route,
        path: &str,
        body: &Body,
        output: &mut (dyn Write + Send),
    ) -> Result<(), ClientError> {
        let kept = self
            .token
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if kept.is_some() {
            match self.send(route, path, body, kept, output).await {
                // The token has expired, so the request was not executed.
                Err(ClientError::Rejected {
                    code: ErrorCode::InvalidCredentials,
                    ..
                }) => {}
                result => return result,
            }
        }

        let token = self.log_in().await?;
        self.token
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(&token);
        self.send(route, path, body, token, output).await
    }

    /// Returns a token; `None` without credentials, or while authentication is disabled.
    async fn log_in(&self) -> Result<Option<String>, ClientError> {
        let Some((name, password)) = self.credentials.clone() else {
            return Ok(None);
        };

        let request = AuthenticateRequest { name, password };
        let call = kvorum_ctl::call(&self.endpoints, async |client: Client| {
            client.auth().authenticate(request).await
        });
        match call.await {
            Ok(response) => Ok(Some(response.token)),
            Err(CallError::Rejected {
                code: Code::FailedPrecondition,
                ..
            }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn send(
        &self,
        route: &Route,
        path: &str,
        body: &Body,
        token: Option<String>,
        output: &mut (dyn Write + Send),
    ) -> Result<(), ClientError> {
        let method = match route.input {
            Input::Get => Method::GET,
            Input::Post | Input::Upload => Method::POST,
        };
        let uri = Uri::try_from(path).map_err(|_| ClientError::TooLong)?;
        let mut request = Request::builder()
            .method(method)
            .uri(uri)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if body.size() > 0 {
            request = request.header(header::CONTENT_LENGTH, body.size());
        }
        let request = request.body(body.to_http()).map_err(io::Error::other)?;

        let limit = Duration::from_secs(route.timeout_s);
        let timed_out = |_| no_response(format_args!("timed out after {} s", limit.as_secs()));
        let response = timeout(limit, self.connect().await?.send(request))
            .await
            .map_err(timed_out)?
            .map_err(no_response)?;

        let status = response.status();
        let is_stale = status.is_success() && response.headers().contains_key(STALE_HEADER);
        warn_if_stale(is_stale && self.warns_if_stale.swap(false, Ordering::Relaxed));

        let mut body = response.into_body();
        let mut rejection = Vec::new();
        while let Some(frame) = timeout(limit, body.frame()).await.map_err(timed_out)? {
            let data = frame.map_err(no_response)?.into_data().unwrap_or_default();
            if status.is_success() {
                output.write_all(&data)?;
            } else {
                rejection.extend(data);
            }
        }

        match serde_json::from_slice(&rejection) {
            _ if status.is_success() => Ok(()),
            Ok(ErrorBody { code, message, .. }) => {
                let lines: Vec<_> = message.lines().map(escape_for_terminal).collect();
                let prefix = if code == ErrorCode::Forbidden {
                    "permission denied: "
                } else {
                    ""
                };
                let message = lines.join("\n");
                let message = format!("{prefix}{}", message.trim_start_matches(prefix));
                Err(ClientError::Rejected { code, message })
            }
            Err(_) => Err(ClientError::NoAdminApi(status)),
        }
    }

    async fn connect(&self) -> Result<HttpConnection, ClientError> {
        let mut local_error = None;
        if let Some(data_dir) = self.data_dir.clone() {
            match local_socket::connect(&data_dir, ADMIN_SOCKET) {
                Ok(socket) => {
                    socket.set_nonblocking(true)?;
                    return HttpConnection::local(UnixStream::from_std(socket)?)
                        .await
                        .map_err(no_response);
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(ClientError::PermissionDenied { data_dir });
                }
                Err(source) => {
                    let corruption = replacement::reason(&data_dir);
                    local_error = Some(match (Marker::Fenced.describe(&data_dir), corruption) {
                        (Some(reason), _) => ClientError::Fenced(reason),
                        (_, Some(reason)) => ClientError::AwaitingReplacement(reason),
                        _ if source.kind() == io::ErrorKind::NotFound
                            && local_member::is_running(&data_dir) =>
                        {
                            match local_member::connect_with_tls(&data_dir).await {
                                Some(connection) => return Ok(connection),
                                None => ClientError::NoSocket { data_dir },
                            }
                        }
                        _ => {
                            let is_stopped = matches!(
                                source.kind(),
                                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                            );
                            let source = (!is_stopped).then_some(source);
                            ClientError::NotRunning { data_dir, source }
                        }
                    });
                }
            }
        }

        let mut errors: Vec<ConnectError> = Vec::new();
        for endpoint in &self.endpoints {
            match HttpConnection::connect(endpoint).await {
                Ok(connection) => return Ok(connection),
                Err(error) => errors.push(error),
            }
        }

        // If the other members are only a fallback, the local one is what the user needs to fix.
        Err(local_error.unwrap_or_else(|| CallError::Unreachable(errors).into()))
    }
}

/// Runs a request on a thread of its own, so that the caller may be inside another runtime.
fn block_on<T: Send>(
    request: impl Future<Output = Result<T, ClientError>> + Send,
) -> Result<T, ClientError> {
    std::thread::scope(|scope| {
        let running = std::thread::Builder::new().spawn_scoped(scope, || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(request)
        });
        running?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
