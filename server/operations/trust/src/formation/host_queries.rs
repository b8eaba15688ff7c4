//! A member's round of queries to all declared hosts.

use futures_util::future::join_all;
use kvorum_core::formation::{HostList, HostState};
use kvorum_member::MemberHandle;
use kvorum_proto::kvorumpb::{FormationRequest, MemberHost};

use super::waiting_host::query;

/// Returns the state of each host. Those named in `skipped` are taken to have the same as this one.
pub(super) async fn query_hosts(
    handle: &MemberHandle,
    hosts: &HostList,
    own: &MemberHost,
    skipped: &[&str],
) -> Vec<HostState> {
    let name = &handle.identity().name;

    let mut queries = Vec::new();
    for host in hosts.iter() {
        let is_own = host.name == *name || skipped.contains(&host.name.as_str());
        let request = FormationRequest {
            name: name.clone(),
            member_id: handle.identity().member_id.0,
            ..FormationRequest::default()
        };
        queries.push(async move {
            if is_own {
                HostState::Member(own.clone())
            } else {
                query(handle.transport(), request, host).await
            }
        });
    }
    join_all(queries).await
}
