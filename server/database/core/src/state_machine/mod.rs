//! Replicated state machine. Applies committed commands and returns their results and key events.
//!
//! Applying an entry cannot fail. A rejected command has an error as its result; only a failure to read the state store
//! is fatal.

mod dependent_access;
mod stored_history;

pub use stored_history::{
    interrupted_compaction, restore_digests, restored_compact_revision,
    restored_finished_compaction,
};

use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self, command::Op, console_op::Op as ConsoleChange};

use crate::alarm::{self, AlarmStore};
use crate::auth::{self, AuthInfo, AuthStore, RequiredPermission, required_permissions};
use crate::backend::{BackendError, MetadataWrite};
use crate::ca::{CaError, CaState};
use crate::command_result::{AuthResult, CommandResult};
use crate::console::{ConsoleStore, SESSION_KEY_BYTES};
use crate::declared_users;
use crate::error::Error;
use crate::feature_level::{FeatureLevel, FeatureLevelState, META_FEATURE_LEVEL};
use crate::formation;
use crate::lease::Lessor;
use crate::lockout;
use crate::membership::ClusterMembership;
use crate::mvcc::stamp::Cause;
use crate::mvcc::{Event, MvccStore, OpCounts, ReadError, WriteTxn};
use crate::proposal_dedup::ProposalSessions;
use crate::requester::check_requester;
use crate::sections;
use crate::types::{LeaseId, MemberId, RequestId};

pub(crate) use dependent_access::changes_users;

const META_CLUSTER_VERSION: &str = "cluster_version";
/// Meta key that `TestCommand` writes.
const META_TEST: &str = "test";
/// Meta key that marks a state imported from a member of an etcd cluster. Members import at different log indexes, so
/// their digests differ. The first corruption check in the log resets the digests and removes the key.
pub const META_IMPORTED: &str = "imported";

/// Options of the state machine.
#[derive(Clone, Copy, Debug)]
pub struct StateMachineOptions {
    /// Logical size from which puts are rejected, in bytes; `i64::MAX` for no quota. May differ between members: it
    /// affects only the response to a command, never the state.
    pub quota_bytes: i64,
    /// Minimum lease TTL, in seconds. Shorter ones are raised to it. Must be equal on all members.
    pub lease_ttl_min_s: i64,
}

/// Result and effects of one applied command.
#[derive(Debug)]
pub struct ApplyResult {
    /// Request to respond to.
    pub request_id: RequestId,
    /// Store revision after the command, for the response header.
    pub revision: i64,
    /// Result for the client; [`Error::Timeout`] for a duplicate, which is skipped.
    pub result: Result<CommandResult, Error>,
    /// Changed keys, all with the same main revision.
    pub events: Vec<Event>,
    /// New compact revision after a compaction. Watchers behind it must be canceled, and the store thread must remove
    /// old records.
    pub compacted: Option<i64>,
    /// Operation counts for metrics.
    pub ops: OpCounts,
    /// Effect on users, roles and tokens.
    pub auth: auth::AuthApplyResult,
}

/// Log position and time at which a command is applied.
#[derive(Clone, Copy, Debug)]
pub struct ApplyContext {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Clock of this member, in milliseconds. Used only for the lease deadlines of the leader.
    pub now_ms: u64,
    /// Time of the entry's proposal, in milliseconds since the Unix epoch; `None` for an entry imported from etcd.
    pub unix_ms: Option<i64>,
    /// Memory for the stored values in a response, in bytes, beyond which the result is partial. `None` if no client
    /// waits on this member: the result then lacks them.
    pub response_bytes_max: Option<usize>,
}

/// Replicated state except the keys.
#[derive(Debug)]
pub struct StateMachine {
    options: StateMachineOptions,
    lessor: Lessor,
    alarms: AlarmStore,
    auth: Arc<AuthStore>,
    members: ClusterMembership,
    cluster_version: Option<String>,
    is_imported: bool,
    feature_level: FeatureLevelState,
    sessions: ProposalSessions,
    /// Shared with readers. Copied on the rare writes.
    ca: Arc<CaState>,
    console: Arc<ConsoleStore>,
}

/// Effects of a command in progress.
#[derive(Default)]
struct CommandEffects {
    response_bytes_max: Option<usize>,
    events: Vec<Event>,
    compacted: Option<i64>,
    ops: OpCounts,
    auth: auth::AuthApplyResult,
}

