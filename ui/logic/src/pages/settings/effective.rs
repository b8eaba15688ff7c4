//! Table of all members' effective settings, with mismatches listed first.

use kvorum_admin_api::{MemberReport, SettingReport, format};

use crate::charts::history::missing;
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};

/// Filter for explicitly configured settings.
pub const SET: &str = "set";
/// Filter for settings that differ between members.
pub const DIFFERENT: &str = "different";

/// Builds the table of the settings that match the filter `only` and contain `text`.
pub fn table(reports: &[MemberReport<Vec<SettingReport>>], only: &str, text: &str) -> DataTable {
    let mut settings = merge(reports);
    settings.sort_by_key(|setting| !setting.differs());
    let different = settings.iter().filter(|setting| setting.differs()).count();
    let text = text.to_lowercase();
    let is_shown = |setting: &&ClusterSetting<'_>| {
        let matches_filter = match only {
            SET => setting.0.iter().any(|(_, setting)| setting.is_set),
            DIFFERENT => setting.differs(),
            _ => true,
        };
        matches_filter && setting.contains(&text)
    };

    let mut notes = Vec::new();
    if reports
        .iter()
        .filter(|member| member.report().is_some())
        .count()
        > 1
    {
        notes.push(match different {
            0 => "Settings are consistent across members".to_owned(),
            1 => "1 setting differs between members".to_owned(),
            more => format!(
                "{} settings differ between members",
                format::count(more as u64)
            ),
        });
    }

    let unreachable = missing(reports).into_iter();
    notes.extend(unreachable.map(|(name, reason)| format!("No data from {name}: {reason}")));
    DataTable {
        title: "Effective settings".to_owned(),
        notes,
        columns: &["Setting", "Value", "Source"],
        rows: settings
            .iter()
            .filter(is_shown)
            .map(ClusterSetting::row)
            .collect(),
        empty: "No matching settings.".to_owned(),
    }
}

/// One setting as reported by each member, with the member's name. Never empty.
struct ClusterSetting<'a>(Vec<(String, &'a SettingReport)>);

/// Returns the settings in the order in which the members report them.
fn merge(reports: &[MemberReport<Vec<SettingReport>>]) -> Vec<ClusterSetting<'_>> {
    let mut settings: Vec<ClusterSetting<'_>> = Vec::new();
    for report in reports {
        for setting in report.report().into_iter().flatten() {
            let entry = (report.label(), setting);
            let is_same = |known: &&mut ClusterSetting<'_>| known.0[0].1.name == setting.name;
            match settings.iter_mut().find(is_same) {
                Some(known) => known.0.push(entry),
                None => settings.push(ClusterSetting(vec![entry])),
            }
        }
    }

    settings
}

impl ClusterSetting<'_> {
    fn differs(&self) -> bool {
        let first = self.0[0].1;
        !first.is_per_member
            && self
                .0
                .iter()
                .any(|(_, setting)| setting.value != first.value)
    }

    /// Returns `true` if the name, help or value contains `text`, which must be lowercase.
    fn contains(&self, text: &str) -> bool {
        self.0.iter().any(|(_, setting)| {
            let value = setting.value.as_deref().unwrap_or_default();
            let texts = [&*setting.name, &*setting.help, value];
            texts
                .iter()
                .any(|field| field.to_lowercase().contains(text))
        })
    }

    /// Returns the common text if all members agree, or else each distinct text with its members.
    fn describe(&self, read: fn(&SettingReport) -> &str) -> String {
        let mut texts: Vec<(&str, String)> = Vec::new();
        for (member, setting) in &self.0 {
            let text = read(setting);
            match texts.iter_mut().find(|(known, _)| *known == text) {
                Some((_, members)) => *members += &format!(", {member}"),
                None => texts.push((text, member.clone())),
            }
        }

        if let [(text, _)] = &texts[..] {
            return (*text).to_owned();
        }
        let texts = texts
            .iter()
            .map(|(text, members)| format!("{text} ({members})"));
        texts.collect::<Vec<_>>().join("; ")
    }

    /// Returns a note with the default value, unless all members use the default.
    fn default(&self) -> String {
        let is_overridden =
            |setting: &SettingReport| setting.is_set || setting.value != setting.default;
        let default = self.0[0]
            .1
            .default
            .as_ref()
            .filter(|_| self.0.iter().any(|(_, setting)| is_overridden(setting)));
        default.map_or_else(String::new, |default| format!("default: {default}"))
    }

    fn row(&self) -> TableRow {
        let first = self.0[0].1;
        let value = self.describe(|setting| setting.value.as_deref().unwrap_or("not set"));
        let value = if self.differs() {
            Cell::Warning("mismatch".to_owned(), value)
        } else {
            Cell::Code(value)
        };

        TableRow {
            id: first.name.clone(),
            cells: vec![
                Cell::Text(first.name.clone(), first.help.replace('`', "")),
                value,
                Cell::Text(self.describe(|setting| &setting.source), self.default()),
            ],
            actions: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;

    fn setting(name: &str, value: &str, source: &str) -> SettingReport {
        SettingReport {
            name: name.into(),
            help: format!("Meaning of {name}"),
            value: (!value.is_empty()).then(|| value.into()),
            default: Some("1".into()),
            source: source.into(),
            is_set: source != "default",
            is_per_member: name == "name",
        }
    }

    fn member(name: &str, txn_ops: &str, source: &str) -> MemberReport<Vec<SettingReport>> {
        MemberReport {
            member_id: name.parse().expect("the ID is hexadecimal"),
            member_name: name.into(),
            is_self: name == "a",
            response: MemberResponse::Report(vec![
                setting("name", name, "flag --name"),
                setting("cors", "", "default"),
                setting("max-txn-ops", txn_ops, source),
            ]),
        }
    }

    #[test]
    fn lists_mismatches_first_and_ignores_per_member_settings() {
        let unreachable = MemberReport {
            response: MemberResponse::Missing("no response".into()),
            ..member("d", "", "")
        };
        let reports = [
            member("a", "1", "default"),
            member("b", "7", "flag"),
            member("c", "1", "default"),
            unreachable,
        ];
        let all = table(&reports, "", "");
        assert_eq!(
            all.notes,
            [
                "1 setting differs between members",
                "No data from d: no response"
            ]
        );

        let ids = |table: &DataTable| -> Vec<String> {
            table.rows.iter().map(|row| row.id.clone()).collect()
        };
        assert_eq!(ids(&all), ["max-txn-ops", "name", "cors"]);
        assert_eq!(
            all.rows[0].cells[1..],
            [
                Cell::Warning("mismatch".into(), "1 (a, c); 7 (b)".into()),
                Cell::Text("default (a, c); flag (b)".into(), "default: 1".into()),
            ]
        );
        assert_eq!(
            all.rows[1].cells[1],
            Cell::Code("a (a); b (b); c (c)".into())
        );
        assert_eq!(all.rows[2].cells[1], Cell::Code("not set".into()));

        for (only, text, expected) in [
            (SET, "", &["max-txn-ops", "name"][..]),
            (DIFFERENT, "", &["max-txn-ops"]),
            ("", "MEANING OF C", &["cors"]),
            (SET, "cors", &[]),
        ] {
            assert_eq!(ids(&table(&reports, only, text)), expected, "{only} {text}");
        }

        let single = table(&reports[..1], "", "");
        assert!(single.notes.is_empty(), "there is nothing to compare");
    }
}
