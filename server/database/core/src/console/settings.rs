//! Changes of cluster settings and task records.

use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::{AuditEvent, ClusterSetting, RecordPut, SettingsUpdate, TaskRecord};

use super::persistence::ConsoleTxn;
use super::{ConsoleError, RECORD_BYTES_MAX};

impl ConsoleTxn<'_> {
    /// Stores the new values, with one audit event for each setting that changes.
    pub(super) fn update_settings(&mut self, update: &SettingsUpdate) {
        for setting in &update.settings {
            let name = &setting.name;
            let current = self.console_store.settings.get(name);
            if current.and_then(|current| current.value.as_ref()) == setting.value.as_ref() {
                continue;
            }

            match setting.value {
                Some(_) => self.put_setting(ClusterSetting {
                    changed_by: update.by.clone(),
                    changed_unix_ms: self.now_ms,
                    ..setting.clone()
                }),
                None => self.remove_setting(name),
            }

            let (operation, detail) = match &setting.value {
                Some(Value::Text(text)) => {
                    (AuditOperation::SettingChanged, format!("{name} = {text}"))
                }
                Some(Value::Sealed(_)) => {
                    (AuditOperation::SettingChanged, format!("{name} (secret)"))
                }
                None => (AuditOperation::SettingUnset, name.clone()),
            };
            self.push_event(AuditEvent {
                actor: update.by.clone(),
                from: update.source.clone(),
                operation: operation.into(),
                result: "ok".into(),
                detail,
                ..Default::default()
            });
        }
    }

    /// Replaces a record if it has the expected version.
    pub(super) fn swap_record(&mut self, put: &RecordPut) -> Result<(), ConsoleError> {
        if put.value.len() > RECORD_BYTES_MAX {
            return Err(ConsoleError::Malformed);
        }

        let current = self.console_store.record(&put.name);
        let version = current.map_or(0, |record| record.version);
        if version != put.expected_version {
            return Err(ConsoleError::RecordChanged);
        }

        self.put_record(TaskRecord {
            name: put.name.clone(),
            version: version.saturating_add(1),
            // A copy, so that the record does not keep the whole log entry in memory.
            value: put.value.to_vec().into(),
        });
        Ok(())
    }
}
