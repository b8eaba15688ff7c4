//! Withholds the access that a running cluster has missed the end of, because it went back to an earlier state.
//!
//! A recovery does not wait for the backup target, and a reverted disk runs no command at all. So before a member saves its
//! first state, it reads those that its cluster has neither written nor checked.
//!
//! Whoever has the backup key can write such a state. **A running cluster therefore takes no credential from the backups. Unless
//! it has a record of going back, it accepts only states that are proven to be its own.**

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use kvorum_core::MemberId;
use kvorum_core::auth::AuthInfo;
use kvorum_core::membership::ClusterMembership;
use kvorum_member::{MemberHandle, SiteState, StateRows};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, command};
use kvorum_trust::MemberCa as _;
use kvorum_types::Timestamp;
use tracing::{debug, warn};

use super::BackupTask;
use super::backoff::Backoff;
use super::error::BackupError;
use super::history::History as _;
use super::records::replicate;
use super::state_proof::is_proven;
use crate::access::{
    self, CHECKED_RECORD, CheckedStates, Later, Source, WayBack, confirmed_by, is_same_site,
    reconcile, steps,
};
use crate::backup_target::TargetError;
use crate::format::{DecryptionKeys, Entry, decode_rows};
use crate::offline::left_state_path;
use crate::site::Site;

/// Name under which the audit log shows the changes.
const ACTOR: &str = "recovery";

/// Progress of this task's check of the backups.
#[derive(Default)]
pub(super) struct AccessCheck {
    /// What the cluster went back to, if it did. It is known from the first quorum on.
    start: Option<Start>,
    /// Whether this member or another has checked the states since the start. A running cluster does not go back, so later ones
    /// come from a concurrent writer.
    is_done: bool,
    /// For a member that does not write to the target.
    backoff: Backoff,
}

struct Start {
    /// A reverted disk leaves no record, so this is then the state of the first quorum.
    way_back: WayBack,
    is_recorded: bool,
    checked: CheckedStates,
}

fn own_state(handle: &MemberHandle) -> SiteState {
    let (auth, ca) = (handle.auth().store(), handle.ca_state());
    let mut state = SiteState::of(&auth, &ca, &handle.console());
    state.members = ClusterMembership::initial(handle.members());
    state
}

fn checked_states(handle: &MemberHandle) -> CheckedStates {
    CheckedStates::load(&handle.console()).unwrap_or_default()
}

impl BackupTask {
    /// Notes the users with which the cluster has started. Call it after a read barrier.
    pub(super) fn note_start(&mut self) {
        let handle = &self.handle;
        self.access.start.get_or_insert_with(|| {
            let checked = checked_states(handle);
            let recorded = WayBack::load(&handle.console()).filter(|_| checked.has_gone_back);
            Start {
                checked,
                is_recorded: recorded.is_some(),
                way_back: recorded.unwrap_or_else(|| WayBack::unrecorded(&handle.auth().store())),
            }
        });
    }

    /// Notes whether another member has checked the backups. After a restore or a recovery, the leader checks them although it
    /// does not write them, as in a drill.
    pub(super) async fn check_access_while_idle(&mut self) {
        if self.access.is_done || !self.access.backoff.has_elapsed() || self.handle.leader() == 0 {
            return;
        }
        let Some(start) = &self.access.start else {
            return match self.handle.read_barrier().await {
                Ok(()) => self.note_start(),
                Err(_) => self.access.backoff.failed(),
            };
        };

        self.access.is_done = start.checked != checked_states(&self.handle);
        let is_leader = self.handle.leader() == self.handle.identity().member_id.0;
        if self.access.is_done || !is_leader || !start.is_recorded {
            return;
        }

        let result = match self.list_target().await {
            Ok(site) => self.check_access(&site).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            warn!(%error, "failed to check the backups for revocations; retrying");
        }
        self.access.backoff.failed();
    }

