//! CA work of the leader: renewal of the issuing CA and the steps of a root CA rotation. Each step is one log entry
//! that names the version of the CA state it follows, so that a new leader can continue.

use std::collections::BTreeSet;

use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CaState, REVOKED_BY_REMOVAL, RotationStage};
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
use crate::handle::MemberHandle;
use crate::runtime::ca_key_store::{CaKeyStore, MemberCertError, der};

const DAY_S: i64 = 24 * 3600;
/// Default grace period of a root CA rotation, seconds.
const GRACE_S: i64 = 90 * DAY_S;
/// Time before its expiry at which the root of an earlier version is replaced, seconds.
const ROOT_RESERVE_S: i64 = 730 * DAY_S;

impl MemberHandle {
    /// Proposes a change of the CA state, with the current time.
    pub(crate) async fn trust_change(&self, op: Op) -> Result<CommandResult, Error> {
        self.propose_ca_op(at(self.time().now_s(), op)).await
    }

    pub(super) async fn propose_ca_op(&self, change: CaOp) -> Result<CommandResult, Error> {
        let op = command::Op::Trust(Box::new(change));
        self.propose(&AuthInfo::internal(), op).await
    }

    pub(crate) fn leads(&self) -> bool {
        self.leader() == self.shared.identity.member_id.0
    }

    /// Returns the member list for the rules of a rotation.
    pub(crate) fn member_table(&self) -> ClusterMembership {
        ClusterMembership::initial(self.members())
    }

    /// Returns the members that this member is not connected to.
    #[must_use]
    pub fn unreachable_members(&self) -> Vec<MemberId> {
        let connected = self.peers().into_iter().filter(|peer| peer.is_connected);
        let connected: BTreeSet<MemberId> = connected.map(|peer| peer.id).collect();
        let own = self.shared.identity.member_id;
        let ids = self.members().into_iter().map(|m| MemberId(m.id));
        ids.filter(|id| *id != own && !connected.contains(id))
            .collect()
    }
}

/// Returns a change that is applied as of this time.
pub(super) fn at(now_unix_s: i64, op: Op) -> CaOp {
    CaOp {
        now_unix_s,
        op: Some(op),
    }
}

/// Returns the start of a rotation to a new root. Without `grace_s`, the old root stays while a client needs it.
pub(super) fn begin(
    keys: &CaKeyStore,
    trust: &CaState,
    level: FeatureLevel,
    grace_s: Option<i64>,
    by: &str,
) -> Result<Op, MemberCertError> {
    let root = RootCa::generate(&keys.domain, Validity::UNLIMITED)?;
    let (root_der, sealed_root_key) = keys.sealed_root(&root)?;
    Ok(Op::RotationBegin(RotationBegin {
        after: trust.version(),
        root_der,
        sealed_root_key,
        grace_s: grace_s.unwrap_or(GRACE_S),
        begun_by: by.to_owned(),
        waits_for_clients: grace_s.is_none() && level >= FeatureLevel::UNATTENDED,
    }))
}

/// Change that the leader proposes, with its description for the log.
pub(super) type Step = (CaOp, &'static str);

/// What the leader knows when it decides on the next step.
pub(super) struct Leader<'a> {
    pub(super) keys: &'a CaKeyStore,
    pub(super) view: &'a ClusterView<'a>,
    pub(super) level: FeatureLevel,
    pub(super) unreachable: &'a [MemberId],
    /// It has led for long enough to know which members it can reach.
    pub(super) knows_reachable: bool,
}

