//! Lists all that has access to the cluster, and marks what the thief may have created.

use std::collections::BTreeMap;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::access_list::PendingCredential;
use kvorum_admin_api::lockout::{AccessGroup, AccessItem, LockoutReview};
use kvorum_core::MemberId;
use kvorum_core::auth::{AuthStore, ROOT_ROLE, ROOT_USER};
use kvorum_core::ca::{
    CaState, declared_fingerprint, declared_serial, is_lost_with, key_fingerprint, may_be_stolen,
    was_on_host,
};
use kvorum_core::lockout::{role_fingerprint, setting_fingerprint, user_fingerprint};
use kvorum_member::AdminError;
use kvorum_member::console_tables::digest;
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::{
    AuditEvent, CertificateKind, ClientKey, ClusterSetting, DeclaredAccess, DeclaredKey,
    DeclaredRole, KeyRenewal,
};
use kvorum_settings::{BACKUP_KEY, SettingTopic, cluster_setting};
use kvorum_trust::MemberCa as _;
use kvorum_types::{Timestamp, shell_quote};

use crate::audit::api_event;
use crate::ca::{issuer, origin};
use crate::context::Admin;

/// Characters of a setting's value that are shown.
const VALUE_CHARS_MAX: usize = 400;

/// Member whose host was stolen.
struct StolenHost {
    name: String,
    id: u64,
    /// Empty if the member has been removed.
    addresses: Vec<IpAddr>,
}

/// Returns the review for the member with this name or ID. Changes from `since` on are marked.
///
/// # Errors
/// Fails if the cluster has no CA of its own or no quorum, or if the member is unknown or this one.
pub async fn review(
    admin: &Admin,
    member: &str,
    since: Timestamp,
) -> Result<LockoutReview, AdminError> {
    let handle = &admin.member;
    let ca = handle.ca().latest_state().await?;
    if !ca.is_initialized() {
        return Err(AdminError::conflict(
            "this cluster does not use kvorum's own CA: remove the member, and replace its certificates at your CA",
        ));
    }

    let members = handle.members();
    let mut stolen = find_host(&ca, &members, member)?;
    if stolen.id == handle.identity().member_id.0 {
        let message = "a member cannot lock out its own host: use another member";
        return Err(AdminError::conflict(message));
    }

    if let Some(member) = members.iter().find(|member| member.id == stolen.id) {
        stolen.addresses = handle.ca().addresses_of(member).await;
    }

    let console = handle.console();
    let events: Vec<_> = console
        .events(u64::MAX)
        .filter(|event| Timestamp::from_unix_ms(event.unix_ms) >= since && event.has_succeeded())
        .collect();

    let mut items: Vec<_> = members
        .iter()
        .map(|member| member_item(&ca, member, &stolen, since))
        .collect();

    // The keys of a revoked user are listed, because an interrupted revocation may have barred only the name.
    let auth = handle.auth().store();
    let keys = ca
        .client_keys
        .values()
        .filter(|key| !ca.is_serial_revoked(&key.series));
    items.extend(keys.map(|key| {
        let mut item = key_item(key, &auth, &members, &stolen, since);
        item.is_recent |= was_accepted(key, &events);
        item
    }));
    let declared = ca.open_declared_keys();
    items.extend(declared.map(|key| declared_item(key, &ca, &members, &stolen, since)));
    items.extend(account_items(&auth, &events));
    items.extend(
        console
            .settings()
            .values()
            .map(|setting| setting_item(setting, since)),
    );

    // An administrator compares it with the comment in the key file.
    let public_key = admin
        .process
        .backup_service
        .recovery_public_key(&handle.settings().view());
    let key_item = items
        .iter_mut()
        .find(|item| item.id == format!("setting/{BACKUP_KEY}"));
    if let Some((item, public_key)) = key_item.zip(public_key) {
        item.detail = format!(
            "for the recovery key with public key {public_key} {}",
            item.detail
        );
    }

    let fingerprints: String = items.iter().map(|item| &*item.fingerprint).collect();
    let reviewed = format!("{}/{fingerprints}", MemberId(stolen.id));
    Ok(LockoutReview {
        is_member: members.iter().any(|member| stolen.id == member.id),
        member_id: MemberId(stolen.id),
        member_name: stolen.name,
        since_unix_ms: since.unix_ms(),
        code: HEXLOWER.encode(&digest(reviewed.as_bytes())[..8]),
        items,
        events: events.into_iter().map(api_event).collect(),
    })
}

