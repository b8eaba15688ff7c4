//! Identity with which a request is authorized.

use std::sync::Arc;

use kvorum_proto::kvorumpb;

/// User name and auth revision of a request, as established by the member that received it (etcd: `AuthInfo`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthInfo(AuthInfoKind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum AuthInfoKind {
    Internal,
    /// Like `Internal`, with a name for the history of keys.
    Administrator(Arc<str>),
    Anonymous,
    User(UserInfo),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct UserInfo {
    name: Arc<str>,
    auth_revision: u64,
    native_rules: bool,
}

impl AuthInfo {
    /// Client without credentials. Has no permissions while authentication is enabled.
    #[must_use]
    pub const fn anonymous() -> Self {
        Self(AuthInfoKind::Anonymous)
    }

    /// The cluster itself, for commands that do not originate from a client.
    #[must_use]
    pub const fn internal() -> Self {
        Self(AuthInfoKind::Internal)
    }

    /// Client of the admin socket, or holder of a key with rights of its own. Has the rights of the
    /// [cluster itself](Self::internal), and is no user, but its changes are recorded under this name.
    #[must_use]
    pub const fn administrator(name: Arc<str>) -> Self {
        Self(AuthInfoKind::Administrator(name))
    }

    /// User authenticated at `auth_revision`. An empty name means anonymous.
    #[must_use]
    pub fn user(name: impl Into<Arc<str>>, auth_revision: u64) -> Self {
        Self::new(name.into(), auth_revision, false)
    }

    /// User to whom kvorum's rules apply instead of etcd's: permissions are checked even while authentication is
    /// disabled, and access to all keys includes compaction.
    #[must_use]
    pub fn native_user(name: impl Into<Arc<str>>, auth_revision: u64) -> Self {
        Self::new(name.into(), auth_revision, true)
    }

    fn new(name: Arc<str>, auth_revision: u64, native_rules: bool) -> Self {
        if name.is_empty() {
            Self::anonymous()
        } else {
            Self(AuthInfoKind::User(UserInfo {
                name,
                auth_revision,
                native_rules,
            }))
        }
    }

    /// Returns the same user authenticated at another auth revision.
    #[must_use]
    pub fn at_revision(mut self, auth_revision: u64) -> Self {
        if let AuthInfoKind::User(user) = &mut self.0 {
            user.auth_revision = auth_revision;
        }
        self
    }

    const fn as_user(&self) -> Option<&UserInfo> {
        match &self.0 {
            AuthInfoKind::User(user) => Some(user),
            AuthInfoKind::Internal | AuthInfoKind::Administrator(_) | AuthInfoKind::Anonymous => {
                None
            }
        }
    }

    /// Returns the user name, if there is one.
    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        self.as_user().map(|user| &*user.name)
    }

    /// Returns the auth revision at which the user was authenticated, 0 if there is no user.
    #[must_use]
    pub const fn auth_revision(&self) -> u64 {
        match self.as_user() {
            Some(user) => user.auth_revision,
            None => 0,
        }
    }

    /// Returns `true` for a [`native_user`](Self::native_user).
    #[must_use]
    pub const fn has_native_rules(&self) -> bool {
        matches!(self.as_user(), Some(user) if user.native_rules)
    }

    /// Returns `true` for commands issued by the cluster itself, or by an administrator with its rights.
    #[must_use]
    pub const fn is_internal(&self) -> bool {
        matches!(
            self.0,
            AuthInfoKind::Internal | AuthInfoKind::Administrator(_)
        )
    }

    /// Returns `true` for a client without credentials.
    #[must_use]
    pub const fn is_anonymous(&self) -> bool {
        matches!(self.0, AuthInfoKind::Anonymous)
    }

    /// Converts to the form used in the log and between members; `None` for internal commands.
    #[must_use]
    pub fn to_wire(&self) -> Option<kvorumpb::AuthInfo> {
        match &self.0 {
            AuthInfoKind::Internal => None,
            AuthInfoKind::Administrator(name) => Some(kvorumpb::AuthInfo {
                user: name.to_string(),
                is_administrator: true,
                ..Default::default()
            }),
            AuthInfoKind::Anonymous => Some(kvorumpb::AuthInfo::default()),
            AuthInfoKind::User(user) => Some(kvorumpb::AuthInfo {
                user: user.name.to_string(),
                auth_revision: user.auth_revision,
                native_rules: user.native_rules,
                is_administrator: false,
            }),
        }
    }

    /// Converts from the form used in the log and between members.
    #[must_use]
    pub fn from_wire(wire: Option<&kvorumpb::AuthInfo>) -> Self {
        match wire {
            None => Self::internal(),
            Some(wire) if wire.is_administrator => Self::administrator(wire.user.as_str().into()),
            Some(wire) => Self::new(
                wire.user.as_str().into(),
                wire.auth_revision,
                wire.native_rules,
            ),
        }
    }
}
