//! Requests of members and joining machines: what a starting member must know, and what only the leader may do.

use std::net::SocketAddr;
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_proto::kvorumpb::{
    JoinRequest, JoinResponse, PeerRequest, PeerResponse, join_response::Result as Joined,
    peer_response::Told,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::connection::{PeerClient, call, describe};
use super::outbound::jittered;
use super::transport_state::TransportState;

/// Time limit for a response.
const ANSWER: Duration = Duration::from_secs(30);
/// Pause between two attempts at members that are starting or have no leader.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of redirects to a leader.
const REDIRECTS_MAX: u32 = 4;

/// Error of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// Nobody answered in time.
    #[error("no peer answers: {0}")]
    Unreachable(String),
    /// A member answered and refused.
    #[error("{0}")]
    Refused(String),
    /// The member that asks is stopping.
    #[error("the member is stopping")]
    Stopping,
}

/// Received request. Dropping it refuses it.
#[derive(Debug)]
pub struct PeerAsk {
    /// The sender; `None` for a machine without a cluster, which may only learn who the members are.
    pub from: Option<MemberId>,
    /// The sender's certificate is of the cluster's own CA and names it.
    pub certified: bool,
    /// Request.
    pub request: PeerRequest,
    answer: oneshot::Sender<PeerResponse>,
}

impl PeerAsk {
    /// Sends the response.
    pub fn answer(self, told: Told) {
        // The sender may have gone.
        let _ = self.answer.send(PeerResponse { told: Some(told) });
    }
}

/// Connection on which a join request has arrived.
pub(crate) struct JoinOrigin {
    pub(crate) address: SocketAddr,
    pub(crate) is_client_port: bool,
    /// Serial number of the client certificate, whose key the sender has. It may have expired.
    pub(crate) certificate: Option<kvorum_pki::Serial>,
}

/// Received request of a joining machine. Dropping it refuses it.
pub(crate) struct JoinAsk {
    pub(crate) request: JoinRequest,
    pub(crate) from: JoinOrigin,
    answer: oneshot::Sender<JoinResponse>,
}

impl JoinAsk {
    pub(crate) fn answer(self, result: Joined) {
        let result = Some(result);
        // A machine that has gone asks again.
        let _ = self.answer.send(JoinResponse { result });
    }
}

/// Returns this member's response to a request.
pub(crate) async fn answer(
    state: &TransportState,
    from: Option<MemberId>,
    certified: bool,
    request: PeerRequest,
) -> PeerResponse {
    let told = |told| PeerResponse { told: Some(told) };
    let Some(local) = state.local() else {
        return told(Told::Starting(true));
    };

    let (answer, answered) = oneshot::channel();
    (local.asks)(PeerAsk {
        from,
        certified,
        request,
        answer,
    });

    match timeout(ANSWER, answered).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => told(Told::Refused("the member does not answer that".into())),
        Err(_) => told(Told::Refused("the member took too long".into())),
    }
}

/// Returns this member's response to a joining machine, which asks again after an error.
pub(crate) async fn answer_join(
    state: &TransportState,
    request: JoinRequest,
    from: JoinOrigin,
) -> Result<JoinResponse, Status> {
    let joins = state.joins.get();
    let joins = joins.ok_or_else(|| Status::unavailable("the member is still starting"))?;
    let (answer, answered) = oneshot::channel();
    let ask = JoinAsk {
        request,
        from,
        answer,
    };

    // Waits for its turn: the connections of joining machines are limited.
    let answered = async {
        joins.send(ask).await.ok()?;
        answered.await.ok()
    };
    let answered = timeout(ANSWER, answered).await.ok().flatten();
    answered.ok_or_else(|| Status::unavailable("the member took too long"))
}

async fn ask_at(state: &TransportState, url: &str, request: &PeerRequest) -> Result<Told, String> {
    let parsed = PeerUrl::parse(url).map_err(|_| "it is no peer URL".to_owned())?;
    let make = |mut client: PeerClient, request| async move { client.request(request).await };
    let asked = call(state, &parsed, None, request.clone(), make).await;
    let response = asked.map_err(|error| describe(&error))?.response;
    response.told.ok_or_else(|| "its response is empty".into())
}

/// Sends a request to the URLs in turn, follows redirects to the leader, and repeats it where a member is starting or has
/// no leader, until the time is up.
pub(crate) async fn ask(
    state: &TransportState,
    urls: &[String],
    request: &PeerRequest,
    patience: Duration,
) -> Result<Told, AskError> {
    let deadline = Instant::now() + patience;
    let mut failure = None;
    loop {
        let mut next = urls.to_vec();
        let mut redirects = 0;
        while let Some(url) = next.pop() {
            let Ok(asked) = timeout_at(deadline, ask_at(state, &url, request)).await else {
                // An earlier reason says more.
                failure.get_or_insert_with(|| format!("{url}: it takes too long"));
                break;
            };
            failure = Some(match asked {
                Ok(Told::Refused(reason)) => return Err(AskError::Refused(reason)),
                Ok(Told::Starting(_)) => format!("{url} is still starting"),
                Ok(Told::Redirect(to)) => {
                    if redirects < REDIRECTS_MAX && to.leader != 0 {
                        redirects += 1;
                        next.extend(to.peer_urls);
                    }
                    format!("{url} has no leader to send us to")
                }
                Ok(told) => return Ok(told),
                Err(error) => format!("{url}: {error}"),
            });
        }

        if Instant::now() + PAUSE >= deadline {
            let none = || "there is no address to ask at".to_owned();
            return Err(AskError::Unreachable(failure.unwrap_or_else(none)));
        }

        sleep(jittered(PAUSE)).await;
    }
}
