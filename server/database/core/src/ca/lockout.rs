//! The CA's part of a [lockout](crate::lockout). The next step follows from the replicated state, so any confirmed member
//! continues where another one stopped.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CaRotation, CertificateKind, ClientKey, IssuingCaRecord, KeyRenewal, Lockout, LockoutAdvance,
    LockoutStage, ReplacedKeys, Revocation, ca_op::Op, revocation::Subject,
};
use prost::Message as _;

use super::client_keys::access_end;
use super::join_tokens::NAME_BYTES;
use super::key_hosts::was_on_host;
use super::persistence::{CaTableKey, METADATA_KEY};
use super::removed_members::self_issuer;
use super::rotation::{is_der, is_issuer};
use super::{CaError, CaState};
use crate::backend::MetadataWrite;
use crate::fingerprint::{FINGERPRINT_BYTES, fingerprint};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Next step of a lockout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockoutStep {
    /// Remove this member, which was not confirmed.
    RemoveMember(MemberId),
    /// Replace the root, the issuing CA and the cluster key.
    ReplaceKeys,
    /// Withdraw whatever the thief has added while the members were learning the new keys.
    Finish,
}

/// Returns the fingerprint by which an administrator confirms a client's key. A renewal does not change it.
#[must_use]
pub fn key_fingerprint(key: &ClientKey) -> Bytes {
    let grant = ClientKey {
        sha256: key.sha256.clone(),
        series: key.series.clone(),
        kind: key.kind,
        user: key.user.clone(),
        issued_by: key.issued_by.clone(),
        renewal: key.renewal,
        hosts: key.hosts.clone(),
        ..ClientKey::default()
    };
    fingerprint("client key", &[&grant.encode_to_vec()])
}

impl CaState {
    /// Returns the latest lockout, until it is dismissed.
    #[must_use]
    pub const fn lockout(&self) -> Option<&Lockout> {
        self.lockout.as_ref()
    }

    /// Returns the access epoch, a number that starts at 1 and changes whenever a lockout withdraws access. A thief
    /// could start a request before the lockout and delay it, so commands from requests of an earlier epoch are
    /// rejected.
    #[must_use]
    pub const fn access_epoch(&self) -> u64 {
        self.metadata.withdrawals + 1
    }

    /// Returns `true` while a lockout is in progress.
    #[must_use]
    pub fn is_locking_out(&self) -> bool {
        self.lockout()
            .is_some_and(|lockout| lockout.stage() != LockoutStage::Finished)
    }

    /// Returns the ID of the root that the latest lockout has generated, or 0 if there was none.
    #[must_use]
    pub const fn first_safe_root(&self) -> u64 {
        self.metadata.first_safe_root
    }

    /// Returns `true` if the key of this root was on a host that has been locked out.
    #[must_use]
    pub const fn is_compromised(&self, root: u64) -> bool {
        root < self.metadata.first_safe_root
    }

    /// Returns the root certificates (DER) for every `ca.crt`, oldest first. A compromised root is left out: only the
    /// members have the record that tells its real certificates from forged ones.
    pub fn root_bundle(&self) -> impl Iterator<Item = &Bytes> {
        let roots = self.roots.values();
        roots
            .filter(|root| !self.is_compromised(root.id))
            .map(|root| &root.der)
    }

    /// Returns the fingerprint by which an administrator confirms a member and its keys.
    #[must_use]
    pub fn member_fingerprint(&self, id: MemberId) -> Bytes {
        // A member that has not reported its keys yet gets the fingerprint of empty keys. Its first report changes the
        // fingerprint, so an earlier confirmation does not cover those keys.
        let status = self.member_statuses.get(&id).cloned().unwrap_or_default();
        let id = id.0.to_be_bytes();
        fingerprint(
            "member",
            &[&id, status.public_key.as_bytes(), &status.key_sha256],
        )
    }

    /// Returns the members that the lockout in progress removes.
    #[must_use]
    pub fn unconfirmed_members(&self, members: &ClusterMembership) -> Vec<MemberId> {
        let is_unconfirmed = |id: &MemberId| {
            self.lockout().is_some_and(|lockout| {
                // Members get new certificate keys along with the new issuer, and are then confirmed by their ID.
                lockout.stage() != LockoutStage::Finished
                    && !lockout.confirmed.contains(&self.member_fingerprint(*id))
                    && !lockout.confirmed.contains(&kept_member(*id))
            })
        };
        members
            .iter()
            .map(|member| MemberId(member.id))
            .filter(is_unconfirmed)
            .collect()
    }

