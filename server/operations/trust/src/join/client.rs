//! Client side of joining. The joining host has a join token and trusts only the root that the token pins. The result
//! is either a data directory for a new member or a client certificate.

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::{ClusterId, MemberId};
use kvorum_member::internals::known_member;
use kvorum_peer::send_join_request;
use kvorum_pki::secret_files::{self as on_disk, JOINING_KEY};
use kvorum_pki::tls::{describe_io_error, renewal_client_config};
use kvorum_pki::{JoinToken, KeyPair, KeyPairChain, PkiError, TrustDomain, csr};
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{
    JoinAccepted, JoinErrorCode, JoinFailure, JoinRequest, Renewal, TokenRole,
};
use kvorum_storage::data_dir::PKI;
use kvorum_storage::{DataDir, DataDirError, MemberOrigin, StoredIdentity};
use rustls::ClientConfig;
use rustls::Error::InvalidCertificate;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::certificates::pki_dir::PkiDir;
use crate::key_store::{CertificateLifetimes, MemberCertError, der, received};

/// Timeout for connecting and completing the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Options for joining a cluster.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// Data directory; empty, or left by an earlier attempt.
    pub data_dir: PathBuf,
    /// Name of the member, unless the token has one.
    pub name: String,
    /// Peer URLs of the new member.
    pub peer_urls: Vec<String>,
    /// How long to retry while no member responds or the cluster is busy.
    pub retry_timeout: Duration,
    /// Called once, with the first error, if the request is going to be retried.
    pub on_retry: fn(&JoinError),
}

/// Member that has joined and not started yet.
#[derive(Debug)]
pub struct JoinedMember {
    /// Identity stored in the data directory.
    pub identity: StoredIdentity,
    /// Whether the member is a learner that is never promoted automatically.
    pub stays_learner: bool,
    /// Whether the member is an arbiter.
    pub is_arbiter: bool,
}

