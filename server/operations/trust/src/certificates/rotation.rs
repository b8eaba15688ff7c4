//! The leader's CA duties: advancing a root CA rotation and deleting expired entries. Each step is one log entry that
//! is conditional on the CA state version, so that a new leader can resume safely.

use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CROSS_SIGNED_MAX, CaState, RotationStage};
use kvorum_core::command_result::CommandResult;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::{Error, MemberId};
use kvorum_pki::{IssuingCa, RootCa, Validity};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    CaOp, IssuerChange, Revocation, RotationBegin, RotationFinish, RotationForce, command,
};
use kvorum_types::Timestamp;

use super::renewal::ClusterView;
use crate::handle::CaHandle;
use crate::key_store::{CaKeyStore, MemberCertError, sealed_issuer, sealed_root};

impl CaHandle<'_> {
    /// Proposes a change of the CA state, with the current time.
    pub(crate) async fn propose_ca_change(self, op: Op) -> Result<CommandResult, Error> {
        self.propose_ca_op(at(self.handle.time().now, op)).await
    }

    /// Proposes changes one after the other, until one fails.
    pub(crate) async fn propose_all(self, ops: Vec<Op>) -> Result<(), Error> {
        for op in ops {
            self.propose_ca_change(op).await?;
        }
        Ok(())
    }

    pub(crate) async fn propose_ca_op(self, change: CaOp) -> Result<CommandResult, Error> {
        let op = command::Op::Ca(Box::new(change));
        self.handle.propose(&AuthInfo::internal(), op).await
    }
}

/// Timestamps a CA operation.
pub(crate) fn at(now: Timestamp, op: Op) -> CaOp {
    // A revocation by date covers the certificates from before its second, and one may have been issued earlier in this second.
    let rounding_s = i64::from(matches!(op, Op::UserCutoff(_)));

    // A deletion repeats an earlier revocation to make it permanent, which must not change its date.
    let now_unix_s = match &op {
        Op::Revoke(revocation) if revocation.since_unix_s != 0 => revocation.since_unix_s,
        _ => now.unix_s() + rounding_s,
    };

    CaOp {
        now_unix_s,
        op: Some(op),
    }
}

/// Returns the operation that starts a root CA rotation.
pub(crate) fn start_op(
    keys: &CaKeyStore,
    ca_state: &CaState,
    by: &str,
) -> Result<Op, MemberCertError> {
    let root = RootCa::generate(&keys.domain, Validity::UNLIMITED)?;
    let (root_der, sealed_root_key) = sealed_root(&keys.cluster_key(ca_state)?, &root)?;
    Ok(Op::RotationBegin(RotationBegin {
        expected_version: ca_state.version(),
        root_der,
        sealed_root_key,
        started_by: by.to_owned(),
    }))
}

/// Creates an issuing CA for a new root, whose chain also leads to the roots of the current one. Clients that have loaded
/// an earlier root keep working.
pub(crate) fn successor_issuer(
    keys: &CaKeyStore,
    ca_state: &CaState,
    root: &RootCa,
) -> Result<IssuingCa, MemberCertError> {
    let (current, current_root) = keys.issuer(ca_state)?;
    let mut issuer = root.new_issuing_ca(&keys.domain, Validity::UNLIMITED)?;
    issuer
        .cross
        .push(keys.root(ca_state, current_root)?.cross_sign(root)?);
    issuer.cross.extend(current.cross);
    issuer.cross.truncate(CROSS_SIGNED_MAX);
    Ok(issuer)
}

/// Operation for the leader to propose, with a description for logging.
pub(crate) type Step = (CaOp, &'static str);

/// Input from which the leader decides the next step.
pub(crate) struct Leader<'a> {
    pub(crate) keys: &'a CaKeyStore,
    pub(crate) view: &'a ClusterView<'a>,
    pub(crate) unreachable: &'a [MemberId],
    /// Whether the member has been leader long enough to know which members are reachable.
    pub(crate) knows_reachable: bool,
}

impl Leader<'_> {
    /// Returns the next due step of a rotation or cleanup, if any.
    pub(crate) fn next_step(&self) -> Result<Option<Step>, MemberCertError> {
        Ok(self.rotation_step()?.or_else(|| self.cleanup()))
    }

    fn step_now(&self, op: Op, description: &'static str) -> Option<Step> {
        Some((at(self.view.time.now, op), description))
    }

    fn cleanup(&self) -> Option<Step> {
        let ca_state = self.view.ca_state;
        // Purge first, because it frees space in a full revocation table.
        if let Some((purge, unix_s)) = ca_state.due_purge(self.view.time.settled.unix_s()) {
            return Some((
                at(Timestamp::from_unix_s(unix_s), Op::PurgeExpired(purge)),
                "deleted expired entries",
            ));
        }

        if let Some(purge) = ca_state.due_purge_of_rejected() {
            let purge = at(self.view.time.settled, purge);
            return Some((purge, "deleted the records of revoked keys"));
        }

        // The certificate is already rejected. The entry records the revocation time and survives a restore.
        let revocation = Revocation {
            subject: Some(Subject::Serial(
                ca_state.next_unrecorded_revocation()?.clone(),
            )),
            is_by_removal: true,
            ..Revocation::default()
        };
        self.step_now(
            Op::Revoke(revocation),
            "revoked a removed member's certificate",
        )
    }

    fn rotation_step(&self) -> Result<Option<Step>, MemberCertError> {
        let keys = self.keys;
        let ca_state = self.view.ca_state;
        let rotation = ca_state.rotation().filter(|_| !ca_state.is_locking_out());
        let (expected_version, Some(rotation)) = (ca_state.version(), rotation) else {
            return Ok(None);
        };

        let unreachable = self.unreachable.iter().map(|id| id.0);
        if rotation.skip_unreachable && self.knows_reachable {
            let force = RotationForce {
                expected_version,
                without_members: unreachable.collect(),
                unreachable_listed: true,
                ..RotationForce::default()
            };
            return Ok(self.step_now(Op::RotationForce(force), "skipped unreachable members"));
        }

        let members = ClusterMembership::initial(self.view.members.to_vec());
        match ca_state.rotation_progress(&members).stage() {
            RotationStage::SwitchIssuer => {
                let root = keys.root(ca_state, rotation.new_root)?;
                let issuer = successor_issuer(keys, ca_state, &root)?;
                let change = Op::IssuerChange(IssuerChange {
                    expected_version,
                    issuer: Some(sealed_issuer(
                        &keys.cluster_key(ca_state)?,
                        &issuer,
                        rotation.new_root,
                    )?),
                });
                Ok(self.step_now(change, "switched issuance to the new root"))
            }
            RotationStage::RemoveOldRoot => {
                // No certificate needs the old root any more, but an unreachable member may not know this yet.
                let mut blocking = unreachable.filter(|id| !rotation.without_members.contains(id));
                if let Some(id) = blocking.next() {
                    let member = format!("{id:x}");
                    tracing::info!(
                        member,
                        "the old root is kept until all members are reachable"
                    );
                    return Ok(None);
                }

                let finish = Op::RotationFinish(RotationFinish { expected_version });
                Ok(self.step_now(finish, "removed the old root"))
            }
            _ => Ok(None),
        }
    }
}
