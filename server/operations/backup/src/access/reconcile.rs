//! Decides on the users and the keys of a cluster that goes back, for a restore, a recovery and a running cluster alike.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_core::auth::AuthStore;
use kvorum_core::ca::CaState;
use kvorum_core::{MemberId, administrators};
use kvorum_member::SiteState;
use kvorum_types::Timestamp;

use super::keys::remaining_keys;
use super::order::WayBack;
use super::report::{AccessChange, describe_added, describe_ended};
use super::users::{withhold, withhold_new_passwords};
use super::withheld_users::WithheldUser;

/// Where another state of the site comes from. The revocations of every source apply.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The most recent state in the backups. An abandoned timeline can have a higher auth revision.
    NewestBackup,
    /// The last state of a timeline that was written beside the newest one, as by a member and a copy of it. What it has ended
    /// since they both had the users `base` is ended in the newest too.
    Concurrent { base: AuthStore },
    /// The last state of any other timeline. The newest one has already taken its users into account.
    OlderBackup,
    /// The files of a member. They are superseded if a restore has followed that did not raise the auth revision.
    OldFiles { is_superseded: bool },
}

/// A state that may be later than the one which the cluster goes back to.
#[derive(Clone, Debug)]
pub(crate) struct Later {
    pub(crate) state: SiteState,
    pub(crate) source: Source,
}

/// Who sees the result before it takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Review {
    ByAdministrator,
    /// Whoever has the backup key can write a state. So this takes no password, no key and no user from one, and ignores a state
    /// that lacks this cluster's lockout.
    Unattended,
}

/// The cluster that goes back.
#[derive(Clone, Debug)]
pub(crate) struct Start<'a> {
    /// The users with which it would start, or which it has now.
    pub(super) auth: &'a AuthStore,
    /// The CA whose roots it has.
    pub(super) ca: &'a CaState,
    /// The CA at the point that it goes back to. A restore from backups has the latest roots, and only there do the two differ.
    pub(super) chosen_ca: &'a CaState,
    /// The users to which a running cluster went back. It keeps what it has granted since.
    pub(super) base: Option<&'a AuthStore>,
    /// The users of a state with a lower auth revision are not later, or were taken into account before.
    known_revision: u64,
    /// An administrator has reinstated the users that the states below this auth revision have ended.
    pub(super) reinstated_below: u64,
    /// Its members that other states have too.
    pub(super) survivors: BTreeSet<MemberId>,
    pub(super) review: Review,
}

impl<'a> Start<'a> {
    /// A recovery of the member `survivor`, which has this state.
    pub(crate) fn recovery(own: &'a SiteState, survivor: MemberId) -> Self {
        Self {
            survivors: BTreeSet::from([survivor]),
            ..Self::restore(own, &own.ca)
        }
    }

    /// A restore of the `chosen` state with the CA `ca`.
    pub(crate) fn restore(chosen: &'a SiteState, ca: &'a CaState) -> Self {
        Self {
            auth: &chosen.auth,
            ca,
            chosen_ca: &chosen.ca,
            base: None,
            known_revision: chosen.auth.revision(),
            reinstated_below: 0,
            survivors: BTreeSet::new(),
            review: Review::ByAdministrator,
        }
    }

    /// Says that the chosen state is one of the backups, so that their newest one is later whatever its auth revision.
    pub(crate) fn out_of_backups(self) -> Self {
        Self {
            known_revision: 0,
            ..self
        }
    }

    /// Keeps the users as they were, with the keys that only their deletion has ended.
    pub(crate) fn reinstating_users(self) -> Self {
        Self {
            reinstated_below: u64::MAX,
            ..self
        }
    }

    /// A running cluster with this state and these members, after a `way_back`.
    pub(crate) fn running(
        own: &'a SiteState,
        way_back: &'a WayBack,
        members: BTreeSet<MemberId>,
    ) -> Self {
        let reinstated = way_back.has_reinstated_users.then_some(&way_back.auth);
        Self {
            base: Some(&way_back.auth),
            known_revision: way_back.known_revision,
            reinstated_below: reinstated.map_or(0, AuthStore::revision),
            survivors: members,
            review: Review::Unattended,
            ..Self::restore(own, &own.ca)
        }
    }
}

/// The access with which the cluster continues.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) auth: AuthStore,
    pub(crate) ca: CaState,
    /// Highest auth revision of the states that were taken into account.
    pub(crate) known_revision: u64,
    /// The access of the chosen or the latest state that the cluster does not get.
    pub(crate) withheld: Vec<AccessChange>,
    pub(crate) withheld_users: Vec<WithheldUser>,
}

