//! The value that a setting had before a change. The audit log has only the new one, so it comes from the preceding event.

use std::collections::BTreeMap;

use kvorum_core::console::EVENTS_MAX;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_settings::NOTIFICATION_CHANNELS;

/// Returns a remark such as ` (was info)` for each change of a setting whose earlier value is known, by the number of its
/// event. The `events` are newest first.
pub(super) fn earlier_values<'a>(
    events: impl Iterator<Item = &'a AuditEvent>,
) -> BTreeMap<u64, String> {
    let events = Vec::from_iter(events);
    let is_complete = events.len() < EVENTS_MAX;

    let mut values: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    let mut remarks = BTreeMap::new();
    for event in events.into_iter().rev() {
        let Some((name, value)) = change(event) else {
            continue;
        };

        let remark = match values.insert(name, value) {
            Some(Some(earlier)) => format!(" (was {earlier})"),
            None if !is_complete || value.is_none() => continue,
            Some(None) | None => " (was not set)".to_owned(),
        };
        remarks.insert(event.number, remark);
    }
    remarks
}

/// Returns the name and the new value of a setting that an event has changed, unless it is a secret.
fn change(event: &AuditEvent) -> Option<(&str, Option<&str>)> {
    let operation = AuditOperation::from_name(&event.operation)?;
    if !event.has_succeeded() || event.detail.starts_with(NOTIFICATION_CHANNELS) {
        return None;
    }

    match operation {
        AuditOperation::SettingUnset => Some((&event.detail, None)),
        AuditOperation::SettingChanged => {
            let (name, value) = event.detail.split_once(" = ")?;
            Some((name, Some(value)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_names_the_value_before_it_but_no_secret() {
        let channels = format!("{NOTIFICATION_CHANNELS} = https://hooks.example/secret");
        let changes = [
            (AuditOperation::SettingChanged, "log-level = warn", "ok"),
            (
                AuditOperation::SettingChanged,
                "log-level = loud",
                "invalid",
            ),
            (AuditOperation::SettingChanged, "log-level = debug", "ok"),
            (AuditOperation::SettingUnset, "log-level", "ok"),
            (AuditOperation::SettingChanged, channels.as_str(), "ok"),
            (AuditOperation::SettingUnset, NOTIFICATION_CHANNELS, "ok"),
        ];
        let event = |(number, (operation, detail, result)): (u64, (AuditOperation, &str, &str))| {
            AuditEvent {
                number,
                operation: operation.into(),
                detail: detail.to_owned(),
                result: result.to_owned(),
                ..AuditEvent::default()
            }
        };
        let events = Vec::from_iter((1..).zip(changes).map(event));

        let remarks = earlier_values(events.iter().rev());

        let remarks = remarks
            .iter()
            .map(|(number, remark)| (*number, remark.as_str()));
        assert_eq!(
            Vec::from_iter(remarks),
            [
                (1, " (was not set)"),
                (3, " (was warn)"),
                (4, " (was debug)")
            ]
        );
    }
}
