//! Tables of the Maintenance page: alarms, what takes the room, what helps, and compactions.

use kvorum_console_api::health::{describe_alarm, member_label};
use kvorum_console_api::space::{Advice, Benefit, Remedy, advise, find_alarm_obstacle};
use kvorum_console_api::{
    Alarm, CompactionPlan, DiskReport, KeptHistory, MemberReport, Overview, PrefixUsage, format,
};

use crate::api;
use crate::components::{Cell, Confirmation, DataTable, TableRow, TablesFuture};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Prefixes that are shown. The Disk page has all.
const PREFIXES_MAX: usize = 5;
const NO_SPACE: &str = "NOSPACE";

/// Requests the alarms.
pub(super) fn ask_alarms(_: String) -> TablesFuture {
    Box::pin(async {
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        Ok(vec![alarms(&overview, &disks)])
    })
}

/// Requests what takes the room and what helps. One of the compactions keeps this number of revisions.
pub(super) fn ask_room(keep: String) -> TablesFuture {
    Box::pin(async move {
        let plans = api::compactions(keep.parse().unwrap_or_default()).await?;
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        let usage = api::prefix_usage(b"").await?;
        let old_bytes = plans.iter().map(|plan| plan.bytes).max();
        let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);

        Ok(vec![
            largest_prefixes(&usage, &disks),
            remedies(advise(&disks, old_bytes.unwrap_or_default())),
            compactions(&plans, is_raised, api::now_ms() / 1000),
        ])
    })
}

fn alarms(overview: &Overview, disks: &[MemberReport<DiskReport>]) -> DataTable {
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    let obstacle = find_alarm_obstacle(disks);
    let remark = match (is_raised, &obstacle) {
        (false, _) => None,
        (true, None) => Some(
            "the alarm can be cleared; it comes back if the data reaches the quota again"
                .to_owned(),
        ),
        (true, Some(_)) => Some(
            "as long as there is no room, the alarm would soon come back: see below what helps"
                .to_owned(),
        ),
    };

    let row = |alarm: &Alarm| {
        let mut members = overview.members.iter();
        let member = members.find(|member| member.id == alarm.member_id);
        let member = member.map_or_else(|| alarm.member_id.clone(), member_label);
        let is_blocked = alarm.kind == NO_SPACE && obstacle.is_some();
        let clear = (!is_blocked).then(|| {
            (
                "Clear",
                clearing(alarm.clone(), &member, overview.alarms.len() == 1),
            )
        });

        TableRow {
            id: format!("{} of {member}", alarm.kind),
            cells: vec![
                Cell::Code(alarm.kind.clone()),
                Cell::text(member),
                Cell::text(describe_alarm(&alarm.kind)),
            ],
            changes: clear.into_iter().collect(),
        }
    };

    DataTable {
        title: "Alarms".to_owned(),
        remarks: remark.into_iter().collect(),
        columns: &["Alarm", "Member", "Meaning"],
        rows: overview.alarms.iter().map(row).collect(),
        empty: "No alarm is raised.".to_owned(),
    }
}

fn clearing(alarm: Alarm, member: &str, is_only: bool) -> Confirmation {
    // The command clears all alarms.
    let command = if is_only { "etcdctl alarm disarm" } else { "" };
    Confirmation::new(
        format!("Clear {} of {member}?", alarm.kind),
        "The members then accept changes again. The alarm comes back if its cause does.".to_owned(),
        ("Clear", command.to_owned()),
        move || {
            let cleared = api::clear_alarm(alarm.clone());
            async move { cleared.await.map(drop) }
        },
    )
}

