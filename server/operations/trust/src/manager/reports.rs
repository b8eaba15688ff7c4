//! What a member tells the cluster about its certificates.

use bytes::Bytes;
use kvorum_core::ca::CaState;
use kvorum_pki::CertificateChain;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey, KeyHost, KeyRenewal, MemberCaStatus};

use super::CertificateManager;
use crate::certificates::issue::record_op;
use crate::certificates::options::{CertUse, ROOT_USER};
use crate::certificates::renewal::{ClusterView, is_of_issuer};
use crate::key_store::key_digest;

impl CertificateManager {
    /// Returns the reports not yet in the CA state: the roots and certificates that this member uses.
    pub(crate) fn reports(&self, view: &ClusterView<'_>) -> Vec<Op> {
        // Do not report an outdated CA state.
        if !view.is_current {
            return Vec::new();
        }

        let ca_state = view.ca_state;
        let chain = &self.certs.node().chain;
        let secret_id = self
            .listeners
            .peer
            .formation()
            .and_then(|options| options.secret_id())
            .map(Vec::from);
        let status = MemberCaStatus {
            member_id: self.options.member_id.0,
            bundle_version: ca_state.bundle_version(),
            root: root_of(ca_state, chain),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after.unix_s(),
            names: self.options.names.clone(),
            key_sha256: key_digest(chain),
            public_key: self.keys.public_key(),
            member_name: view.member_name.to_owned(),
            bootstrap_secret_id: secret_id.unwrap_or_default().into(),
        };
        let is_new = ca_state.member_statuses.get(&self.options.member_id) != Some(&status);

        let status = is_new.then_some(Op::MemberStatus(status));
        [status, self.admin_certificate_record(view)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the operation that records this member's administrator certificate, so that it can be revoked.
    fn admin_certificate_record(&self, view: &ClusterView<'_>) -> Option<Op> {
        let ca_state = view.ca_state;
        let chain = &self.certs.get(CertUse::Admin)?.chain;
        let is_listed = ca_state.client_keys.contains_key(&key_digest(chain));
        if is_listed || chain.validity.not_after <= view.time.now {
            return None;
        }

        let key = ClientKey {
            kind: CertificateKind::Admin.into(),
            user: ROOT_USER.to_owned(),
            issued_by: Some(IssuedBy::Member(self.options.member_id.0)),
            renewal: KeyRenewal::None.into(),
            hosts: vec![KeyHost {
                member_name: view.member_name.to_owned(),
                member_id: self.options.member_id.0,
            }],
            root: root_of(ca_state, chain),
            ..ClientKey::default()
        };
        Some(record_op(chain, key, Bytes::new()))
    }
}

/// Returns the ID of the root above a chain's issuing CA, or 0 if that root is no longer known.
fn root_of(ca_state: &CaState, chain: &CertificateChain) -> u64 {
    match (ca_state.issuer(), ca_state.rotation()) {
        (Some(issuer), _) if is_of_issuer(ca_state, chain) => issuer.root,
        (_, Some(rotation)) => rotation.old_root,
        _ => 0,
    }
}
