//! Client side of joining. The machine has a join token and trusts only the root that the token pins. It gets the data
//! directory from which a member then starts, or a client certificate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::{ClusterId, MemberId};
use kvorum_pki::seal::SealKey;
use kvorum_pki::secret_files::{self as on_disk, JOINING_KEY};
use kvorum_pki::tls::{describe_io_error, renewal_client_config};
use kvorum_pki::{JoinToken, KeyPair, KeyPairChain, PkiError, TrustDomain, csr};
use kvorum_proto::kvorumpb::{
    JoinAccepted, JoinErrorCode, JoinFailure, JoinRequest, Renewal, TokenRole,
    join_response::Result as Answer,
};
use kvorum_storage::{DataDir, DataDirError, MemberOrigin, StoredIdentity};
use rustls::ClientConfig;
use rustls::Error::InvalidCertificate;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::pki_dir::{PKI, PkiDir};
use crate::cluster::identity::known_member;
use crate::peer::send_join_request;
use crate::runtime::ca_key_store::{MemberCertError, der, received};

/// Time limit for connecting and the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time limit for the cluster's response.
const ANSWER: Duration = Duration::from_secs(40);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Options of a joining machine.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// Data directory; empty, or left by an earlier attempt.
    pub data_dir: PathBuf,
    /// Name of the member, unless the token has one.
    pub name: String,
    /// Peer URLs of the new member.
    pub peer_urls: Vec<String>,
    /// Time to retry while no member responds or the cluster is busy.
    pub patience: Duration,
    /// Called once, with the reason of the first failed attempt, if others follow.
    pub on_retry: fn(&JoinError),
}

/// Member that has joined and not started yet.
#[derive(Debug)]
pub struct JoinedMember {
    /// Its identity.
    pub identity: StoredIdentity,
    /// It is a learner that is never promoted automatically.
    pub stays_learner: bool,
}

/// Reason for which a machine cannot join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No member responds at the token's addresses.
    #[error(
        "no member answers at the addresses of the token ({0}): is one running there, and is that port reachable \
         from here?"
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
        /// Error of the verification.
        reason: String,
    },
    /// Rejected by the cluster, with its text.
    #[error("{1}")]
    Refused(JoinErrorCode, String),
    /// The cluster cannot accept the member now.
    #[error("the cluster cannot accept this machine yet ({0}); the token stays valid")]
    RetryLater(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Its keys and certificates are unusable or cannot be written.
    #[error(transparent)]
    Files(#[from] MemberCertError),
    /// The response does not match the request.
    #[error("the response of the cluster is invalid: {0}")]
    InvalidResponse(String),
}

impl From<JoinFailure> for JoinError {
    fn from(refused: JoinFailure) -> Self {
        match refused.reason() {
            JoinErrorCode::Later => Self::RetryLater(refused.text),
            reason => Self::Refused(reason, refused.text),
        }
    }
}

fn refused(reason: String) -> JoinError {
    JoinError::Files(MemberCertError(reason))
}

fn unusable(error: PkiError) -> JoinError {
    JoinError::InvalidResponse(error.to_string())
}

/// Joins a cluster and writes the data directory of a member that has not started yet. With the same token and
/// directory, a retry continues an interrupted attempt. Blocks.
pub fn join(token: &JoinToken, options: &JoinOptions) -> Result<JoinedMember, JoinError> {
    let mut data_dir = DataDir::open(&options.data_dir)?;
    if let Some(known) = data_dir.identity() {
        return Err(refused(format!(
            "{} holds member {:x} already: a machine joins with an empty directory",
            options.data_dir.display(),
            known.member_id.0
        )));
    }

    let (files, granted) = get_certificate(token, options, None)?;
    let identity = StoredIdentity {
        cluster_id: ClusterId(granted.cluster_id),
        member_id: MemberId(granted.member_id),
        name: granted.name,
        origin: MemberOrigin::Joined,
        members: granted.members.iter().map(known_member).collect(),
    };

    // After all other files, as it makes this the directory of a member.
    data_dir.set_identity(identity.clone())?;
    files.remove(JOINING_KEY)?;
    Ok(JoinedMember {
        identity,
        stays_learner: granted.stays_learner,
    })
}

/// Gets a new certificate for a member whose old one has expired, or that has run without certificates. Returns its id.
/// Blocks.
pub fn rejoin(token: &JoinToken, options: &JoinOptions) -> Result<MemberId, JoinError> {
    let data_dir = DataDir::open(&options.data_dir)?;
    let Some(own) = data_dir.identity() else {
        return Err(refused(format!(
            "there is no member in {}: use `kvorum join`",
            options.data_dir.display()
        )));
    };

    let (files, _) = get_certificate(token, options, Some(own))?;
    files.remove(JOINING_KEY)?;
    Ok(own.member_id)
}

/// Gets the certificate of a new member, or of this existing one, and writes the files in `pki/`.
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
    let (domain, granted) = ask(token, &key, options, role)?;
    if let Some(own) = own {
        let of_token = granted.member_id;
        let id = own.member_id.0;
        if (of_token, granted.cluster_id) != (id, own.cluster_id.0) {
            let text = format!("this token is for member {of_token:x}, and this is member {id:x}");
            return Err(JoinError::Refused(JoinErrorCode::TokenRole, text));
        }
        if files.read(on_disk::DOMAIN)?.is_some() && files.domain()? != domain {
            return Err(refused(format!(
                "pki/domain contains {}, and this token is for {domain}: if that is the domain of this member's cluster, \
                 move the pki directory away and repeat this with another token",
                files.domain()?
            )));
        }
    }

    let seal_key = <[u8; 32]>::try_from(&granted.seal_key[..])
        .map_err(|_| JoinError::InvalidResponse("its seal key is invalid".to_owned()))?;
    let bundle = received(key, &granted.chain_der).map_err(unusable)?;
    let roots: Vec<_> = granted.bundle_der.iter().map(der).collect();
    let seal_key = SealKey::from_bytes(seal_key);
    files.write_member(&domain, &seal_key, &roots, &[(on_disk::MEMBER_PEM, bundle)])?;
    Ok((files, granted))
}