    /// Returns the step that is due. `unreachable` members are removed first, and are not waited for.
    #[must_use]
    pub fn lockout_step(
        &self,
        members: &ClusterMembership,
        unreachable: &[MemberId],
    ) -> Option<LockoutStep> {
        let unconfirmed = self.unconfirmed_members(members).into_iter();
        if let Some(id) = unconfirmed.max_by_key(|id| unreachable.contains(id)) {
            return Some(LockoutStep::RemoveMember(id));
        }

        let has_new_keys = |id: MemberId| {
            let status = self.member_statuses.get(&id);
            status.is_none_or(|status| status.bundle_version >= self.bundle_version())
        };
        let mut ids = members.iter().map(|member| MemberId(member.id));
        match self.lockout()?.stage() {
            LockoutStage::Removing => Some(LockoutStep::ReplaceKeys),
            LockoutStage::Settling => ids
                .all(|id| unreachable.contains(&id) || has_new_keys(id))
                .then_some(LockoutStep::Finish),
            LockoutStage::Finished => None,
        }
    }

    /// Rejects all that could give the thief something new while a member may still accept a forged certificate.
    pub(super) fn check_not_frozen(&self, op: &Op) -> Result<(), CaError> {
        let stage = self
            .lockout()
            .map_or(LockoutStage::Finished, Lockout::stage);
        let is_allowed = match op {
            _ if stage == LockoutStage::Finished => true,
            // Their private keys are on the hosts of members.
            Op::CertificateIssued(issued) => issued.key.as_ref().is_some_and(|key| {
                let is_local = self_issuer(key).is_some() || key.renewal() == KeyRenewal::Managed;
                is_local && issued.renews.is_empty()
            }),
            // The way out if a member cannot be removed.
            Op::LockoutBegin(_) => stage == LockoutStage::Removing,
            Op::LockoutAdvance(_)
            | Op::MemberStatus(_)
            | Op::Revoke(_)
            | Op::SectionLimit(_)
            | Op::UserCutoff(_)
            | Op::TokenRevoke(_)
            | Op::PurgeExpired(_) => true,
            _ => false,
        };
        is_allowed.then_some(()).ok_or(CaError::LockoutInProgress)
    }

    pub(super) fn begin_lockout(
        &mut self,
        request: &Lockout,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let is_valid = request.member_name.len() <= NAME_BYTES
            && request.started_by.len() <= NAME_BYTES
            && request
                .confirmed
                .iter()
                .all(|item| item.len() == FINGERPRINT_BYTES);
        if !is_valid {
            return Err(CaError::Malformed);
        }

        // Otherwise no member could continue.
        let is_confirmed =
            |id: &MemberId| request.confirmed.contains(&self.member_fingerprint(*id));
        if !self.members_with_key(members).iter().any(is_confirmed) {
            return Err(CaError::VersionMismatch);
        }

        let ids = members.iter().map(|member| MemberId(member.id));
        let withdrawn = ids
            .filter(|id| !is_confirmed(id))
            .map(|id| format!("member/{:x}", id.0));
        self.put_lockout(Lockout {
            started_unix_s: now_unix_s,
            stage: LockoutStage::Removing.into(),
            withdrawn: withdrawn.collect(),
            exposed: Vec::new(),
            ..request.clone()
        });
        Ok(())
    }

    pub(super) fn advance_lockout(
        &mut self,
        advance: &LockoutAdvance,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        self.check_version(advance.expected_version)?;
        let mut lockout = self.lockout.clone().ok_or(CaError::VersionMismatch)?;
        if !self.unconfirmed_members(members).is_empty() {
            return Err(CaError::VersionMismatch);
        }

        match (lockout.stage(), &advance.keys) {
            (LockoutStage::Removing, Some(keys)) => {
                self.replace_keys(keys, &lockout.started_by, members, now_unix_s)?;
                self.forget_unconfirmed(&mut lockout, now_unix_s);
                self.revoke_unconfirmed_declared(&mut lockout, members, now_unix_s);
                self.mark_exposed(&lockout.member_name, members);
                let ids = members
                    .iter()
                    .map(|member| kept_member(MemberId(member.id)));
                lockout.confirmed.extend(ids);
                lockout.set_stage(LockoutStage::Settling);
            }
            (LockoutStage::Settling, None) => lockout.set_stage(LockoutStage::Finished),
            _ => return Err(CaError::VersionMismatch),
        }

        self.disable_known_secrets();
        self.metadata.withdrawals += 1;
        self.writes.push(MetadataWrite::MetaPut(
            METADATA_KEY.into(),
            self.metadata.encode_to_vec().into(),
        ));
        self.put_lockout(lockout);
        Ok(())
    }

