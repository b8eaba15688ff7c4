//! Settings in force at all members as one table, those that differ first.

use kvorum_console_api::{MemberReport, SettingReport, format};

use crate::api;
use crate::charts::history::{member_name, missing};
use crate::components::{Cell, DataTable, TableRow, TablesFuture};

/// Shows only settings that somebody has set.
pub(super) const SET: &str = "set";
/// Shows only settings that differ between members.
pub(super) const DIFFERENT: &str = "different";

/// Requests the settings. `question` has the kind to show and, after a line break, a text that they contain.
pub(super) fn ask(question: String) -> TablesFuture {
    Box::pin(async move {
        let (only, text) = question.split_once('\n').unwrap_or_default();
        Ok(vec![table(&api::settings().await?, only, text)])
    })
}

fn table(reports: &[MemberReport<Vec<SettingReport>>], only: &str, text: &str) -> DataTable {
    let mut settings = merge(reports);
    settings.sort_by_key(|setting| !setting.differs());
    let different = settings.iter().filter(|it| it.differs()).count();
    let text = text.to_lowercase();
    let is_shown = |setting: &&ClusterSetting<'_>| {
        let is_wanted = match only {
            SET => setting.0.iter().any(|(_, it)| it.is_set),
            DIFFERENT => setting.differs(),
            _ => true,
        };
        is_wanted && setting.contains(&text)
    };

    let mut remarks = Vec::new();
    if reports.len() > 1 {
        remarks.push(match different {
            0 => "No setting differs between members".to_owned(),
            1 => "1 setting differs between members".to_owned(),
            more => format!(
                "{} settings differ between members",
                format::count(more as u64)
            ),
        });
    }

    let absent = missing(reports).into_iter();
    remarks.extend(absent.map(|(name, reason)| format!("Without {name}: {reason}")));
    DataTable {
        title: "Settings of all members".to_owned(),
        remarks,
        columns: &["Setting", "In force", "Source"],
        rows: settings
            .iter()
            .filter(is_shown)
            .map(ClusterSetting::row)
            .collect(),
        empty: "No setting matches.".to_owned(),
    }
}

/// Setting as each member has it, with the names of the members. Never empty.
struct ClusterSetting<'a>(Vec<(String, &'a SettingReport)>);

/// Returns the settings in the order in which the members report them.
fn merge(reports: &[MemberReport<Vec<SettingReport>>]) -> Vec<ClusterSetting<'_>> {
    let mut settings: Vec<ClusterSetting<'_>> = Vec::new();
    for report in reports {
        for setting in report.report().into_iter().flatten() {
            let entry = (member_name(report), setting);
            let is_same = |it: &&mut ClusterSetting<'_>| it.0[0].1.name == setting.name;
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
        !first.is_own && self.0.iter().any(|(_, it)| it.value != first.value)
    }

    /// `text` is in lower case.
    fn contains(&self, text: &str) -> bool {
        self.0.iter().any(|(_, it)| {
            let value = it.value.as_deref().unwrap_or_default();
            let texts = [&*it.name, &*it.help, value];
            texts.iter().any(|it| it.to_lowercase().contains(text))
        })
    }

    /// Returns the text if all members have the same, and otherwise each one with its members.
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

    /// Returns the default, unless nothing else is in force.
    fn default(&self) -> String {
        let is_other = |it: &SettingReport| it.is_set || it.value != it.default;
        let default = self.0[0].1.default.as_ref();
        let default = default.filter(|_| self.0.iter().any(|(_, it)| is_other(it)));
        default.map_or_else(String::new, |default| format!("default: {default}"))
    }

    fn row(&self) -> TableRow {
        let first = self.0[0].1;
        let value = self.describe(|it| it.value.as_deref().unwrap_or("not set"));
        TableRow {
            id: first.name.clone(),
            cells: vec![
                Cell::Text(first.name.clone(), first.help.clone()),
                match self.differs() {
                    true => Cell::Warning("differs".to_owned(), value),
                    false => Cell::Code(value),
                },
                Cell::Text(self.describe(|it| &it.source), self.default()),
            ],
            changes: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberAnswer;

    use super::*;

    fn setting(name: &str, value: &str, source: &str) -> SettingReport {
        SettingReport {
            name: name.into(),
            help: format!("Meaning of {name}"),
            value: (!value.is_empty()).then(|| value.into()),
            default: Some("1".into()),
            source: source.into(),
            is_set: source != "default",
            is_own: name == "name",
        }
    }

    fn member(name: &str, txn_ops: &str, source: &str) -> MemberReport<Vec<SettingReport>> {
        MemberReport {
            member_id: name.into(),
            member_name: name.into(),
            is_self: name == "a",
            answer: MemberAnswer::Report(vec![
                setting("name", name, "flag --name"),
                setting("cors", "", "default"),
                setting("max-txn-ops", txn_ops, source),
            ]),
        }
    }

    #[test]
    fn settings_that_differ_come_first_and_names_are_not_compared() {
        let silent = MemberReport {
            answer: MemberAnswer::Missing("it does not answer".into()),
            ..member("d", "", "")
        };
        let reports = [
            member("a", "1", "default"),
            member("b", "7", "flag"),
            member("c", "1", "default"),
            silent,
        ];
        let all = table(&reports, "", "");
        assert_eq!(
            all.remarks,
            [
                "1 setting differs between members",
                "Without d: it does not answer"
            ]
        );

        let ids = |table: &DataTable| -> Vec<String> {
            table.rows.iter().map(|row| row.id.clone()).collect()
        };
        assert_eq!(ids(&all), ["max-txn-ops", "name", "cors"]);
        assert_eq!(
            all.rows[0].cells[1..],
            [
                Cell::Warning("differs".into(), "1 (a, c); 7 (b)".into()),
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

        let alone = table(&reports[..1], "", "");
        assert!(alone.remarks.is_empty(), "there is nothing to compare");
    }
}