/// Finds a host by the name or ID of a member.
fn find_host(ca: &CaState, members: &[Member], name_or_id: &str) -> Result<StolenHost, AdminError> {
    let current = members.iter().map(|member| (member.id, &member.name));
    let holders = ca
        .key_holders()
        .iter()
        .chain(ca.former_key_holders().iter().rev());
    let known = current.chain(holders.map(|holder| (holder.member_id, &holder.member_name)));
    let found: BTreeMap<u64, &String> = known
        .filter(|(id, name)| {
            name_or_id.parse() == Ok(MemberId(*id)) || (*name == name_or_id && !name.is_empty())
        })
        .collect();
    if found.len() > 1 {
        let describe = |id: &u64| {
            let is_current = members.iter().any(|member| member.id == *id);
            format!(
                "{} ({})",
                MemberId(*id),
                if is_current { "current" } else { "removed" }
            )
        };
        let ids: Vec<_> = found.keys().map(describe).collect();
        let message = format!(
            "several members have had this name; specify the ID of the stolen one: {}",
            ids.join(", ")
        );
        return Err(AdminError::conflict(message));
    }

    let removed = name_or_id
        .parse()
        .ok()
        .filter(|id: &MemberId| ca.removed_members().contains(id));
    let found = found
        .into_iter()
        .next()
        .map(|(id, name)| (id, name.clone()))
        .or(removed.map(|id| (id.0, String::new())));
    let (id, name) = found.ok_or_else(|| {
        let message = "no current or former member has this name or ID; `kvorum member list` and `kvorum events` show them";
        AdminError::new(ErrorCode::NotFound, message)
    })?;
    Ok(StolenHost {
        name: if name.is_empty() {
            MemberId(id).to_string()
        } else {
            name
        },
        id,
        addresses: Vec::new(),
    })
}

fn item(
    id: String,
    fingerprint: &[u8],
    detail: String,
    group: AccessGroup,
    is_recent: bool,
) -> AccessItem {
    AccessItem {
        id,
        fingerprint: HEXLOWER.encode(fingerprint),
        detail,
        group,
        is_recent,
        user: None,
    }
}

fn member_item(ca: &CaState, member: &Member, stolen: &StolenHost, since: Timestamp) -> AccessItem {
    let status = ca.member_statuses.get(&MemberId(member.id));
    let is_holder = |key: &String| status.is_none_or(|status| status.public_key == *key);
    let mut holders = ca.key_holders().iter();
    let holder =
        holders.find(|holder| holder.member_id == member.id && is_holder(&holder.public_key));
    let held_since = holder.map(|holder| Timestamp::from_unix_s(holder.since_unix_s));

    let key = held_since.map_or_else(
        || "has no key yet".to_owned(),
        |time| format!("has had its key since {time}"),
    );
    let group = if stolen.id == member.id {
        AccessGroup::Stolen
    } else {
        AccessGroup::Member
    };
    item(
        format!("member/{}", MemberId(member.id)),
        &ca.member_fingerprint(MemberId(member.id)),
        format!("{} at {}, {key}", member.name, member.peer_urls.join(",")),
        group,
        held_since.is_none_or(|time| time >= since),
    )
}

fn key_item(
    key: &ClientKey,
    auth: &AuthStore,
    members: &[Member],
    stolen: &StolenHost,
    since: Timestamp,
) -> AccessItem {
    let is_administrator =
        key.kind() == CertificateKind::Admin || key.user == ROOT_USER || auth.is_root(&key.user);
    let remaining =
        |id: MemberId| id.0 != stolen.id && members.iter().any(|member| member.id == id.0);
    // A record lacks its host if the member's name did not resolve then, or if an earlier release has written it.
    let is_from_its_address = key.hosts.is_empty()
        && key
            .address
            .parse()
            .is_ok_and(|address| stolen.addresses.contains(&address));
    let is_from_stolen = is_from_its_address
        || was_on_host(key, &stolen.name, remaining)
        || key.hosts.iter().any(|host| host.member_id == stolen.id);
    let is_managed = key.renewal() == KeyRenewal::Managed;
    let group = match (is_administrator, is_managed) {
        _ if is_lost_with(key, MemberId(stolen.id), remaining) => AccessGroup::Stolen,
        (true, false) if is_from_its_address || may_be_stolen(key, remaining) => {
            AccessGroup::ExposedAdministrator
        }
        (false, false) if is_from_stolen => AccessGroup::ExposedApplication,
        (true, _) => AccessGroup::Administrator,
        (false, _) => AccessGroup::Other,
    };
    let is_rejected = matches!(
        group,
        AccessGroup::Stolen | AccessGroup::ExposedAdministrator
    );
    let doubt = if is_rejected && !is_from_stolen {
        "; that member is gone, and its host may have become the stolen one"
    } else {
        ""
    };

    let created = Timestamp::from_unix_s(key.created_unix_s);
    let origin = origin(key);
    let detail = if key.id == key.series {
        format!(
            "key generated on {origin}, issued {created} by {}",
            issuer(key)
        )
    } else {
        format!("new key of {created}, chosen by the holder of a key from {origin}")
    };
    let item = item(
        format!("certificate/{:x}", key.id),
        &key_fingerprint(key),
        format!("for {}, {detail}{doubt}", shell_quote(&key.user)),
        group,
        created >= since,
    );
    AccessItem {
        user: Some(key.user.clone()),
        ..item
    }
}