/// Loads the key of an earlier attempt or creates a new one. It is on disk before the first request is sent.
fn joining_key(files: &PkiDir) -> Result<KeyPair, MemberCertError> {
    if let Some(key) = files.read(JOINING_KEY)? {
        return Ok(KeyPair::from_pem(&key)?);
    }
    let key = KeyPair::generate()?;
    files.write(JOINING_KEY, key.to_pem().as_bytes())?;
    Ok(key)
}

/// Gets a client certificate for a token. If `user` is not empty, the token must be for this user. A retry after a lost
/// response must use the same key. Also returns the cluster's response, which names the user. Blocks.
pub fn enroll(
    token: &JoinToken,
    key: KeyPair,
    user: &str,
    patience: Duration,
) -> Result<(KeyPairChain, JoinAccepted), JoinError> {
    let options = JoinOptions {
        data_dir: PathBuf::new(),
        name: user.to_owned(),
        peer_urls: Vec::new(),
        patience,
        on_retry: |_| {},
    };
    let (_, granted) = ask(token, &key, &options, TokenRole::Client)?;
    let bundle = received(key, &granted.chain_der).map_err(unusable)?;
    Ok((bundle, granted))
}

/// Tries all addresses in turn until a member responds or the time is up. Also returns the trust domain of its cluster.
fn ask(
    token: &JoinToken,
    key: &KeyPair,
    options: &JoinOptions,
    role: TokenRole,
) -> Result<(TrustDomain, JoinAccepted), JoinError> {
    let request = JoinRequest {
        token_id: token.id.clone(),
        csr_der: csr::create(key).map_err(MemberCertError::from)?.into(),
        secret: token.secret.to_vec().into(),
        role: role.into(),
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        server_version: env!("CARGO_PKG_VERSION").into(),
        renewal: Renewal::None.into(),
    };

    let runtime = runtime()?;
    let begin = Instant::now();
    let mut is_told = false;
    loop {
        let mut failure = JoinError::Unreachable("it contains no addresses".into());
        for address in &token.addresses {
            match runtime.block_on(ask_at(address, token, &request)) {
                Err(error @ JoinError::RetryLater(_)) => failure = error,
                // The reason of a member that answers says more than the silence of the others.
                Err(JoinError::Unreachable(_)) if matches!(failure, JoinError::RetryLater(_)) => {}
                Err(error @ JoinError::Unreachable(_)) => failure = error,
                answered => return answered,
            }
        }

        if begin.elapsed() + PAUSE >= options.patience {
            return Err(failure);
        }
        if !std::mem::replace(&mut is_told, true) {
            (options.on_retry)(&failure);
        }

        std::thread::sleep(PAUSE);
    }
}

