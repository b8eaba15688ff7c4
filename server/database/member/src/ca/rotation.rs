//! The leader's CA duties: advancing a root CA rotation and deleting expired entries. Each step is one log entry that
//! is conditional on the CA state version, so that a new leader can resume safely.

use std::collections::BTreeSet;

use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CROSS_SIGNED_MAX, CaState, RotationStage};
use kvorum_core::command_result::CommandResult;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::{Error, MemberId};
use kvorum_pki::{IssuingCa, RootCa, Validity};
use kvorum_proto::kvorumpb::{
    CaOp, IssuerChange, Revocation, RotationBegin, RotationFinish, RotationForce, ca_op::Op,
    command, revocation::Subject,
};

use super::renewal::ClusterView;
use crate::ca_key_store::{CaKeyStore, MemberCertError, sealed_issuer, sealed_root};
use crate::handle::{CaHandle, ClusterHandle, MemberHandle};

impl MemberHandle {
    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == self.shared.identity.member_id.0
    }
}

impl CaHandle<'_> {
    /// Proposes a change of the CA state, with the current time.
    pub(crate) async fn propose_ca_change(self, op: Op) -> Result<CommandResult, Error> {
        self.propose_ca_op(at(self.handle.time().now_s(), op)).await
    }

    /// Proposes changes one after the other, until one fails.
    pub(super) async fn propose_all(self, ops: Vec<Op>) -> Result<(), Error> {
        for op in ops {
            self.propose_ca_change(op).await?;
        }
        Ok(())
    }

    pub(super) async fn propose_ca_op(self, change: CaOp) -> Result<CommandResult, Error> {
        let op = command::Op::Ca(Box::new(change));
        self.handle.propose(&AuthInfo::internal(), op).await
    }
}

impl ClusterHandle<'_> {
    /// Returns the member list in the form that the rotation rules use.
    pub(crate) fn member_table(self) -> ClusterMembership {
        ClusterMembership::initial(self.handle.members())
    }

    /// Returns the members that this member is not connected to.
    #[must_use]
    pub fn unreachable_members(self) -> Vec<MemberId> {
        let connected = self
            .handle
            .peers()
            .into_iter()
            .filter(|peer| peer.is_connected);
        let connected: BTreeSet<MemberId> = connected.map(|peer| peer.id).collect();
        let own = self.handle.shared.identity.member_id;
        let ids = self.handle.members().into_iter().map(|m| MemberId(m.id));
        ids.filter(|id| *id != own && !connected.contains(id))
            .collect()
    }
}

/// Timestamps a CA operation.
pub(super) fn at(now_unix_s: i64, op: Op) -> CaOp {
    CaOp {
        now_unix_s,
        op: Some(op),
    }
}

/// Returns the operation that starts a root CA rotation.
pub(super) fn start_op(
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
pub(super) fn successor_issuer(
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
pub(super) type Step = (CaOp, &'static str);

/// Input from which the leader decides the next step.
pub(super) struct Leader<'a> {
    pub(super) keys: &'a CaKeyStore,
    pub(super) view: &'a ClusterView<'a>,
    pub(super) unreachable: &'a [MemberId],
    /// Whether the member has been leader long enough to know which members are reachable.
    pub(super) knows_reachable: bool,
    pub(super) level: FeatureLevel,
}

impl Leader<'_> {
    /// Returns the next due step of a rotation or cleanup, if any.
    pub(super) fn next_step(&self) -> Result<Option<Step>, MemberCertError> {
        Ok(self.rotation_step()?.or_else(|| self.cleanup()))
    }

    fn step_now(&self, op: Op, description: &'static str) -> Option<Step> {
        Some((at(self.view.time.now_s(), op), description))
    }

    fn cleanup(&self) -> Option<Step> {
        let ca_state = self.view.ca_state;
        // Purge first, because it frees space in a full revocation table.
        if let Some((purge, unix_s)) = ca_state.due_purge(self.view.time.settled_s()) {
            return Some((
                at(unix_s, Op::PurgeExpired(purge)),
                "deleted expired entries",
            ));
        }

        if let Some(purge) = ca_state.due_purge_of_rejected(self.level) {
            let purge = at(self.view.time.settled_s(), purge);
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
                    tracing::warn!(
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
