//! All that the duties about sections depend on. While it stays the same, they have nothing to do, however long the file is.

use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::CaState;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::MemberHandle;
use kvorum_proto::etcdserverpb::Member;
use tokio::sync::watch;

use super::file::Declarations;
use crate::process::{DeclaredApplication, DeclaredChannels, DeclaredUser, ProcessInfo};

pub(crate) struct Input {
    pub(crate) declarations: Arc<Declarations>,
    pub(crate) ca: Arc<CaState>,
    pub(crate) auth: Arc<AuthStore>,
    pub(crate) members: Vec<Member>,
    pub(crate) unreachable: Vec<MemberId>,
    pub(crate) is_leader: bool,
    level: FeatureLevel,
}

impl Input {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.declarations, &other.declarations)
            && Arc::ptr_eq(&self.ca, &other.ca)
            && Arc::ptr_eq(&self.auth, &other.auth)
            && self.is_leader == other.is_leader
            && self.level == other.level
            && self.members == other.members
            && self.unreachable == other.unreachable
    }
}

/// Reads the [`Input`], and copies the declarations only after a reload.
pub(crate) struct InputReader {
    applications: watch::Receiver<Vec<DeclaredApplication>>,
    users: watch::Receiver<Vec<DeclaredUser>>,
    channels: watch::Receiver<DeclaredChannels>,
    last: Option<Arc<Declarations>>,
}

impl InputReader {
    pub(crate) fn new(process: &ProcessInfo) -> Self {
        Self {
            applications: process.applications.clone(),
            users: process.users.clone(),
            channels: process.channels.clone(),
            last: None,
        }
    }

    pub(crate) fn read(&mut self, member: &MemberHandle) -> Input {
        Input {
            declarations: self.declarations(),
            ca: member.ca_state(),
            auth: member.auth().store(),
            members: member.members(),
            unreachable: member.cluster().unreachable_members(),
            is_leader: member.is_leader(),
            level: member.feature_level().level,
        }
    }

    pub(crate) fn declarations(&mut self) -> Arc<Declarations> {
        let applications = self.applications.borrow_and_update();
        let users = self.users.borrow_and_update();
        let channels = self.channels.borrow_and_update();
        if applications.has_changed() || users.has_changed() || channels.has_changed() {
            self.last = None;
        }

        Arc::clone(self.last.get_or_insert_with(|| {
            Arc::new(Declarations {
                applications: applications.clone(),
                users: users.clone(),
                channels: channels.clone(),
            })
        }))
    }
}