async fn ask_at(
    address: &str,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<(TrustDomain, JoinAccepted), JoinError> {
    let other = |reason: String| JoinError::OtherCluster {
        address: address.to_owned(),
        reason,
    };
    let stream = dial(address, token.pin.client_config().map_err(unusable)?).await?;
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let domain = token.pin.verify(shown);
    let domain = domain.map_err(|refused| other(refused.to_string()))?;

    // The server belongs to the pinned cluster, so it may have the secret.
    match exchange(address, stream, request).await? {
        granted if granted.domain[..] == domain.0 => Ok((domain, granted)),
        _ => Err(other("its response belongs to another cluster".into())),
    }
}

/// Renews the client certificate `own` for the key in `csr_der`, at the first address where that works. Unless it is
/// due or `is_forced` is set, the response has no chain. Blocks.
pub fn renew(
    own: &KeyPairChain,
    roots: &[CertificateDer<'_>],
    addresses: &[String],
    csr_der: Vec<u8>,
    is_forced: bool,
) -> Result<JoinAccepted, String> {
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

    let config = renewal_client_config(own, roots).map_err(|error| error.to_string())?;
    let runtime = runtime().map_err(|error| error.to_string())?;

    let mut failures = Vec::new();
    for address in addresses {
        let renewing =
            async { exchange(address, dial(address, config.clone()).await?, &request).await };
        failures.push(match runtime.block_on(renewing) {
            Ok(granted) => return Ok(granted),
            Err(JoinError::Unreachable(reason) | JoinError::RetryLater(reason)) => reason,
            Err(JoinError::OtherCluster { reason, .. }) => format!("{address}: {reason}"),
            Err(error) => return Err(error.to_string()),
        });
    }

    Err(failures.join("; "))
}

fn runtime() -> Result<tokio::runtime::Runtime, JoinError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| refused(format!("cannot start a runtime: {error}")))
}

async fn exchange(
    address: &str,
    stream: TlsStream<TcpStream>,
    request: &JoinRequest,
) -> Result<JoinAccepted, JoinError> {
    let exchanged = timeout(ANSWER, send_join_request(stream, request.clone())).await;
    let response = exchanged
        .map_err(|_| JoinError::RetryLater("no response in time".into()))?
        // The response may have been lost, so a retry must use the same key.
        .map_err(|error| JoinError::RetryLater(format!("{address}: {error}")))?;
    match response.result {
        Some(Answer::Granted(granted)) => Ok(granted),
        Some(Answer::Refused(refused)) => Err(refused.into()),
        None => Err(JoinError::InvalidResponse("it is empty".into())),
    }
}

/// Connects to a member of the cluster that the configuration pins.
async fn dial(address: &str, config: ClientConfig) -> Result<TlsStream<TcpStream>, JoinError> {
    let connector = TlsConnector::from(Arc::new(config));
    // No server name is sent: the pinned root identifies the cluster.
    let name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
    let connecting = async {
        connector
            .connect(name, TcpStream::connect(address).await?)
            .await
    };
    let error = match timeout(HANDSHAKE, connecting).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => error,
        Err(_) => return Err(JoinError::Unreachable(format!("{address}: no answer"))),
    };

    let address = address.to_owned();
    let reason = describe_io_error(&error);
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    Err(match inner {
        Some(InvalidCertificate(_)) => JoinError::OtherCluster { address, reason },
        _ => JoinError::Unreachable(format!("{address}: {reason}")),
    })
}
