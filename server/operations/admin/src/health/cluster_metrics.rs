//! Metrics that tell the clusters of one Prometheus apart, and that stand in for an arbiter, which cannot be scraped.

use kvorum_admin_api::{MemberRole, MemberStatus, Overview};
use kvorum_member::MemberHandle;
use kvorum_telemetry::metrics::families::GaugeSet;

/// The metrics that describe this member's cluster.
pub(super) struct ClusterMetrics {
    info: GaugeSet<3>,
    online: GaugeSet<3>,
}

impl ClusterMetrics {
    pub(super) fn new(member: &MemberHandle) -> Self {
        Self {
            info: GaugeSet::new(
                member.registry(),
                "kvorum_info",
                "1 for the name of the cluster, and the name and the kvorum version of this member.",
                ["cluster_name", "member", "version"],
            ),
            online: GaugeSet::new(
                member.registry(),
                "kvorum_member_online",
                "1 for each member that is online as this member sees it, and 0 for the others.",
                ["member", "member_role", "peer_host"],
            ),
        }
    }

    pub(super) fn update(&mut self, overview: &Overview) {
        let identity = &overview.identity;
        let names = [
            &identity.cluster_name,
            &identity.member_name,
            &identity.version,
        ];
        self.info.replace([(names.map(String::clone), 1.0)]);

        self.online.replace(overview.members.iter().map(|member| {
            let is_online = member.unreachable_since_unix_ms.is_none();
            (labels(member), f64::from(u8::from(is_online)))
        }));
    }
}

fn labels(member: &MemberStatus) -> [String; 3] {
    // A member has no name until its first start.
    let name = match member.name.as_str() {
        "" => member.id.to_string(),
        name => name.to_owned(),
    };
    let role = match member.role {
        _ if member.is_arbiter => "arbiter",
        MemberRole::Learner => "learner",
        MemberRole::Leader | MemberRole::Follower => "voter",
    };
    let host = member.peer_urls.first().and_then(|url| host_of(url));

    [name, role.to_owned(), host.unwrap_or_default().to_owned()]
}

/// Returns the host of a peer URL as a target of Prometheus has it, so an IPv6 address keeps its brackets.
fn host_of(url: &str) -> Option<&str> {
    let (_, authority) = url.split_once("://")?;
    Some(authority.rsplit_once(':')?.0)
}
