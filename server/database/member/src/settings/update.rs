//! Validated and sealed changes of cluster settings.

use std::sync::Arc;

use kvorum_admin_api::base64;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_pki::redact;
use kvorum_pki::seal::{self, ClusterKey};
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::{ClusterSetting, SettingsUpdate};
use kvorum_settings::{self as catalog, SettingDefinition, SettingTopic};
use prost::Message as _;

use crate::console::tables::ConsoleRequestError;
use crate::settings::error::SettingsError;
use crate::state::settings::values;
use crate::state::settings::view::{SettingsView, seal_purpose};

/// Changes whose syntax is valid and whose secrets are sealed.
#[derive(Clone, Debug)]
pub struct PreparedUpdate(pub(super) SettingsUpdate);

impl PreparedUpdate {
    pub(super) fn new(
        changes: &SettingChanges,
        key: Option<&ClusterKey>,
    ) -> Result<Self, SettingsError> {
        let mut update = SettingsUpdate::default();
        for (name, text) in &changes.0 {
            let definition = catalog::cluster_setting(name)
                .ok_or_else(|| SettingsError::Unknown(name.chars().take(64).collect()))?;
            let value = text
                .as_deref()
                .map(|text| stored_value(definition, text, key));
            update.settings.push(ClusterSetting {
                name: name.clone(),
                value: value.transpose()?,
                ..ClusterSetting::default()
            });
        }

        Ok(Self(update))
    }

    /// Returns `true` if the update changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.settings.is_empty()
    }

    /// Encodes the update for another member.
    #[must_use]
    pub fn encode(&self) -> String {
        base64::encode(&self.0.encode_to_vec())
    }

    /// Decodes the result of [`encode`](Self::encode).
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        SettingsUpdate::decode(base64::decode(text)?.as_slice())
            .ok()
            .map(Self)
    }

    /// Returns `true` if the update includes a setting of this topic.
    pub(super) fn affects(&self, topic: SettingTopic) -> bool {
        let mut definitions = self
            .0
            .settings
            .iter()
            .filter_map(|setting| catalog::cluster_setting(&setting.name));
        definitions.any(|definition| definition.topic == topic)
    }

    /// Returns the settings as they would be after the update.
    pub(super) fn preview(&self, mut view: SettingsView) -> SettingsView {
        let table = Arc::make_mut(&mut view.table);
        for setting in &self.0.settings {
            match setting.value {
                Some(_) => table.insert(setting.name.clone(), setting.clone()),
                None => table.remove(&setting.name),
            };
        }

        view
    }
}

fn stored_value(
    definition: &SettingDefinition,
    text: &str,
    key: Option<&ClusterKey>,
) -> Result<Value, SettingsError> {
    let name = definition.name;
    values::validate(definition, text).map_err(|error| SettingsError::Invalid {
        name,
        reason: error.to_string(),
    })?;
    if !definition.is_secret {
        // The value is listed and audited. A file with a CA's certificate, for example, may also have its key.
        if redact::contains_secret(text) {
            let reason =
                "must not contain a private key or credentials, because it is not stored encrypted"
                    .to_owned();
            return Err(SettingsError::Invalid { name, reason });
        }
        return Ok(Value::Text(text.to_owned()));
    }

    let key = key.ok_or(SettingsError::NoClusterKey(name))?;
    let sealed = seal::seal(key, text.as_bytes(), &seal_purpose(name))
        .map_err(|_| ConsoleRequestError::NoRandom)?;
    Ok(Value::Sealed(sealed.into()))
}
