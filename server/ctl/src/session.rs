//! Context of a command: its options, and connections to the members.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use http::HeaderValue;
use kvorum_proto::etcdserverpb::AuthenticateRequest;
use prost::Message;
use tonic::{Code, Response, Status, Streaming};

use crate::client::connection::{Connection, Sender};
use crate::client::endpoint::Endpoint;
use crate::failure::{BAD_ARGS, BAD_CONNECTION, Failure, describe_status};
use crate::flags::GlobalFlags;
use crate::generated::etcdserverpb::auth_client::AuthClient;
use crate::generated::etcdserverpb::cluster_client::ClusterClient;
use crate::generated::etcdserverpb::kv_client::KvClient;
use crate::generated::etcdserverpb::lease_client::LeaseClient;
use crate::generated::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::generated::etcdserverpb::watch_client::WatchClient;
use crate::generated::v3electionpb::election_client::ElectionClient;
use crate::generated::v3lockpb::lock_client::LockClient;
use crate::output::printer::Printer;

/// Size of the largest request, as in etcd's client.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Time limit of a request, as in etcdctl.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// Advice for a command that was given no endpoints and found no member.
const NOBODY_HERE: &str =
    "; is a member running here? Start it, or give the URL of a running one with --endpoints";

/// Where to find the members, as given by the user.
#[derive(Clone, Debug, Default)]
pub struct GivenAccess {
    /// Addresses or URLs.
    pub endpoints: Vec<String>,
    /// Data directory of a member on this machine.
    pub data_dir: Option<PathBuf>,
    /// Roots that the members' certificates are verified with.
    pub trusted_ca: Option<PathBuf>,
    /// Client certificate chain.
    pub cert: Option<PathBuf>,
    /// Private key of the client.
    pub key: Option<PathBuf>,
}

/// Completes what the user has given, from the files of the member on this machine.
pub type FindEndpoints = fn(&GivenAccess) -> Result<Vec<Endpoint>, String>;

/// Name and password of a user.
pub(crate) type Credentials = (String, String);

/// Context of a command.
pub(crate) struct Session {
    pub(crate) flags: GlobalFlags,
    pub(crate) printer: Printer,
    find: FindEndpoints,
    /// Name and password, once a command has needed them.
    user: OnceLock<Option<Credentials>>,
}

impl Session {
    /// Creates the context.
    ///
    /// # Errors
    /// Returns an error if the output format does not exist.
    pub(crate) fn new(flags: GlobalFlags, find: FindEndpoints) -> Result<Self, Failure> {
        let printer = Printer::new(&flags.write_out, flags.hex)?;
        Ok(Self {
            flags,
            printer,
            find,
            user: OnceLock::new(),
        })
    }

    /// Returns all endpoints with their certificates.
    ///
    /// # Errors
    /// Returns an error if the files of the member on this machine are unreadable, or there is no endpoint.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        let flags = &self.flags;
        let given = GivenAccess {
            endpoints: flags
                .endpoints
                .iter()
                .map(|url| url.trim().to_owned())
                .collect(),
            data_dir: flags.data_dir.clone(),
            trusted_ca: flags.cacert.clone(),
            cert: flags.cert.clone(),
            key: flags.key.clone(),
        };
        let found = (self.find)(&given).map_err(Failure::bad_args)?;
        if found.is_empty() {
            return Err(Failure::bad_args(
                "--endpoints: give the URL of a running member",
            ));
        }

        Ok(found
            .into_iter()
            .map(|found| self.with_options(found))
            .collect())
    }

    /// Returns the endpoint with the options for connections.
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

    /// Connects to the first reachable member, and logs the user in.
    ///
    /// # Errors
    /// Returns an error if no member is reachable, or the password is wrong.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        let client = self.first_reachable(&self.endpoints()?).await;
        let client = client.map_err(|failure| match self.flags.endpoints.as_slice() {
            [] => Failure::error(failure.text + NOBODY_HERE),
            _ => failure,
        })?;
        client.log_in(self.user()?).await
    }

    /// Connects to this member, and logs the user in.
    ///
    /// # Errors
    /// Returns an error if it is not reachable, or the password is wrong.
    pub(crate) async fn connect_to(&self, endpoint: &Endpoint) -> Result<Client, Failure> {
        let client = self.first_reachable(std::slice::from_ref(endpoint)).await?;
        client.log_in(self.user()?).await
    }

    /// Returns the user of all connections, who is asked for a missing password once.
    fn user(&self) -> Result<Option<Credentials>, Failure> {
        if let Some(user) = self.user.get() {
            return Ok(user.clone());
        }
        let user = self.flags.user.as_deref();
        let password = self.flags.password.as_deref();
        let user = credentials(user, password, "Password: ")?;
        Ok(self.user.get_or_init(|| user).clone())
    }

    /// Connects to the first reachable of these endpoints.
    ///
    /// # Errors
    /// Returns an error if none is reachable.
    pub(crate) async fn first_reachable(&self, endpoints: &[Endpoint]) -> Result<Client, Failure> {
        let limit = |bytes: usize, default| if bytes == 0 { default } else { bytes };
        let mut unreachable = Vec::new();
        for endpoint in endpoints {
            match endpoint.connect().await {
                Ok(connection) => {
                    let flags = &self.flags;
                    return Ok(Client {
                        timeout: flags.command_timeout,
                        request_bytes_max: limit(flags.max_request_bytes, REQUEST_BYTES_MAX),
                        response_bytes_max: limit(flags.max_recv_bytes, usize::MAX),
                        ..Client::new(connection)
                    });
                }
                Err(error) => unreachable.push(error),
            }
        }

        Err(Failure::error(unreachable.join("; ")))
    }
}

