//! [`StoreAccess`] of a running member.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use kvorum_console_api::{
    Alarm, HistoryPoint, MemberIdentity, MemberRole, MemberStatus, MetricsSample, Overview,
    RaftStatus, StoreStatus,
};
use kvorum_core::mvcc::listing_outline::ListingOutline;
use kvorum_member::{AuthInfo, Error, MemberHandle};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::compare::TargetUnion;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::mvccpb;
use prost::Message;
use prost::bytes::Bytes;

use crate::keys::listing;
use crate::store::access::{
    KeyAt, KeyChange, KeyRevisions, KeyValue, ListRequest, ListingPage, SearchPage, SearchRequest,
    StoreAccess, StoreError, key_value, refusal,
};

/// Time for which the health of the member is judged, seconds.
const RECENT_S: u64 = 300;

/// Number of times that a change is tried again after one of users or roles.
const RETRIES: usize = 5;

/// Reads the store through a member handle.
pub(crate) struct MemberStoreAccess {
    pub(crate) handle: MemberHandle,
    cluster_name: String,
    started_unix_ms: u64,
    started: Instant,
}

impl MemberStoreAccess {
    pub(crate) fn new(handle: MemberHandle, cluster_name: String) -> Self {
        Self {
            handle,
            cluster_name,
            started_unix_ms: unix_ms(),
            started: Instant::now(),
        }
    }

    fn identity(&self) -> MemberIdentity {
        let identity = self.handle.identity();
        MemberIdentity {
            cluster_name: self.cluster_name.clone(),
            cluster_id: hex(identity.cluster_id.0),
            member_id: hex(identity.member_id.0),
            member_name: identity.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_unix_ms: self.started_unix_ms,
        }
    }
}

impl MemberStoreAccess {
    /// Returns the user with the current auth revision: the session proves who it is, whatever has changed since the
    /// request began.
    pub(crate) fn current(&self, by: AuthInfo) -> AuthInfo {
        by.at_revision(self.handle.auth().revision())
    }

    /// Returns the log latency of the last minutes, oldest first; other statistics are left out.
    pub(crate) fn recent_samples(&self) -> Vec<MetricsSample> {
        let sample = |point: HistoryPoint| MetricsSample {
            sync: point.sync,
            ..MetricsSample::default()
        };
        let (_, points) = self.handle.history(unix_ms() / 1000, RECENT_S);
        points.into_iter().map(sample).collect()
    }

    /// Returns the wall-clock time of an instant; always the same one for the same instant, so that readers see no change.
    fn unix_ms_at(&self, at: Instant) -> u64 {
        let after = millis(at.saturating_duration_since(self.started));
        let before = millis(self.started.saturating_duration_since(at));
        (self.started_unix_ms + after).saturating_sub(before)
    }

    fn feature_level(&self) -> kvorum_console_api::FeatureLevelStatus {
        let state = self.handle.feature_level();
        let wait_ms = kvorum_core::replica::UpgradeOptions::default().wait_ms;
        kvorum_console_api::FeatureLevelStatus {
            level: state.level.0,
            next_level: state.next.map(|(level, _)| level.0),
            remaining_ms: state
                .next
                .map(|(_, waited_ms)| wait_ms.saturating_sub(waited_ms)),
        }
    }

    /// Status of all members, as the connections of this one tell it.
    fn members(&self, leader: u64) -> Vec<MemberStatus> {
        let own = self.handle.identity().member_id.0;
        let peers = self.handle.peers();
        let status = |member: pb::Member| {
            let peer = peers.iter().find(|peer| peer.id.0 == member.id);
            let silent = peer.filter(|peer| !peer.is_connected);
            let build = if member.id == own {
                Some(kvorum_member::own_build())
            } else {
                peer.and_then(|peer| peer.build.clone())
            };
            MemberStatus {
                version: build
                    .as_ref()
                    .map(|build| build.kvorum_version().to_owned()),
                feature_level_max: build.map(|build| build.levels.max.0),
                id: hex(member.id),
                role: match member.is_learner {
                    true => MemberRole::Learner,
                    false if member.id == leader => MemberRole::Leader,
                    false => MemberRole::Follower,
                },
                is_self: member.id == own,
                unreachable_since_unix_ms: silent.map(|peer| self.unix_ms_at(peer.since)),
                behind: if member.id == own {
                    Some(0)
                } else {
                    peer.and_then(|peer| peer.behind)
                },
                name: member.name,
                client_urls: member.client_ur_ls,
                peer_urls: member.peer_ur_ls,
            }
        };

        let mut all: Vec<_> = self.handle.members().into_iter().map(status).collect();
        all.sort_by(|a, b| {
            (a.name.is_empty(), &a.name, &a.id).cmp(&(b.name.is_empty(), &b.name, &b.id))
        });
        all
    }
}

