//! The credentials that get in now, from each place that stores some. Each comes with the name of its holder.

use data_encoding::HEXLOWER;
use kvorum_admin_api::access_list::{AccessCredential, CredentialKind};
use kvorum_admin_api::{CertificateIssuer, CertificateState, TokenState};
use kvorum_core::MemberId;
use kvorum_core::administrators::has_own_rights;
use kvorum_core::auth::{ROOT_USER, is_usable_password};
use kvorum_core::ca::{declared_serial, login_binding};
use kvorum_member::MemberHandle;
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{ClientKey, DeclaredKey, JoinToken, SetupLink, TokenRole};
use kvorum_types::Timestamp;

use super::reports::Reports;
use crate::ca::{key_summary, token_summary};

type Held = Vec<(String, AccessCredential)>;

/// Returns the credentials of all users, applications and administrators.
pub(super) fn of_users(member: &MemberHandle, reports: &Reports) -> Held {
    let ca_state = member.ca_state();
    let declared = ca_state.declared_users();
    let certified = ca_state.client_keys.values();

    let mut all = of_accounts(member, reports);
    all.extend(declared.map(|key| (key.user.clone(), declared_key(member, key, reports))));
    all.extend(
        certified.filter_map(|key| Some((key.user.clone(), certificate(member, key, reports)?))),
    );
    all.extend(tokens(member, true));
    all.extend(login_links(member));
    all
}

/// Returns the unused tokens with which a host becomes a member.
pub(super) fn of_hosts(member: &MemberHandle) -> Held {
    tokens(member, false)
}

/// Returns the passwords, and the certificates of the operator's CA, of which the cluster knows only that they would work.
fn of_accounts(member: &MemberHandle, reports: &Reports) -> Held {
    let store = member.auth().store();
    let accepting = reports.members_with(|report| store.is_enabled() && report.has_external_users);

    let mut held = Held::new();
    for user in store.users() {
        let name = String::from_utf8_lossy(&user.name);
        let mut add = |kind, hosts, last_used_unix_s| {
            let credential = AccessCredential {
                kind,
                hosts,
                last_used_unix_s,
                ..AccessCredential::default()
            };
            held.push((name.to_string(), credential));
        };

        if is_usable_password(&user.password) {
            add(
                CredentialKind::Password,
                Vec::new(),
                reports.last_use_of_password(&name),
            );
        }
        if !accepting.is_empty() {
            add(CredentialKind::ExternalCertificate, accepting.clone(), None);
        }
    }
    held
}

fn declared_key(member: &MemberHandle, key: &DeclaredKey, reports: &Reports) -> AccessCredential {
    let declaring = member.ca_state().declaring_members(key);
    let (mut hosts, mut missing_hosts) = (Vec::new(), Vec::new());
    for other in member.members() {
        if declaring.contains(&MemberId(other.id)) {
            hosts.push(other.name);
        } else {
            missing_hosts.push(other.name);
        }
    }
    hosts.sort();
    missing_hosts.sort();

    AccessCredential {
        kind: CredentialKind::DeclaredKey,
        id: format!("sha256:{}", HEXLOWER.encode(&key.sha256)),
        series: Some(Serial::from_bytes(&declared_serial(&key.sha256)).to_string()),
        hosts,
        missing_hosts,
        last_used_unix_s: reports.last_use_of_key(&key.sha256),
        ..AccessCredential::default()
    }
}

/// Returns `None` for a key that is not accepted.
fn certificate(
    member: &MemberHandle,
    key: &ClientKey,
    reports: &Reports,
) -> Option<AccessCredential> {
    let (ca_state, time) = (member.ca_state(), member.time());
    let summary = key_summary(&ca_state, key, time.now);
    let gets_in = match summary.state {
        CertificateState::Valid | CertificateState::Replaced => true,
        CertificateState::Expired
        | CertificateState::RootRemoved
        | CertificateState::Revoked
        | CertificateState::MemberRemoved => false,
    };

    let origin = Some(summary.key_origin).filter(|origin| !origin.is_empty());
    gets_in.then(|| AccessCredential {
        kind: CredentialKind::Certificate,
        id: summary.serial,
        series: Some(summary.series),
        is_administrator: has_own_rights(key),
        issued_by: Some(summary.issued_by),
        hosts: Vec::from_iter(origin),
        missing_hosts: Vec::new(),
        expires_unix_s: Some(summary.access_ends_unix_s),
        is_renewable: !summary.no_renewal,
        last_used_unix_s: reports.last_use_of_key(&key.sha256),
    })
}

fn tokens(member: &MemberHandle, is_for_users: bool) -> Held {
    let unused = |token: &JoinToken| {
        let summary = token_summary(token);
        let is_listed =
            summary.state == TokenState::Active && summary.role.is_user_role() == is_for_users;

        let credential = AccessCredential {
            kind: CredentialKind::Token,
            id: summary.id,
            // A member has all data, and the keys of the cluster CA.
            is_administrator: token.role() != TokenRole::Client,
            issued_by: Some(CertificateIssuer::Administrator(summary.created_by)),
            expires_unix_s: Some(summary.expires_unix_s),
            ..AccessCredential::default()
        };
        is_listed.then_some((summary.name, credential))
    };
    let ca_state = member.ca_state();
    ca_state.tokens.values().filter_map(unused).collect()
}

fn login_links(member: &MemberHandle) -> Held {
    let (console, users) = (member.console(), member.auth().store());
    let now_ms = member.time().now.unix_ms();

    // The link of a declared user ends with its key's access.
    let ca_state = member.ca_state();
    let has_its_key = |link: &&SetupLink| {
        let binding = ca_state.declared_user(&link.user).map(login_binding);
        link.key_binding == binding.unwrap_or_default()
    };

    let usable = console
        .links()
        .filter(has_its_key)
        .filter(|link| console.link(&link.digest, &users, now_ms).is_ok());
    let held = usable.map(|link| {
        let credential = AccessCredential {
            kind: CredentialKind::LoginLink,
            // Root's link creates the user, and grants it the root role.
            is_administrator: link.user == ROOT_USER,
            expires_unix_s: Some(Timestamp::from_unix_ms(link.expires_unix_ms).unix_s()),
            ..AccessCredential::default()
        };
        (link.user.clone(), credential)
    });
    held.collect()
}
