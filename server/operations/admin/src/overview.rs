//! Builds the [`Overview`] from the local member's state.

use std::time::{Duration, Instant};

use kvorum_admin_api::health::HealthCheck;
use kvorum_admin_api::{
    Alarm, MemberIdentity, MemberRole, MemberStatus, MetricsSample, Overview, RaftStatus,
    StoreStatus,
};
use kvorum_core::MemberId;
use kvorum_member::{MemberHandle, Offline};
use kvorum_proto::etcdserverpb as pb;
use kvorum_settings::CLUSTER_NAME;
use kvorum_trust::MemberCa as _;
use kvorum_types::Timestamp;
use tokio::sync::watch;

pub(crate) struct OverviewReader {
    handle: MemberHandle,
    cluster_name: Option<String>,
    started: Timestamp,
    started_instant: Instant,
    checks: watch::Receiver<Vec<HealthCheck>>,
}

impl OverviewReader {
    pub(crate) fn new(
        handle: MemberHandle,
        cluster_name: Option<String>,
        checks: watch::Receiver<Vec<HealthCheck>>,
    ) -> Self {
        Self {
            handle,
            cluster_name,
            started: Timestamp::now(),
            started_instant: Instant::now(),
            checks,
        }
    }

    fn identity(&self) -> MemberIdentity {
        let identity = self.handle.identity();
        MemberIdentity {
            cluster_name: self
                .handle
                .settings()
                .get(CLUSTER_NAME)
                .or_else(|| self.cluster_name.clone())
                .or_else(|| self.handle.ca().default_cluster_name())
                .unwrap_or_else(|| format!("cluster-{:.4}", identity.cluster_id)),
            is_declared: self.handle.ca().is_declared(),
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            member_name: identity.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_unix_ms: self.started.unsigned_ms(),
        }
    }

    /// Converts an instant to wall-clock time. The result is stable across calls, so subscribers see no spurious
    /// changes.
    fn time_at(&self, at: Instant) -> Timestamp {
        let after = at.saturating_duration_since(self.started_instant);
        let before = self.started_instant.saturating_duration_since(at);
        self.started + after - before
    }

    fn feature_level(&self) -> kvorum_admin_api::FeatureLevelStatus {
        let state = self.handle.feature_level();
        let wait_ms = kvorum_core::replica::UpgradeOptions::default().wait_ms;
        kvorum_admin_api::FeatureLevelStatus {
            level: state.level.0,
            next_level: state.next.map(|(level, _)| level.0),
            remaining_ms: state
                .next
                .map(|(_, waited_ms)| wait_ms.saturating_sub(waited_ms)),
        }
    }

    /// Returns the status of all members, based on this member's peer connections.
    fn members(&self, leader: u64) -> Vec<MemberStatus> {
        let local_id = self.handle.identity().member_id.0;
        let peers = self.handle.peers();
        let status = |member: pb::Member| {
            let peer = peers.iter().find(|peer| peer.id.0 == member.id);
            let offline = self.handle.cluster().offline(MemberId(member.id));
            let build = if member.id == local_id {
                Some(kvorum_peer::own_build())
            } else {
                peer.and_then(|peer| peer.build.clone())
            };
            MemberStatus {
                version: build
                    .as_ref()
                    .map(|build| build.kvorum_version().to_owned()),
                feature_level_max: build.map(|build| build.levels.max.0),
                id: MemberId(member.id),
                role: if member.is_learner {
                    MemberRole::Learner
                } else if member.id == leader {
                    MemberRole::Leader
                } else {
                    MemberRole::Follower
                },
                is_arbiter: self.handle.is_arbiter(MemberId(member.id)),
                is_self: member.id == local_id,
                unreachable_since_unix_ms: offline
                    .map(|offline| self.time_at(offline.since()).unsigned_ms()),
                is_disk_stalled: matches!(
                    offline,
                    Some(Offline::DiskStalled(_) | Offline::DiskFull(_))
                ),
                is_disk_full: matches!(offline, Some(Offline::DiskFull(_))),
                is_cut_off: matches!(offline, Some(Offline::CutOff(_))),
                leader_id: match peer {
                    Some(peer) => peer.leader.filter(|_| peer.is_connected),
                    None => (member.id == local_id && leader != 0).then_some(MemberId(leader)),
                },
                is_awaiting_replacement: peer.is_some_and(|peer| peer.is_awaiting_replacement),
                is_untrusted: peer.is_some_and(|peer| peer.is_untrusted && !peer.is_connected),
                has_other_secret: peer.is_some_and(|peer| peer.has_other_secret),
                entries_behind: if member.id == local_id {
                    Some(0)
                } else {
                    peer.and_then(|peer| peer.behind)
                },
                name: member.name,
                client_urls: member.client_urls,
                peer_urls: member.peer_urls,
            }
        };

        let mut all: Vec<_> = self.handle.members().into_iter().map(status).collect();
        all.sort_by(|a, b| {
            (a.name.is_empty(), &a.name, &a.id).cmp(&(b.name.is_empty(), &b.name, &b.id))
        });
        all
    }

    /// Returns the current status. Reads only local state, so it is cheap.
    pub(crate) fn overview(&self) -> Overview {
        let is_starting = !self.handle.is_ready();
        let status = self.handle.status();
        let metrics = self.handle.telemetry().history().latest();
        let members = self.handle.members();
        let local_id = self.handle.identity().member_id.0;
        let leader = members.iter().find(|member| member.id == status.leader);
        let learners = members.iter().filter(|member| member.is_learner).count();
        let (configured_timeout, election_timeout) = self.handle.election_timeouts();

        Overview {
            identity: self.identity(),
            raft: RaftStatus {
                leader_id: (status.leader != 0).then_some(MemberId(status.leader)),
                leader_name: leader.map(|member| member.name.clone()).unwrap_or_default(),
                is_leader: status.leader == local_id,
                term: status.term,
                voters: (members.len() - learners) as u32,
                learners: learners as u32,
                election_timeout_ms: millis(election_timeout),
                configured_election_timeout_ms: millis(configured_timeout),
            },
            members: self.members(status.leader),
            feature_level: self.feature_level(),
            alarms: status.alarms.iter().map(alarm).collect(),
            checks: self.checks.borrow().clone(),
            hidden_severity: None,
            now: MetricsSample {
                is_starting,
                unix_ms: Timestamp::now().unsigned_ms(),
                store: StoreStatus {
                    revision: status.revision,
                    compact_revision: status.compact_revision,
                    history_start_unix_ms: self
                        .handle
                        .store()
                        .history_start()
                        .map(Timestamp::unsigned_ms),
                    keys: status.keys,
                    db_size: unsigned(status.db_size),
                    db_size_in_use: unsigned(status.db_size_in_use),
                    quota_bytes: unsigned(status.quota),
                    quota_source: self.handle.quota_source(),
                },
                commit_index: status.committed,
                applied_index: status.applied,
                puts_per_s: metrics.puts_per_s,
                gets_per_s: metrics.gets_per_s,
                cluster: self.handle.telemetry().history().cluster_activity(),
                sync: metrics.sync,
                apply: metrics.stages.apply,
                watchers: status.watchers,
                leases: status.leases,
            },
        }
    }
}

fn alarm(raised: &pb::AlarmMember) -> Alarm {
    let kind = pb::AlarmType::try_from(raised.alarm).map_or_else(
        |_| raised.alarm.to_string(),
        |kind| kind.as_str_name().to_owned(),
    );
    Alarm {
        kind,
        member_id: MemberId(raised.member_id),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn unsigned(n: i64) -> u64 {
    u64::try_from(n).unwrap_or_default()
}
