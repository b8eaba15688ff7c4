//! Context of a command: its options and its connections to the members.

mod link;

use std::sync::OnceLock;
use std::time::Duration;

use http::HeaderValue;
use kvorum_proto::etcdserverpb::AuthenticateRequest;
use prost::Message;
use tonic::{Code, Response, Status, Streaming};

use crate::client::connection::{Connection, Transport, first_responding};
use crate::client::endpoint::Endpoint;
use crate::client::error::ConnectError;
use crate::failure::{BAD_ARGS, BAD_CONNECTION, Failure, describe_status, is_transient};
use crate::flags::{EndpointOptions, GlobalFlags};
use crate::generated::etcdserverpb::auth_client::AuthClient;
use crate::generated::etcdserverpb::cluster_client::ClusterClient;
use crate::generated::etcdserverpb::kv_client::KvClient;
use crate::generated::etcdserverpb::lease_client::LeaseClient;
use crate::generated::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::generated::etcdserverpb::watch_client::WatchClient;
use crate::generated::v3electionpb::election_client::ElectionClient;
use crate::generated::v3lockpb::lock_client::LockClient;
use crate::output::printer::Printer;

pub(crate) use link::Link;

/// Default request size limit, as in etcd's client.
const MAX_REQUEST_BYTES: usize = 2 << 20;
/// Default request timeout, as in etcdctl.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves the endpoints, taking defaults from the files of the member on this host.
pub type FindEndpoints = fn(&EndpointOptions) -> Result<Vec<Endpoint>, Box<dyn std::error::Error>>;

/// What etcdctl's commands learn from the host that they run on.
#[derive(Clone, Copy, Debug)]
pub struct Resolver {
    pub find_endpoints: FindEndpoints,
    /// Returns the user and the password that belong to the selected cluster, for a command that has no user.
    pub find_credentials: fn(&EndpointOptions) -> Result<Option<Credentials>, String>,
    /// Returns what the member on this host says about the cluster's health, if the options select that member and
    /// something is wrong. etcd's errors, such as "context deadline exceeded", name no cause.
    pub explain_failure: fn(&EndpointOptions) -> Option<String>,
    /// Adds the connection flags and the user's name to the commands that an error message names.
    pub complete_advice: fn(&EndpointOptions, Option<&str>, &str) -> String,
}

/// The cluster that the `ETCDCTL_*` variables select.
#[derive(Debug)]
pub struct EtcdctlTarget {
    /// The variable that names the cluster, as `NAME=VALUE` without a password.
    pub variable: String,
    /// Empty if the files of a member cannot be read.
    pub endpoints: Vec<Endpoint>,
    pub credentials: Option<Credentials>,
}

impl EtcdctlTarget {
    /// Returns `None` if no variable names a cluster. It never prompts for a password.
    #[must_use]
    pub fn read(find: FindEndpoints) -> Option<Self> {
        let flags = GlobalFlags::from_variables()?;
        let url = |address: &String| {
            let endpoint = Endpoint {
                address: address.clone(),
                trusted_ca: flags.cacert.clone(),
                ..Endpoint::default()
            };
            endpoint.url()
        };
        let urls = Vec::from_iter(flags.endpoints.iter().map(url));
        let variable = if urls.is_empty() {
            format!("ETCDCTL_DATA_DIR={}", flags.data_dir.as_ref()?.display())
        } else {
            format!("ETCDCTL_ENDPOINTS={}", urls.join(","))
        };

        let login = flags.user.as_deref();
        let credentials = login.and_then(|user| split_login(user, flags.password.as_deref()));
        let endpoints = Session::new(flags, find).and_then(|session| session.endpoints());
        Some(Self {
            variable,
            endpoints: endpoints.unwrap_or_default(),
            credentials,
        })
    }
}

/// User name and password.
pub type Credentials = (String, String);

/// Context of a command.
pub(crate) struct Session {
    pub(crate) flags: GlobalFlags,
    pub(crate) printer: Printer,
    find: FindEndpoints,
    /// Cached so that the password prompt appears at most once.
    user: OnceLock<Option<Credentials>>,
}

