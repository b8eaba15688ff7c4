//! The access of a cluster after a forced recovery. The survivor may have missed changes that the host's other files have. The
//! backups may be unreachable, so the member checks those once it runs.

use std::collections::BTreeSet;
use std::path::Path;

use kvorum_core::backend::{MetadataWrite, RecoveredState};
use kvorum_core::console::ConsoleStore;
use kvorum_core::{MemberId, StateMachine};
use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_proto::kvorumpb::{CaOp, ConsoleOp, SessionKey, ca_op::Op, console_op};
use kvorum_types::Timestamp;

use super::old_files::OldFiles;
use super::{OfflineError, rejected};
use crate::access::{
    CheckedStates, WayBack, describe_disabled, describe_keys, describe_passwords, describe_users,
    withhold_ended_in,
};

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
        let own = SiteState::of(machine.auth(), machine.ca(), machine.console());
        let mut access = Self::default();
        let old_files = OldFiles::of_site(data_dir, Some(tables), &own, &mut access.warnings);
        let has_backups = SITE_RECORD.stored(&own.console).is_some();
        if !own.ca.is_initialized() && !has_backups && old_files.is_empty() {
            return Ok(access);
        }

        // A join token may have been used or revoked since, and no file records that.
        let now = Timestamp::now();
        let tokens = own.ca.tokens.keys().map(|id| CaOp {
            now_unix_s: now.unix_s(),
            op: Some(Op::TokenRevoke(id.clone())),
        });
        let mut changes: Vec<_> = tokens.collect();

        let mut auth = own.auth.clone();
        let mut known_revision = auth.revision();
        for files in &old_files {
            let later = &files.state;
            changes.extend(
                own.ca
                    .missed_revocations(&later.ca, &BTreeSet::from([survivor])),
            );
            if later.ca.lacks_lockout_of(&own.ca) {
                continue;
            }

            if later.auth.revision() > known_revision && !files.is_superseded {
                known_revision = later.auth.revision();
                auth = withhold_ended_in(&auth, later);
            }
            if own.ca.lacks_lockout_of(&later.ca) {
                files.leave_for_next_start(data_dir)?;
                access.warnings.push(format!(
                    "the member has missed the lockout in {}, and repeats it when it starts",
                    files.dir.display()
                ));
            }
        }

        let mut ca = own.ca.clone();
        for change in &changes {
            // A lockout in progress rejects the purge of keys, and ends their access itself.
            let _ = ca.apply(change, machine.members(), &mut access.writes);
        }

        end_sessions(&own, now, &mut access.writes)?;

        let withheld = [
            describe_users(&own.auth, &auth),
            describe_passwords(&own.auth, &auth),
            describe_keys(&own.ca, &ca),
            describe_disabled(&own.auth, &auth),
        ];
        let withheld = withheld.into_iter().flatten();
        access.withheld = withheld.map(|change| change.text).collect();

        let way_back = WayBack::new(auth, known_revision, now);
        let checked = CheckedStates::load(&own.console).unwrap_or_default();
        let old_rows = SiteState::rows_of(own.auth.to_metadata_writes()).into_iter();
        let writes = &mut access.writes;
        writes.extend(old_rows.map(|(name, _)| MetadataWrite::MetaDelete(name)));
        writes.extend(way_back.auth.to_metadata_writes());
        writes.extend(way_back.record_writes(checked));
        Ok(access)
    }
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