impl StateMachine {
    /// Creates an empty state machine.
    #[must_use]
    pub fn new(options: StateMachineOptions) -> Self {
        Self {
            options,
            lessor: Lessor::new(options.lease_ttl_min_s),
            alarms: AlarmStore::default(),
            auth: Arc::default(),
            members: ClusterMembership::default(),
            cluster_version: None,
            is_imported: false,
            feature_level: FeatureLevelState::default(),
            sessions: ProposalSessions::default(),
            ca: Arc::default(),
            console: Arc::default(),
        }
    }

    /// Returns the changed proposal sessions since the last call. Call after the last command of each entry.
    pub fn take_session_writes(&mut self) -> Vec<MetadataWrite> {
        self.sessions.take_changes()
    }

    /// Returns the leases.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Returns the leases for renewal and expiry on the leader.
    pub fn lessor_mut(&mut self) -> &mut Lessor {
        &mut self.lessor
    }

    /// Returns the raised alarms.
    #[must_use]
    pub fn alarms(&self) -> &AlarmStore {
        &self.alarms
    }

    /// Returns an immutable snapshot of users and roles.
    #[must_use]
    pub fn auth(&self) -> &Arc<AuthStore> {
        &self.auth
    }

    /// Checks that the caller holds all `required` permissions.
    ///
    /// # Errors
    /// Returns the same errors as `AuthStore::authorize`.
    pub fn authorize(
        &self,
        auth_info: &AuthInfo,
        required: &[RequiredPermission<'_>],
    ) -> Result<(), Error> {
        self.auth
            .authorize_with_leases(auth_info, required, Some(&self.lessor))
    }

    /// Returns the members.
    #[must_use]
    pub fn members(&self) -> &ClusterMembership {
        &self.members
    }

    /// Returns the state of the cluster CA.
    #[must_use]
    pub fn ca(&self) -> &Arc<CaState> {
        &self.ca
    }

    /// Returns the tables of the console.
    #[must_use]
    pub fn console(&self) -> &Arc<ConsoleStore> {
        &self.console
    }

    /// Returns the cluster version, if it is set.
    #[must_use]
    pub fn cluster_version(&self) -> Option<&str> {
        self.cluster_version.as_deref()
    }

    /// Returns the feature level.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevelState {
        self.feature_level
    }

    /// Returns the quota, in bytes.
    #[must_use]
    pub fn quota_bytes(&self) -> i64 {
        self.options.quota_bytes
    }

    /// Changes the quota, in bytes.
    pub fn set_quota_bytes(&mut self, quota_bytes: i64) {
        self.options.quota_bytes = quota_bytes;
    }

    /// Applies one command from `feature_level::decode_batch`.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read. The process must then exit.
    ///
    /// # Panics
    /// Panics if the command has no operation.
    pub fn apply(
        &mut self,
        store: &mut MvccStore,
        context: ApplyContext,
        command: &kvorumpb::Command,
    ) -> Result<ApplyResult, BackendError> {
        assert!(command.op.is_some(), "unknown commands are never applied");
        let previous_revision = store.current();
        let previous_level = self.feature_level.level;

        let mut effects = CommandEffects {
            response_bytes_max: context.response_bytes_max,
            ..CommandEffects::default()
        };
        let proposal_id = command.proposal_id.as_ref();
        let is_new = proposal_id.is_none_or(|s| self.sessions.record(s, context.index));
        let result = match command.op.as_ref().filter(|_| is_new) {
            Some(op) => match self.check_preconditions(store, command, op) {
                Ok(quota) => {
                    if let Some(cause) = change_cause(op, command.caller.is_some()) {
                        let user = command.caller.as_ref().map_or("", |caller| &caller.user);
                        store.set_stamp(context.unix_ms, user, cause);
                    }

                    let users = self.users_before(op);
                    let result =
                        self.apply_op(store, context, op, command.caller.as_ref(), &mut effects);
                    if let Some(users) = users.filter(|_| result.is_ok()) {
                        self.update_dependent_access(store, command, &users);
                    }
                    if result.is_ok() && self.may_convert_administrators(op) {
                        effects.auth.tables_changed |= self.convert_administrators(store, context);
                    }

                    // As in etcd, a put that exceeds the quota is applied, but the client receives an error. This keeps
                    // members with different quotas from diverging.
                    result
                        .and_then(|response| quota.map(|()| response).map_err(ReadError::Rejected))
                }
                Err(error) => Err(ReadError::Rejected(error)),
            },
            // A duplicate still has a client if this member received the first copy in a snapshot. Results are not
            // stored, so that client gets the error that leaves the outcome open.
            None => Err(ReadError::Rejected(Error::Timeout)),
        };

        let result = match result {
            Ok(response) => Ok(response),
            Err(ReadError::Rejected(e)) => Err(e),
            Err(ReadError::Backend(e)) => return Err(e),
        };

        debug_assert_eq!(
            store.current() - previous_revision,
            i64::from(!effects.events.is_empty()),
            "a command takes one revision if it has events, and otherwise none"
        );
        debug_assert!(
            self.feature_level.level >= previous_level,
            "the feature level never decreases"
        );

        Ok(ApplyResult {
            request_id: RequestId(command.request_id),
            revision: store.current(),
            result,
            events: effects.events,
            compacted: effects.compacted,
            ops: effects.ops,
            auth: effects.auth,
        })
    }