impl Session {
    pub(crate) fn new(flags: GlobalFlags, find: FindEndpoints) -> Result<Self, Failure> {
        let printer = Printer::new(&flags.write_out, flags.hex)?;
        Ok(Self {
            flags,
            printer,
            find,
            user: OnceLock::new(),
        })
    }

    /// Resolves the endpoints. The result is never empty.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        let resolved = (self.find)(&self.flags.endpoint_options()).map_err(Failure::bad_args)?;
        if resolved.is_empty() {
            return Err(Failure::bad_args(
                "--endpoints: specify the URL of a running member",
            ));
        }

        Ok(resolved
            .into_iter()
            .map(|resolved| self.with_options(resolved))
            .collect())
    }

    /// Applies the connection options to an endpoint.
    fn with_options(&self, endpoint: Endpoint) -> Endpoint {
        let flags = &self.flags;
        let address = if flags.insecure_transport || endpoint.address.contains("://") {
            endpoint.address
        } else {
            format!("https://{}", endpoint.address)
        };
        Endpoint {
            address,
            skip_verification: flags.insecure_skip_tls_verify,
            dial_timeout: flags.dial_timeout,
            keep_alive: Some((flags.keepalive_time, flags.keepalive_timeout)),
            ..endpoint
        }
    }

    /// Connects to the first member that responds, and authenticates.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        Ok(self.link().await?.client)
    }

    /// Like [`Self::connect`], for a command that continues on another member after a failure.
    pub(crate) async fn link(&self) -> Result<Link<'_>, Failure> {
        Link::open(self, self.endpoints()?, self.user()?).await
    }

    /// Sends a request that is harmless to repeat, and repeats it after a transient failure until the command's timeout.
    pub(crate) async fn repeatable<T>(
        &self,
        request: impl AsyncFn(&Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.link().await?.retry_briefly(request).await
    }

    /// Connects to a specific member and authenticates.
    pub(crate) async fn connect_to(&self, endpoint: &Endpoint) -> Result<Client, Failure> {
        let client = self.first_reachable(std::slice::from_ref(endpoint)).await?;
        client.log_in(self.user()?).await
    }

    /// Returns the credentials, prompting once for a missing password.
    fn user(&self) -> Result<Option<Credentials>, Failure> {
        if let Some(user) = self.user.get() {
            return Ok(user.clone());
        }
        let user = self.flags.user.as_deref();
        let password = self.flags.password.as_deref();
        let user = credentials(user, password, "Password: ")?;
        Ok(self.user.get_or_init(|| user).clone())
    }

    /// Connects to the first reachable of these endpoints, without authenticating.
    pub(crate) async fn first_reachable(&self, endpoints: &[Endpoint]) -> Result<Client, Failure> {
        let (_, client) = self
            .dial(endpoints)
            .await
            .map_err(|errors| unreachable(&errors))?;
        Ok(client)
    }

    /// Returns the position of the first endpoint that responds, and an unauthenticated client of it.
    async fn dial(&self, endpoints: &[Endpoint]) -> Result<(usize, Client), Vec<ConnectError>> {
        let flags = &self.flags;
        let timeout = flags.dial_timeout.max(flags.command_timeout);
        let (position, connection) = first_responding(endpoints, timeout).await?;

        let limit = |bytes: usize, default| if bytes == 0 { default } else { bytes };
        let client = Client {
            timeout: flags.command_timeout,
            max_request_bytes: limit(flags.max_request_bytes, MAX_REQUEST_BYTES),
            max_response_bytes: limit(flags.max_recv_bytes, usize::MAX),
            ..Client::new(connection)
        };
        Ok((position, client))
    }
}

fn unreachable(errors: &[ConnectError]) -> Failure {
    let reasons: Vec<String> = errors.iter().map(ToString::to_string).collect();
    Failure::transient(reasons.join("; "))
}

/// Parses `NAME` or `NAME:PASSWORD`, prompting for a missing password.
pub fn credentials(
    user: Option<&str>,
    password: Option<&str>,
    prompt: &str,
) -> Result<Option<Credentials>, Failure> {
    let Some(user) = user.filter(|user| !user.is_empty()) else {
        return Ok(None);
    };
    Ok(Some(match split_login(user, password) {
        Some(credentials) => credentials,
        None => (user.to_owned(), prompt_password(prompt)?),
    }))
}

