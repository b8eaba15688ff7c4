//! The states that a way back compares: that of the cluster itself, and those that may be later.

use std::collections::BTreeSet;

use kvorum_core::MemberId;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::CaState;
use kvorum_member::SiteState;

use super::order::WayBack;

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
    pub(super) known_revision: u64,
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