/// Error from joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No member responds at the token's addresses.
    #[error(
        "failed to reach a member at the token's addresses ({0}): check that a member is running there and that the \
         port is reachable from this host. If that member is in several networks, it may advertise the wrong address: set \
         `advertise` in its configuration to one that this host reaches, restart it, and create a new token"
    )]
    Unreachable(String),
    /// The responding server does not belong to the cluster that created the token.
    #[error(
        "{address} is not a member of the cluster that created this token ({reason}): the connection is being \
         intercepted, the address now belongs to another cluster, or the root certificate was replaced since; create \
         a new token on the right cluster: `kvorum token create`"
    )]
    OtherCluster {
        /// Address of the server.
        address: String,
        /// Verification error.
        reason: String,
    },
    /// Rejected by the cluster, with its message.
    #[error("{1}")]
    Rejected(JoinErrorCode, String),
    /// The cluster cannot accept the member now.
    #[error("the cluster cannot accept this host yet ({0}); the token stays valid")]
    RetryLater(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The key or certificate files are invalid or cannot be written.
    #[error(transparent)]
    Files(#[from] MemberCertError),
    /// The response does not match the request.
    #[error("invalid response from the cluster: {0}")]
    InvalidResponse(String),
    /// A renewal failed at every address, for these reasons.
    #[error("{}", .0.join("; "))]
    RenewalFailed(Vec<String>),
}

impl From<JoinFailure> for JoinError {
    fn from(failure: JoinFailure) -> Self {
        match failure.reason() {
            JoinErrorCode::Unavailable => Self::RetryLater(failure.text),
            reason => Self::Rejected(reason, failure.text),
        }
    }
}

fn local_error(reason: String) -> JoinError {
    JoinError::Files(MemberCertError(reason))
}

fn invalid_response(error: PkiError) -> JoinError {
    JoinError::InvalidResponse(error.to_string())
}

/// Joins a cluster and writes the data directory of a member that has not started yet. With the same token and
/// directory, a retry continues an interrupted attempt. Blocks.
pub fn join(token: &JoinToken, options: &JoinOptions) -> Result<JoinedMember, JoinError> {
    let data_dir = open_empty(&options.data_dir)?;
    let (files, accepted) = get_certificate(token, options, None)?;
    write_identity(data_dir, &files, accepted)
}

/// Like [`join`], for a host whose `key` the cluster has already accepted.
pub(crate) fn install(
    data_dir: &Path,
    key: KeyPair,
    accepted: JoinAccepted,
) -> Result<JoinedMember, JoinError> {
    let domain = accepted.domain[..]
        .try_into()
        .map(TrustDomain)
        .map_err(|_| JoinError::InvalidResponse("invalid trust domain".into()))?;
    let locked = open_empty(data_dir)?;
    let files = PkiDir::create(&data_dir.join(PKI))?;

    // Marks the other files as incomplete.
    files.write(JOINING_KEY, key.to_pem().as_bytes())?;
    files.create_member_key()?;
    write_certificates(&files, &domain, key, &accepted)?;
    write_identity(locked, &files, accepted)
}

fn open_empty(path: &Path) -> Result<DataDir, JoinError> {
    let data_dir = DataDir::open(path)?;
    match data_dir.identity() {
        Some(known) => Err(local_error(format!(
            "{} already contains member {:x}: joining requires an empty data directory",
            path.display(),
            known.member_id.0
        ))),
        None => Ok(data_dir),
    }
}

fn write_identity(
    mut data_dir: DataDir,
    files: &PkiDir,
    accepted: JoinAccepted,
) -> Result<JoinedMember, JoinError> {
    let identity = StoredIdentity {
        cluster_id: ClusterId(accepted.cluster_id),
        member_id: MemberId(accepted.member_id),
        name: accepted.name,
        origin: MemberOrigin::Joined,
        members: accepted.members.iter().map(known_member).collect(),
    };

    kvorum_member::arbiter::set_marked(data_dir.path(), accepted.is_arbiter)
        .map_err(|error| local_error(format!("failed to save the member's role: {error}")))?;

    // Written last, because the identity file marks the data directory as initialized.
    data_dir.set_identity(identity.clone())?;
    files.remove(JOINING_KEY)?;
    Ok(JoinedMember {
        identity,
        stays_learner: accepted.stays_learner,
        is_arbiter: accepted.is_arbiter,
    })
}

/// Obtains a new certificate for a member whose certificate has expired or that ran without one. Returns the member ID.
/// Blocks.
pub fn rejoin(token: &JoinToken, options: &JoinOptions) -> Result<MemberId, JoinError> {
    let data_dir = DataDir::open(&options.data_dir)?;
    let Some(own) = data_dir.identity() else {
        return Err(local_error(format!(
            "there is no member in {}: use `kvorum join`",
            options.data_dir.display()
        )));
    };

    let (files, _) = get_certificate(token, options, Some(own))?;
    files.remove(JOINING_KEY)?;
    Ok(own.member_id)
}

/// Obtains a certificate for a new member, or for the existing member `own`, and writes the files in `pki/`.
fn get_certificate(
    token: &JoinToken,
    options: &JoinOptions,
    own: Option<&StoredIdentity>,
) -> Result<(PkiDir, JoinAccepted), JoinError> {
    let files = PkiDir::create(&options.data_dir.join(PKI))?;
    let key = joining_key(&files)?;
    let role = match own {
        Some(_) => TokenRole::Rejoin,
        None => TokenRole::Voter,
    };
    let (domain, accepted) = request_certificate(token, &key, options, request_for(role))?;
    if let Some(own) = own {
        let token_member_id = accepted.member_id;
        let id = own.member_id.0;
        if (token_member_id, accepted.cluster_id) != (id, own.cluster_id.0) {
            let text =
                format!("this token is for member {token_member_id:x}, but this is member {id:x}");
            return Err(JoinError::Rejected(JoinErrorCode::TokenRole, text));
        }
        if files.read(on_disk::DOMAIN)?.is_some() && files.domain()? != domain {
            return Err(local_error(format!(
                "pki/domain contains {}, but this token is for {domain}: if that is the domain of this member's cluster, \
                 move the pki directory aside and retry with a new token",
                files.domain()?
            )));
        }
    }

    // The member gets the cluster key once it has reported this key. One that rejoins may be the only holder.
    if own.is_none() || files.keys(CertificateLifetimes::default()).is_err() {
        files.create_member_key()?;
    }
    write_certificates(&files, &domain, key, &accepted)?;
    Ok((files, accepted))
}

fn write_certificates(
    files: &PkiDir,
    domain: &TrustDomain,
    key: KeyPair,
    accepted: &JoinAccepted,
) -> Result<(), JoinError> {
    let bundle = received(key, &accepted.chain_der).map_err(invalid_response)?;
    let roots: Vec<_> = accepted.bundle_der.iter().map(der).collect();
    Ok(files.write_member(domain, &roots, &[(on_disk::MEMBER_PEM, bundle)])?)
}

/// Loads the key of an earlier attempt or generates one. The key is persisted before the first request, because a token
/// can only be redeemed again with the same key.
fn joining_key(files: &PkiDir) -> Result<KeyPair, MemberCertError> {
    if let Some(key) = files.read(JOINING_KEY)? {
        return Ok(KeyPair::from_pem(&key)?);
    }
    let key = KeyPair::generate()?;
    files.write(JOINING_KEY, key.to_pem().as_bytes())?;
    Ok(key)
}

/// Gets a client certificate for a token. If `user` is not empty, the token must be for this user. A retry
/// after a lost response must use the same key. Also returns the cluster's response, which names the user. Blocks.
pub fn enroll(
    token: &JoinToken,
    key: KeyPair,
    user: &str,
    retry_timeout: Duration,
) -> Result<(KeyPairChain, JoinAccepted), JoinError> {
    let options = JoinOptions {
        data_dir: PathBuf::new(),
        name: user.to_owned(),
        peer_urls: Vec::new(),
        retry_timeout,
        on_retry: |_| {},
    };
    let request = request_for(TokenRole::Client);
    let (_, accepted) = request_certificate(token, &key, &options, request)?;
    let bundle = received(key, &accepted.chain_der).map_err(invalid_response)?;
    Ok((bundle, accepted))
}

fn request_for(role: TokenRole) -> JoinRequest {
    JoinRequest {
        role: role.into(),
        ..JoinRequest::default()
    }
}

/// Completes the request, and tries each address in turn until a member responds or the timeout expires. Also
/// returns the cluster's trust domain.
fn request_certificate(
    token: &JoinToken,
    key: &KeyPair,
    options: &JoinOptions,
    request: JoinRequest,
) -> Result<(TrustDomain, JoinAccepted), JoinError> {
    let request = JoinRequest {
        token_id: token.id.clone(),
        csr_der: csr::create(key).map_err(MemberCertError::from)?.into(),
        secret: token.secret.to_vec().into(),
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        server_version: env!("CARGO_PKG_VERSION").into(),
        ..request
    };

    let runtime = runtime()?;
    let start = Instant::now();
    let mut is_reported = false;
    loop {
        let mut failure = JoinError::Unreachable("the token contains no addresses".into());
        for address in &token.addresses {
            match runtime.block_on(request_at(address, token, &request)) {
                Err(error @ JoinError::RetryLater(_)) => failure = error,
                // An error from a responding member is more useful than a connection failure.
                Err(JoinError::Unreachable(_)) if matches!(failure, JoinError::RetryLater(_)) => {}
                Err(error @ JoinError::Unreachable(_)) => failure = error,
                result => return result,
            }
        }

        if start.elapsed() + RETRY_INTERVAL >= options.retry_timeout {
            return Err(failure);
        }
        if !std::mem::replace(&mut is_reported, true) {
            (options.on_retry)(&failure);
        }

        std::thread::sleep(RETRY_INTERVAL);
    }
}

async fn request_at(
    address: &str,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<(TrustDomain, JoinAccepted), JoinError> {
    let other_cluster = |reason: String| JoinError::OtherCluster {
        address: address.to_owned(),
        reason,
    };
    let stream = dial(
        address,
        token.pin.client_config().map_err(invalid_response)?,
    )
    .await?;
    let peer_chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let domain = token
        .pin
        .verify(peer_chain)
        .map_err(|error| other_cluster(error.to_string()))?;

    // The server belongs to the pinned cluster, so it is safe to send the secret.
    match exchange(address, stream, request).await? {
        accepted if accepted.domain[..] == domain.0 => Ok((domain, accepted)),
        _ => Err(other_cluster(
            "its response belongs to another cluster".into(),
        )),
    }
}

/// Renews the client certificate `own` for the key in `csr_der`, trying each address in turn. The response contains no
/// chain unless renewal is due or `is_forced` is set. Blocks.
pub fn renew(
    own: &KeyPairChain,
    roots: &[CertificateDer<'_>],
    addresses: &[String],
    csr_der: Vec<u8>,
    is_forced: bool,
) -> Result<JoinAccepted, JoinError> {
    let request = JoinRequest {
        csr_der: csr_der.into(),
        renewal: if is_forced {
            Renewal::Now
        } else {
            Renewal::IfDue
        }
        .into(),
        ..JoinRequest::default()
    };

    let config = renewal_client_config(own, roots).map_err(MemberCertError::from)?;
    let runtime = runtime()?;

    let mut failures = Vec::new();
    for address in addresses {
        let renewing =
            async { exchange(address, dial(address, config.clone()).await?, &request).await };
        failures.push(match runtime.block_on(renewing) {
            Ok(accepted) => return Ok(accepted),
            Err(JoinError::Unreachable(reason) | JoinError::RetryLater(reason)) => reason,
            Err(JoinError::OtherCluster { reason, .. }) => format!("{address}: {reason}"),
            Err(error) => return Err(error),
        });
    }

    Err(JoinError::RenewalFailed(failures))
}

fn runtime() -> Result<tokio::runtime::Runtime, JoinError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| local_error(format!("failed to start a runtime: {error}")))
}

async fn exchange(
    address: &str,
    stream: TlsStream<TcpStream>,
    request: &JoinRequest,
) -> Result<JoinAccepted, JoinError> {
    let result = timeout(RESPONSE_TIMEOUT, send_join_request(stream, request.clone())).await;
    let response = result
        .map_err(|_| JoinError::RetryLater("request timed out".into()))?
        // The response may have been lost, so a retry must use the same key.
        .map_err(|error| JoinError::RetryLater(format!("{address}: {error}")))?;
    match response.result {
        Some(JoinResult::Accepted(accepted)) => Ok(accepted),
        Some(JoinResult::Rejected(failure)) => Err(failure.into()),
        None => Err(JoinError::InvalidResponse("empty response".into())),
    }
}

/// Connects to a member of the cluster that the configuration pins.
async fn dial(address: &str, config: ClientConfig) -> Result<TlsStream<TcpStream>, JoinError> {
    let connector = TlsConnector::from(Arc::new(config));
    // No server name is sent: the pinned root identifies the cluster.
    let name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
    let connecting = async {
        connector
            .connect(name, kvorum_net::connect(address).await?)
            .await
    };
    let error = match timeout(HANDSHAKE_TIMEOUT, connecting).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => error,
        Err(_) => {
            return Err(JoinError::Unreachable(format!(
                "{address}: connection timed out"
            )));
        }
    };

    let address = address.to_owned();
    let reason = describe_io_error(&error);
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    Err(match inner {
        Some(InvalidCertificate(_)) => JoinError::OtherCluster { address, reason },
        _ if is_own_address(&address) => JoinError::Unreachable(format!(
            "{address}, which is an address of this host too: {reason}"
        )),
        _ => JoinError::Unreachable(format!("{address}: {reason}")),
    })
}

/// Returns `true` if `IP:PORT` is on a network interface of this host. Virtual machines behind NAT often share one address.
fn is_own_address(address: &str) -> bool {
    let ip = address.parse::<SocketAddr>().map(|address| address.ip());
    ip.is_ok_and(|ip| !ip.is_loopback() && UdpSocket::bind((ip, 0)).is_ok())
}