/// Like [`credentials`], but returns `None` instead of prompting.
#[must_use]
pub fn split_login(user: &str, password: Option<&str>) -> Option<Credentials> {
    let given = password.map(|password| (user, password));
    let (name, password) = given.or_else(|| user.split_once(':'))?;
    Some((name.to_owned(), password.to_owned()))
}

/// Prompts for a password on the terminal.
pub(crate) fn prompt_password(prompt: &str) -> Result<String, Failure> {
    rpassword::prompt_password(prompt)
        .map_err(|e| Failure::new(BAD_ARGS, format!("failed to ask password: {e}")))
}

macro_rules! services {
    ($($name:ident $client:ident)*) => {
        /// Accessors for the generated service clients.
        impl Client {
            $(pub fn $name(&self) -> $client<Transport> {
                $client::new(self.connection.service())
                    .max_encoding_message_size(self.max_request_bytes)
                    .max_decoding_message_size(self.max_response_bytes)
            })*
        }
    };
}

services! {
    kv KvClient
    watch WatchClient
    lease LeaseClient
    cluster ClusterClient
    maintenance MaintenanceClient
    auth AuthClient
    lock LockClient
    election ElectionClient
}

/// Authenticated connection to a member.
#[derive(Clone)]
pub struct Client {
    connection: Connection,
    timeout: Duration,
    max_request_bytes: usize,
    max_response_bytes: usize,
}

impl Client {
    /// Creates an unauthenticated client with the default limits.
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            timeout: REQUEST_TIMEOUT,
            max_request_bytes: MAX_REQUEST_BYTES,
            max_response_bytes: usize::MAX,
        }
    }

    /// Removes the client-side request size limit.
    pub(crate) fn without_request_limit(self) -> Self {
        Self {
            max_request_bytes: usize::MAX,
            ..self
        }
    }

    /// Authenticates. No token is needed without credentials, or while authentication is disabled.
    pub async fn log_in(mut self, user: Option<Credentials>) -> Result<Self, Failure> {
        let Some((name, password)) = user.filter(|(_, password)| !password.is_empty()) else {
            return Ok(self);
        };

        let request = AuthenticateRequest { name, password };
        let response = self.with_timeout(self.auth().authenticate(request)).await;
        match response.map_err(|failure| failure.with_code(BAD_CONNECTION))? {
            Ok(response) => {
                let token = HeaderValue::try_from(response.into_inner().token)
                    .map_err(|e| Failure::new(BAD_CONNECTION, e))?;
                self.connection.token = Some(token);
                Ok(self)
            }
            Err(status) if status.code() == Code::FailedPrecondition => Ok(self),
            Err(status) => Err(self.failure(&status).await.with_code(BAD_CONNECTION)),
        }
    }

    /// Checks the request size in advance, as tonic resets the stream for an oversized request without saying why.
    pub(crate) fn check_size(&self, request: &impl Message) -> Result<(), Failure> {
        let bytes = request.encoded_len();
        let max = self.max_request_bytes;
        if bytes <= max {
            Ok(())
        } else {
            Err(Failure::error(describe_status(
                &Status::resource_exhausted(format!(
                    "trying to send message larger than max ({bytes} vs. {max})"
                )),
            )))
        }
    }

    /// Awaits a call, subject to the request timeout.
    pub(crate) async fn call<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        match self.with_timeout(call).await? {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    /// Awaits a call without a timeout.
    pub(crate) async fn wait<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        match call.await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    async fn with_timeout<T>(&self, call: impl Future<Output = T>) -> Result<T, Failure> {
        let response = tokio::time::timeout(self.timeout, call).await;
        response.map_err(|_| Failure::timeout())
    }

    /// Returns the next message of a stream, or `None` at its end.
    pub(crate) async fn next<T>(&self, stream: &mut Streaming<T>) -> Result<Option<T>, Failure> {
        match stream.message().await {
            Ok(message) => Ok(message),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    /// Converts a status to a failure, preferring the connection's close reason.
    pub(crate) async fn failure(&self, status: &Status) -> Failure {
        match self.connection.transport_error(status).await {
            Some(reason) => Failure::transient(reason),
            None if is_transient(status) => Failure::transient(describe_status(status)),
            None => Failure::error(describe_status(status)),
        }
    }
}
