//! Finds out why a listed host is not a member.

use std::time::Duration;

use kvorum_core::formation::DeclaredHost;
use kvorum_peer::TransportError;
use kvorum_proto::kvorumpb::FormationRequest;
use kvorum_proto::kvorumpb::formation_response::Result as FormationResult;
use kvorum_types::shell_quote;
use tokio::time::timeout;

use crate::handle::CaHandle;

/// Long enough for a name server that times out once.
const QUERY_TIMEOUT: Duration = Duration::from_secs(12);

impl CaHandle<'_> {
    /// Queries a listed host that is not a member. Returns what was observed and what to do, as full sentences.
    pub async fn explain_absence(self, host: &DeclaredHost) -> String {
        if self.state().is_barred(&host.name) {
            return format!(
                "An administrator has removed it. Take it out of members on all hosts and reload them, or run `kvorum \
                 member admit {}`.",
                shell_quote(&host.name)
            );
        }

        let own = self.handle.identity();
        let request = FormationRequest {
            name: own.name.clone(),
            member_id: own.member_id.0,
            ..FormationRequest::default()
        };
        let (url, address) = (host.peer_url(), host.address());
        let response = self.handle.transport().request_formation(&url, request);
        let response = timeout(QUERY_TIMEOUT, response).await;

        match response.unwrap_or(Err(TransportError::Timeout)) {
            Ok(FormationResult::Empty(_)) => format!(
                "It runs at {address} without data, but has not joined. Run `kvorum status` there for the reason."
            ),
            Ok(_) => format!(
                "The host at {address} runs a member with another name, or of another cluster. Run `kvorum status` there."
            ),
            Err(error) => format!(
                "A query to {address} failed: {error}. Start or repair that host, or take it out of members on all hosts \
                 and reload them."
            ),
        }
    }
}