    /// Switches to a new root at once. A routine rotation first waits until all members trust it; here they accept it
    /// through its cross-signed certificate. That rotation's last stages then remove the old roots.
    fn replace_keys(
        &mut self,
        keys: &ReplacedKeys,
        by: &str,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let issuer = keys
            .issuer
            .as_ref()
            .filter(|issuer| is_issuer(issuer))
            .filter(|_| is_der(&keys.root_der) && is_der(&keys.sealed_root_key));
        let update = keys
            .cluster_key
            .as_ref()
            .filter(|update| update.is_new_generation);
        let (issuer, update) = issuer.zip(update).ok_or(CaError::Malformed)?;
        self.update_cluster_key(update, members, now_unix_s)?;

        let old_root = self.issuer().map_or(0, |issuer| issuer.root);
        let new_root = self.add_root(&keys.root_der, &keys.sealed_root_key, now_unix_s);
        self.metadata.first_safe_root = new_root;
        self.metadata.issuer = Some(IssuingCaRecord {
            root: new_root,
            ..issuer.clone()
        });
        self.metadata.rotation = Some(CaRotation {
            old_root,
            new_root,
            started_unix_s: now_unix_s,
            started_by: by.to_owned(),
            ..CaRotation::default()
        });
        Ok(())
    }

    /// Deletes all tokens, and the records of unconfirmed keys. That rejects them, because their root is retired. A
    /// revocation would also end the series of a real client in which the thief has obtained a new key.
    fn forget_unconfirmed(&mut self, lockout: &mut Lockout, now_unix_s: i64) {
        let tokens = std::mem::take(&mut self.tokens).into_keys();
        self.writes
            .extend(tokens.map(|id| CaTableKey::Token(&id).delete()));

        let confirmed: BTreeSet<Bytes> = lockout.confirmed.iter().cloned().collect();
        let is_unconfirmed =
            |_: &Bytes, key: &mut ClientKey| !confirmed.contains(&key_fingerprint(key));
        let forgotten: Vec<_> = self.client_keys.extract_if(.., is_unconfirmed).collect();
        for (digest, key) in forgotten {
            self.writes.push(CaTableKey::ClientKey(&digest).delete());
            if self.revoked_serials.contains_key(&key.series) {
                continue;
            }

            let item = format!("certificate/{:x} of {}", key.id, key.user);
            lockout.withdrawn.push(item);

            // The member that manages a key would take the missing record for the result of a restore, and add it again.
            if key.renewal() == KeyRenewal::Managed {
                let revocation = Revocation {
                    subject: Some(Subject::Serial(key.series.clone())),
                    since_unix_s: now_unix_s,
                    revoked_by: lockout.started_by.clone(),
                    not_after_unix_s: key.certified_until_unix_s,
                    is_by_removal: false,
                };
                self.writes
                    .push(CaTableKey::RevokedSerial(&key.series).put(&revocation));
                self.insert_revocation(revocation);
            }
        }
        self.update_removal_revocations();
    }

    /// Marks the applications' keys that were generated on the stolen host. An administrator has chosen to keep them.
    fn mark_exposed(&mut self, host: &str, members: &ClusterMembership) {
        for key in self.client_keys.values_mut() {
            let is_exposed = was_on_host(key, host, |id| members.get(id).is_some());
            if is_exposed && key.kind() == CertificateKind::Client {
                key.is_exposed = true;
                self.writes
                    .push(CaTableKey::ClientKey(&key.sha256).put(key));
            }
        }
    }

    /// Returns the keys that a thief may have, and that are accepted. Those of a revoked user are
    /// included, because an interrupted revocation may have barred only the name.
    pub fn exposed_keys(&self, now_unix_s: i64) -> impl Iterator<Item = &ClientKey> {
        self.client_keys.values().filter(move |key| {
            key.is_exposed && !self.is_serial_revoked(&key.series) && access_end(key) >= now_unix_s
        })
    }

    /// Adds what the other tables have withdrawn, and what they hold that the thief knows.
    pub(crate) fn record_lockout_result(
        &mut self,
        withdrawn: Vec<String>,
        exposed: Vec<Bytes>,
        writes: &mut Vec<MetadataWrite>,
    ) {
        let Some(mut lockout) = self.lockout.take() else {
            return;
        };

        lockout.withdrawn.retain(|known| !withdrawn.contains(known));
        lockout.withdrawn.extend(withdrawn);
        lockout.exposed = exposed;
        if lockout.stage() == LockoutStage::Finished {
            lockout.confirmed.clear();
        }
        self.put_lockout(lockout);
        writes.append(&mut self.writes);
    }

    pub(super) fn dismiss_lockout(&mut self) {
        self.lockout = None;
        self.writes.push(CaTableKey::Lockout.delete());
    }

    fn put_lockout(&mut self, lockout: Lockout) {
        self.writes.push(CaTableKey::Lockout.put(&lockout));
        self.lockout = Some(lockout);
    }
}

/// Returns the fingerprint of a member that has received the new keys.
fn kept_member(id: MemberId) -> Bytes {
    fingerprint("kept member", &[&id.0.to_be_bytes()])
}
