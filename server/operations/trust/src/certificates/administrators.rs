//! Keeps a new administrator's key from making other credentials of that name administrators too. The rule is in
//! [`kvorum_core::administrators`].

use std::collections::BTreeSet;

use kvorum_core::administrators::{has_conflict, unconverted};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey};
use kvorum_types::shell_quote;

use super::keys_in_use::list;
use crate::handle::CaHandle;
use crate::key_store::CaRequestError;

impl CaHandle<'_> {
    fn uses_roles(self) -> bool {
        self.handle.feature_level().level >= FeatureLevel::V0_7
    }

    /// If the client port has the operator's CA, a certificate of the cluster CA only signs its user in to the console.
    fn admits_to_client_port(self) -> bool {
        self.key_store().is_some_and(|keys| keys.serves_clients)
    }

    fn has_conflict(self, user: &str) -> bool {
        let now_unix_s = self.handle.time().now.unix_s();
        let (ca_state, users) = (self.state(), self.handle.auth().store());
        self.uses_roles() && has_conflict(user, &ca_state, &users, now_unix_s)
    }

    /// Rejects an administrator's certificate or token for a user that is something else.
    pub(crate) fn check_new_administrator(self, user: &str) -> Result<(), CaRequestError> {
        if !self.admits_to_client_port() || !self.has_conflict(user) {
            return Ok(());
        }

        Err(CaRequestError::Precondition(format!(
            "the user {user:?} is no administrator, and its other credentials would get all \
             rights too: run `kvorum user grant-role {} root` first, or choose another name",
            shell_quote(user)
        )))
    }

    /// Returns `true` if recording this key must not grant the root role: no administrator has requested it, or another
    /// credential would gain by it.
    pub(crate) fn must_use_role(self, key: &ClientKey) -> bool {
        key.kind() == CertificateKind::Admin
            && self.uses_roles()
            && (key.issued_by.is_none()
                || !self.admits_to_client_port()
                || self.has_conflict(&key.user))
    }

    /// Describes the administrators whose keys could not be tied to the root role.
    pub(crate) fn describe_conflicts(self) -> Option<String> {
        let ca_state = self.state();
        let keys = unconverted(&ca_state, self.handle.time().now.unix_s());
        let users: BTreeSet<&String> = keys.map(|key| &key.user).collect();

        let conflicts = users.into_iter().filter(|user| self.has_conflict(user));
        let names = list(conflicts.cloned())?;
        Some(format!(
            "These users have an administrator certificate with all rights, and other access without them: {names}. Run `kvorum \
             user grant-role NAME root` if all of it may have those rights. Otherwise issue the certificate under another \
             name, and revoke this one."
        ))
    }
}
