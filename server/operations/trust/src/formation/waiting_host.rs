//! A declared host without a member: queries the other hosts, responds to them, and joins their cluster.

use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::formation::{
    Applicant, DeclaredHost, Evidence, HostList, HostState, Step, WaitReason,
};
use kvorum_peer::{HostRequest, Peers, TransportError, supported_levels};
use kvorum_pki::{KeyPair, PkiError, csr};
use kvorum_proto::kvorumpb::formation_response::Result as FormationResult;
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{FormationRequest, JoinErrorCode, JoinResponse};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::old_files::OldFiles;
use crate::join::client::{JoinError, install};
use crate::key_store::MemberCertError;

/// Long enough for a name server that times out once.
const QUERY_TIMEOUT: Duration = Duration::from_secs(12);
const JOIN_TIMEOUT: Duration = Duration::from_secs(40);
const QUEUE_LEN: usize = 16;

/// Result of one round.
#[derive(Debug)]
pub enum FormationProgress {
    /// The data directory now has a member that has not started yet.
    Joined,
    /// This host must create the cluster.
    Create,
    /// No cluster can be joined or created yet.
    Waiting(WaitReason),
    /// A cluster exists, and this member has not admitted this host for this reason.
    Rejected(String, String),
}

/// A declared host without data, or with files that are unusable.
pub struct WaitingHost {
    peers: Peers,
    name: String,
    applicant: Arc<Mutex<Applicant>>,
    /// Key of a request whose outcome is unknown. A retry with it does not replace the member that it may have added.
    key: Option<KeyPair>,
    old_files: Option<OldFiles>,
    responses: Vec<(DeclaredHost, HostState)>,
}

