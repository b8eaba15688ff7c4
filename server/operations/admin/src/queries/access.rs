//! What only one member knows about who gets in.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use kvorum_member::MemberHandle;
use kvorum_telemetry::clients::instances::merge;
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::process::ProcessInfo;
use crate::process::host::ClientTls;

/// A member's listeners, and the uses of the last day. Sent between members as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AccessReport {
    /// `None` for an arbiter, which has no client port.
    pub(crate) client_tls: Option<ClientTls>,
    /// True if it takes the name in a certificate of the operator's CA as the user.
    pub(crate) has_external_users: bool,
    /// True if its console has no login.
    pub(crate) is_console_open: bool,
    /// Last connection of each key in Unix seconds, by its SHA-256 in hexadecimal.
    pub(crate) keys: BTreeMap<String, i64>,
    /// Last successful request of each user in Unix seconds.
    pub(crate) users: BTreeMap<String, i64>,
    /// Like `users`, for the requests that a password has authenticated. 0.6.0 does not send it.
    #[serde(default)]
    pub(crate) passwords: BTreeMap<String, i64>,
}

impl AccessReport {
    pub(super) fn new(member: &MemberHandle, process: &ProcessInfo) -> Self {
        let now = member.time().now;
        let authenticator = process.authenticator.iter();
        let keys = authenticator.flat_map(|authenticator| authenticator.last_connections(now));
        let keys = keys.map(|(digest, time)| (HEXLOWER.encode(&digest), time.unix_s()));

        let (mut users, mut passwords) = (BTreeMap::new(), BTreeMap::new());
        let instances = [member.telemetry().instances().report()];
        for instance in merge(&instances, &|_, _| None, now.unix_ms()) {
            let Some(unix_ms) = instance.last_success_unix_ms else {
                continue;
            };
            let record = |uses: &mut BTreeMap<String, i64>| {
                let latest = uses.entry(instance.user.clone()).or_default();
                *latest = Timestamp::from_unix_ms(unix_ms).unix_s().max(*latest);
            };

            record(&mut users);
            // An instance with a certificate of the operator's CA has no key ID either.
            if instance.certificate.is_none() && !process.host.has_external_users {
                record(&mut passwords);
            }
        }

        let is_arbiter = member.is_self_arbiter() == Some(true);
        Self {
            client_tls: (!is_arbiter).then_some(process.host.client_tls),
            has_external_users: process.host.has_external_users,
            is_console_open: process.console_url.is_some() && process.login_url.is_none(),
            keys: keys.collect(),
            users,
            passwords,
        }
    }
}
