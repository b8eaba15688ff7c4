//! The list of everyone who can get in. It has no state of its own: it joins users, keys, tokens and links by their names.

mod credentials;
pub(crate) mod pending;
mod reports;

use std::collections::BTreeMap;

use kvorum_admin_api::access_list::{
    AccessCredential, AccessEntry, AccessLevel, AccessList, CredentialKind, HolderKind,
};
use kvorum_admin_api::applications::ROLE_PREFIX;
use kvorum_admin_api::{ByteString, GrantedAccess, KeyPermission, KeyRange};

use crate::context::Admin;
use crate::users;
use reports::Reports;

pub use pending::accept;

/// Detail of the audit event of a sign-in with a password.
pub const BY_PASSWORD: &str = "by password";

/// Returns the list. Without a quorum, it is the last known one.
pub async fn list(admin: &Admin) -> AccessList {
    let is_stale = !admin.catch_up().await;
    let reports = Reports::collect(admin).await;
    let member = &admin.member;

    // A user without credentials is listed too, because the next certificate of that name gets its roles.
    let store = member.auth().store();
    let mut names: BTreeMap<String, Vec<AccessCredential>> = store
        .users()
        .map(|user| (String::from_utf8_lossy(&user.name).into_owned(), Vec::new()))
        .collect();
    for (name, credential) in credentials::of_users(member, &reports) {
        if !member.ca_state().is_user_revoked(&name) {
            names.entry(name).or_default().push(credential);
        }
    }

    let declared = admin.declared_applications();
    let named = names.into_iter();
    let named = named.map(|(name, credentials)| {
        let is_declared = store.is_declared(&name) || declared.contains_key(&name);
        user(admin, name, credentials, is_declared, &reports)
    });
    let hosts = credentials::of_hosts(member).into_iter();
    let hosts = hosts.map(|(name, token)| AccessEntry {
        name,
        kind: HolderKind::Host,
        level: AccessLevel::Administrator,
        credentials: vec![token],
        ..AccessEntry::default()
    });

    let mut entries = Vec::from_iter(anonymous(admin, &reports));
    entries.extend(named.chain(hosts));
    entries.sort_by_key(|entry| entry.level);
    AccessList {
        entries,
        unreachable_members: reports.unreachable_members,
        is_stale,
        pending: pending::list(member),
    }
}

fn user(
    admin: &Admin,
    name: String,
    credentials: Vec<AccessCredential>,
    is_declared: bool,
    reports: &Reports,
) -> AccessEntry {
    let store = admin.member.auth().store();
    let roles = store.user(&name).map(|user| user.roles.clone());
    let roles = roles.unwrap_or_default();

    let mut permissions = Vec::new();
    let granted = roles.iter().filter_map(|role| store.role(role));
    let granted = granted.flat_map(|role| &role.key_permission);
    for permission in granted.filter_map(users::summary) {
        if !permissions.contains(&permission) {
            permissions.push(permission);
        }
    }

    let level = if store.is_root(&name) || credentials.iter().any(|held| held.is_administrator) {
        AccessLevel::Administrator
    } else if store.is_observer(&name) {
        AccessLevel::Observer
    } else {
        AccessLevel::Keys
    };
    let kind = if roles.contains(&format!("{ROLE_PREFIX}{name}")) {
        HolderKind::Application
    } else {
        HolderKind::User
    };
    let uses = credentials.iter().filter_map(|held| held.last_used_unix_s);

    AccessEntry {
        kind,
        is_declared,
        level,
        permissions,
        is_revoked: admin.member.ca_state().is_user_revoked(&name),
        last_used_unix_s: uses.chain(reports.last_use_of_name(&name)).max(),
        credentials,
        roles,
        name,
    }
}

/// Returns the entry for the clients that need no name, if a member accepts any.
fn anonymous(admin: &Admin, reports: &Reports) -> Option<AccessEntry> {
    let is_auth_enabled = admin.member.auth().is_enabled();
    let ports = reports.members_with(|report| {
        let mut tls = report.client_tls.iter();
        !is_auth_enabled && tls.any(|tls| !tls.identifies_all_clients())
    });
    let consoles = reports.members_with(|report| report.is_console_open);

    // Under etcd's rules, anyone may change members and users while authentication is disabled.
    let follows_etcd = reports.members_with(|report| {
        let mut tls = report.client_tls.iter();
        !is_auth_enabled && tls.any(|tls| !tls.uses_cluster_ca)
    });
    let level = if !follows_etcd.is_empty() {
        AccessLevel::Administrator
    } else if !consoles.is_empty() {
        AccessLevel::Observer
    } else {
        AccessLevel::Keys
    };
    let access = if ports.is_empty() {
        GrantedAccess::Read
    } else {
        GrantedAccess::ReadWrite
    };
    let keys = KeyRange {
        key: ByteString::new(&[0]),
        range_end: Some(ByteString::new(&[0])),
    };

    let ways = [
        (CredentialKind::OpenClientPort, ports),
        (CredentialKind::OpenConsole, consoles),
    ];
    let open = ways.into_iter().filter(|(_, hosts)| !hosts.is_empty());
    let credentials = Vec::from_iter(open.map(|(kind, hosts)| AccessCredential {
        kind,
        hosts,
        ..AccessCredential::default()
    }));

    (!credentials.is_empty()).then(|| AccessEntry {
        kind: HolderKind::Anonymous,
        level,
        permissions: Vec::from_iter((!is_auth_enabled).then_some(KeyPermission { keys, access })),
        credentials,
        ..AccessEntry::default()
    })
}