    /// Checks alarms, permissions and quota. The inner result is the quota check, which does not prevent the command.
    fn check_preconditions(
        &self,
        store: &MvccStore,
        command: &kvorumpb::Command,
        op: &Op,
    ) -> Result<Result<(), Error>, Error> {
        if ![0, self.ca.access_epoch()].contains(&command.access_epoch) {
            return Err(CaError::LockoutInProgress.into());
        }
        if let Some(requester) = &command.requester {
            check_requester(requester, &self.ca, &self.auth)?;
        }

        let guarded = matches!(
            op,
            Op::Put(_)
                | Op::DeleteRange(_)
                | Op::Txn(_)
                | Op::Compaction(_)
                | Op::LeaseGrant(_)
                | Op::LeaseRevoke(_)
                | Op::LeaseExpire(_)
        );
        if guarded && self.alarms.is_raised(pb::AlarmType::Corrupt) {
            return Err(Error::Corrupt);
        }

        let cost = cost(op);
        if cost > 0 && self.alarms.is_raised(pb::AlarmType::Nospace) {
            return Err(Error::NoSpace);
        }

        if command
            .caller
            .as_ref()
            .is_some_and(|caller| self.auth.is_enabled() || caller.native_rules)
        {
            let auth_info = AuthInfo::from_wire(command.caller.as_ref());
            self.authorize(&auth_info, &required_permissions::command(op))?;
        }

        Ok(match cost {
            0 => Ok(()),
            cost => self.check_quota(store, cost),
        })
    }

    fn check_quota(&self, store: &MvccStore, cost: i64) -> Result<(), Error> {
        let size = store.size().total().saturating_add(cost);
        if size < self.options.quota_bytes {
            Ok(())
        } else {
            Err(Error::NoSpace)
        }
    }

    fn apply_op(
        &mut self,
        store: &mut MvccStore,
        context: ApplyContext,
        op: &Op,
        caller: Option<&kvorumpb::AuthInfo>,
        effects: &mut CommandEffects,
    ) -> Result<CommandResult, ReadError> {
        match op {
            Op::Put(r) => self.with_write_txn(store, effects, |w| w.put(r).map(CommandResult::Put)),
            Op::DeleteRange(r) => self.with_write_txn(store, effects, |w| {
                Ok(CommandResult::DeleteRange(w.delete_range(r)?))
            }),
            Op::Txn(r) => self.with_write_txn(store, effects, |w| w.txn(r).map(CommandResult::Txn)),
            Op::Compaction(r) => compact(store, r, effects),
            Op::LeaseGrant(r) => self.grant(store, context, r, caller),
            Op::LeaseRevoke(r) => self.revoke(store, LeaseId(r.id), effects),
            Op::LeaseExpire(r) => {
                // A leader blocks renewals of an expiring lease only during its own term. If the entry has another
                // term, a later leader may have acknowledged a renewal, so the expiry is void.
                if r.term == context.term {
                    self.revoke(store, LeaseId(r.id), effects)
                } else {
                    self.lessor.retry_expiry(&[LeaseId(r.id)]);
                    Ok(CommandResult::Done)
                }
            }
            Op::LeaseCheckpoint(r) => {
                for c in &r.checkpoints {
                    if let Some(write) = self.lessor.checkpoint(LeaseId(c.id), c.remaining_ttl) {
                        store.add_metadata_write(write);
                    }
                }
                Ok(CommandResult::Done)
            }
            Op::Alarm(r) => {
                let mut writes = Vec::new();
                let mut response = self.alarms.apply(r, &mut writes);
                writes
                    .into_iter()
                    .for_each(|write| store.add_metadata_write(write));
                response.header = header(store);
                Ok(CommandResult::Alarm(response))
            }
            Op::Publish(r) => Ok(self.publish(store, r)),
            Op::MemberUpdate(r) => {
                let list = self.with_membership(store, |members, writes| members.update(r, writes));
                Ok(CommandResult::Members(list?))
            }
            Op::DigestCheck(_) => Ok(self.start_digest(store)),
            Op::Auth(op) => self.change_auth(store, context, op, effects),
            Op::Ca(r) => self.change_ca(store, r, effects),
            Op::Console(change) => Ok(self.change_console(store, change, effects)),
            Op::FeatureLevel(update) => {
                self.feature_level.apply(update, store);
                self.enable_features();
                Ok(CommandResult::Done)
            }
            Op::Test(_) => {
                // Other builds have stopped in `decode_batch`, so this checks the proposers in tests.
                assert!(self.feature_level.level >= FeatureLevel::TEST);
                let row = MetadataWrite::MetaPut(META_TEST.into(), bytes::Bytes::new());
                store.add_metadata_write(row);
                Ok(CommandResult::Done)
            }
            Op::ClusterVersion(r) => {
                store.add_metadata_write(MetadataWrite::MetaPut(
                    META_CLUSTER_VERSION.into(),
                    r.version.clone().into_bytes().into(),
                ));
                self.cluster_version = Some(r.version.clone());
                Ok(CommandResult::Done)
            }
        }
    }

