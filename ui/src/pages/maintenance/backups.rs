//! Table of the backups: where they are, and how old the last one is that is known to be restorable.

use kvorum_console_api::{BackupReport, MemberReport, format};

use crate::api;
use crate::components::{Cell, DataTable, TableRow, TablesFuture};

/// Requests the state of the backups.
pub(super) fn ask(_: String) -> TablesFuture {
    Box::pin(async {
        let members = api::backups().await?;
        Ok(vec![table(&members, api::now_ms())])
    })
}

fn table(members: &[MemberReport<Vec<BackupReport>>], now_ms: u64) -> DataTable {
    let row = |member: &MemberReport<_>, backups: &BackupReport| {
        let proven = match backups.proven_unix_ms {
            Some(then) => format!("{} ago", format::duration(now_ms.saturating_sub(then))),
            None if backups.is_paused => "unknown".to_owned(),
            None => "not yet".to_owned(),
        };
        let problem = backups.problem.clone().unwrap_or_default();

        TableRow {
            id: member.member_id.clone(),
            cells: vec![
                Cell::Code(backups.place.clone()),
                match backups.is_old {
                    true => Cell::Warning(proven, problem),
                    false => Cell::Text(proven, problem),
                },
                Cell::text(format::signed(backups.archived_revision)),
                Cell::text(member.member_name.clone()),
            ],
            changes: Vec::new(),
        }
    };

    let rows = members.iter().flat_map(|member| {
        let backups = member.report().into_iter().flatten();
        backups.map(move |backups| row(member, backups))
    });

    DataTable {
        title: "Backups".to_owned(),
        remarks: Vec::new(),
        columns: &[
            "Place",
            "Last proven restorable",
            "Saved to revision",
            "Saved by",
        ],
        rows: rows.collect(),
        empty:
            "No member saves backups. Set backup-to to a directory or an S3 bucket on all members."
                .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberAnswer;

    use super::*;

    #[test]
    fn old_backups_stand_out() {
        let member = |reports| MemberReport {
            member_id: "1".into(),
            member_name: "a".into(),
            is_self: true,
            answer: MemberAnswer::Report(reports),
        };

        let old = BackupReport {
            proven_unix_ms: Some(1000),
            is_old: true,
            problem: Some("no space".into()),
            ..BackupReport::default()
        };
        let table = table(&[member(vec![old]), member(Vec::new())], 13_000);
        assert_eq!(table.rows.len(), 1);

        let expected = Cell::Warning("12 s ago".into(), "no space".into());
        assert_eq!(table.rows[0].cells[1], expected);
    }
}
