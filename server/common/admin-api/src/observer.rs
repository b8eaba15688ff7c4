//! Observers, who read the status, events, metrics and the list of backups, and no key.

use crate::Overview;
use crate::health::{CheckName, hide_root_checks};

/// Role that makes a user an observer. The server creates it when it is first granted.
pub const OBSERVER_ROLE: &str = "kvorum:observer";
/// Start of the name of the role that marks a user of the configuration file.
pub const DECLARED_ROLE_PREFIX: &str = "declared:";

impl CheckName {
    /// Returns `true` if the detail of this check can have the name of a key.
    #[must_use]
    pub const fn names_key(self) -> bool {
        matches!(self, Self::ApplicationRejected | Self::StuckWatcher)
    }
}

/// How much a client sees of the health checks and events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Everything.
    Administrator,
    /// Everything but the names of keys.
    Observer,
    /// Only the state of the members.
    Other,
}

impl Audience {
    /// Removes what this audience may not see.
    pub fn restrict(self, overview: &mut Overview) {
        match self {
            Self::Administrator => {}
            Self::Observer => {
                let checks = overview.checks.iter_mut();
                for check in
                    checks.filter(|check| check.name.names_key() && !check.detail.is_empty())
                {
                    check.detail = "An administrator can see the details.".to_owned();
                }
            }
            Self::Other => hide_root_checks(overview),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{CheckSeverity, HealthCheck};

    #[test]
    fn observer_sees_the_checks_without_their_keys() {
        let check = |name| HealthCheck::new(name, CheckSeverity::Warning, "", "/hidden".to_owned());
        let mut overview = Overview {
            checks: [CheckName::ApplicationRejected, CheckName::StuckWatcher]
                .map(check)
                .into(),
            ..Overview::default()
        };

        Audience::Observer.restrict(&mut overview);
        assert_eq!(overview.checks.len(), 2);
        assert!(
            overview
                .checks
                .iter()
                .all(|check| !check.detail.contains("/hidden"))
        );
    }
}
