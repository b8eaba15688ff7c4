//! Table of the cluster settings, with the members that override them or failed to apply them.

use kvorum_admin_api::settings::{ClusterConfig, ClusterSetting, SettingChanges};
use kvorum_settings::{SettingDefinition, SettingTopic, cluster_settings};

use super::edit;
use crate::charts::history::missing;
use crate::components::dialogs::confirm::SendChange;
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};

/// Builds the table of the cluster settings.
pub fn table(config: &ClusterConfig, send: SendChange<SettingChanges>) -> DataTable {
    let unreachable = missing(&config.members).into_iter();
    let notes = unreachable.map(|(name, reason)| format!("No data from {name}: {reason}"));

    let rows = cluster_settings()
        .filter(|definition| !has_own_page(definition.topic))
        .filter_map(|definition| row(config, definition, send));
    DataTable {
        title: "Cluster settings".to_owned(),
        notes: notes.collect(),
        columns: &["Setting", "Value", "Status"],
        rows: rows.collect(),
        empty: "No settings.".to_owned(),
    }
}

/// Returns `true` if another page shows and edits the settings of a topic. Those of the console are the masked prefixes, on
/// the Keys page, and the dismissed advice, on the Overview.
const fn has_own_page(topic: SettingTopic) -> bool {
    matches!(
        topic,
        SettingTopic::Backups | SettingTopic::Notifications | SettingTopic::Console
    )
}

fn row(
    config: &ClusterConfig,
    definition: &SettingDefinition,
    send: SendChange<SettingChanges>,
) -> Option<TableRow> {
    let SettingDefinition { name, label, .. } = *definition;
    let setting = config.setting(name)?;
    let is_editable = !config.is_locked(name);
    let edit = is_editable.then(|| ("Edit", edit::one(config, definition, send).into()));

    Some(TableRow {
        id: label.to_owned(),
        cells: vec![
            Cell::Text(label.to_owned(), definition.hint()),
            value(config, setting),
            status(config, setting),
        ],
        actions: edit.into_iter().collect(),
    })
}

/// Returns the value that is in effect: the local one if all members override the setting alike.
fn value(config: &ClusterConfig, setting: &ClusterSetting) -> Cell {
    let muted = |note: &str| Cell::Text(String::new(), note.to_owned());
    let overrides = config.overrides(&setting.name);
    let text = match overrides
        .first()
        .filter(|_| config.is_locked(&setting.name))
    {
        Some((_, first))
            if overrides
                .iter()
                .all(|(_, local)| local.value == first.value) =>
        {
            Some(&first.value)
        }
        Some(_) => return muted("Differs by member"),
        None => setting.value.as_ref().or(setting.default.as_ref()),
    };

    match text {
        None => muted("Not set"),
        Some(text) => Cell::Code(text.clone()),
    }
}

fn status(config: &ClusterConfig, setting: &ClusterSetting) -> Cell {
    let failures = config.failures(&setting.name);
    if !failures.is_empty() {
        let notes = failures
            .iter()
            .map(|(member, error)| format!("{member}: {error}"));
        return Cell::Badge(
            "critical",
            "Not applied".to_owned(),
            notes.collect::<Vec<_>>().join("; "),
        );
    }

    if let Some(note) = edit::describe_overrides(config, &setting.name) {
        let text = if config.is_locked(&setting.name) {
            "Locked"
        } else {
            "Partly locked"
        };
        return Cell::Badge("neutral", text.to_owned(), note);
    }

    match &setting.changed_by {
        Some(user) => Cell::text(format!("Set by {user}")),
        None => Cell::Text(String::new(), "Default".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::settings::{LocalSetting, MemberConfig};
    use kvorum_admin_api::{MemberReport, MemberResponse};
    use kvorum_settings::LOG_LEVEL;

    use super::*;
    use crate::components::dialogs::confirm::never_send;

    /// Returns the row of the log level, given each member's local value.
    fn log_level(local: [Option<&str>; 2]) -> TableRow {
        let member = |(name, value): (&str, Option<&str>)| {
            let local = value.map(|value| {
                let setting = LocalSetting {
                    value: value.into(),
                    source: "flag".into(),
                };
                (LOG_LEVEL.to_owned(), setting)
            });
            MemberReport {
                member_id: name.parse().expect("the ID is hexadecimal"),
                member_name: name.into(),
                is_self: false,
                response: MemberResponse::Report(MemberConfig {
                    local: local.into_iter().collect(),
                    failures: Vec::new(),
                }),
            }
        };
        let config = ClusterConfig {
            settings: vec![ClusterSetting {
                name: LOG_LEVEL.into(),
                value: Some("warn".into()),
                ..ClusterSetting::default()
            }],
            members: ["a", "b"].into_iter().zip(local).map(member).collect(),
            can_store_secrets: true,
        };
        table(&config, never_send).rows.remove(0)
    }

    #[test]
    fn setting_is_editable_until_all_members_override_it() {
        let badge = |text: &str, note: &str| Cell::Badge("neutral", text.into(), note.into());

        let partly = log_level([None, Some("debug")]);
        assert_eq!(
            partly.cells[1..],
            [
                Cell::Code("warn".into()),
                badge("Partly locked", "debug on b (flag)")
            ]
        );
        assert_eq!(partly.actions.len(), 1);

        let locked = log_level([Some("debug"); 2]);
        assert_eq!(
            locked.cells[1..],
            [
                Cell::Code("debug".into()),
                badge("Locked", "debug on a, b (flag)")
            ]
        );
        assert!(locked.actions.is_empty());
    }
}