    /// Selects the behavior of existing commands by the feature level, which changes at the same entry on all members.
    fn enable_features(&mut self) {
        if self.feature_level.level >= FeatureLevel::V0_6 {
            self.lessor.enable_owners();
            Arc::make_mut(&mut self.console).enable_eviction_by_subject();
        }
        if self.feature_level.level >= FeatureLevel::V0_7 {
            self.lessor.restrict_to_sharers();
            Arc::make_mut(&mut self.ca).require_records();
        }
    }

    fn publish(
        &mut self,
        store: &mut MvccStore,
        attributes: &kvorumpb::PublishMember,
    ) -> CommandResult {
        self.with_membership(store, |members, writes| members.publish(attributes, writes));

        let is_member = self.members.get(MemberId(attributes.member_id)).is_some();
        if is_member && self.ca.is_barred(&attributes.name) {
            let mut writes = Vec::new();
            Arc::make_mut(&mut self.ca).record_started(&attributes.name, &mut writes);
            writes
                .into_iter()
                .for_each(|write| store.add_metadata_write(write));
        }
        CommandResult::Done
    }

    fn start_digest(&mut self, store: &mut MvccStore) -> CommandResult {
        if std::mem::take(&mut self.is_imported) {
            store.add_metadata_write(MetadataWrite::MetaDelete(META_IMPORTED.into()));
            store.set_digest(0);
            store.set_history_digest(0);
        }
        CommandResult::Done
    }

