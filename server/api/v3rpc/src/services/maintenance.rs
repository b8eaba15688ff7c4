//! Maintenance service: status, alarms, hashes, leadership.

use kvorum_core::etcd_version::{
    CLUSTER_VERSION, DOWNGRADE_VERSION, SERVER_VERSION, STORAGE_VERSION,
};
use kvorum_core::{Error, MemberId};
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::downgrade_request::DowngradeAction;
use kvorum_proto::etcdserverpb::*;
use kvorum_telemetry::MemberStatus;
use semver::Version;
use tonic::{Request, Response};

use crate::error::{Code, Status};
use crate::generated::etcdserverpb::maintenance_server::Maintenance;
use crate::services::caller::{Reply, to_reply, to_status, unpack};
use crate::services::service_context::ServiceContext;

#[tonic::async_trait]
impl Maintenance for ServiceContext {
    async fn alarm(&self, request: Request<AlarmRequest>) -> Reply<AlarmResponse> {
        let (caller, request) = unpack(request)?;
        let operation = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => AuditOperation::AlarmRaised,
            Ok(AlarmAction::Deactivate) => AuditOperation::AlarmCleared,
            Ok(AlarmAction::Get) | Err(_) => {
                return to_reply(
                    self.handle
                        .maintenance()
                        .alarm(caller.auth_info(), request)
                        .await,
                );
            }
        };

