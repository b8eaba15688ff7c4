//! Consistent view of the settings of one member.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kvorum_admin_api::settings::LocalSetting;
use kvorum_core::ca::CaState;
use kvorum_core::console::SettingsTable;
use kvorum_pki::seal::{self, ClusterKey};
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_settings as catalog;

use crate::cluster_key::ClusterKeySource;

/// Immutable view of the effective settings of this member. Debug output shows no values.
#[derive(Clone)]
pub struct SettingsView {
    pub(crate) table: Arc<SettingsTable>,
    pub(crate) local: Arc<BTreeMap<String, LocalSetting>>,
    pub(crate) keys: Option<(Arc<dyn ClusterKeySource>, Arc<CaState>)>,
}

impl SettingsView {
    /// Returns the local value of a setting, or else the replicated one. Secrets are unsealed.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        let local = self.local.get(name).map(|local| local.value.clone());
        local.or_else(|| self.replicated(name))
    }

    /// Like [`get`](Self::get), but falls back to the default of the setting.
    #[must_use]
    pub fn get_or_default(&self, name: &str) -> Option<String> {
        self.get(name)
            .or_else(|| catalog::cluster_setting(name)?.default.map(str::to_owned))
    }

    /// Returns the items of a setting that is a JSON array of strings; none if it is unset.
    #[must_use]
    pub fn list(&self, name: &str) -> Vec<String> {
        let items = self
            .get(name)
            .and_then(|text| serde_json::from_str(&text).ok());
        items.unwrap_or_default()
    }

    /// Returns `true` if this member's own configuration overrides a setting.
    #[must_use]
    pub fn is_local(&self, name: &str) -> bool {
        self.local.contains_key(name)
    }

    /// Returns the flag, variable or file with which this member overrides a setting.
    #[must_use]
    pub fn local_source(&self, name: &str) -> Option<String> {
        self.local.get(name).map(|local| local.source.clone())
    }

    /// Returns the replicated value of a setting, unless this member overrides it.
    #[must_use]
    pub fn inherited(&self, name: &str) -> Option<String> {
        self.replicated(name).filter(|_| !self.is_local(name))
    }

    /// Returns `true` if the replicated value differs from the one in `earlier`. A secret that was set again always does.
    #[must_use]
    pub fn is_updated(&self, earlier: &Self, name: &str) -> bool {
        let [old, new] =
            [earlier, self].map(|view| view.table.get(name).map(|stored| &stored.value));
        old != new
    }

    /// Returns `true` in a restored cluster that must not act as its original, which may still be running.
    #[must_use]
    pub fn is_restore_drill(&self) -> bool {
        self.get(catalog::RESTORE_DRILL)
            .is_some_and(|value| value == "true")
    }

    /// Returns the names of the secrets that this member cannot decrypt.
    pub fn unreadable(&self) -> impl Iterator<Item = &String> {
        self.table.keys().filter(|name| self.get(name).is_none())
    }

    pub(crate) fn cluster_key(&self) -> Option<ClusterKey> {
        let (keys, ca_state) = self.keys.as_ref()?;
        keys.open_cluster_key(ca_state)
    }

    fn replicated(&self, name: &str) -> Option<String> {
        match self.table.get(name)?.value.as_ref()? {
            Value::Text(text) => Some(text.clone()),
            Value::Sealed(sealed) => {
                let opened = seal::open(&self.cluster_key()?, sealed, &seal_purpose(name))?;
                String::from_utf8(opened.to_vec()).ok()
            }
        }
    }
}

impl fmt::Debug for SettingsView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsView").finish_non_exhaustive()
    }
}

/// Returns the associated data of a sealed setting, which ties the secret to its name.
#[must_use]
pub fn seal_purpose(name: &str) -> Vec<u8> {
    format!("kvorum setting {name}").into_bytes()
}