    fn with_write_txn(
        &mut self,
        store: &mut MvccStore,
        effects: &mut CommandEffects,
        run: impl FnOnce(&mut WriteTxn<'_>) -> Result<CommandResult, ReadError>,
    ) -> Result<CommandResult, ReadError> {
        let mut txn = WriteTxn::new(store, &mut self.lessor, effects.response_bytes_max);
        let response = run(&mut txn).map(|result| txn.result(result));
        effects.ops = txn.ops();
        effects.events = txn.commit();
        response
    }

    fn grant(
        &mut self,
        store: &mut MvccStore,
        context: ApplyContext,
        r: &pb::LeaseGrantRequest,
        caller: Option<&kvorumpb::AuthInfo>,
    ) -> Result<CommandResult, ReadError> {
        let owner = caller
            .filter(|caller| caller.native_rules && self.auth.user(&caller.user).is_some())
            .map(|caller| caller.user.as_str());

        let (ttl, change) = self
            .lessor
            .grant(LeaseId(r.id), r.ttl, owner, context.now_ms)?;
        store.add_metadata_write(change);
        Ok(CommandResult::LeaseGrant(pb::LeaseGrantResponse {
            header: header(store),
            id: r.id,
            ttl,
            error: String::new(),
        }))
    }

    fn revoke(
        &mut self,
        store: &mut MvccStore,
        id: LeaseId,
        effects: &mut CommandEffects,
    ) -> Result<CommandResult, ReadError> {
        let (keys, change) = self.lessor.revoke(id)?;
        store.add_metadata_write(change);
        self.with_write_txn(store, effects, |w| {
            w.delete_keys(keys);
            Ok(CommandResult::Done)
        })?;
        Ok(CommandResult::LeaseRevoke(pb::LeaseRevokeResponse {
            header: header(store),
        }))
    }

    fn change_auth(
        &mut self,
        store: &mut MvccStore,
        context: ApplyContext,
        op: &kvorumpb::AuthOp,
        effects: &mut CommandEffects,
    ) -> Result<CommandResult, ReadError> {
        let mut writes = Vec::new();
        effects.auth = AuthStore::apply(&mut self.auth, op, context.index, &mut writes)?;

        // A user can also disappear in a lockout or a restore, but a new one of that name always appears here.
        if let Some(kvorumpb::auth_op::Op::UserAdd(user)) = &op.op {
            writes.extend(self.lessor.disown(&user.name));
        }

        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        Ok(CommandResult::Auth(AuthResult {
            auth_revision: self.auth.revision(),
            index: context.index,
        }))
    }

    fn change_console(
        &mut self,
        store: &mut MvccStore,
        change: &kvorumpb::ConsoleOp,
        effects: &mut CommandEffects,
    ) -> CommandResult {
        let mut writes = Vec::new();
        let result = Arc::make_mut(&mut self.console).apply(change, &self.auth, &mut writes);
        let is_key_link = matches!(&change.op, Some(ConsoleChange::LinkRedeem(used)) if used.password_hash.is_empty());
        let password = match &change.op {
            Some(ConsoleChange::LinkRedeem(used)) => Some((&used.user, &used.password_hash)),
            Some(ConsoleChange::Password(new)) => Some((&new.user, &new.password_hash)),
            _ => None,
        };
        if let Some((user, hash)) = password.filter(|_| result.is_ok() && !is_key_link) {
            effects.auth = AuthStore::set_password(&mut self.auth, user, hash, &mut writes);
        }

        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        CommandResult::Console(result)
    }

    /// Applies a change of voters and learners to the member list.
    ///
    /// # Errors
    /// Returns an error if the change is invalid or the caller lacks permission. Raft must not apply it then.
    pub fn change_members(
        &mut self,
        store: &mut MvccStore,
        change: &kvorumpb::MemberChange,
    ) -> Result<CommandResult, Error> {
        let auth_info = AuthInfo::from_wire(change.caller.as_ref());
        self.authorize(&auth_info, &[RequiredPermission::RootRole])?;
        if let Some(requester) = &change.requester {
            check_requester(requester, &self.ca, &self.auth)?;
        }
        if let Some(host) = &change.admission {
            self.ca.check_admission(host)?;
        }

        let before = self.members.clone();
        let members = self.with_membership(store, |members, writes| {
            members.apply_change(change, writes)
        })?;

        let mut writes = Vec::new();
        Arc::make_mut(&mut self.ca).record_member_change(
            change,
            (&before, &self.members),
            &mut writes,
        );
        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        // The administrator key of a removed member is revoked.
        self.end_requested_access(store, &Arc::clone(&self.auth));
        // In the same entry, so that no crash leaves a replacement unrecorded.
        if let Some(audit) = formation::audit_op(change, &before) {
            self.change_console(store, &audit, &mut CommandEffects::default());
        }
        Ok(CommandResult::Members(members))
    }

    fn change_ca(
        &mut self,
        store: &mut MvccStore,
        r: &kvorumpb::CaOp,
        effects: &mut CommandEffects,
    ) -> Result<CommandResult, ReadError> {
        let session_key = match &r.op {
            Some(kvorumpb::ca_op::Op::LockoutAdvance(advance)) => Some(&advance.session_key),
            _ => None,
        };
        if session_key.is_some_and(|key| key.len() != SESSION_KEY_BYTES) {
            return Err(Error::Ca(CaError::Malformed).into());
        }

        let records_lifts = self.feature_level.level >= FeatureLevel::V0_6;
        let lifted = match &r.op {
            Some(kvorumpb::ca_op::Op::Unrevoke(request)) if records_lifts => {
                self.ca.stored_revocation(request)
            }
            _ => None,
        };

        let mut writes = Vec::new();
        let ca = Arc::make_mut(&mut self.ca);
        let response = ca.apply(r, &self.members, &mut writes).map_err(Error::Ca)?;
        writes.extend(lifted.map(|revocation| ca.record_lift(revocation)));
        if let Some(key) = session_key {
            let console = Arc::make_mut(&mut self.console);
            effects.auth = lockout::withdraw_unconfirmed(
                ca,
                &mut self.auth,
                console,
                (key, r.now_unix_s),
                &mut writes,
            );
            declared_users::lock_out_withdrawn(ca, &self.auth, r.now_unix_s, &mut writes);
        }

        if self.feature_level.level >= FeatureLevel::V0_6 && sections::is_affected_by(r) {
            let settled = sections::settle(r, ca, &mut self.auth, &self.members, &mut writes);
            effects.auth.tables_changed |= settled.has_changed_tables;
            for name in &settled.added {
                writes.extend(self.lessor.disown(name));
            }
            for event in sections::audit_ops(settled.events, r, &self.members) {
                self.change_console(store, &event, &mut CommandEffects::default());
            }
        }

        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        Ok(response)
    }

    fn with_membership<R>(
        &mut self,
        store: &mut MvccStore,
        run: impl FnOnce(&mut ClusterMembership, &mut Vec<MetadataWrite>) -> R,
    ) -> R {
        let mut writes = Vec::new();
        let result = run(&mut self.members, &mut writes);
        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        self.update_removed_members();
        result
    }

    /// Passes the removed members to the CA state, as their certificates are revoked.
    fn update_removed_members(&mut self) {
        if self.ca.removed_members() != self.members.removed() {
            Arc::make_mut(&mut self.ca).set_removed_members(self.members.removed());
        }
    }

    /// Restores all tables from the state store and attaches the keys in `store` to their leases.
    pub fn restore(&mut self, store: &MvccStore, restored: &crate::backend::RecoveredState) {
        self.restore_tables(restored);
        // The lease table does not store its keys. Each key's record names its lease.
        for (key, lease) in store.leased_keys() {
            self.lessor.attach(lease, &key);
        }
    }

    /// Restores all tables, without attaching keys to leases.
    pub fn restore_tables(&mut self, restored: &crate::backend::RecoveredState) {
        for (id, lease) in &restored.leases {
            self.lessor.restore(*id, lease);
        }

        let mut auth = AuthStore::default();
        for (key, value) in &restored.meta {
            if key == META_CLUSTER_VERSION {
                self.cluster_version = String::from_utf8(value.to_vec()).ok();
            } else if key == META_IMPORTED {
                self.is_imported = true;
            } else if key == META_FEATURE_LEVEL {
                self.feature_level = FeatureLevelState::decode(value);
            } else if !self.members.restore(key, value)
                && !self.sessions.restore(key, value)
                && !auth.restore(key, value)
                && !Arc::make_mut(&mut self.ca).restore(key, value)
                && !Arc::make_mut(&mut self.console).restore(key, value)
            {
                self.alarms.restore(key);
            }
        }

        auth.finish_restore();
        self.auth = Arc::new(auth);
        self.enable_features();
        self.update_removed_members();
    }
}

fn header(store: &MvccStore) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision: store.current(),
        ..Default::default()
    })
}

