//! Cancels watchers that have lost their read permission.

use super::hub::{WatchHub, Watcher};
use crate::auth::AuthStore;
use crate::error::Error;

/// Returns the cancel reason for a rejected watcher: a gRPC status in Go's format, as etcd sends it.
pub(super) const fn cancel_reason(error: Error) -> &'static str {
    match error {
        Error::UserEmpty => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        Error::AuthOldRevision => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        Error::InvalidAuthToken => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        Error::TooManyWatchers => {
            "rpc error: code = ResourceExhausted desc = kvorum: too many watchers for the member's memory-limit: cancel unused watchers, or raise it"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

impl WatchHub {
    /// Cancels watchers that may no longer read their keys. Call before publishing events that were written after the
    /// change of permissions.
    pub fn cancel_unauthorized(&mut self, auth: &AuthStore, current: i64) {
        let lost_permission = |w: &Watcher| {
            auth.check_watch_permission(&w.owner, w.selector.interval())
                .err()
        };
        let watchers = self.watchers_mut().iter();
        let canceled: Vec<_> = watchers
            .filter_map(|(key, w)| lost_permission(w).map(|error| (*key, error)))
            .collect();
        for (key, error) in canceled {
            self.cancel_with_reason(key, current, cancel_reason(error));
        }
    }
}