impl StoreAccess for MemberStoreAccess {
    fn overview(&self) -> Overview {
        let status = self.handle.status();
        let figures = self.handle.latest_figures();
        let members = self.handle.members();
        let own = self.handle.identity().member_id.0;
        let leader = members.iter().find(|member| member.id == status.leader);
        let learners = members.iter().filter(|member| member.is_learner).count();

        Overview {
            identity: self.identity(),
            raft: RaftStatus {
                leader_id: if status.leader == 0 {
                    String::new()
                } else {
                    hex(status.leader)
                },
                leader_name: leader.map(|member| member.name.clone()).unwrap_or_default(),
                is_leader: status.leader == own,
                term: status.term,
                voters: (members.len() - learners) as u32,
                learners: learners as u32,
            },
            members: self.members(status.leader),
            feature_level: self.feature_level(),
            alarms: status.alarms.iter().map(alarm).collect(),
            notices: self.handle.notices().list(),
            now: MetricsSample {
                unix_ms: unix_ms(),
                store: StoreStatus {
                    revision: status.revision,
                    compact_revision: status.compact_revision,
                    keys: status.keys,
                    db_size: unsigned(status.db_size),
                    db_size_in_use: unsigned(status.db_size_in_use),
                    quota: unsigned(status.quota),
                },
                committed: status.committed,
                applied: status.applied,
                puts_per_s: figures.puts_per_s,
                gets_per_s: figures.gets_per_s,
                sync: figures.sync,
                apply: figures.stages.apply,
                watchers: status.watchers,
                leases: status.leases,
            },
        }
    }

    fn list(
        &self,
        by: AuthInfo,
        request: ListRequest,
    ) -> BoxFuture<'_, Result<ListingPage, StoreError>> {
        Box::pin(listing::page(&self.handle, self.current(by), request))
    }

    fn outline(
        &self,
        by: AuthInfo,
        request: ListRequest,
    ) -> BoxFuture<'_, Result<ListingOutline, StoreError>> {
        Box::pin(async move {
            let by = self.current(by);
            let listing = (&request.prefix[..], &request.delimiter[..]);
            let outline = self.handle.outline_prefix(&by, listing, request.revision);
            outline.await.map_err(refusal)
        })
    }

    fn search(
        &self,
        by: AuthInfo,
        request: SearchRequest,
    ) -> BoxFuture<'_, Result<SearchPage, StoreError>> {
        let handle = self.handle.clone();
        let by = self.current(by);
        // Reads values from disk, and compares them all.
        let search = move || listing::search(&handle, &by, request);
        Box::pin(blocking(search))
    }

    fn get(
        &self,
        by: AuthInfo,
        key: Vec<u8>,
        revision: i64,
    ) -> BoxFuture<'_, Result<KeyAt, StoreError>> {
        Box::pin(async move {
            // Like all reads here, returns the applied state of this member with its revision, as the console must
            // work without a quorum.
            let request = pb::RangeRequest {
                key: key.into(),
                revision,
                serializable: true,
                ..Default::default()
            };

            let reply = self
                .handle
                .range(&self.current(by), request)
                .await
                .map_err(refusal)?;

            Ok(KeyAt {
                revision: if revision > 0 {
                    revision
                } else {
                    reply.revision
                },
                current_revision: reply.revision,
                found: reply.kvs.first().map(decode).transpose()?,
            })
        })
    }

    fn history(
        &self,
        by: AuthInfo,
        key: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'_, Result<KeyRevisions, StoreError>> {
        let handle = self.handle.clone();
        let by = self.current(by);
        // Versions that are not in memory are read from disk one by one.
        Box::pin(blocking(move || past(&handle, &by, &key, limit)))
    }

    fn change(
        &self,
        by: AuthInfo,
        changes: Vec<KeyChange>,
    ) -> BoxFuture<'_, Result<i64, StoreError>> {
        Box::pin(async move {
            let is_blind = changes
                .iter()
                .all(|change| change.value.is_some() && change.seen_revision == 0);
            let request = guarded(changes);
            let mut reply = self
                .handle
                .txn(&self.current(by.clone()), request.clone())
                .await;

            // Users or roles have changed meanwhile, so nothing was written.
            for _ in 0..RETRIES {
                if !matches!(reply, Err(Error::AuthOldRevision)) {
                    break;
                }
                reply = self
                    .handle
                    .txn(&self.current(by.clone()), request.clone())
                    .await;
            }

            // Who may write but not read cannot have seen a version.
            if matches!(reply, Err(Error::PermissionDenied)) && is_blind {
                let unguarded = pb::TxnRequest {
                    compare: Vec::new(),
                    ..request
                };
                reply = self.handle.txn(&self.current(by), unguarded).await;
            }

            let reply = reply.map_err(refusal)?;
            if reply.succeeded {
                Ok(reply.header.map_or(0, |header| header.revision))
            } else {
                Err(StoreError::Conflict)
            }
        })
    }
}