    /// Withholds what has ended in the unchecked states of `site`, and records them as checked.
    pub(super) async fn check_access(&mut self, site: &Site) -> Result<(), BackupError> {
        let mut site = site.clone();
        let mut unchecked = self.unchecked_states(&site);
        if unchecked.iter().any(|state| site.catalog.is_summary(state)) {
            site = Site::open(site.folder, &self.key, self.archive.keys()?.readers()).await?;
            unchecked = self.unchecked_states(&site);
        }

        if let Some(start) = self.access.start.as_ref().filter(|_| !self.access.is_done) {
            // Until a lockout has replaced the cluster key, the thief has it.
            let key = self.archive.keys()?.cluster_key;
            let key = key.filter(|_| !self.handle.ca_state().is_locking_out());
            let cluster_id = self.archive.cluster_id();
            let is_trusted = |rows: &StateRows, entry: &Entry| {
                start.is_recorded
                    || key
                        .as_ref()
                        .is_some_and(|key| is_proven(rows, key, cluster_id, entry))
            };

            let own_key = self.handle.ca().member_key();
            site.readers
                .extend(DecryptionKeys::new(Vec::from_iter(own_key)));

            let mut states = Vec::new();
            for entry in unchecked
                .iter()
                .filter(|_| start.is_recorded || key.is_some())
            {
                let rows = self.read_state(&site, *entry).await?;
                let rows = rows.filter(|rows| is_trusted(rows, entry));
                states.extend(rows.map(|rows| SiteState::decode(&rows)));
            }
            withhold_missed(
                &self.handle,
                &in_order(states, &self.handle),
                &start.way_back,
            )
            .await?;
        }

        let states = site.catalog.last_states();
        self.access.is_done |= !states.is_empty();
        let add_all = |checked: &mut CheckedStates| {
            states.iter().for_each(|(_, state)| checked.add(state));
        };
        self.edit_checked(add_all).await;
        Ok(())
    }

    /// Records that this member has written the states up to `head`.
    pub(super) async fn note_saved(&self, head: Entry) {
        let add_head = |checked: &mut CheckedStates| {
            checked.add(&head);
            checked.has_gone_back = false;
        };
        self.edit_checked(add_head).await;
    }

    /// After a failure, the next member that takes over the backups checks those states again.
    async fn edit_checked(&self, edit: impl Fn(&mut CheckedStates)) {
        if self.handle.leader() != 0 {
            let edit =
                |recorded: &mut Option<CheckedStates>| edit(recorded.get_or_insert_default());
            replicate(&self.handle, &CHECKED_RECORD, edit).await;
        }
    }

    fn unchecked_states(&self, site: &Site) -> Vec<Entry> {
        let states = site.catalog.last_states().into_iter();
        let states = states.map(|(_, state)| state);
        match CheckedStates::load(&self.handle.console()) {
            Some(checked) => states.filter(|state| !checked.contains(state)).collect(),
            // The record is as old as the proofs, so only a disk that was reverted to before both finds one, in the newest state.
            None => states.take(1).collect(),
        }
    }

    /// Returns `None`, and reports it, for a state that no retry can read.
    async fn read_state(
        &self,
        site: &Site,
        state: Entry,
    ) -> Result<Option<StateRows>, BackupError> {
        match site.rows(state).await {
            Err(error @ (TargetError::Altered(_) | TargetError::Encryption { .. })) => {
                warn!(%error, "failed to read the revocations of a backup");
                let event = AuditEvent {
                    actor: ACTOR.to_owned(),
                    operation: AuditOperation::BackupOpened.into(),
                    result: "failed".to_owned(),
                    detail: format!(
                        "the revocations and lockouts in timeline {} are unknown: repeat them, or restore with the \
                         recovery key",
                        state.timeline
                    ),
                    ..AuditEvent::default()
                };
                audit(&self.handle, event).await;
                Ok(None)
            }
            rows => Ok(Some(rows?)),
        }
    }
}