impl Leader<'_> {
    /// Returns the next due step of a rotation, renewal or cleanup, if any.
    pub(super) fn next_step(&self) -> Result<Option<Step>, MemberCertError> {
        for find in [
            Self::rotation_step,
            Self::issuer_renewal,
            Self::root_renewal,
        ] {
            if let Some(step) = find(self)? {
                return Ok(Some(step));
            }
        }
        Ok(self.cleanup())
    }

    fn now(&self, op: Op, description: &'static str) -> Option<Step> {
        Some((at(self.view.time.now_s(), op), description))
    }

    fn cleanup(&self) -> Option<Step> {
        let trust = self.view.trust;
        // First, as this makes space in a full table of revocations.
        if let Some((purge, unix_s)) = trust.due_purge(self.view.time.settled_s())
            && self.level >= FeatureLevel::UNATTENDED
        {
            return Some((at(unix_s, Op::Forget(purge)), "deleted expired entries"));
        }

        // The certificate is already rejected. The entry records the time, and remains in restored clusters.
        let revocation = Revocation {
            subject: Some(Subject::Serial(trust.next_unrecorded_revocation()?.clone())),
            denied_by: REVOKED_BY_REMOVAL.to_owned(),
            ..Revocation::default()
        };
        self.now(Op::Deny(revocation), "revoked for a removed member")
    }

    fn rotation_step(&self) -> Result<Option<Step>, MemberCertError> {
        let keys = self.keys;
        let trust = self.view.trust;
        let (after, Some(rotation)) = (trust.version(), trust.rotation()) else {
            return Ok(None);
        };

        let unreachable = self.unreachable.iter().map(|id| id.0);
        if rotation.without_unreached && self.knows_reachable {
            let force = RotationForce {
                after,
                without_members: unreachable.collect(),
                unreached_named: true,
                ..RotationForce::default()
            };
            return Ok(self.now(Op::RotationForce(force), "skipped unreachable members"));
        }

        let members = ClusterMembership::initial(self.view.members.to_vec());
        let settled_s = self.view.time.settled_s();
        match trust.rotation_progress(&members, settled_s).stage() {
            RotationStage::SwitchIssuer => {
                let root = keys.root(trust, rotation.new_root)?;
                let issuer = root.new_issuing_ca(&keys.domain, Validity::UNLIMITED)?;
                Ok(self.now(
                    self.issuer_change(issuer, rotation.new_root)?,
                    "the new root issues",
                ))
            }
            RotationStage::RemoveOldRoot => {
                // No certificate needs the old root any more, but an unreachable member may not know this yet.
                let mut away = unreachable.filter(|id| !rotation.without_members.contains(id));
                if let Some(id) = away.next() {
                    let member = format!("{id:x}");
                    tracing::warn!(
                        member,
                        "the old root is kept until all members are reachable"
                    );
                    return Ok(None);
                }

                let finish = Op::RotationDrop(RotationFinish { after });
                Ok(Some((at(settled_s, finish), "removed the old root")))
            }
            _ => Ok(None),
        }
    }

    /// Removes the expiry from the issuing CA of an earlier version. The key stays, and so do its certificates.
    fn issuer_renewal(&self) -> Result<Option<Step>, MemberCertError> {
        let keys = self.keys;
        let trust = self.view.trust;
        if trust
            .issuer()
            .is_some_and(|issuer| issuer.not_after_unix_s == Validity::UNLIMITED.not_after_unix)
        {
            return Ok(None);
        }

        let (issuer, root) = keys.issuer(trust)?;
        let renewed = keys.root(trust, root)?.renew_issuing(&issuer)?;
        Ok(self.now(
            self.issuer_change(renewed, root)?,
            "renewed the issuing certificate",
        ))
    }

    /// Starts the replacement of a root that expires, as those of earlier versions do.
    fn root_renewal(&self) -> Result<Option<Step>, MemberCertError> {
        let trust = self.view.trust;
        let (None, Some(root)) = (trust.rotation(), trust.roots.values().next()) else {
            return Ok(None);
        };

        let expiry_s = Validity::from_certificate(&der(&root.der))?.not_after_unix;
        if expiry_s - ROOT_RESERVE_S > self.view.time.now_s() {
            return Ok(None);
        }

        let op = begin(self.keys, trust, self.level, None, "the cluster")?;
        Ok(self.now(op, "started to replace a root that expires"))
    }

    /// Returns the switch to another issuing CA. During a rotation the old root cross-signs that of the new one, for
    /// clients that do not know the new root.
    fn issuer_change(&self, mut issuer: IssuingCa, root: u64) -> Result<Op, MemberCertError> {
        let keys = self.keys;
        let trust = self.view.trust;
        if let Some(rotation) = trust.rotation().filter(|r| r.new_root == root) {
            issuer.cross = Some(keys.root(trust, rotation.old_root)?.cross_sign(&issuer)?);
        }
        Ok(Op::Issuer(IssuerChange {
            after: trust.version(),
            issuer: Some(keys.to_record(&issuer, root)?),
        }))
    }
}