/// Returns how a command changes keys; `None` if it cannot.
fn change_cause(op: &Op, has_caller: bool) -> Option<Cause> {
    match op {
        Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) if has_caller => Some(Cause::Write),
        Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) => Some(Cause::Local),
        Op::LeaseRevoke(_) => Some(Cause::LeaseRevoked),
        Op::LeaseExpire(_) => Some(Cause::LeaseExpired),
        _ => None,
    }
}

/// Estimates how much a command adds to the store, in bytes; 0 for commands without a quota check.
fn cost(op: &Op) -> i64 {
    match op {
        Op::Put(r) => alarm::put_cost(r),
        Op::Txn(r) => alarm::txn_cost(r),
        Op::LeaseGrant(_) => alarm::lease_cost(),
        _ => 0,
    }
}

fn compact(
    store: &mut MvccStore,
    r: &pb::CompactionRequest,
    effects: &mut CommandEffects,
) -> Result<CommandResult, ReadError> {
    if r.revision <= store.compacted() {
        return Err(Error::Compacted.into());
    }
    if r.revision > store.current() {
        return Err(Error::FutureRevision.into());
    }

    store.schedule_compaction(r.revision);
    effects.compacted = Some(r.revision);
    Ok(CommandResult::Compaction(pb::CompactionResponse {
        header: header(store),
    }))
}
