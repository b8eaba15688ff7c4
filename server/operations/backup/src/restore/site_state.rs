//! Decides which parts of the old site a restored member keeps: its CA, its settings, and its backup folder.

use std::path::Path;

use kvorum_core::auth::AuthStore;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::ca::CaState;
use kvorum_core::console::ConsoleStore;
use kvorum_core::membership::ClusterMembership;
use kvorum_etcd_files::bbolt::{SnapshotTables, read_access};
use kvorum_member::settings::seal_purpose;
use kvorum_member::{SiteState, restored_records};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_pki::seal::{self, ClusterKey};
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::console_op::Op;
use kvorum_proto::kvorumpb::{AuditEvent, ClusterSetting, ConsoleOp, TaskRecord};
use kvorum_settings::{BACKUP_KEY, BACKUP_MEMBER, RESTORE_DRILL};
use kvorum_storage::data_dir::PKI;
use kvorum_trust::{migrate_ca, saved_cluster_key};
use kvorum_types::Timestamp;

use super::options::{RestoreOptions, SiteOptions};
use crate::keys::{KEY_RECORD, MemberKeys};
use crate::offline::{OfflineError, former_cluster_writes, open, reject_database_copy, rejected};

const CA_NOT_RESTORED: &str = "the cluster CA and the stored secrets were not restored: the new cluster creates its own \
                               CA, and rejects certificates of the old one. To keep them, use `kvorum restore \
                               --recovery-key`, or --pki-dir with the pki directory of an old member";

/// Returns the users, the CA, the settings and the members of a snapshot file. Reads nothing else, so the file is not verified yet.
pub(super) fn read_site_state(file: &Path) -> Result<SiteState, OfflineError> {
    let source = open(file)?;
    reject_database_copy(file)?;
    let tables = read_access(source, &file.display().to_string())?;

    let mut state = SiteState::decode(&tables.native_rows);
    state.members = ClusterMembership::initial(former_members(&state, &tables));

    let mut auth = AuthStore::default();
    for role in tables.roles {
        auth.import_role(role);
    }
    for user in tables.users {
        auth.import_user(user);
    }
    auth.import_state(tables.auth_enabled, tables.auth_revision);
    auth.finish_restore();

    state.auth = auth;
    Ok(state)
}

/// Writes the member's `pki/`, and returns the rows of the CA and the settings. Adds to `notes` what is not restored.
pub(super) fn restore_site(
    snapshot: &SnapshotTables,
    options: &RestoreOptions,
    own: &Member,
    notes: &mut Vec<String>,
) -> Result<Vec<MetadataWrite>, OfflineError> {
    let in_snapshot = SiteState::decode(&snapshot.native_rows);
    let (state, cluster_key) = match &options.site {
        Some(site) => (&site.access.site, site.access.cluster_key.clone()),
        None => (
            &in_snapshot,
            cluster_key(&in_snapshot, None, options.pki_dir.as_deref())?,
        ),
    };

    let ca = state.ca.for_restored_cluster();
    let mut writes = Vec::new();
    match &cluster_key {
        Some(key) => {
            migrate_ca(key, &options.data_dir.join(PKI), &ca, own)
                .map_err(|error| rejected(format!("failed to restore the cluster CA: {error}")))?;
            writes.extend(ca.to_metadata_writes());
            notes.push(describe_old_hosts(&ca));
        }
        None if ca.is_initialized() => notes.push(CA_NOT_RESTORED.to_owned()),
        None => {}
    }

    if let Some(site) = &options.site {
        if cluster_key.is_some() {
            let members = former_members(state, snapshot);
            writes.extend(former_cluster_writes(
                members,
                &state.console,
                site.is_drill,
            ));
        } else if site.founders > 1 {
            // With a new CA, it can reach no former member. The record still tells it from a new cluster, which never serves alone.
            let console = ConsoleStore::default();
            writes.extend(former_cluster_writes(Vec::new(), &console, site.is_drill));
        }

        let mut settings = settings(state, site, cluster_key.as_ref())?;
        // The restored member is the only one.
        let own_name = Some(Value::Text(own.name.clone()));
        settings.retain(|setting| setting.name != BACKUP_MEMBER || setting.value == own_name);

        let key_record = site
            .recovery_key
            .as_ref()
            .map(|key| key_record(key, cluster_key))
            .transpose()?;
        writes.extend(ConsoleStore::initial_writes(
            settings.iter(),
            restored_records(&state.console).chain(&key_record),
        ));
    }
    Ok(writes)
}

