//! Forms that change cluster settings. An empty field unsets its setting.

use kvorum_admin_api::settings::{ClusterConfig, SettingChanges};
use kvorum_settings::{
    AUTO_COMPACTION_MODE, AUTO_COMPACTION_RETENTION, SettingDefinition, SettingKind,
    cluster_settings,
};

use crate::components::dialogs::confirm::SendChange;
use crate::components::dialogs::confirm::form::{Form, FormField, FormOutcome, FormValues};
use crate::text::bytes::shell_word;

/// Settings that are only valid together.
const COMPACTION: [&str; 2] = [AUTO_COMPACTION_MODE, AUTO_COMPACTION_RETENTION];

/// Returns the form for one setting.
pub fn one(
    config: &ClusterConfig,
    definition: &SettingDefinition,
    send: SendChange<SettingChanges>,
) -> Form {
    if COMPACTION.contains(&definition.name) {
        return form(
            "Edit auto-compaction",
            config,
            &|other| COMPACTION.contains(&other.name),
            send,
        );
    }

    let title = format!("Edit {}", definition.label.to_lowercase());
    form(&title, config, &|other| other.name == definition.name, send)
}

fn form(
    title: &str,
    config: &ClusterConfig,
    includes: &dyn Fn(&SettingDefinition) -> bool,
    send: SendChange<SettingChanges>,
) -> Form {
    let (locked, editable): (Vec<&'static SettingDefinition>, Vec<_>) = cluster_settings()
        .filter(|definition| includes(definition))
        .partition(|definition| config.is_locked(definition.name));

    let mut fields = Vec::new();
    let mut initial = Vec::new();
    for definition in editable {
        let setting = config.setting(definition.name).cloned().unwrap_or_default();
        let text = setting.value.unwrap_or_default();
        fields.push(field(config, definition, setting.default.as_deref()).value(&text));
        initial.push((definition, text));
    }

    if !locked.is_empty() {
        let labels: Vec<_> = locked.iter().map(|definition| definition.label).collect();
        fields.push(FormField::note(&format!(
            "Locked by each member's own configuration: {}.",
            labels.join(", ")
        )));
    }

    let for_command = initial.clone();
    let submit = move |values: FormValues| {
        let changes = changes(&initial, &values);
        async move {
            send(changes).await?;
            Ok(FormOutcome::Close)
        }
    };
    Form::edit(title, fields, submit)
        .text("Changes take effect on all members without a restart. An empty field uses the default.")
        .command(move |values| command(&changes(&for_command, values)))
}

fn field(
    config: &ClusterConfig,
    definition: &SettingDefinition,
    default: Option<&str>,
) -> FormField {
    let SettingDefinition { name, label, .. } = *definition;
    let default = default.unwrap_or_default();
    let mut hint = format!("{}.", definition.hint());

    let field = match definition.kind {
        SettingKind::Choice(choices) => {
            let unset = format!("Default ({default})");
            let mut options = vec![("", unset.as_str())];
            options.extend(choices.iter().map(|choice| (*choice, *choice)));
            FormField::select(name, label, &options)
        }
        _ => FormField::text(name, label).placeholder(default),
    };

    if let Some(overrides) = describe_overrides(config, name) {
        hint.push_str(&format!(" Locked to {overrides}."));
    }
    field.optional().hint(&hint)
}

/// Returns the settings whose fields were edited. Others are omitted, so that concurrent changes are not overwritten.
fn changes(initial: &[(&SettingDefinition, String)], values: &FormValues) -> SettingChanges {
    let mut changes = SettingChanges::default();
    for (definition, before) in initial {
        let text = values.get(definition.name);
        if text == before {
            continue;
        }

        let value = Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        changes.0.insert(definition.name.to_owned(), value);
    }

    changes
}

/// Returns the equivalent shell command; empty if nothing changes.
fn command(changes: &SettingChanges) -> String {
    let (mut set, mut unset) = (String::new(), String::new());
    for (name, value) in &changes.0 {
        match value {
            Some(value) => set += &format!(" {name}={}", shell_word(value.as_bytes())),
            None => unset += &format!(" {name}"),
        }
    }

    let commands = [("unset", unset), ("set", set)]
        .into_iter()
        .filter(|(_, arguments)| !arguments.is_empty())
        .map(|(verb, arguments)| format!("kvorum config {verb}{arguments}"));
    commands.collect::<Vec<_>>().join(" && ")
}

/// Describes the local values of a setting, such as `debug on a, b (flag --log-level)`. `None` if there are none.
pub(super) fn describe_overrides(config: &ClusterConfig, name: &str) -> Option<String> {
    let mut groups = Vec::new();
    for (member, local) in config.overrides(name) {
        match groups.iter_mut().find(|(known, _)| *known == local) {
            Some((_, members)) => *members = format!("{members}, {member}"),
            None => groups.push((local, member.to_owned())),
        }
    }

    let texts = groups
        .iter()
        .map(|(local, members)| format!("{} on {members} ({})", local.value, local.source));
    Some(texts.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use kvorum_settings::{CLUSTER_NAME, LOG_LEVEL, QUOTA_BACKEND_BYTES, cluster_setting};

    use super::*;

    #[test]
    fn submits_only_edited_fields() {
        let initial = [
            (CLUSTER_NAME, ""),
            (LOG_LEVEL, "warn"),
            (QUOTA_BACKEND_BYTES, "4GiB"),
        ]
        .map(|(name, text)| (cluster_setting(name).expect("a setting"), text.to_owned()));
        let values = FormValues::of(&[
            (CLUSTER_NAME, " my shop "),
            (LOG_LEVEL, ""),
            (QUOTA_BACKEND_BYTES, "4GiB"),
        ]);

        assert_eq!(
            command(&changes(&initial, &values)),
            "kvorum config unset log-level && kvorum config set cluster-name='my shop'"
        );
    }
}
