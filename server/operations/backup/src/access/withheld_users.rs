//! The users that only the latest state has. They get no access on a way back, and are kept in task records, so that an
//! administrator can bring them back with their roles.

use kvorum_core::auth::{AuthInfo, AuthStore, withhold_password};
use kvorum_core::console::ConsoleStore;
use kvorum_member::{AdminError, MemberHandle, Record, SiteState, WITHHELD_USER_RECORDS};
use kvorum_proto::authpb::{Role, User};
use kvorum_proto::kvorumpb::TaskRecord;
use prost::Message;

use super::rights::has_root_role;
use super::steps::steps;
use super::users::name_of;

/// One record for each user, so that none exceeds the size limit.
const RECORDS: Record<WithheldUser> = Record::protobuf(WITHHELD_USER_RECORDS);

/// A user that a way back has withheld.
#[derive(Clone, PartialEq, Message)]
pub struct WithheldUser {
    /// The user, whose password is withheld too.
    #[prost(message, required, tag = "1")]
    pub user: User,
    #[prost(message, repeated, tag = "2")]
    roles: Vec<Role>,
}

impl WithheldUser {
    /// Returns the users of a state whose names are selected, also those that it has withheld itself. The files bring back a
    /// declared one.
    pub(super) fn all_in(state: &SiteState, is_selected: impl Fn(&str) -> bool) -> Vec<Self> {
        let latest = &state.auth;
        let mut earlier = Self::all(&state.console);
        earlier.retain(|user| is_selected(&user.name()) && latest.user(&user.name()).is_none());

        let users = latest.users().filter(|user| {
            let name = name_of(&user.name);
            is_selected(&name) && !latest.is_declared(&name)
        });
        let withheld = users.map(|user| {
            let roles = user.roles.iter().filter_map(|role| latest.role(role));
            Self {
                roles: roles.cloned().collect(),
                user: User {
                    password: withhold_password(&user.password),
                    ..user.clone()
                },
            }
        });
        withheld.chain(earlier).collect()
    }

    /// Returns the record with which a new cluster starts.
    pub(crate) fn initial_record(&self) -> TaskRecord {
        RECORDS.of(self.name()).initial(self)
    }

    /// Returns all that a cluster has.
    #[must_use]
    pub fn all(tables: &ConsoleStore) -> Vec<Self> {
        RECORDS.all(tables)
    }

    /// Returns the one with this name.
    #[must_use]
    pub fn get(tables: &ConsoleStore, name: &str) -> Option<Self> {
        RECORDS.of(name).get(tables).ok()?
    }

    /// Returns the name of the user.
    #[must_use]
    pub fn name(&self) -> String {
        name_of(&self.user.name)
    }

    /// Returns `true` if the user has the root role.
    #[must_use]
    pub fn is_root(&self) -> bool {
        has_root_role(&self.user)
    }

    /// Creates the user with its roles, unless another one has taken the name. A role that exists stays as it is. Can be repeated
    /// after a failure.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable.
    pub async fn bring_back(&self, member: &MemberHandle) -> Result<(), AdminError> {
        let current = member.auth().store();
        for step in steps(&current, &self.added_to(&current)) {
            let caller = AuthInfo::internal();
            member.auth().propose_change(&caller, step).await?;
        }
        self.forget(member).await
    }

    pub(super) fn added_to(&self, current: &AuthStore) -> AuthStore {
        let mut next = current.clone();
        let is_unfinished =
            |user: &User| user.roles.is_empty() && user.password == self.user.password;
        if !current.user(&self.name()).is_none_or(is_unfinished) {
            return next;
        }

        for role in &self.roles {
            if current.role(&name_of(&role.name)).is_none() {
                next.import_role(role.clone());
            }
        }
        next.import_user(self.user.clone());
        next
    }

    /// Deletes the record.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable.
    pub async fn forget(&self, member: &MemberHandle) -> Result<(), AdminError> {
        let record = RECORDS.of(self.name());
        Ok(record.update(member, |user| *user = None).await?)
    }
}
