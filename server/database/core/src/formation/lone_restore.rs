//! When a restored cluster serves clients although a majority of the declared hosts has not joined it.
//!
//! **Invariant: of two restored clusters that reach each other, at most one starts to serve in this way.** Each responds to
//! queries before it sends its own, so at least one finds the other. That alone would let the later restore start while the
//! earlier one, which has just missed it, starts too. The later one therefore waits until the earlier one has found it, and
//! reports that it yields.

use kvorum_proto::kvorumpb::MemberHost;

use super::host_state::{HostState, is_same_cluster};

/// What a restored cluster whose original is gone does after one round of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoneRestore {
    /// No host that has responded is in another cluster, or those clusters yield to this one.
    Serve,
    /// The hosts at these positions of the list are in another cluster, or may be.
    Wait(Vec<usize>),
}

/// Orders clusters by their restore. The latest is the administrator's last decision.
const fn rank(member: &MemberHost) -> (i64, u64) {
    (member.recovered_unix_ms, member.cluster_id)
}

impl LoneRestore {
    /// Decides for the member `own`, given the state of every declared host.
    #[must_use]
    pub fn decide(own: &MemberHost, hosts: &[HostState]) -> Self {
        let is_obstacle = |other: &MemberHost| {
            let yields = !other.is_serving && other.yields_to_cluster_id == own.cluster_id;
            !is_same_cluster(other, own) && !yields
        };

        let positions = 0..hosts.len();
        let obstacles = positions.filter(|host| match &hosts[*host] {
            HostState::Member(other) => is_obstacle(other),
            HostState::OtherSecret => true,
            HostState::Unknown(_) | HostState::Empty(_) => false,
        });
        match Vec::from_iter(obstacles) {
            obstacles if obstacles.is_empty() => Self::Serve,
            obstacles => Self::Wait(obstacles),
        }
    }
}

/// Returns the ID of the cluster to which the member `own` of a forming cluster yields, if there is one.
#[must_use]
pub fn later_restore(own: &MemberHost, hosts: &[HostState]) -> Option<u64> {
    let members = hosts.iter().filter_map(HostState::member);
    let later = members.filter(|member| rank(member) > rank(own));
    Some(later.max_by_key(|member| rank(member))?.cluster_id)
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::EmptyHost;

    use super::*;

    fn restored(cluster_id: u8) -> MemberHost {
        MemberHost {
            cluster_id: cluster_id.into(),
            recovered_unix_ms: cluster_id.into(),
            ..MemberHost::default()
        }
    }

    #[test]
    fn only_a_host_in_another_cluster_delays_a_restore() {
        let own = restored(2);
        let decide = |other| LoneRestore::decide(&own, &[HostState::Member(own.clone()), other]);

        for other in [
            HostState::Unknown(String::new()),
            HostState::Empty(EmptyHost::default()),
            HostState::Member(own.clone()),
        ] {
            assert_eq!(decide(other), LoneRestore::Serve);
        }

        assert_eq!(decide(HostState::OtherSecret), LoneRestore::Wait(vec![1]));

        let original_without_quorum = restored(0);
        let completed_by_other_hosts = MemberHost {
            is_serving: true,
            yields_to_cluster_id: own.cluster_id,
            ..restored(1)
        };
        for other in [original_without_quorum, completed_by_other_hosts] {
            assert_eq!(decide(HostState::Member(other)), LoneRestore::Wait(vec![1]));
        }
    }

    /// A host takes three kinds of step: it boots, and then alternately queries the other host and acts on the response.
    #[test]
    fn exactly_one_of_two_restores_serves_in_any_order_of_their_steps() {
        const STEPS: u32 = 12;

        for order in 0..1_u32 << STEPS {
            let mut hosts: [Option<MemberHost>; 2] = [None, None];
            let mut responses: [Option<HostState>; 2] = [None, None];

            let chosen = (0..STEPS).map(|step| usize::from(order >> step & 1 == 1));
            for host in chosen.chain([0, 1].repeat(8)) {
                let other = hosts[1 - host].clone();
                let Some(own) = &mut hosts[host] else {
                    hosts[host] = Some(restored([1, 2][host]));
                    continue;
                };
                let Some(response) = responses[host].take() else {
                    let silent = HostState::Unknown(String::new());
                    responses[host] = Some(other.map_or(silent, HostState::Member));
                    continue;
                };

                let round = [response];
                own.yields_to_cluster_id = later_restore(own, &round).unwrap_or(0);
                own.is_serving |= LoneRestore::decide(own, &round) == LoneRestore::Serve;
            }

            let serving = hosts.iter().flatten().filter(|host| host.is_serving);
            assert_eq!(serving.count(), 1, "order {order:b}");
        }
    }
}