/// Names the sources of saved `states`, which start with the most recent. A thief's state must not hide the cluster's own newest.
fn in_order(states: Vec<SiteState>, handle: &MemberHandle) -> Vec<Later> {
    let own_ca = handle.ca_state();
    let newest = states
        .iter()
        .position(|state| !state.ca.lacks_lockout_of(&own_ca));

    let later = |(index, state)| Later {
        state,
        source: if Some(index) == newest {
            Source::NewestBackup
        } else {
            Source::OlderBackup
        },
    };
    states.into_iter().enumerate().map(later).collect()
}

/// Withholds what has ended in the files that this member's files have taken the place of, if a command has left their state.
pub(super) async fn withhold_left_state(handle: MemberHandle, data_dir: PathBuf) {
    let path = left_state_path(&data_dir);
    let rows = match fs::read(&path) {
        Ok(content) => decode_rows(content.into()).unwrap_or_default(),
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => return warn!(%error, "failed to read the revocations of earlier files"),
    };
    let later = [Later {
        state: SiteState::decode(&rows),
        source: Source::OldFiles {
            is_superseded: false,
        },
    }];

    let attempt = async || -> Result<(), BackupError> {
        handle.ready().await;
        handle.read_barrier().await?;
        let own = own_state(&handle);
        if !is_same_site(&own, &later[0].state) {
            return Ok(());
        }
        withhold_missed(&handle, &later, &WayBack::unrecorded(&own.auth)).await
    };
    let mut backoff = Backoff::default();
    while let Err(error) = attempt().await {
        warn!(%error, "failed to apply the revocations of earlier files; retrying");
        backoff.failed();
        tokio::time::sleep(backoff.remaining()).await;
    }

    if let Err(error) = fs::remove_file(&path) {
        warn!(%error, path = %path.display(), "failed to remove file; remove it manually");
    }
}

/// Withholds what has ended in the `later` states, of which the cluster that took the `way_back` knows nothing, and repeats their
/// lockout. Can be repeated after a failure.
async fn withhold_missed(
    handle: &MemberHandle,
    later: &[Later],
    way_back: &WayBack,
) -> Result<(), BackupError> {
    let caller = AuthInfo::internal();
    let own = own_state(handle);
    let members = BTreeSet::from_iter(own.members.iter().map(|member| MemberId(member.id)));
    let start = access::Start::running(&own, way_back, members.clone());
    let outcome = reconcile(&start, later, Timestamp::now());

    for change in own.ca.missed_revocations(&outcome.ca, &members) {
        let op = command::Op::Ca(Box::new(change));
        handle.propose(&caller, op).await?;
    }

    // A revocation can delete a declared user, and an administrator may have made changes meanwhile.
    let current = own_state(handle);
    let start = access::Start::running(&current, way_back, members);
    let users = reconcile(&start, later, Timestamp::now()).auth;
    for step in steps(&current.auth, &users) {
        handle.auth().propose_change(&caller, step).await?;
    }

    for change in outcome.withheld {
        let text = change.to_string();
        warn!(access = text, "withheld access that had already ended");
        let event = AuditEvent {
            actor: ACTOR.to_owned(),
            operation: change.operation.into(),
            result: "ok".to_owned(),
            detail: text,
            ..AuditEvent::default()
        };
        audit(handle, event).await;
    }

    let own = own_state(handle);
    let mut cas = later.iter().map(|later| &later.state.ca);
    let locked = cas.find(|ca| own.ca.lacks_lockout_of(ca) && !ca.lacks_lockout_of(&own.ca));
    if let Some(locked) = locked.filter(|_| !own.ca.is_locking_out()) {
        let confirmed = confirmed_by(locked, &own, handle.identity().member_id);
        let lockout = locked.lockout();
        let host = lockout.map_or("unknown", |lockout| &lockout.member_name);
        handle.ca().begin_lockout(ACTOR, host, confirmed).await?;
        warn!(host, "repeating a lockout that this cluster had missed");
    }
    Ok(())
}

async fn audit(handle: &MemberHandle, event: AuditEvent) {
    if let Err(error) = handle.audit(event).await {
        debug!(%error, "failed to write audit event");
    }
}