/// The record of a key that an administrator has accepted has the date of its certificate, which a forger chooses.
fn was_accepted(key: &ClientKey, events: &[&AuditEvent]) -> bool {
    let id = PendingCredential::id_of_key(&key.sha256);
    events.iter().any(|event| {
        AuditOperation::from_name(&event.operation) == Some(AuditOperation::CredentialAccepted)
            && event.detail.contains(&id)
    })
}

fn declared_item(
    key: &DeclaredKey,
    ca: &CaState,
    members: &[Member],
    stolen: &StolenHost,
    since: Timestamp,
) -> AccessItem {
    let remaining =
        |id: MemberId| id.0 != stolen.id && members.iter().any(|member| member.id == id.0);
    let group = match key.granted.as_ref().map(DeclaredAccess::role) {
        _ if ca.is_declared_only_by_others(key, remaining) => AccessGroup::Stolen,
        Some(DeclaredRole::Administrator) => AccessGroup::Administrator,
        _ => AccessGroup::Account,
    };

    let created = Timestamp::from_unix_s(key.created_unix_s);
    let item = item(
        format!("certificate/{:x}", declared_serial(&key.sha256)),
        &declared_fingerprint(key),
        format!(
            "for {}, key sha256:{:x}, declared {created} in the configuration file",
            shell_quote(&key.user),
            key.sha256
        ),
        group,
        created >= since,
    );
    AccessItem {
        user: Some(key.user.clone()),
        ..item
    }
}

/// Returns the users and roles. They have no timestamps, so one counts as recent if a recent event has changed it.
fn account_items(auth: &AuthStore, events: &[&AuditEvent]) -> Vec<AccessItem> {
    let is_recent = |name: &str| events.iter().any(|event| event.changes_account(name));
    let users = auth.users().map(|user| {
        let name = String::from_utf8_lossy(&user.name);
        let is_root = user.roles.iter().any(|role| role == ROOT_ROLE);
        let password = if user.password.is_empty() { "no" } else { "a" };
        item(
            format!("user/{name}"),
            &user_fingerprint(user),
            format!("has {password} password; roles: {}", user.roles.join(", ")),
            if is_root {
                AccessGroup::Administrator
            } else {
                AccessGroup::Account
            },
            is_recent(&name),
        )
    });

    let roles = auth.roles().map(|role| {
        let name = String::from_utf8_lossy(&role.name);
        let keys: Vec<_> = role
            .key_permission
            .iter()
            .map(|granted| {
                let kind = granted.perm_type().as_str_name().to_lowercase();
                let key = granted.key.escape_ascii();
                match &granted.range_end[..] {
                    [] => format!("{kind} \"{key}\""),
                    [0] => format!("{kind} ALL KEYS from \"{key}\" on"),
                    end => format!("{kind} from \"{key}\" to \"{}\"", end.escape_ascii()),
                }
            })
            .collect();
        let detail = format!("permissions: {}", keys.join(", "));
        item(
            format!("role/{name}"),
            &role_fingerprint(role),
            detail,
            AccessGroup::Account,
            is_recent(&name),
        )
    });
    users.chain(roles).collect()
}

fn setting_item(setting: &ClusterSetting, since: Timestamp) -> AccessItem {
    let changed = Timestamp::from_unix_ms(setting.changed_unix_ms);
    let value = match &setting.value {
        Some(Value::Text(text)) => text.chars().take(VALUE_CHARS_MAX).collect(),
        Some(Value::Sealed(_)) | None => "(secret)".to_owned(),
    };
    let is_backup =
        cluster_setting(&setting.name).is_some_and(|known| known.topic == SettingTopic::Backups);

    item(
        format!("setting/{}", setting.name),
        &setting_fingerprint(setting),
        format!("{value}, set {changed} by {}", setting.changed_by),
        if is_backup {
            AccessGroup::Backup
        } else {
            AccessGroup::Other
        },
        changed >= since,
    )
}
