//! Decides when a view of keys is loaded again. It is not while only other keys change.

use crate::keys_url::KeysUrl;

/// After it was loaded again, a view rests this many times as long as that took, so a slow one cannot occupy the member.
const REST_FACTOR: u64 = 4;
const REST_MAX_MS: u64 = 60_000;
/// Longest rest of a view that is still called live.
const LIVE_REST_MS: u64 = 5000;

/// The keys that a view shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    pub prefix: Vec<u8>,
    /// True if the view shows only how many keys each subfolder has.
    pub is_shallow: bool,
    /// Revision at which the view was loaded; `None` if that failed.
    pub revision: Option<i64>,
}

impl Watched {
    /// Returns the keys that `url` lists, or `None` if it shows the past. `revision` is that of the listing, if it has loaded.
    pub fn listed(url: &KeysUrl, revision: Option<i64>) -> Option<Self> {
        url.is_live().then(|| Self {
            prefix: url.prefix.clone(),
            is_shallow: !url.flat,
            revision,
        })
    }
}

/// Request that keeps a view current.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowRequest {
    /// Finds out whether these keys have changed after this revision, for [`Follower::complete_check`].
    Check(Watched, i64),
    Reload,
}

/// How current a view is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// Latest revision at which the view is known to be right.
    pub revision: Option<i64>,
    /// True if the store has moved on, and the view is too slow to keep up.
    pub is_behind: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Checking,
    ReloadRequested,
    Reloading,
}

/// State of one view that follows the store.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    interval_ms: u64,
    phase: Phase,
    /// Keys that a check has found unchanged up to a revision.
    checked: Option<(Watched, i64)>,
    /// The store's revision at the last request.
    seen_revision: i64,
    /// Time of the last request or reload, and how long to wait from then.
    since_ms: u64,
    rest_ms: u64,
}

impl Follower {
    /// Creates a follower whose requests are at least `interval_ms` apart.
    pub fn new(interval_ms: u64) -> Self {
        Self {
            interval_ms,
            ..Self::default()
        }
    }

    /// Returns the request that is due. `watched` is `None` while the view is loading or paused.
    pub fn advance(
        &mut self,
        watched: Option<&Watched>,
        store_revision: i64,
        now_ms: u64,
    ) -> Option<FollowRequest> {
        let elapsed_ms = now_ms.abs_diff(self.since_ms);
        let keys = match (watched, self.phase) {
            (None, Phase::ReloadRequested) => {
                self.phase = Phase::Reloading;
                return None;
            }
            (Some(_), Phase::Reloading) => {
                self.phase = Phase::Idle;
                self.since_ms = now_ms;
                self.rest_ms = (REST_FACTOR * elapsed_ms)
                    .min(REST_MAX_MS)
                    .max(self.interval_ms);
                return None;
            }
            (None, _) | (_, Phase::Checking) => return None,
            (Some(keys), _) => keys,
        };

        // A store's revision goes back when it is restored. A failed view is retried once for each revision.
        let known = self.known_revision(keys);
        let is_new = store_revision != self.seen_revision && known != Some(store_revision);
        let is_due = is_new || known.is_some_and(|known| known < store_revision);
        if !is_due || elapsed_ms < self.rest_ms {
            return None;
        }

        self.seen_revision = store_revision;
        self.since_ms = now_ms;
        self.rest_ms = self.interval_ms;
        let Some(known) = known else {
            self.phase = Phase::ReloadRequested;
            return Some(FollowRequest::Reload);
        };
        self.phase = Phase::Checking;
        Some(FollowRequest::Check(keys.clone(), known))
    }

    /// Records up to which revision the keys are unchanged, if they are. Returns `true` if the view must be reloaded.
    pub fn complete_check(&mut self, keys: Watched, unchanged_until: Option<i64>) -> bool {
        self.checked = unchanged_until.map(|revision| (keys, revision));
        let must_reload = self.checked.is_none();
        self.phase = if must_reload {
            Phase::ReloadRequested
        } else {
            Phase::Idle
        };
        must_reload
    }

    pub fn freshness(&self, watched: Option<&Watched>, store_revision: i64) -> Freshness {
        let revision = watched.and_then(|keys| self.known_revision(keys));
        Freshness {
            revision,
            is_behind: self.rest_ms > LIVE_REST_MS
                && revision.is_some_and(|known| known < store_revision),
        }
    }

    fn known_revision(&self, keys: &Watched) -> Option<i64> {
        let checked = self.checked.as_ref().filter(|(checked, _)| checked == keys);
        checked.map(|(_, revision)| *revision).or(keys.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded_at(revision: Option<i64>) -> Watched {
        Watched {
            prefix: b"app/".to_vec(),
            is_shallow: false,
            revision,
        }
    }

    #[test]
    fn reloads_only_after_its_keys_have_changed() {
        let (mut follower, keys) = (Follower::new(0), loaded_at(Some(5)));
        let check = |after| Some(FollowRequest::Check(keys.clone(), after));
        assert_eq!(follower.advance(Some(&keys), 5, 0), None);

        assert_eq!(follower.advance(Some(&keys), 6, 1000), check(5));
        assert_eq!(
            follower.advance(Some(&keys), 7, 2000),
            None,
            "a check is in flight"
        );
        assert!(!follower.complete_check(keys.clone(), Some(7)));
        assert_eq!(follower.advance(Some(&keys), 7, 3000), None);
        assert_eq!(follower.freshness(Some(&keys), 7).revision, Some(7));

        assert_eq!(follower.advance(Some(&keys), 8, 4000), check(7));
        assert!(follower.complete_check(keys.clone(), None));
    }

    #[test]
    fn slow_view_rests_and_is_not_called_live() {
        let (mut follower, keys) = (Follower::new(0), loaded_at(Some(5)));
        follower.advance(Some(&keys), 6, 0);
        follower.complete_check(keys, None);
        assert_eq!(follower.advance(None, 9, 1000), None);

        let keys = loaded_at(Some(6));
        assert_eq!(follower.advance(Some(&keys), 9, 3000), None);
        assert_eq!(follower.advance(Some(&keys), 9, 14_000), None);
        assert!(follower.freshness(Some(&keys), 9).is_behind);
        assert!(follower.advance(Some(&keys), 9, 15_000).is_some());
    }

    #[test]
    fn catches_up_after_an_abandoned_reload() {
        let (mut follower, keys) = (Follower::new(0), loaded_at(Some(5)));
        follower.advance(Some(&keys), 6, 0);
        follower.complete_check(keys.clone(), None);
        follower.advance(None, 6, 10);
        follower.advance(Some(&keys), 6, 20);

        assert!(follower.advance(Some(&keys), 6, 1000).is_some());
    }

    #[test]
    fn retries_failed_view_once_for_each_revision() {
        let (mut follower, failed) = (Follower::new(0), loaded_at(None));
        assert_eq!(
            follower.advance(Some(&failed), 6, 0),
            Some(FollowRequest::Reload)
        );
        assert_eq!(follower.advance(Some(&failed), 6, 1000), None);
        assert_eq!(
            follower.advance(Some(&failed), 7, 2000),
            Some(FollowRequest::Reload)
        );
    }
}
