//! A member that runs in the test process, without a network.

use std::path::PathBuf;

use bytes::Bytes;
use kvorum_member::{AuthInfo, Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::{etcdserverpb as pb, kvorumpb};
use kvorum_test_support::TempDir;

/// Running member, stopped on drop.
pub(crate) struct Running {
    pub(crate) member: Option<Member>,
    pub(crate) handle: MemberHandle,
    directory: PathBuf,
    /// Owns `directory`, unless the test does.
    temp: Option<TempDir>,
}

impl Running {
    pub(crate) async fn start() -> Self {
        let temp = TempDir::new();
        let mut running = Self::start_in(temp.join("data")).await;
        running.temp = Some(temp);
        running
    }

    pub(crate) async fn start_in(directory: PathBuf) -> Self {
        Self::start_with(directory, MemberOptions::default()).await
    }

    pub(crate) async fn start_with(directory: PathBuf, options: MemberOptions) -> Self {
        let options = MemberOptions {
            data_dir: directory.clone(),
            log_segment_bytes: 1 << 20,
            ..options
        };
        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts");
        let handle = member.spawn_handle().expect("a handle");
        member.ready().await;

        Self {
            member: Some(member),
            handle,
            directory,
            temp: None,
        }
    }

    /// Restarts the member with its data directory.
    pub(crate) async fn restart(mut self) -> Self {
        self.member.take().expect("it runs").stop();
        let mut restarted = Self::start_in(self.directory.clone()).await;
        restarted.temp = self.temp.take();
        restarted
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            member.stop();
        }
    }
}

impl Running {
    pub(crate) async fn put(&self, pairs: Vec<(Vec<u8>, Vec<u8>)>) {
        let put = |(key, value): (Vec<u8>, Vec<u8>)| pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest::new(key, value))),
        };
        let request = pb::TxnRequest {
            success: pairs.into_iter().map(put).collect(),
            ..Default::default()
        };
        let written = self.handle.txn(&AuthInfo::internal(), request).await;
        written.expect("the write succeeds");
    }

    pub(crate) async fn change(&self, op: Op) {
        let changed = self.handle.auth().change(&AuthInfo::internal(), op).await;
        changed.expect("it is allowed");
    }

    /// Creates root, a user `u` who may read `r/` and write `w/`, a key in each, and a lease on the first key.
    pub(crate) async fn with_users() -> Self {
        let running = Self::start().await;
        for op in [
            add("root"),
            role_of("root", "root"),
            add("u"),
            Op::RoleAdd("r".into()),
            grant(Type::Read, "r/", "r0"),
            grant(Type::Write, "w/", "w0"),
            role_of("u", "r"),
        ] {
            running.change(op).await;
        }

        let internal = AuthInfo::internal();
        let lease = pb::LeaseGrantRequest { id: 7, ttl: 100 };
        let granted = running.handle.lease_grant(&internal, lease).await;
        granted.expect("it is new");
        for (key, lease) in [("r/a", 7), ("w/a", 0), ("secret", 0)] {
            let put = running
                .handle
                .put(&internal, pb::PutRequest::new(key, "v").with_lease(lease))
                .await;
            put.expect("authentication is still disabled");
        }

        running.change(Op::Enable(kvorumpb::AuthEnable {})).await;
        running
    }

    pub(crate) fn caller(&self, name: &str) -> AuthInfo {
        AuthInfo::user(name, self.handle.auth().store().revision())
    }
}

pub(crate) fn add(name: &str) -> Op {
    Op::UserAdd(kvorumpb::UserAdd {
        name: name.into(),
        password_hash: Bytes::from_static(b"$2a$04$hash"),
        no_password: false,
    })
}

pub(crate) fn role_of(user: &str, role: &str) -> Op {
    Op::UserGrantRole(kvorumpb::UserRole {
        user: user.into(),
        role: role.into(),
    })
}

pub(crate) fn grant(kind: Type, key: &str, end: &str) -> Op {
    Op::RoleGrantPermission(kvorumpb::RoleGrant {
        role: "r".into(),
        permission: Some(Permission {
            perm_type: kind as i32,
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
        }),
    })
}