/// Returns the access of a cluster that goes back. Backups come first in `later`, and then files, the oldest first.
pub(crate) fn reconcile(start: &Start<'_>, later: &[Later], now: Timestamp) -> Outcome {
    // A state without this cluster's lockout comes from an old disk, or from the thief.
    let has_lockout = |later: &Later| !later.state.ca.lacks_lockout_of(start.ca);
    let sources = later
        .iter()
        .filter(|later| start.review == Review::ByAdministrator || has_lockout(later));
    let sources = Vec::from_iter(sources.map(|later| Later {
        state: converted(&later.state, now),
        source: later.source.clone(),
    }));
    let trusted = Vec::from_iter(sources.iter().filter(|later| has_lockout(later)));

    let mut auth = start.auth.clone();
    let mut known_revision = start.known_revision;
    let mut latest: Vec<SiteState> = Vec::new();
    for Later { state, source } in &trusted {
        let revision = state.auth.revision();
        let is_later = match source {
            Source::NewestBackup => revision >= known_revision,
            Source::OldFiles { is_superseded } => {
                !is_superseded && revision >= known_revision.max(start.auth.revision())
            }
            Source::Concurrent { .. } | Source::OlderBackup => false,
        };
        if !is_later {
            continue;
        }

        let mut state = state.clone();
        if matches!(source, Source::NewestBackup) {
            state.auth = without_concurrent_ends(&state, &trusted);
        }
        if revision >= start.reinstated_below {
            auth = without_ends_of(&state, &auth, start);
        }
        known_revision = revision;
        latest.push(state);
    }

    let ca = remaining_keys(start, &sources, &latest, &auth, now);
    let mut outcome = Outcome {
        withheld: describe_ended(start, &auth, &ca, now),
        withheld_users: Vec::new(),
        known_revision: known_revision.max(start.auth.revision()),
        auth,
        ca,
    };
    if start.review == Review::ByAdministrator {
        outcome.list_added(start, &latest, now);
    }
    outcome
}

impl Outcome {
    /// Adds what only the `latest` states have.
    fn list_added(&mut self, start: &Start<'_>, latest: &[SiteState], now: Timestamp) {
        let Some(last) = latest.last() else {
            return;
        };

        // Below feature level 5, an administrator's key needs no user, so only a password can be missing.
        let result = converted(&SiteState::of(&self.auth, &self.ca, &last.console), now);
        let is_new = |name: &str| {
            let user = last.auth.user(name);
            let has_password = user.is_some_and(|user| !user.password.is_empty());
            let users = if has_password {
                &self.auth
            } else {
                &result.auth
            };
            users.user(name).or(start.auth.user(name)).is_none()
        };
        self.withheld_users = WithheldUser::all_in(last, is_new);

        for added in describe_added(latest, &result, &self.withheld_users, now) {
            if self
                .withheld
                .iter()
                .all(|known| known.access != added.access)
            {
                self.withheld.push(added);
            }
        }
    }
}

/// Returns a state as feature level 5 has it, where the rights of administrators come from their users. Its auth revision stays,
/// because that orders the states.
pub(crate) fn converted(state: &SiteState, now: Timestamp) -> SiteState {
    let mut next = state.clone();
    let due = administrators::due(&state.ca, &state.auth, now.unix_s());

    let mut auth = Arc::new(next.auth);
    administrators::convert(due, &mut next.ca, &mut auth, &mut Vec::new());
    next.auth = Arc::unwrap_or_clone(auth);
    next.auth
        .import_state(state.auth.is_enabled(), state.auth.revision());
    next
}

fn without_concurrent_ends(newest: &SiteState, all: &[&Later]) -> AuthStore {
    let mut auth = newest.auth.clone();
    for Later { state, source } in all {
        if let Source::Concurrent { base } = source
            && state.auth.revision() > base.revision()
        {
            auth = withhold(&auth, base, &state.auth, newest.ca.is_initialized());
        }
    }
    auth
}

/// Returns `current` without the access that `later` has ended.
fn without_ends_of(later: &SiteState, current: &AuthStore, start: &Start<'_>) -> AuthStore {
    // That state may itself have gone back to a time before `current`, as when a restore is repeated with a better point. It
    // then lacks some access without having ended it, so only the changes since its way back count.
    let way_back = WayBack::load(&later.console).filter(|way_back| way_back.has_skipped(current));
    let skipped = way_back.as_ref().map(|way_back| &way_back.auth);
    let base = skipped.or(start.base).unwrap_or(current);

    let mut users = later.auth.clone();
    if start.review == Review::Unattended {
        withhold_new_passwords(&mut users, base);
    }
    withhold(current, base, &users, later.ca.is_initialized())
}
