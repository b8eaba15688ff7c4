//! The access of a cluster after a forced recovery. The survivor may have missed changes that the host's other files have. The
//! backups may be unreachable, so the member checks those once it runs.

use std::path::Path;

use kvorum_core::backend::{MetadataWrite, RecoveredState};
use kvorum_core::console::ConsoleStore;
use kvorum_core::{MemberId, StateMachine};
use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_proto::kvorumpb::{ConsoleOp, SessionKey, console_op};
use kvorum_types::Timestamp;

use super::old_files::OldFiles;
use super::{OfflineError, rejected};
use crate::access::{CheckedStates, Outcome, Start, WayBack, reconcile};

/// What a recovery changes in the survivor's access.
#[derive(Debug, Default)]
pub(super) struct RecoveredAccess {
    pub(super) writes: Vec<MetadataWrite>,
    pub(super) withheld: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl RecoveredAccess {
    pub(super) fn new(
        data_dir: &Path,
        tables: &RecoveredState,
        machine: &StateMachine,
        survivor: MemberId,
    ) -> Result<Self, OfflineError> {
        let mut own = SiteState::of(machine.auth(), machine.ca(), machine.console());
        own.members = machine.members().clone();
        let mut access = Self::default();
        let old_files = OldFiles::of_site(data_dir, Some(tables), &own, &mut access.warnings);
        let has_backups = SITE_RECORD.stored(&own.console).is_some();
        if !own.ca.is_initialized() && !has_backups && old_files.is_empty() {
            return Ok(access);
        }

        for files in &old_files {
            let later = &files.state.ca;
            if own.ca.lacks_lockout_of(later) && !later.lacks_lockout_of(&own.ca) {
                files.leave_for_next_start(data_dir)?;
                access.warnings.push(format!(
                    "the member has missed the lockout in {}, and repeats it when it starts",
                    files.dir.display()
                ));
            }
        }

        let now = Timestamp::now();
        let later = Vec::from_iter(old_files.iter().map(OldFiles::to_later));
        let mut outcome = reconcile(&Start::recovery(&own, survivor), &later, now);
        access.withheld = outcome.withheld.iter().map(ToString::to_string).collect();

        // A join token may have been used or revoked since, and no file records that.
        outcome.ca.tokens.clear();
        end_sessions(&own, now, &mut access.writes)?;
        access.writes.extend(replacing_writes(&own, &outcome, now));
        Ok(access)
    }
}

/// Returns the writes that replace the users and the CA of `own`, and record the way back.
fn replacing_writes(own: &SiteState, outcome: &Outcome, now: Timestamp) -> Vec<MetadataWrite> {
    let old = [own.auth.to_metadata_writes(), own.ca.to_metadata_writes()].concat();
    let old = SiteState::rows_of(old).into_iter();
    let mut writes = Vec::from_iter(old.map(|(name, _)| MetadataWrite::MetaDelete(name)));

    let way_back = WayBack::new(outcome.auth.clone(), outcome.known_revision, now);
    let checked = CheckedStates::load(&own.console).unwrap_or_default();
    writes.extend(outcome.ca.to_metadata_writes());
    writes.extend(way_back.auth.to_metadata_writes());
    writes.extend(way_back.record_writes(&outcome.withheld_users, checked));
    writes
}

/// A console session may have been ended since, and no file records that.
fn end_sessions(
    own: &SiteState,
    now: Timestamp,
    writes: &mut Vec<MetadataWrite>,
) -> Result<(), OfflineError> {
    let Some(old_key) = own.console.session_key() else {
        return Ok(());
    };

    let failed =
        |error: &dyn std::fmt::Display| rejected(format!("failed to end the sessions: {error}"));
    let mut key = vec![0; old_key.len()];
    getrandom::fill(&mut key).map_err(|error| failed(&error))?;
    let change = ConsoleOp {
        now_unix_ms: now.unix_ms(),
        op: Some(console_op::Op::SessionKey(SessionKey {
            key: key.into(),
            replace: false,
            by: String::new(),
        })),
    };

    // An empty store takes the key without an audit event, whose number the event of the recovery needs.
    let applied = ConsoleStore::default().apply(&change, &own.auth, writes);
    applied.map_err(|error| failed(&error))
}
