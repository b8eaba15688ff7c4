//! Decides on the users and the keys of a cluster that goes back, for a restore, a recovery and a running cluster alike.

use std::sync::Arc;

use kvorum_core::administrators;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::CaState;
use kvorum_member::SiteState;
use kvorum_types::Timestamp;

use super::keys::remaining_keys;
use super::order::WayBack;
use super::report::{
    AccessChange, describe_added, describe_ended, describe_keys, describe_passwords, describe_users,
};
use super::sources::{Later, Review, Source, Start};
use super::users::{withhold, withhold_new_passwords};
use super::withheld_users::WithheldUser;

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

/// Describes the access that returns because the administrator has asked for the users as they were.
pub(crate) fn describe_reinstated(
    reinstated: &Outcome,
    otherwise: &Outcome,
    now: Timestamp,
) -> Vec<String> {
    let changes = [
        describe_users(&reinstated.auth, &otherwise.auth),
        describe_passwords(&reinstated.auth, &otherwise.auth),
        describe_keys(&reinstated.ca, &otherwise.ca, now),
    ];
    Vec::from_iter(changes.into_iter().flatten().map(|change| change.access))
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