impl WaitingHost {
    /// Starts responding to other hosts, in the current runtime. `peers` must have the bootstrap secret.
    ///
    /// # Errors
    /// Fails if no random number is available.
    pub fn start(
        peers: Peers,
        hosts: HostList,
        name: &str,
        old_files: Option<OldFiles>,
    ) -> Result<Self, JoinError> {
        let applicant = Applicant::new(hosts, name)
            .with_instance(random()?)
            .with_old_files(old_files.as_ref().map(|files| files.member.clone()));
        let applicant = Arc::new(Mutex::new(applicant));
        let (sender, mut requests) = mpsc::channel(QUEUE_LEN);
        peers.serve_joins(sender);

        let shared = applicant.clone();
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                if let HostRequest::Formation(request) = request {
                    request.respond(FormationResult::Empty(shared.lock().state().clone()));
                }
            }
        });
        Ok(Self {
            peers,
            name: name.to_owned(),
            applicant,
            key: None,
            old_files,
            responses: Vec::new(),
        })
    }

    /// Returns every other listed host, with its response in the last round.
    #[must_use]
    pub fn responses(&self) -> &[(DeclaredHost, HostState)] {
        &self.responses
    }

    /// See [`Applicant::start_empty`].
    pub fn start_empty(&self) {
        self.applicant.lock().start_empty();
    }

    /// See [`Applicant::withdraw`].
    pub fn withdraw(&self) {
        self.applicant.lock().withdraw();
    }

    /// Queries the other hosts, and joins their cluster if they have one. If they have none, `find_earlier_cluster` may be
    /// called, which returns this host's evidence that the site has had a cluster.
    ///
    /// # Errors
    /// Fails if a key cannot be generated, or `data_dir` cannot be written.
    pub async fn run_round(
        &mut self,
        data_dir: &Path,
        mut find_earlier_cluster: impl AsyncFnMut() -> Evidence,
    ) -> Result<FormationProgress, JoinError> {
        let others: Vec<_> = self.applicant.lock().others().cloned().collect();
        loop {
            let states = join_all(
                others
                    .iter()
                    .map(|host| query(&self.peers, self.request(), host)),
            )
            .await;
            self.responses = others.iter().cloned().zip(states.clone()).collect();

            let step = self.applicant.lock().decide(&states);
            match step {
                Step::Join(members) => {
                    return match find_unsupported_level(&states) {
                        Some(reason) => {
                            Ok(FormationProgress::Rejected(members[0].name.clone(), reason))
                        }
                        None => self.join(data_dir, &members).await,
                    };
                }
                Step::Create => return Ok(FormationProgress::Create),
                Step::Wait(reason) => return Ok(FormationProgress::Waiting(reason)),
                Step::Inspect => {
                    let evidence = find_earlier_cluster().await;
                    self.applicant
                        .lock()
                        .consent(evidence, NonZeroU64::MIN | random()?);
                }
            }
        }
    }

    fn request(&self) -> FormationRequest {
        FormationRequest {
            name: self.name.clone(),
            instance: self.applicant.lock().state().instance,
            ..FormationRequest::default()
        }
    }

    async fn join(
        &mut self,
        data_dir: &Path,
        members: &[DeclaredHost],
    ) -> Result<FormationProgress, JoinError> {
        let key = self
            .key
            .take()
            .map_or_else(KeyPair::generate, Ok)
            .map_err(MemberCertError::from)?;
        let csr_der = csr::create(&key).map_err(MemberCertError::from)?;

        let mut failures = Vec::new();
        for member in members {
            let request = FormationRequest {
                csr_der: csr_der.to_vec().into(),
                ..self.request()
            };
            let response = send(&self.peers, request, member, JOIN_TIMEOUT).await;
            let (is_temporary, reason) = match response {
                Ok(FormationResult::Join(JoinResponse {
                    result: Some(result),
                })) => match result {
                    JoinResult::Accepted(accepted) => {
                        if let Some(files) = self.old_files.take() {
                            files.make_way(accepted, key)?;
                        } else {
                            install(data_dir, key, accepted)?;
                        }
                        return Ok(FormationProgress::Joined);
                    }
                    JoinResult::Rejected(failure) => {
                        (failure.reason() == JoinErrorCode::Unavailable, failure.text)
                    }
                },
                Ok(_) => (true, "it no longer has data".to_owned()),
                Err(error) => (true, error.to_string()),
            };
            failures.push((is_temporary, member.name.clone(), reason));
        }

        // A lasting rejection is the one to report. It may be about the ID that follows from the key, so that is dropped.
        let (is_temporary, member, reason) =
            failures.into_iter().min().expect("a member has responded");
        self.key = is_temporary.then_some(key);
        Ok(FormationProgress::Rejected(member, reason))
    }
}

fn random() -> Result<u64, MemberCertError> {
    Ok(getrandom::u64().map_err(PkiError::Random)?)
}

/// Describes a feature level at which this build could not run, so that it takes no member's place.
fn find_unsupported_level(states: &[HostState]) -> Option<String> {
    states.iter().find_map(|state| match state {
        HostState::Member(member) => Some(
            supported_levels()
                .check(FeatureLevel(member.feature_level))
                .err()?
                .to_string(),
        ),
        _ => None,
    })
}

async fn send(
    peers: &Peers,
    request: FormationRequest,
    to: &DeclaredHost,
    limit: Duration,
) -> Result<FormationResult, TransportError> {
    let response = timeout(limit, peers.request_formation(&to.peer_url(), request)).await;
    response.unwrap_or(Err(TransportError::Timeout))
}

/// Requests the state of `host`. `request` describes this host, and has no signing request.
pub(super) async fn query(
    peers: &Peers,
    request: FormationRequest,
    host: &DeclaredHost,
) -> HostState {
    match send(peers, request, host, QUERY_TIMEOUT).await {
        Ok(FormationResult::Empty(state)) => HostState::Empty(state),
        Ok(FormationResult::Member(cluster)) => HostState::Member(cluster),
        Ok(FormationResult::Join(_)) => HostState::Unknown("invalid response".to_owned()),
        Err(TransportError::DifferentSecret) => HostState::OtherSecret,
        Err(error) => HostState::Unknown(error.to_string()),
    }
}
