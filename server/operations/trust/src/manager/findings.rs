//! Names the clients whose access needs an administrator's decision.

use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_member::MemberHandle;
use kvorum_member::duty::Failure;
use kvorum_telemetry::Condition;
use tokio::time::timeout;

use crate::certificates::unrecorded::Sightings;
use crate::handle::MemberCa as _;

/// Time for adding this member's sightings to the cluster's list.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

const UNRECORDED_CLIENTS: Condition = Condition::new(
    CheckName::ClientCertificate,
    CheckSeverity::Warning,
    "Unknown certificate",
)
.with_link("View access", "/users");
const CONFLICTING_ADMINISTRATORS: Condition = Condition::new(
    CheckName::ClientCertificate,
    CheckSeverity::Warning,
    "Administrator without the root role",
)
.with_link("View access", "/users");

/// Updates the list of keys without a record, and the warnings. Those are the same on all members, so the leader raises them.
pub(super) async fn update(member: &MemberHandle, sightings: &Sightings) -> Result<(), Failure> {
    let replicate = async {
        // To a member that is behind, every new key looks unrecorded.
        member.read_barrier().await?;
        Ok::<_, Failure>(sightings.replicate(member).await?)
    };
    let mut result = Ok(());
    if member.leader() != 0 && sightings.has_news(member) {
        let replicated = timeout(REPLICATION_TIMEOUT, replicate).await;
        result = replicated
            .unwrap_or_else(|_| Err(Failure::transient("the cluster has not responded in time")));
    }

    let ca = member.is_leader().then(|| member.ca());
    let checks = member.local_checks();
    checks.set(
        UNRECORDED_CLIENTS,
        ca.and_then(|ca| ca.describe_unrecorded()),
    );
    checks.set(
        CONFLICTING_ADMINISTRATORS,
        ca.and_then(|ca| ca.describe_conflicts()),
    );
    result
}
