//! Carries out the steps that the CA state prescribes for the cluster key and for a lockout.

use bytes::Bytes;
use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CaError, CaState, LockoutStep};
use kvorum_core::console::SESSION_KEY_BYTES;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::{Error, MemberId};
use kvorum_pki::{PkiError, RootCa, Validity};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{ClusterKeyUpdate, Lockout, LockoutAdvance, ReplacedKeys};

use super::rotation::successor_issuer;
use crate::handle::CaHandle;
use crate::key_store::{
    CaKeyStore, CaRequestError, MemberCertError, sealed_issuer, sealed_root, with_envelopes,
};

/// Returns the update of the cluster key that is due, if this member can prepare it.
pub(crate) fn cluster_key_update(
    keys: &CaKeyStore,
    ca_state: &CaState,
    members: &ClusterMembership,
) -> Result<Option<Op>, MemberCertError> {
    // A saved key may lack later generations, so it counts only if no member has the current one, as after a restore.
    let has_key =
        keys.envelope(ca_state).is_some() || ca_state.members_with_key(members).is_empty();
    let due = ca_state.due_key_update(members);
    if !has_key || due.holders.is_empty() || ca_state.key_step(members).is_none() {
        return Ok(None);
    }

    let mut key = keys.cluster_key(ca_state)?;
    // Proves that the key is this cluster's before the other members get it.
    keys.issuer(ca_state)?;
    if due.is_new_generation {
        key = key.with_new_generation()?;
    }
    Ok(Some(Op::ClusterKeyUpdate(with_envelopes(&key, due)?)))
}

pub(crate) fn replaced_keys(
    keys: &CaKeyStore,
    ca_state: &CaState,
    members: &ClusterMembership,
) -> Result<ReplacedKeys, MemberCertError> {
    let key = keys.cluster_key(ca_state)?.with_new_generation()?;
    let root = RootCa::generate(&keys.domain, Validity::UNLIMITED)?;
    let issuer = successor_issuer(keys, ca_state, &root)?;
    let (root_der, sealed_root_key) = sealed_root(&key, &root)?;
    let update = ClusterKeyUpdate {
        is_new_generation: true,
        ..ca_state.due_key_update(members)
    };

    Ok(ReplacedKeys {
        root_der,
        sealed_root_key,
        issuer: Some(sealed_issuer(&key, &issuer, 0)?),
        cluster_key: Some(with_envelopes(&key, update)?),
    })
}

impl CaHandle<'_> {
    /// Takes the next step for the cluster key or a lockout, if one is due and it is this member's turn.
    pub(crate) async fn run_key_step(
        self,
        keys: &CaKeyStore,
        ca_state: &CaState,
    ) -> Result<(), CaRequestError> {
        let members = self.handle.cluster().member_table();
        let unconfirmed = ca_state.unconfirmed_members(&members);
        let mut capable = ca_state.members_with_key(&members);
        capable.retain(|id| !unconfirmed.contains(id));

        // If the leader cannot act, all others try, and the state machine accepts the first.
        let own = self.handle.identity().member_id;
        let leader = MemberId(self.handle.leader());
        if leader != own && capable.contains(&leader) {
            return Ok(());
        }

        if !ca_state.is_locking_out() {
            if let Some(update) = cluster_key_update(keys, ca_state, &members)? {
                self.propose_ca_change(update).await?;
                tracing::info!("updated the holders of the cluster key");
            }
            return Ok(());
        }

        let step = ca_state.lockout_step(&members, &self.handle.cluster().unreachable_members());
        let new_keys = match step.filter(|_| capable.contains(&own)) {
            None => return Ok(()),
            Some(LockoutStep::RemoveMember(id)) => {
                return match self
                    .handle
                    .cluster()
                    .remove_immediately(&AuthInfo::internal(), id)
                    .await
                {
                    Ok(_) | Err(Error::MemberNotFound) => Ok(()),
                    Err(error) => Err(error.into()),
                };
            }
            Some(LockoutStep::ReplaceKeys) => Some(replaced_keys(keys, ca_state, &members)?),
            Some(LockoutStep::Finish) => None,
        };

        let mut session_key = vec![0; SESSION_KEY_BYTES];
        getrandom::fill(&mut session_key).map_err(PkiError::Random)?;
        let advance = LockoutAdvance {
            expected_version: ca_state.version(),
            session_key: session_key.into(),
            keys: new_keys,
        };
        self.propose_ca_change(Op::LockoutAdvance(advance)).await?;
        tracing::info!(?step, "advanced the lockout of a compromised member");
        Ok(())
    }

    /// Replaces the cluster key now if a former member has it, instead of leaving that to the background task.
    pub async fn replace_exposed_cluster_key(self) -> Result<(), CaRequestError> {
        loop {
            let (keys, ca_state) = self.keys_and_state().await?;
            let members = self.handle.cluster().member_table();
            let Some(update) = cluster_key_update(&keys, &ca_state, &members)? else {
                return Ok(());
            };

            match self.propose_ca_change(update).await {
                Err(Error::Ca(CaError::VersionMismatch)) => {}
                proposed => return Ok(proposed.map(drop)?),
            }
        }
    }

    /// Starts a new generation of the cluster key, although its holders stay the same.
    pub async fn replace_cluster_key(self) -> Result<(), CaRequestError> {
        let (keys, ca_state) = self.keys_and_state().await?;
        let key = keys
            .cluster_key(&ca_state)?
            .with_new_generation()
            .map_err(MemberCertError::from)?;
        let update = ClusterKeyUpdate {
            is_new_generation: true,
            ..ca_state.due_key_update(&self.handle.cluster().member_table())
        };

        let update = Op::ClusterKeyUpdate(with_envelopes(&key, update)?);
        Ok(self.propose_ca_change(update).await.map(drop)?)
    }

    /// Starts the lockout of the member `member_name`. Only the items with the `confirmed` fingerprints keep their access.
    /// The confirmed members complete it in the background.
    pub async fn begin_lockout(
        self,
        by: &str,
        member_name: &str,
        confirmed: Vec<Bytes>,
    ) -> Result<(), Error> {
        let request = Lockout {
            member_name: member_name.to_owned(),
            started_by: by.to_owned(),
            confirmed,
            ..Lockout::default()
        };
        self.propose_ca_change(Op::LockoutBegin(request))
            .await
            .map(drop)
    }

    /// Ends the reminder of the last lockout.
    pub async fn dismiss_lockout(self) -> Result<(), Error> {
        self.propose_ca_change(Op::LockoutDismiss(true))
            .await
            .map(drop)
    }
}
