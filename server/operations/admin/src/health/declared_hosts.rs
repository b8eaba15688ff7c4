//! What a member observes about the hosts that should vote. `membership` evaluates it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_core::formation::DeclaredHost;
use kvorum_member::MemberHandle;
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_trust::MemberCa as _;
use tokio::sync::watch;

use crate::process::member_health::{ListedHost, TransferReport};

/// Why each listed host that is not a member is absent, by its name.
pub(super) type Absences = BTreeMap<String, String>;

/// Queries the listed hosts that are not members. Sends nothing while all are members.
pub(super) struct AbsenceQueries(pub(super) watch::Sender<Absences>);

impl Duty for AbsenceQueries {
    const NAME: &'static str = "query the absent hosts";
    const INTERVAL: Duration = Duration::from_secs(5);
    const NEEDS: Needs = Needs::Ready;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let members = member.members();
        let mut absent = declared_hosts(member);
        absent.retain(|host| members.iter().all(|member| member.name != host.name));

        let queries = absent.into_iter().map(|host| async move {
            let absence = member.ca().explain_absence(&host).await;
            (host.name, absence)
        });
        let explained = join_all(queries).await;
        self.0.send_replace(explained.into_iter().collect());
        Ok(())
    }
}

/// Returns the hosts in the `members` setting; none outside of a declared cluster.
pub(super) fn listed_hosts(handle: &MemberHandle, absences: &Absences) -> Vec<ListedHost> {
    let listed = |host: DeclaredHost| ListedHost {
        peer_url: host.peer_url(),
        absence: absences.get(&host.name).cloned(),
        name: host.name,
    };
    declared_hosts(handle).into_iter().map(listed).collect()
}

fn declared_hosts(handle: &MemberHandle) -> Vec<DeclaredHost> {
    let formation = handle.transport().formation();
    formation.map_or_else(Vec::new, |options| options.hosts.iter().cloned().collect())
}

/// Returns the snapshot transfers with each peer that has had one.
pub(super) fn transfers(handle: &MemberHandle) -> Vec<TransferReport> {
    let reports = handle.peers().into_iter().map(|peer| TransferReport {
        peer: peer.id,
        completed: peer.snapshots.completed,
        failed: peer.snapshots.failed,
        idle_s: peer.snapshots.advanced.map(|at| at.elapsed().as_secs()),
        last_error: peer.snapshots.last_error,
    });
    reports
        .filter(|report| report.idle_s.is_some() || report.failed > 0)
        .collect()
}