fn largest_prefixes(usage: &[PrefixUsage], disks: &[MemberReport<DiskReport>]) -> DataTable {
    let sizes = disks.iter().filter_map(|member| {
        let name = &member.member_name;
        let disk = member.report()?;
        let size = format::bytes(disk.db_size);
        Some(match disk.quota {
            0 => format!("data of {name}: {size}, without a quota"),
            quota => format!(
                "data of {name}: {size} of a quota of {}",
                format::bytes(quota)
            ),
        })
    });

    let row = |used: &PrefixUsage| {
        let prefix = used.prefix.bytes();
        let name = match prefix.as_slice() {
            [] => "keys without a folder".to_owned(),
            prefix => bytes::escaped(prefix),
        };
        let url = KeysUrl {
            // Other keys than these are under the prefix, too.
            whole: !used.is_direct,
            prefix,
            ..KeysUrl::default()
        };

        TableRow {
            id: format!("{name} {}", used.is_direct),
            cells: vec![
                Cell::Link(name, url.href()),
                Cell::text(format::bytes(used.bytes)),
                Cell::text(format::count(used.keys)),
                Cell::text(format::count(used.versions)),
            ],
            changes: Vec::new(),
        }
    };

    DataTable {
        title: "What takes the room".to_owned(),
        remarks: sizes.collect(),
        columns: &["Keys under", "Size", "Keys", "Versions"],
        rows: usage.iter().take(PREFIXES_MAX).map(row).collect(),
        empty: "There are no keys.".to_owned(),
    }
}

fn remedies(advice: Vec<Advice>) -> DataTable {
    let row = |advice: Advice| {
        let remedy = match advice.remedy {
            Remedy::FreeDisk => "Free disk space",
            Remedy::Wait => "Wait",
            Remedy::Compact => "Compact old versions",
            Remedy::Defragment => "Defragment",
            Remedy::DeleteKeys => "Delete keys",
            Remedy::RaiseQuota => "Raise the quota",
        };

        let benefit = match advice.benefit {
            Benefit::Enough => "yes",
            Benefit::Partial => "a little",
            Benefit::Useless => "no",
        };

        TableRow {
            // A full disk may concern several members.
            id: format!("{remedy} {}", advice.text),
            cells: vec![
                Cell::text(remedy),
                Cell::text(benefit),
                Cell::text(advice.text),
            ],
            changes: Vec::new(),
        }
    };
    DataTable {
        title: "What helps".to_owned(),
        remarks: Vec::new(),
        columns: &["Remedy", "Helps now", "Reason"],
        rows: advice.into_iter().map(row).collect(),
        empty: "There is room for data, so nothing needs to be done.".to_owned(),
    }
}

/// Lists compactions with what they remove. While the alarm is raised, each may clear it.
fn compactions(plans: &[CompactionPlan], is_raised: bool, now_unix_s: u64) -> DataTable {
    let row = |plan: &CompactionPlan| {
        let kept = describe_kept(plan.kept);
        let age = plan.unix_s.map(|unix_s| now_unix_s.saturating_sub(unix_s));
        let age = age.map(|age_s| format!("about {} old", format::rough_duration(age_s)));
        let removed = format::plural(plan.versions, "version", "versions");

        TableRow {
            id: format!("keep {kept}"),
            cells: vec![
                Cell::text(kept),
                Cell::Text(format::signed(plan.revision), age.unwrap_or_default()),
                Cell::Text(removed, format!("about {}", format::bytes(plan.bytes))),
            ],
            changes: if is_raised {
                vec![
                    ("Compact and clear the alarm", compaction(plan, true)),
                    ("Compact only", compaction(plan, false)),
                ]
            } else {
                vec![("Compact", compaction(plan, false))]
            },
        }
    };
    DataTable {
        title: "Compact old versions".to_owned(),
        remarks: vec![
            "every key keeps its newest value; older revisions can then no longer be read or restored".to_owned(),
        ],
        columns: &["Keep", "First revision", "Removed"],
        rows: plans.iter().map(row).collect(),
        empty: "There are no old versions to remove.".to_owned(),
    }
}

fn describe_kept(kept: KeptHistory) -> String {
    match kept {
        KeptHistory::LastHour => "the last hour".to_owned(),
        KeptHistory::Revisions(0) => "only the newest values".to_owned(),
        KeptHistory::Revisions(count) => {
            format!(
                "the last {}",
                format::plural(count, "revision", "revisions")
            )
        }
    }
}

