//! A member that runs in the test process, without a network. The tests of the reports in `kvorum-admin` use it too.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use kvorum_member::{AuthInfo, Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::{etcdserverpb as pb, kvorumpb};

/// Running member, stopped on drop.
pub(super) struct Running {
    pub(super) member: Option<Member>,
    pub(super) handle: MemberHandle,
    pub(super) directory: PathBuf,
}

impl Running {
    pub(super) async fn start() -> Self {
        static DIRECTORIES: AtomicU32 = AtomicU32::new(0);
        let number = DIRECTORIES.fetch_add(1, Ordering::Relaxed);
        let name = format!("kvorum-requests-{}-{number}", std::process::id());
        Self::start_in(std::env::temp_dir().join(name)).await
    }

    pub(super) async fn start_in(directory: PathBuf) -> Self {
        let options = MemberOptions {
            data_dir: directory.clone(),
            log_segment_bytes: 1 << 20,
            ..Default::default()
        };
        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts");
        let handle = member.spawn_handle().expect("a handle");
        member.ready().await;

        Self {
            member: Some(member),
            handle,
            directory,
        }
    }

    /// Restarts the member with its data directory.
    pub(super) async fn restart(mut self) -> Self {
        self.member.take().expect("it runs").stop();
        Self::start_in(std::mem::take(&mut self.directory)).await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            member.stop();
            // Each test has its own directory.
            let _ = std::fs::remove_dir_all(&self.directory);
        }
    }
}

impl Running {
    pub(super) async fn put(&self, pairs: Vec<(Vec<u8>, Vec<u8>)>) {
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
}

impl Running {
    pub(super) async fn change(&self, op: Op) {
        let changed = self.handle.auth().change(&AuthInfo::internal(), op).await;
        changed.expect("it is allowed");
    }

    /// Creates root, a user `u` who may read `r/` and write `w/`, a key in each, and a lease on the first key.
    pub(super) async fn with_users() -> Self {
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

    pub(super) fn caller(&self, name: &str) -> AuthInfo {
        AuthInfo::user(name, self.handle.auth().store().revision())
    }
}

pub(super) fn add(name: &str) -> Op {
    Op::UserAdd(kvorumpb::UserAdd {
        name: name.into(),
        password_hash: Bytes::from_static(b"$2a$04$hash"),
        no_password: false,
    })
}

pub(super) fn role_of(user: &str, role: &str) -> Op {
    Op::UserGrantRole(kvorumpb::UserRole {
        user: user.into(),
        role: role.into(),
    })
}

pub(super) fn grant(kind: Type, key: &str, end: &str) -> Op {
    Op::RoleGrantPermission(kvorumpb::RoleGrant {
        role: "r".into(),
        permission: Some(Permission {
            perm_type: kind as i32,
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
        }),
    })
}
