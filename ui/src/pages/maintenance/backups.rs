//! Backup table: each target and the age of its last verified backup.

use kvorum_console_api::{BackupReport, MemberReport, format};

use crate::api;
use crate::components::{Cell, DataTable, TableRow, TablesFuture};

pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let members = api::backups().await?;
        Ok(vec![table(&members, api::now_ms())])
    })
}

fn table(members: &[MemberReport<Vec<BackupReport>>], now_ms: u64) -> DataTable {
    let row = |member: &MemberReport<_>, backups: &BackupReport| {
        let age = match backups.verified_unix_ms {
            Some(verified_ms) => format!(
                "{} ago",
                format::duration(now_ms.saturating_sub(verified_ms))
            ),
            None if backups.is_paused => "unknown".to_owned(),
            None => "never".to_owned(),
        };
        let problem = backups.problem.clone().unwrap_or_default();
        let verified = if backups.is_stale {
            Cell::Warning(age, problem)
        } else {
            Cell::Text(age, problem)
        };

        TableRow {
            id: member.member_id.clone(),
            cells: vec![
                Cell::Code(backups.target.clone()),
                verified,
                Cell::text(format::signed(backups.archived_revision)),
                Cell::text(member.member_name.clone()),
            ],
            actions: Vec::new(),
        }
    };

    let rows = members.iter().flat_map(|member| {
        let backups = member.report().into_iter().flatten();
        backups.map(move |backups| row(member, backups))
    });

    DataTable {
        title: "Backups".to_owned(),
        notes: Vec::new(),
        columns: &["Target", "Last verified", "Archived revision", "Member"],
        rows: rows.collect(),
        empty:
            "Backups are not configured. Set backup-to to a directory or S3 bucket on all members."
                .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberResponse;

    use super::*;

    #[test]
    fn highlights_outdated_backup() {
        let member = |reports| MemberReport {
            member_id: "1".into(),
            member_name: "a".into(),
            is_self: true,
            response: MemberResponse::Report(reports),
        };

        let old = BackupReport {
            verified_unix_ms: Some(1000),
            is_stale: true,
            problem: Some("no space".into()),
            ..BackupReport::default()
        };
        let table = table(&[member(vec![old]), member(Vec::new())], 13_000);
        assert_eq!(table.rows.len(), 1);

        let expected = Cell::Warning("12 s ago".into(), "no space".into());
        assert_eq!(table.rows[0].cells[1], expected);
    }
}
