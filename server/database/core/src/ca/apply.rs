//! Applies changes to the CA state atomically.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CaInit, CaOp, IssuerChange, IssuingCaRecord, MemberCaStatus, Revocation, RotationStage,
    ca_op::Op, revocation::Subject,
};
use prost::Message as _;

use super::join_tokens::NAME_BYTES;
use super::persistence::{CaTableKey, METADATA_KEY};
use super::rotation::{DER_BYTES, is_der, is_issuer};
use super::{CaError, CaState, KeyStep};
use crate::backend::MetadataWrite;
use crate::command_result::CommandResult;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

const DOMAIN_BYTES: usize = 16;
/// Maximum length of a serial number, in bytes. (RFC 5280, 4.1.2.2)
const SERIAL_BYTES: usize = 20;
/// Maximum number of stored client keys. The same limit applies to revocations.
pub(super) const ROWS_MAX: usize = 1 << 16;

impl CaState {
    /// Applies a change. Appends the metadata writes to persist to `writes`; a rejected change has none.
    ///
    /// # Errors
    /// Returns `NotInitialized` if the cluster has no CA and the change does not create one, `LockoutInProgress` if a
    /// lockout in progress forbids the change, and `Malformed` if a field is missing or invalid. The other variants of
    /// [`CaError`] are the preconditions of single operations, such as an unused token.
    pub fn apply(
        &mut self,
        change: &CaOp,
        members: &ClusterMembership,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<CommandResult, CaError> {
        let op = change.op.as_ref().ok_or(CaError::Malformed)?;
        if !self.is_initialized() && !matches!(op, Op::Init(_) | Op::FileReport(_)) {
            return Err(CaError::NotInitialized);
        }

        self.check_not_frozen(op)?;
        self.check_not_declared(op)?;

        let now_unix_s = change.now_unix_s;
        let previous = self.metadata.clone();
        let result = self.apply_op(op, members, now_unix_s)?;
        self.purge_member_statuses(members);
        writes.append(&mut self.writes);
        if self.metadata != previous {
            self.metadata.version += 1;
            let head = self.metadata.encode_to_vec().into();
            writes.push(MetadataWrite::MetaPut(METADATA_KEY.into(), head));
        }

        Ok(result)
    }

    fn apply_op(
        &mut self,
        op: &Op,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<CommandResult, CaError> {
        match op {
            Op::Init(init) => self.initialize(init, now_unix_s)?,
            Op::TokenCreate(token) => self.create_token(token, now_unix_s)?,
            Op::TokenRevoke(id) => self.revoke_token(id)?,
            Op::TokenRedeem(redeem) => {
                let token = self.redeem_token(redeem, now_unix_s)?;
                return Ok(CommandResult::TokenRedeemed(Box::new(token)));
            }
            Op::TokenRedeemed(issued) => self.record_issued(issued)?,
            Op::Revoke(revocation) => self.revoke(revocation, now_unix_s)?,
            Op::Unrevoke(revocation) => self.undo_revocation(revocation)?,
            Op::CertificateIssued(issued) => self.record_certificate(issued, now_unix_s)?,
            Op::IssuerChange(change) => self.change_issuer(change, members)?,
            // The new root would be sealed with a key that a discarded disk has.
            Op::RotationBegin(_) if self.key_step(members) == Some(KeyStep::Replace) => {
                return Err(CaError::VersionMismatch);
            }
            Op::RotationBegin(begin) => self.begin_rotation(begin, now_unix_s)?,
            Op::RotationForce(force) => self.force_rotation(force)?,
            Op::RotationFinish(finish) => self.drop_old_root(finish.expected_version, members)?,
            Op::MemberStatus(status) => self.store_member_status(status, members),
            Op::PurgeExpired(purge) => self.purge_expired(*purge, now_unix_s),
            Op::ClusterKeyUpdate(update) => self.update_cluster_key(update, members, now_unix_s)?,
            Op::LockoutBegin(request) => self.begin_lockout(request, members, now_unix_s)?,
            Op::LockoutAdvance(advance) => self.advance_lockout(advance, members, now_unix_s)?,
            Op::LockoutDismiss(_) => self.dismiss_lockout(),
            Op::HostAdmit(name) => self.admit_host(name),
            Op::UserCutoff(user) => self.revoke_user_by_date(user, now_unix_s)?,
            Op::KeyHostAdd(key) => self.add_key_host(key)?,
            Op::RejectedKeysPurge(_) => self.purge_rejected(now_unix_s),
            // Its member had yet to apply the rise of the feature level.
            Op::UsersDeclare(_) if self.has_sections() => {}
            Op::UsersDeclare(report) => self.declare_users(report, members, now_unix_s)?,
            // `sections::settle` applies these, together with the users.
            Op::FileReport(report) => Self::check_report(report, members)?,
            Op::SectionLimit(_) => {}
        }
        Ok(CommandResult::Done)
    }

    /// Rejects a change to roots, issuer or rotation that is not based on the current version.
    pub(super) fn check_version(&self, expected_version: u64) -> Result<(), CaError> {
        if expected_version == self.metadata.version {
            Ok(())
        } else {
            Err(CaError::VersionMismatch)
        }
    }

    fn initialize(&mut self, init: &CaInit, now_unix_s: i64) -> Result<(), CaError> {
        if self.is_initialized() {
            return Err(CaError::Exists);
        }

        let is_valid = init.domain.len() == DOMAIN_BYTES
            && is_der(&init.root_der)
            && is_der(&init.sealed_root_key);
        let issuer = init
            .issuer
            .as_ref()
            .filter(|issuer| is_issuer(issuer))
            .filter(|_| is_valid)
            .ok_or(CaError::Malformed)?;
        self.metadata.domain = init.domain.clone();
        self.metadata.first_root_der = init.root_der.clone();
        self.set_holders(init.holder.as_slice(), now_unix_s);

        let root = self.add_root(&init.root_der, &init.sealed_root_key, now_unix_s);
        self.metadata.issuer = Some(IssuingCaRecord {
            root,
            ..issuer.clone()
        });
        Ok(())
    }

    fn change_issuer(
        &mut self,
        change: &IssuerChange,
        members: &ClusterMembership,
    ) -> Result<(), CaError> {
        self.check_version(change.expected_version)?;
        let issuer = change
            .issuer
            .as_ref()
            .filter(|issuer| is_issuer(issuer))
            .ok_or(CaError::Malformed)?;
        let stage = self.rotation_progress(members).stage();

        // The issuer moves to the new root only after all members trust that root, and never back.
        let new_root = self.rotation().map(|rotation| rotation.new_root);
        if stage != RotationStage::SwitchIssuer || new_root != Some(issuer.root) {
            return Err(CaError::RotationNotReady);
        }

        self.metadata.issuer = Some(issuer.clone());
        Ok(())
    }

    fn revoke(&mut self, revocation: &Revocation, now_unix_s: i64) -> Result<(), CaError> {
        if self.revoked_serials.len() + self.revoked_users.len() >= ROWS_MAX {
            return Err(CaError::TooMany);
        }

        let subject = self.revoked_subject(revocation);
        let (row, not_after_unix_s) = match &subject {
            Some(Subject::Serial(serial)) if is_serial(serial) => {
                let not_after_unix_s = self.not_after(serial, now_unix_s);
                (CaTableKey::RevokedSerial(serial), not_after_unix_s)
            }
            Some(Subject::User(user)) if (1..=NAME_BYTES).contains(&user.len()) => {
                (CaTableKey::RevokedUser(user), 0)
            }
            _ => return Err(CaError::Malformed),
        };
        if revocation.revoked_by.len() > NAME_BYTES {
            return Err(CaError::Malformed);
        }

        let revocation = Revocation {
            subject: subject.clone(),
            since_unix_s: self.revocation_time(subject.as_ref(), now_unix_s),
            not_after_unix_s,
            ..revocation.clone()
        };
        self.writes.push(row.put(&revocation));
        self.insert_revocation(revocation);
        Ok(())
    }

    /// Returns the subject under which a revocation is stored: any certificate of a client stands for its series.
    pub(super) fn revoked_subject(&self, revocation: &Revocation) -> Option<Subject> {
        let key = match &revocation.subject {
            Some(Subject::Serial(serial)) => self.key_with_serial(serial),
            _ => None,
        };
        let series = key.map(|key| Subject::Serial(key.series.clone()));
        series.or_else(|| revocation.subject.clone())
    }

    fn undo_revocation(&mut self, revocation: &Revocation) -> Result<(), CaError> {
        let subject = self.revoked_subject(revocation);
        let row = match &subject {
            Some(Subject::Serial(serial)) if self.is_issued_by_removed_member(serial) => {
                return Err(CaError::MemberRemoved);
            }
            Some(Subject::Serial(serial)) => {
                (self.revoked_serials.remove(serial)).map(|_| CaTableKey::RevokedSerial(serial))
            }
            Some(Subject::User(user)) => {
                (self.revoked_users.remove(user)).map(|_| CaTableKey::RevokedUser(user))
            }
            None => return Err(CaError::Malformed),
        };
        self.writes.push(row.ok_or(CaError::NotRevoked)?.delete());
        Ok(())
    }

    /// Stores the certificate status reported by a member. Reports of removed members are ignored.
    fn store_member_status(&mut self, status: &MemberCaStatus, members: &ClusterMembership) {
        let id = MemberId(status.member_id);
        let is_valid = status.serial.len() <= SERIAL_BYTES && status.encoded_len() <= DER_BYTES;
        if members.get(id).is_some() && is_valid && self.member_statuses.get(&id) != Some(status) {
            self.writes.push(CaTableKey::MemberStatus(id).put(status));
            self.member_statuses.insert(id, status.clone());
            self.record_secret(&status.bootstrap_secret_id);
        }
    }

    /// Deletes the certificate status of removed members, so that rotations do not wait for them.
    fn purge_member_statuses(&mut self, members: &ClusterMembership) {
        let is_removed = |id: &MemberId, _: &mut MemberCaStatus| members.get(*id).is_none();
        let removed = self.member_statuses.extract_if(.., is_removed);
        let deletions = removed.map(|(id, _)| CaTableKey::MemberStatus(id).delete());
        self.writes.extend(deletions);
    }
}

pub(super) fn is_serial(serial: &Bytes) -> bool {
    (1..=SERIAL_BYTES).contains(&serial.len())
}