/// Returns the members in the latest state, and those of the snapshot, which is all that backups of 0.5.0 record.
fn former_members(latest: &SiteState, snapshot: &SnapshotTables) -> Vec<Member> {
    let mut members = Vec::from_iter(latest.members.iter().cloned());
    for member in &snapshot.members {
        if members.iter().all(|known| known.id != member.id) {
            members.push(Member {
                id: member.id,
                name: member.name.clone(),
                peer_urls: member.peer_urls.clone(),
                ..Member::default()
            });
        }
    }
    members
}

/// Returns the rows that start the audit log with the restore. Without them, nothing shows that the data went back in time.
pub(super) fn event_writes(
    detail: String,
    auth: &AuthStore,
) -> Result<Vec<MetadataWrite>, OfflineError> {
    let event = AuditEvent {
        operation: AuditOperation::ClusterRestored.into(),
        result: "ok".to_owned(),
        detail,
        ..AuditEvent::default()
    };
    let change = ConsoleOp {
        now_unix_ms: Timestamp::now().unix_ms(),
        op: Some(Op::Audit(event)),
    };

    let mut writes = Vec::new();
    ConsoleStore::default()
        .apply(&change, auth, &mut writes)
        .map_err(|error| rejected(format!("failed to record the restore: {error}")))?;
    Ok(writes)
}

/// A burglary is one way to lose all hosts, and a restore keeps the CA whose keys are on their disks.
fn describe_old_hosts(ca: &CaState) -> String {
    let holders = ca.key_holders().iter();
    let hosts: Vec<_> = holders
        .map(|holder| format!("{:x} ({})", holder.member_id, holder.member_name))
        .collect();
    format!(
        "the disks of the old members hold the key of the cluster CA: {}. Wipe them, or run `kvorum member remove ID \
         --compromised` for each one that may be stolen",
        hosts.join(", ")
    )
}

/// Names the key of the existing backups, so that a key that replaces it before the next backup takes them over.
fn key_record(
    key: &RecoveryKey,
    cluster_key: Option<ClusterKey>,
) -> Result<TaskRecord, OfflineError> {
    let keys = MemberKeys {
        backup_key: key.backup_key(),
        cluster_key,
    };
    let saved = keys.save().map_err(|error| rejected(error.to_string()))?;
    Ok(KEY_RECORD.initial(&saved))
}

/// Returns the key that opens the CA and the secrets of `state`; `None` if the new cluster gets its own CA.
pub(super) fn cluster_key(
    state: &SiteState,
    recovery_key: Option<&RecoveryKey>,
    pki_dir: Option<&Path>,
) -> Result<Option<ClusterKey>, OfflineError> {
    match (pki_dir, recovery_key) {
        (Some(_), _) if !state.ca.is_initialized() => Err(rejected(
            "--pki-dir: the snapshot contains no certificate authority that this version can restore: omit this option, \
             and the new cluster will create one",
        )),
        (Some(dir), _) => saved_cluster_key(dir, &state.ca)
            .map(Some)
            .map_err(|error| rejected(format!("--pki-dir {}: {error}", dir.display()))),
        (None, Some(key)) if state.ca.is_initialized() => state.cluster_key(key).map(Some).ok_or_else(|| {
            rejected(
                "the recovery key does not open this snapshot, which was saved before the key was set up: use the key of \
                 that time, or omit the option to create a new CA",
            )
        }),
        (None, _) => Ok(None),
    }
}

fn settings(
    state: &SiteState,
    site: &SiteOptions,
    cluster_key: Option<&ClusterKey>,
) -> Result<Vec<ClusterSetting>, OfflineError> {
    let mut settings = (**state.console.settings()).clone();
    settings.retain(|_, setting| {
        cluster_key.is_some() || matches!(setting.value, Some(Value::Text(_)))
    });
    settings.remove(RESTORE_DRILL);

    let mut add = |name: &str, value| {
        let setting = ClusterSetting {
            name: name.to_owned(),
            value: Some(value),
            changed_by: "restore".to_owned(),
            ..ClusterSetting::default()
        };
        settings.entry(name.to_owned()).or_insert(setting);
    };
    if site.is_drill {
        add(RESTORE_DRILL, Value::Text("true".to_owned()));
    }

    // The old hosts may have had their part of the key in a file.
    if let Some((cluster_key, key)) =
        cluster_key.zip(site.recovery_key.as_ref().map(RecoveryKey::backup_key))
    {
        let sealed = seal::seal(
            cluster_key,
            key.to_text().as_bytes(),
            &seal_purpose(BACKUP_KEY),
        );
        add(
            BACKUP_KEY,
            Value::Sealed(sealed.map_err(|error| rejected(error.to_string()))?.into()),
        );
    }
    Ok(settings.into_values().collect())
}