        let detail = format!(
            "{} of member {:x}",
            request.alarm().as_str_name(),
            request.member_id
        );
        let changing = self.run_audited(&caller, (operation, detail), async move |handle, by| {
            handle.maintenance().alarm(&by, request).await
        });
        to_reply(changing.await)
    }

    async fn status(&self, request: Request<StatusRequest>) -> Reply<StatusResponse> {
        let (caller, StatusRequest {}) = unpack(request)?;
        let status = self
            .handle
            .client_status(caller.auth_info())
            .map_err(to_status)?;
        Ok(Response::new(StatusResponse {
            header: Some(self.handle.header(status.revision)),
            version: SERVER_VERSION.to_owned(),
            db_size: status.db_size,
            leader: status.leader,
            raft_index: status.committed,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: errors(&status),
            db_size_in_use: status.db_size_in_use,
            is_learner: self.handle.is_learner(),
            storage_version: STORAGE_VERSION.to_owned(),
            db_size_quota: configured_quota(status.quota),
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// Defragments the state file. The response has no header; clients of the gateway expect exactly `{}`.
    async fn defragment(&self, request: Request<DefragmentRequest>) -> Reply<DefragmentResponse> {
        let (caller, DefragmentRequest {}) = unpack(request)?;
        let member = self.describe_member(self.handle.identity().member_id);
        let description = (AuditOperation::DatabaseDefragmented, member);
        let defragmenting = self.run_audited(&caller, description, async |handle, by| {
            handle.maintenance().defragment(&by).await
        });
        to_reply(
            defragmenting
                .await
                .map(|()| DefragmentResponse { header: None }),
        )
    }

    async fn hash(&self, request: Request<HashRequest>) -> Reply<HashResponse> {
        let (caller, HashRequest {}) = unpack(request)?;
        Ok(Response::new(HashResponse {
            hash: self
                .handle
                .maintenance()
                .hash(caller.auth_info())
                .await
                .map_err(to_status)?,
            header: self.header(),
        }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Reply<HashKvResponse> {
        let (caller, request) = unpack(request)?;
        let hashed = self
            .handle
            .maintenance()
            .hash_kv(caller.auth_info(), request.revision)
            .await
            .map_err(to_status)?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.handle.header(hashed.revision)),
            hash: hashed.hash,
            compact_revision: hashed.compact_revision,
            hash_revision: hashed.hash_revision,
        }))
    }

    /// Starts the transfer of leadership. Only the leader can do that, and only to a voter. The response has no header.
    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Reply<MoveLeaderResponse> {
        let (caller, request) = unpack(request)?;
        let own_id = self.handle.header(0).member_id;
        if self.handle.leader() != own_id {
            return Err(to_status(Error::NotLeader));
        }

        let voter = |member: &Member| member.id == request.target_id && !member.is_learner;
        if !self.handle.members().iter().any(voter) {
            return Err(to_status(Error::BadLeaderTransferee));
        }

        if request.target_id != own_id {
            let target = MemberId(request.target_id);
            let description = (
                AuditOperation::LeadershipTransferred,
                self.describe_member(target),
            );
            let moving = self.run_audited(&caller, description, async move |handle, by| {
                handle.cluster().move_leader(&by, target).await
            });
            moving.await?;
        }

        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    /// Checks a request as etcd does. A downgrade never starts, as no earlier version can read this member's files.
    async fn downgrade(&self, request: Request<DowngradeRequest>) -> Reply<DowngradeResponse> {
        let (_, request) = unpack(request)?;
        let action =
            DowngradeAction::try_from(request.action).map_err(|_| Status::UNKNOWN_ACTION)?;
        let target = match action {
            DowngradeAction::Cancel => DOWNGRADE_VERSION,
            _ => major_minor(&request.version).ok_or(Status::DOWNGRADE_FORMAT)?,
        };
        self.handle.read_barrier().await.map_err(to_status)?;
        if target != DOWNGRADE_VERSION {
            return Err(Status::DOWNGRADE_TARGET.into());
        }
        if action == DowngradeAction::Enable {
            let text = "kvorum: there is no earlier version to downgrade to";
            return Err(Status::new(Code::FailedPrecondition, text).into());
        }

        Ok(Response::new(DowngradeResponse {
            header: self.header(),
            version: CLUSTER_VERSION.trim_end_matches(".0").to_owned(),
        }))
    }
}

/// Parses `3.5` or a semantic version.
fn major_minor(text: &str) -> Option<(u64, u64)> {
    let version = Version::parse(text).or_else(|_| Version::parse(&format!("{text}.0")));
    version.ok().map(|version| (version.major, version.minor))
}

/// Converts the quota to etcd's form, in which a disabled quota is negative.
const fn configured_quota(quota: i64) -> i64 {
    if quota == i64::MAX { -1 } else { quota }
}

/// Returns the problems of this member, with etcd's texts.
fn errors(status: &MemberStatus) -> Vec<String> {
    let no_leader = (status.leader == 0).then(|| "etcdserver: no leader".to_owned());
    no_leader
        .into_iter()
        .chain(status.alarms.iter().map(alarm_text))
        .collect()
}

/// Formats an alarm as Go prints the message, which is what etcd sends: without empty fields, a space after each
/// field.
fn alarm_text(alarm: &AlarmMember) -> String {
    let member = match alarm.member_id {
        0 => String::new(),
        id => format!("memberID:{id} "),
    };
    match alarm.alarm() {
        AlarmType::None => member,
        raised => format!("{member}alarm:{} ", raised.as_str_name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_quota_is_negative() {
        assert_eq!(configured_quota(i64::MAX), -1);
        assert_eq!(configured_quota(2 << 30), 2 << 30);
    }

    #[test]
    fn alarm_texts_match_etcd() {
        let raised = |kind: AlarmType| AlarmMember {
            member_id: 77,
            alarm: kind.into(),
        };
        let status = MemberStatus {
            leader: 0,
            alarms: vec![raised(AlarmType::Nospace), raised(AlarmType::None)],
            ..Default::default()
        };
        assert_eq!(
            errors(&status),
            [
                "etcdserver: no leader",
                "memberID:77 alarm:NOSPACE ",
                "memberID:77 "
            ]
        );
    }

    #[test]
    fn downgrade_target_is_previous_minor_version() {
        let parsed = |text| major_minor(text).ok_or(text);
        assert_eq!(parsed("3.4.1"), Ok((3, 4)));
        for text in ["3.5", "3.5.0", "3.5.7", "3.5.0-rc.1", "3.5.0+x"] {
            assert_eq!(parsed(text), Ok(DOWNGRADE_VERSION));
        }

        for text in [
            "", "x", "3", "3.5.0.1", "v3.5", " 3.5", "3.5.", "-1.5", "3.5.x",
        ] {
            assert_eq!(parsed(text), Err(text));
        }

        let (major, minor) = DOWNGRADE_VERSION;
        assert_eq!(parsed(CLUSTER_VERSION), Ok((major, minor + 1)));
    }
}
