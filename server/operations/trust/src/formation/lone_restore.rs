//! Lets a restored cluster whose original is gone serve without a majority of the declared hosts.

use std::collections::BTreeMap;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::formation::{HostState, LoneRestore, later_restore};
use kvorum_member::{FOUNDERS_WAIVED_RECORD, RecordError};
use kvorum_telemetry::Condition;
use tracing::info;

use super::host_queries::query_hosts;
use super::own_state::OwnState;

const OTHER_CLUSTER: Condition = Condition::new(
    CheckName::Formation,
    CheckSeverity::Critical,
    "Other hosts run another cluster",
);

/// Queries the declared hosts once if this cluster is restored and still forming, and ends its wait if they allow it.
/// `responses` has the last response of each host, by name.
pub(super) async fn run_round(
    own: &OwnState,
    responses: &mut BTreeMap<String, HostState>,
) -> Result<(), RecordError> {
    let handle = &own.handle;
    let options = handle.transport().formation();
    let Some(options) = options.filter(|_| own.is_forming_after_restore()) else {
        own.set_yields_to(None);
        handle.local_checks().set(OTHER_CLUSTER, None);
        return Ok(());
    };

    let state = own.get();
    let mut hosts = query_hosts(handle, &options.hosts, &state, &[]).await;

    // A cluster that misses a query, or restarts, is not gone.
    for (host, response) in options.hosts.iter().zip(&mut hosts) {
        match (&*response, responses.get(&host.name)) {
            (HostState::Unknown(_), Some(last)) => response.clone_from(last),
            _ => drop(responses.insert(host.name.clone(), response.clone())),
        }
    }
    own.set_yields_to(later_restore(&state, &hosts));

    // The original of a drill may be running where no query reaches it.
    if handle.settings().view().is_restore_drill() {
        return Ok(());
    }

    match LoneRestore::decide(&state, &hosts) {
        LoneRestore::Wait(positions) => {
            let listed = options.hosts.iter().enumerate();
            let others = listed.filter(|(position, _)| positions.contains(position));
            let names = Vec::from_iter(others.map(|(_, host)| host.name.as_str()));
            let detail = format!(
                "This restored cluster serves no clients while another cluster runs on {}. A host with another bootstrap \
                 secret counts as one. Stop kvorum on the hosts of the cluster that you do not want, run `kvorum recover \
                 set-aside` there, and start it again. If those hosts stay off, restart this member.",
                names.join(", ")
            );
            handle.local_checks().set(OTHER_CLUSTER, Some(detail));
        }
        LoneRestore::Serve => {
            handle.local_checks().set(OTHER_CLUSTER, None);
            FOUNDERS_WAIVED_RECORD
                .update(handle, |is_waived| *is_waived = Some(true))
                .await?;
            info!(
                "found no other cluster on the declared hosts; the restored cluster serves clients"
            );
        }
    }
    Ok(())
}