fn compaction(plan: &CompactionPlan, clear_alarm: bool) -> Confirmation {
    let revision = plan.revision;
    let mut text = format!(
        "This removes {}, about {}. Revisions before {} can then no longer be read, so keys that were changed or deleted \
         before cannot be restored. Watches that want to begin there get an error.",
        format::plural(plan.versions, "old version", "old versions"),
        format::bytes(plan.bytes),
        format::signed(revision),
    );

    let mut command = format!("etcdctl compact {revision}");
    if clear_alarm {
        text += " The alarm is cleared as soon as there is room.";
        command = format!("etcdctl compact --physical {revision} && etcdctl alarm disarm");
    }

    let title = format!("Keep {}?", describe_kept(plan.kept));
    Confirmation::new(title, text, ("Compact", command), move || async move {
        api::compact(revision, clear_alarm).await.map(drop)
    })
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{MemberAnswer, MemberStatus};

    use super::*;

    fn disks(db_size: u64) -> Vec<MemberReport<DiskReport>> {
        let disk = DiskReport {
            db_size,
            quota: 100 << 20,
            disk_free: 1 << 40,
            ..DiskReport::default()
        };
        vec![MemberReport {
            member_id: "1".into(),
            member_name: "a".into(),
            is_self: true,
            answer: MemberAnswer::Report(disk),
        }]
    }

    #[test]
    fn an_alarm_can_be_cleared_once_there_is_room() {
        let alarm = |kind: &str| Alarm {
            kind: kind.into(),
            member_id: "1".into(),
        };
        let overview = Overview {
            alarms: vec![alarm(NO_SPACE), alarm("CORRUPT")],
            members: vec![MemberStatus {
                id: "1".into(),
                name: "a".into(),
                ..MemberStatus::default()
            }],
            ..Overview::default()
        };
        for (db_size, clearable) in [(100 << 20, [0, 1]), (50 << 20, [1, 1])] {
            let table = alarms(&overview, &disks(db_size));
            let changes: Vec<_> = table.rows.iter().map(|row| row.changes.len()).collect();
            assert_eq!(changes, clearable);
            assert_eq!(table.rows[0].id, "NOSPACE of a");
            assert_eq!(table.remarks.len(), 1);
        }
    }

    #[test]
    fn a_compaction_says_what_is_lost_and_may_clear_the_alarm() {
        let plan = CompactionPlan {
            kept: KeptHistory::Revisions(1000),
            revision: 5000,
            unix_s: Some(1000),
            versions: 3999,
            bytes: 5 << 20,
        };
        let table = compactions(std::slice::from_ref(&plan), true, 1000 + 7200);
        let row = &table.rows[0];
        assert_eq!(row.id, "keep the last 1,000 revisions");
        assert_eq!(
            row.cells[1..],
            [
                Cell::Text("5,000".into(), "about 2 hours old".into()),
                Cell::Text("3,999 versions".into(), "about 5 MiB".into()),
            ]
        );

        let commands: Vec<_> = row.changes.iter().map(|it| it.1.command.as_str()).collect();
        assert_eq!(
            commands,
            [
                "etcdctl compact --physical 5000 && etcdctl alarm disarm",
                "etcdctl compact 5000"
            ]
        );
        assert_eq!(compactions(&[plan], false, 0).rows[0].changes.len(), 1);
    }

    #[test]
    fn keys_in_no_folder_are_not_offered_with_all_others() {
        let used = |prefix: &[u8], is_direct| PrefixUsage {
            prefix: kvorum_console_api::ByteString::new(prefix),
            is_direct,
            ..PrefixUsage::default()
        };
        let usage = [used(b"app/", false), used(b"", true)];
        let table = largest_prefixes(&usage, &disks(1 << 20));
        let links: Vec<_> = table.rows.iter().map(|row| row.cells[0].clone()).collect();
        assert_eq!(
            links,
            [
                Cell::Link("app/".into(), "/keys?prefix=app/&whole=1".into()),
                Cell::Link("keys without a folder".into(), "/keys".into()),
            ]
        );
        assert_eq!(table.remarks, ["data of a: 1 MiB of a quota of 100 MiB"]);
    }
}