/// Returns name and password of a user, who is asked for a missing password.
///
/// # Errors
/// Returns an error if nobody can be asked.
pub(crate) fn credentials(
    user: Option<&str>,
    password: Option<&str>,
    prompt: &str,
) -> Result<Option<Credentials>, Failure> {
    let Some(user) = user.filter(|user| !user.is_empty()) else {
        return Ok(None);
    };
    let (name, password) = match (password, user.split_once(':')) {
        (Some(password), _) => (user, password.to_owned()),
        (None, Some((name, password))) => (name, password.to_owned()),
        (None, None) => (user, ask_password(prompt)?),
    };
    Ok(Some((name.to_owned(), password)))
}

/// Asks for a password on the terminal.
///
/// # Errors
/// Returns an error if there is no terminal.
pub(crate) fn ask_password(prompt: &str) -> Result<String, Failure> {
    rpassword::prompt_password(prompt)
        .map_err(|e| Failure::new(BAD_ARGS, format!("failed to ask password: {e}")))
}

macro_rules! services {
    ($($name:ident $client:ident)*) => {
        /// Clients of the services.
        impl Client {
            $(pub(crate) fn $name(&self) -> $client<Sender> {
                $client::new(self.connection.service())
                    .max_encoding_message_size(self.request_bytes_max)
                    .max_decoding_message_size(self.response_bytes_max)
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

/// Connection to a member, with the token of the user.
#[derive(Clone)]
pub(crate) struct Client {
    connection: Connection,
    timeout: Duration,
    request_bytes_max: usize,
    response_bytes_max: usize,
}

impl Client {
    /// Creates a client without a user, with the default limits.
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            timeout: REQUEST_TIME,
            request_bytes_max: REQUEST_BYTES_MAX,
            response_bytes_max: usize::MAX,
        }
    }

    /// Leaves it to the server to refuse large requests.
    pub(crate) fn with_requests_of_any_size(self) -> Self {
        Self {
            request_bytes_max: usize::MAX,
            ..self
        }
    }

    /// Logs a user in. Without one, or while authentication is disabled, nobody needs a token.
    ///
    /// # Errors
    /// Returns an error if the password is wrong.
    pub(crate) async fn log_in(mut self, user: Option<Credentials>) -> Result<Self, Failure> {
        let Some((name, password)) = user.filter(|(_, password)| !password.is_empty()) else {
            return Ok(self);
        };

        let request = AuthenticateRequest { name, password };
        let answer = self.limited(self.auth().authenticate(request)).await;
        match answer.map_err(|failure| failure.with_code(BAD_CONNECTION))? {
            Ok(answer) => {
                let token = HeaderValue::try_from(answer.into_inner().token);
                let token = token.map_err(|e| Failure::new(BAD_CONNECTION, e))?;
                self.connection.token = Some(token);
                Ok(self)
            }
            Err(status) if status.code() == Code::FailedPrecondition => Ok(self),
            Err(status) => Err(self.failure(&status).await.with_code(BAD_CONNECTION)),
        }
    }

    /// Checks the size of a request. tonic ends the stream if it is too large, and the error does not say why.
    ///
    /// # Errors
    /// Returns an error if the request exceeds the limit.
    pub(crate) fn check_size(&self, request: &impl Message) -> Result<(), Failure> {
        let bytes = request.encoded_len();
        let max = self.request_bytes_max;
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

    /// Returns the response of a call within the time limit for requests.
    ///
    /// # Errors
    /// Returns an error if the call fails or takes longer.
    pub(crate) async fn call<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        match self.limited(call).await? {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    /// Returns the response of a call, however long it takes.
    ///
    /// # Errors
    /// Returns an error if the call fails.
    pub(crate) async fn wait<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        match call.await {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    async fn limited<T>(&self, call: impl Future<Output = T>) -> Result<T, Failure> {
        let answer = tokio::time::timeout(self.timeout, call).await;
        answer.map_err(|_| Failure::error("context deadline exceeded"))
    }

    /// Returns the next message of a stream; `None` at its end.
    ///
    /// # Errors
    /// Returns an error if the stream breaks off.
    pub(crate) async fn next<T>(&self, stream: &mut Streaming<T>) -> Result<Option<T>, Failure> {
        match stream.message().await {
            Ok(message) => Ok(message),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    /// Describes the failure of a call.
    pub(crate) async fn failure(&self, status: &Status) -> Failure {
        Failure::error(match self.connection.broken(status).await {
            Some(reason) => reason,
            None => describe_status(status),
        })
    }
}
