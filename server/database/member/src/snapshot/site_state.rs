//! What a restore needs besides the keys: users and roles, the CA, the settings, and the cluster key that opens them.

use bytes::Bytes;
use kvorum_core::auth::AuthStore;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::ca::CaState;
use kvorum_core::console::ConsoleStore;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::membership::ClusterMembership;
use kvorum_pki::age_keys::PublicKey;
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_pki::seal::ClusterKey;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::{ClusterSetting, TaskRecord};
use kvorum_settings::{BACKUP_KEY, CLUSTER_NAME};
use tokio::time::timeout;

use crate::handle::MaintenanceHandle;
use crate::record::Record;
use crate::state::MemberState;

const SITE_RECORD_NAME: &str = "backup-site";
/// Name of the site's folder in the backup target. It outlives recoveries and restores.
pub const SITE_RECORD: Record<String> = Record::text(SITE_RECORD_NAME);
/// Task record with the dismissed warnings about failing instances.
pub const DISMISSALS_RECORD: &str = "dismissals";
/// Start of the names of the task records with the users that a way back has withheld.
pub const WITHHELD_USER_RECORDS: &str = "withheld-user/";

/// Returns the task records that a restore keeps.
pub fn restored_records(console: &ConsoleStore) -> impl Iterator<Item = &TaskRecord> {
    let named = [SITE_RECORD_NAME, DISMISSALS_RECORD].map(|name| console.record(name));
    let withheld = console.records_with_prefix(WITHHELD_USER_RECORDS);
    named.into_iter().flatten().chain(withheld)
}

/// Row with the cluster key, encrypted to the recovery key. It is in no state store.
const ENVELOPE_ROW: &str = "recovery/cluster-key";

/// Rows of the meta table, each a key and a value.
pub type StateRows = Vec<(String, Bytes)>;

/// The decoded rows of a snapshot or a backup.
#[derive(Clone, Debug, Default)]
pub struct SiteState {
    /// Users and roles.
    pub auth: AuthStore,
    /// The CA, with encrypted keys.
    pub ca: CaState,
    /// Cluster settings and the [`restored_records`].
    pub console: ConsoleStore,
    /// The members. A snapshot has them in a table of etcd's instead.
    pub members: ClusterMembership,
    envelope: Bytes,
}

impl SiteState {
    /// Decodes rows. Those of later versions are ignored.
    #[must_use]
    pub fn decode(rows: &[(String, Bytes)]) -> Self {
        let mut state = Self::default();
        for (key, value) in rows {
            let is_known = state.auth.restore(key, value)
                || state.ca.restore(key, value)
                || state.console.restore(key, value)
                || state.members.restore(key, value);
            if !is_known && key == ENVELOPE_ROW {
                state.envelope = value.clone();
            }
        }
        state.auth.finish_restore();
        state
    }

    /// Copies the tables of a member.
    #[must_use]
    pub fn of(auth: &AuthStore, ca: &CaState, console: &ConsoleStore) -> Self {
        Self {
            auth: auth.clone(),
            ca: ca.clone(),
            console: console.clone(),
            ..Self::default()
        }
    }

    /// Returns the rows that these writes give an empty meta table.
    #[must_use]
    pub fn rows_of(writes: Vec<MetadataWrite>) -> StateRows {
        rows(writes).collect()
    }

    /// Returns the cluster key, if the rows were written for this recovery key.
    #[must_use]
    pub fn cluster_key(&self, key: &RecoveryKey) -> Option<ClusterKey> {
        ClusterKey::from_envelope(&self.envelope, key.private_key())
    }
}

fn rows(writes: Vec<MetadataWrite>) -> impl Iterator<Item = (String, Bytes)> {
    writes.into_iter().filter_map(|write| match write {
        MetadataWrite::MetaPut(key, value) => Some((key, value)),
        _ => None,
    })
}

/// Returns the rows that etcd's format has no place for. All secrets in them are encrypted.
pub(super) fn native_rows(shared: &MemberState, ca: &CaState, console: &ConsoleStore) -> StateRows {
    // People know the cluster by the name in its hosts' configuration, which a restore may no longer have.
    let mut settings = (**console.settings()).clone();
    let view = shared.settings.view();
    if let Some(name) = view
        .get(CLUSTER_NAME)
        .filter(|_| view.is_local(CLUSTER_NAME))
    {
        let setting = ClusterSetting {
            name: CLUSTER_NAME.to_owned(),
            value: Some(Value::Text(name)),
            ..ClusterSetting::default()
        };
        settings.insert(CLUSTER_NAME.to_owned(), setting);
    }

    let mut writes = ca.for_restored_cluster().to_metadata_writes();
    writes.extend(ConsoleStore::initial_writes(
        settings.values(),
        restored_records(console),
    ));
    rows(writes).collect()
}

/// Returns the row with the cluster key, if there are both a cluster key and a recovery key.
pub(super) fn envelope_row(shared: &MemberState) -> Option<(String, Bytes)> {
    let envelope = shared
        .keys
        .cluster_key(&shared.replicated.ca())?
        .to_envelope(&shared.keys.recovery_recipient()?);
    Some((ENVELOPE_ROW.to_owned(), envelope.ok()?.into()))
}

impl MaintenanceHandle<'_> {
    /// Sets the recovery key that opens the CA and the secrets in this member's snapshots.
    pub fn set_recovery_recipient(self, recipient: Option<PublicKey>) {
        self.handle.shared.keys.set_recovery_recipient(recipient);
    }

    /// Waits until a new member can write the [`envelope_row`](Self::envelope_row), without which the recovery key would not
    /// restore a snapshot's CA and secrets. The backup service reads that key from a secret setting.
    pub(super) async fn wait_for_envelope(self) {
        let shared = &self.handle.shared;
        self.handle.wait_for_cluster_key().await;

        if self.handle.settings().get(BACKUP_KEY).is_some() {
            let recipient = shared.keys.wait_for_recovery_recipient();
            let _ = timeout(shared.options.request_timeout(), recipient).await;
        }
    }

    /// Returns the rows of a [`SiteState`], except for [`envelope_row`](Self::envelope_row). Equal states give equal
    /// rows.
    #[must_use]
    pub fn state_rows(self) -> StateRows {
        let mut all = native_rows(
            &self.handle.shared,
            &self.handle.ca_state(),
            &self.handle.console(),
        );
        all.extend(rows(self.handle.auth().store().to_metadata_writes()));

        if self.handle.feature_level().level >= FeatureLevel::V0_6 {
            let members = ClusterMembership::initial(self.handle.members());
            all.extend(rows(members.to_metadata_writes()));
        }
        all
    }

    /// Returns the row with the cluster key, encrypted for the recovery key; `None` unless both keys exist. The
    /// encryption is randomized, so the row differs with each call.
    #[must_use]
    pub fn envelope_row(self) -> Option<(String, Bytes)> {
        envelope_row(&self.handle.shared)
    }
}
