//! Metrics and warnings about certificates that end soon: this member's own, and those of its clients.

use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_member::MemberHandle;
use kvorum_telemetry::Condition;
use kvorum_telemetry::metrics::families::gauges;
use prometheus::GaugeVec;
use tokio::time::timeout;

use super::CertificateManager;

/// Time for confirming that this member is current before it warns of a client.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

const RENEWAL_OVERDUE: Condition = Condition::new(
    CheckName::CertificateRenewal,
    CheckSeverity::Warning,
    "Renewal overdue",
)
.with_link("View certificates", "/certificates");
const CLIENT_ACCESS_ENDS: Condition = Condition::new(
    CheckName::ClientCertificate,
    CheckSeverity::Warning,
    "Certificate expires",
)
.with_link("View certificates", "/certificates");

pub(super) struct ExpiryReport {
    own: GaugeVec,
    clients: GaugeVec,
}

impl ExpiryReport {
    pub(super) fn new(member: &MemberHandle) -> Self {
        Self {
            own: gauges(
                member.registry(),
                "kvorum_certificate_expiry_timestamp_seconds",
                "Expiry time of this member's certificates, in seconds since the Unix epoch.",
                &["certificate"],
            ),
            clients: gauges(
                member.registry(),
                "kvorum_client_certificate_expiry_timestamp_seconds",
                "Earliest end of access among the certificates with which a user connected to this member in the last day, in seconds since the Unix epoch.",
                &["user"],
            ),
        }
    }

    /// `is_current` is `true` once the member has caught up with the cluster since its start.
    pub(super) async fn update(
        &self,
        member: &MemberHandle,
        manager: &CertificateManager,
        is_current: bool,
    ) {
        let checks = member.local_checks();

        // The renewal of the administrator certificate waits until this member has caught up.
        let overdue = manager.certs.report_expiry(&self.own, &manager.options);
        checks.set(RENEWAL_OVERDUE, overdue.filter(|_| is_current));

        let in_use = &manager.listeners.authenticator.in_use;
        let expiring =
            || in_use.report_expiry(&member.ca_state(), member.time().now, &self.clients);
        // To a member that is joining, cut off or behind, renewed keys look expired.
        if expiring().is_none() {
            checks.set(CLIENT_ACCESS_ENDS, None);
        } else if timeout(CONFIRM_TIMEOUT, member.read_barrier()).await == Ok(Ok(())) {
            checks.set(CLIENT_ACCESS_ENDS, expiring());
        }
    }
}