/// Runs a read that blocks on a thread for such work.
async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let result = tokio::task::spawn_blocking(read).await;
    result.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string())))
}

/// Returns a transaction that makes the changes if all keys are still as their author has read them.
fn guarded(changes: Vec<KeyChange>) -> pb::TxnRequest {
    let mut request = pb::TxnRequest::default();
    for change in changes {
        let key = Bytes::from(change.key);
        request.compare.push(pb::Compare {
            result: pb::compare::CompareResult::Equal.into(),
            target: pb::compare::CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(change.seen_revision)),
            ..Default::default()
        });

        let operation = match change.value {
            Some(value) => Request::RequestPut(pb::PutRequest {
                key,
                value: value.into(),
                ignore_lease: change.seen_revision != 0,
                ..Default::default()
            }),
            None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                ..Default::default()
            }),
        };
        request.success.push(pb::RequestOp {
            request: Some(operation),
        });
    }

    request
}

fn past(
    handle: &MemberHandle,
    by: &AuthInfo,
    key: &[u8],
    limit: usize,
) -> Result<KeyRevisions, StoreError> {
    let versions = handle.key_history(by, key).map_err(refusal)?;
    let status = handle.status();
    let cut = versions.len() > limit;
    let newest = versions.into_iter().rev().take(limit);
    let changes: Vec<_> = newest
        .map(|version| (version.revision.main, version.kv.map(key_value)))
        .collect();
    let revisions: Vec<i64> = changes.iter().map(|(revision, _)| *revision).collect();

    Ok(KeyRevisions {
        changes,
        times: handle.revision_times(&revisions),
        cut,
        compact_revision: status.compact_revision,
        current_revision: status.revision,
    })
}

/// Decodes a stored key-value pair.
fn decode(kv: &Bytes) -> Result<KeyValue, StoreError> {
    let kv = mvccpb::KeyValue::decode(kv.clone()).map_err(|error| {
        StoreError::Unavailable(format!("a stored pair does not decode: {error}"))
    })?;
    Ok(key_value(kv))
}

fn alarm(raised: &pb::AlarmMember) -> Alarm {
    let kind = pb::AlarmType::try_from(raised.alarm);
    let kind = kind.map_or_else(
        |_| raised.alarm.to_string(),
        |kind| kind.as_str_name().to_owned(),
    );
    Alarm {
        kind,
        member_id: hex(raised.member_id),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

fn unsigned(n: i64) -> u64 {
    u64::try_from(n).unwrap_or_default()
}

/// Returns the seconds since 1970.
pub(crate) fn unix_s() -> i64 {
    i64::try_from(unix_ms() / 1000).unwrap_or(i64::MAX)
}

pub(crate) fn unix_ms() -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
