//! Table of alarms, and the confirmation for clearing one.

use kvorum_admin_api::health::{describe_alarm, member_label};
use kvorum_admin_api::space::alarm_clear_blocker;
use kvorum_admin_api::{Alarm, DiskReport, MemberReport, Overview};

use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};

/// Kind of the alarm that is raised when space runs out.
pub const NO_SPACE: &str = "NOSPACE";

/// Builds the table of alarms. `send` clears one.
pub fn alarms(
    overview: &Overview,
    disks: &[MemberReport<DiskReport>],
    send: SendChange<Alarm>,
) -> DataTable {
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    let blocker = alarm_clear_blocker(disks);
    let note = match (is_raised, &blocker) {
        (false, _) => None,
        (true, None) => Some(
            "the alarm can be cleared; it is raised again if the database reaches the quota"
                .to_owned(),
        ),
        (true, Some(_)) => Some(
            "free up space as the alert advises; the alarm then clears automatically, unless the \
             members were started with kvorum etcd"
                .to_owned(),
        ),
    };

    let row = |alarm: &Alarm| {
        let mut members = overview.members.iter();
        let member = members
            .find(|member| member.id == alarm.member_id)
            .map_or_else(|| alarm.member_id.to_string(), member_label);
        let is_blocked = alarm.kind == NO_SPACE && blocker.is_some();
        let clear = (!is_blocked).then(|| {
            (
                "Clear",
                confirm_clear(alarm.clone(), &member, overview.alarms.len() == 1, send).remedy(),
            )
        });

        TableRow {
            id: format!("{} on {member}", alarm.kind),
            cells: vec![
                Cell::Code(alarm.kind.clone()),
                Cell::text(member),
                Cell::text(describe_alarm(&alarm.kind)),
            ],
            actions: clear.into_iter().collect(),
        }
    };

    DataTable {
        title: "Alarms".to_owned(),
        notes: note.into_iter().collect(),
        columns: &["Alarm", "Member", "Description"],
        rows: overview.alarms.iter().map(row).collect(),
        empty: String::new(),
    }
}

fn confirm_clear(
    alarm: Alarm,
    member: &str,
    is_only: bool,
    send: SendChange<Alarm>,
) -> Confirmation {
    // `etcdctl alarm disarm` clears all alarms, so it is equivalent only if there is just one.
    let command = if is_only { "etcdctl alarm disarm" } else { "" };
    Confirmation::new(
        format!("Clear {} on {member}?", alarm.kind),
        "The cluster will accept writes again. The alarm is raised again if its cause recurs."
            .to_owned(),
        "Clear",
        command.to_owned(),
        move || send(alarm.clone()),
    )
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{MemberResponse, MemberStatus};

    use super::*;
    use crate::components::dialogs::confirm::never_send;

    fn disks(db_size: u64) -> Vec<MemberReport<DiskReport>> {
        let disk = DiskReport {
            db_size,
            quota_bytes: 100 << 20,
            disk_free_bytes: 1 << 40,
            ..DiskReport::default()
        };
        vec![MemberReport {
            member_id: kvorum_admin_api::MemberId(1),
            member_name: "a".into(),
            is_self: true,
            response: MemberResponse::Report(disk),
        }]
    }

    #[test]
    fn alarm_is_clearable_below_quota() {
        let alarm = |kind: &str| Alarm {
            kind: kind.into(),
            member_id: kvorum_admin_api::MemberId(1),
        };
        let overview = Overview {
            alarms: vec![alarm(NO_SPACE), alarm("CORRUPT")],
            members: vec![MemberStatus {
                id: kvorum_admin_api::MemberId(1),
                name: "a".into(),
                ..MemberStatus::default()
            }],
            ..Overview::default()
        };
        for (db_size, clearable) in [(100 << 20, [0, 1]), (50 << 20, [1, 1])] {
            let table = alarms(&overview, &disks(db_size), never_send);
            let actions: Vec<_> = table.rows.iter().map(|row| row.actions.len()).collect();
            assert_eq!(actions, clearable);
            assert_eq!(table.rows[0].id, "NOSPACE on a");
            assert_eq!(table.notes.len(), 1);
        }
    }
}
