//! Maintenance tables: alarms, storage by prefix, recommended actions and compaction plans.

use kvorum_admin_api::health::{describe_alarm, member_label};
use kvorum_admin_api::space::{Advice, Benefit, Remedy, advise, alarm_clear_blocker};
use kvorum_admin_api::{
    Alarm, CompactionPlan, DiskReport, HistoryRetention, MemberReport, Overview, PrefixUsage,
    format,
};

use super::COMPACT_HREF;
use crate::api::{self, ApiError};
use crate::components::{
    Cell, Confirmation, DataTable, Form, FormField, FormOutcome, FormValues, TableRow, TablesFuture,
};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Number of prefixes listed. The Disk page shows all of them.
const PREFIXES_MAX: usize = 5;
/// Default number of revisions that a compaction retains.
const KEEP_DEFAULT: u64 = 1000;
const NO_SPACE: &str = "NOSPACE";

pub(super) fn fetch_alarms(_: String) -> TablesFuture {
    Box::pin(async {
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        Ok(vec![alarms(&overview, &disks)])
    })
}

/// Fetches the storage usage, recommended actions and compaction plans.
pub(super) fn fetch_storage(_: String) -> TablesFuture {
    Box::pin(async move {
        let plans = api::compactions(KEEP_DEFAULT).await?;
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        let usage = api::prefix_usage(b"").await?;
        let old_bytes = plans.iter().map(|plan| plan.bytes).max();
        let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);

        Ok(vec![
            largest_prefixes(&usage, &disks),
            recommended_actions(advise(&disks, old_bytes.unwrap_or_default())),
            compactions(&plans, is_raised, api::now_ms() / 1000),
        ])
    })
}

fn alarms(overview: &Overview, disks: &[MemberReport<DiskReport>]) -> DataTable {
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    let blocker = alarm_clear_blocker(disks);
    let note = match (is_raised, &blocker) {
        (false, _) => None,
        (true, None) => Some(
            "the alarm can be cleared; it is raised again if the database reaches the quota"
                .to_owned(),
        ),
        (true, Some(_)) => Some(
            "free up space before clearing the alarm; see the recommended actions below".to_owned(),
        ),
    };

    let row = |alarm: &Alarm| {
        let mut members = overview.members.iter();
        let member = members.find(|member| member.id == alarm.member_id);
        let member = member.map_or_else(|| alarm.member_id.clone(), member_label);
        let is_blocked = alarm.kind == NO_SPACE && blocker.is_some();
        let clear = (!is_blocked).then(|| {
            (
                "Clear",
                confirm_clear(alarm.clone(), &member, overview.alarms.len() == 1),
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
        empty: "No active alarms.".to_owned(),
    }
}

fn confirm_clear(alarm: Alarm, member: &str, is_only: bool) -> Confirmation {
    // `etcdctl alarm disarm` clears all alarms, so it is equivalent only if there is just one.
    let command = if is_only { "etcdctl alarm disarm" } else { "" };
    Confirmation::new(
        format!("Clear {} on {member}?", alarm.kind),
        "The cluster will accept writes again. The alarm is raised again if its cause recurs."
            .to_owned(),
        "Clear",
        command.to_owned(),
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
        Some(match disk.quota_bytes {
            0 => format!("database size on {name}: {size} (no quota)"),
            quota => format!(
                "database size on {name}: {size} of {} quota",
                format::bytes(quota)
            ),
        })
    });

    let row = |used: &PrefixUsage| {
        let prefix = used.prefix.bytes();
        let name = match prefix.as_slice() {
            [] => "top-level keys".to_owned(),
            prefix => bytes::escaped(prefix),
        };
        let url = KeysUrl {
            // Bulk actions would also affect the subfolders, which this row does not count.
            bulk_actions: !used.is_direct,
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
            actions: Vec::new(),
        }
    };

    DataTable {
        title: "Storage by prefix".to_owned(),
        notes: sizes.collect(),
        columns: &["Prefix", "Size", "Keys", "Versions"],
        rows: usage.iter().take(PREFIXES_MAX).map(row).collect(),
        empty: "No keys.".to_owned(),
    }
}

fn recommended_actions(advice: Vec<Advice>) -> DataTable {
    let row = |advice: Advice| {
        let remedy = match advice.remedy {
            Remedy::FreeDisk => "Free disk space",
            Remedy::Wait => "Wait",
            Remedy::Compact => "Compact old versions",
            Remedy::Defragment => "Defragment",
            Remedy::DeleteKeys => "Delete keys",
            Remedy::RaiseQuota => "Increase quota",
        };

        let action = match advice.remedy {
            Remedy::Compact => Cell::Link(remedy.to_owned(), COMPACT_HREF.to_owned()),
            Remedy::DeleteKeys => Cell::Link(remedy.to_owned(), "/disk".to_owned()),
            Remedy::RaiseQuota => Cell::Link(remedy.to_owned(), "/settings?edit=1".to_owned()),
            Remedy::FreeDisk | Remedy::Wait | Remedy::Defragment => Cell::text(remedy),
        };

        let benefit = match advice.benefit {
            Benefit::Sufficient => "yes",
            Benefit::Partial => "partially",
            Benefit::Ineffective => "no",
        };

        TableRow {
            // The same action can be recommended for several members.
            id: format!("{remedy} {}", advice.text),
            cells: vec![action, Cell::text(benefit), Cell::text(advice.text)],
            actions: Vec::new(),
        }
    };
    DataTable {
        title: "Recommended actions".to_owned(),
        notes: Vec::new(),
        columns: &["Action", "Resolves issue", "Details"],
        rows: advice.into_iter().map(row).collect(),
        empty: "No action needed. There is enough free space.".to_owned(),
    }
}

/// Lists the compaction plans. While a NOSPACE alarm is active, each plan can also clear it.
fn compactions(plans: &[CompactionPlan], is_raised: bool, now_unix_s: u64) -> DataTable {
    let row = |plan: &CompactionPlan| {
        let retention = describe_retention(plan.retention);
        let age = plan.unix_s.map(|unix_s| now_unix_s.saturating_sub(unix_s));
        let age = age.map(|age_s| format!("about {} old", format::approximate_duration(age_s)));
        let removed = format::plural(plan.versions, "version", "versions");

        TableRow {
            id: format!("keep {retention}"),
            cells: vec![
                Cell::text(retention),
                Cell::Text(format::signed(plan.revision), age.unwrap_or_default()),
                Cell::Text(removed, format!("about {}", format::bytes(plan.bytes))),
            ],
            actions: if is_raised {
                vec![
                    ("Compact and clear alarm", confirm_compact(plan, true)),
                    ("Compact only", confirm_compact(plan, false)),
                ]
            } else {
                vec![("Compact", confirm_compact(plan, false))]
            },
        }
    };
    DataTable {
        title: "Compaction".to_owned(),
        notes: vec![
            "the latest value of each key is kept; compacted revisions cannot be read or restored"
                .to_owned(),
        ],
        columns: &["Retention", "Compact revision", "Removes"],
        rows: plans.iter().map(row).collect(),
        empty: "Nothing to compact.".to_owned(),
    }
}

/// Returns the form that asks for a retention, and then shows what the compaction would remove.
pub(super) fn compact_form() -> Form {
    let keep = FormField::text("keep", "Revisions to keep")
        .value(&KEEP_DEFAULT.to_string())
        .hint("With 0, only the latest value of each key is kept.");
    Form::new("Compact history", "Preview", vec![keep], preview_compaction)
        .text("Compaction frees space by removing old versions of keys.")
}

async fn preview_compaction(values: FormValues) -> Result<FormOutcome, ApiError> {
    let keep = values.get("keep").trim().parse();
    let keep = keep
        .map_err(|_| ApiError::invalid_input("the number of revisions must be a whole number"))?;

    let plans = api::compactions(keep).await?;
    let plan = plans
        .iter()
        .find(|plan| plan.retention == HistoryRetention::Revisions(keep));
    let plan = plan.ok_or_else(|| {
        ApiError::invalid_input("nothing to compact: the history has no older revisions")
    })?;

    let overview: Overview = api::get("/admin/v1/overview").await?;
    let is_raised = overview.alarms.iter().any(|alarm| alarm.kind == NO_SPACE);
    Ok(FormOutcome::Next(confirm_compact(plan, is_raised)))
}

fn describe_retention(retention: HistoryRetention) -> String {
    match retention {
        HistoryRetention::LastHour => "last hour".to_owned(),
        HistoryRetention::Revisions(0) => "latest values only".to_owned(),
        HistoryRetention::Revisions(count) => {
            format!("last {}", format::plural(count, "revision", "revisions"))
        }
    }
}

fn confirm_compact(plan: &CompactionPlan, clear_alarm: bool) -> Confirmation {
    let revision = plan.revision;
    let mut text = format!(
        "This removes {} (about {}). Revisions before {} become unreadable: earlier values cannot be restored, and \
         watches that start there will fail.",
        format::plural(plan.versions, "old version", "old versions"),
        format::bytes(plan.bytes),
        format::signed(revision),
    );

    let mut command = format!("etcdctl compact {revision}");
    if clear_alarm {
        text += " The alarm is cleared once enough space is free.";
        command = format!("etcdctl compact --physical {revision} && etcdctl alarm disarm");
    }

    let title = format!("Compact and keep {}?", describe_retention(plan.retention));
    Confirmation::new(title, text, "Compact", command, move || async move {
        api::compact(revision, clear_alarm).await.map(drop)
    })
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{MemberResponse, MemberStatus};

    use super::*;

    fn disks(db_size: u64) -> Vec<MemberReport<DiskReport>> {
        let disk = DiskReport {
            db_size,
            quota_bytes: 100 << 20,
            disk_free_bytes: 1 << 40,
            ..DiskReport::default()
        };
        vec![MemberReport {
            member_id: "1".into(),
            member_name: "a".into(),
            is_self: true,
            response: MemberResponse::Report(disk),
        }]
    }

    #[test]
    fn alarm_is_clearable_below_quota() {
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
            let actions: Vec<_> = table.rows.iter().map(|row| row.actions.len()).collect();
            assert_eq!(actions, clearable);
            assert_eq!(table.rows[0].id, "NOSPACE on a");
            assert_eq!(table.notes.len(), 1);
        }
    }

    #[test]
    fn compaction_plan_shows_impact_and_commands() {
        let plan = CompactionPlan {
            retention: HistoryRetention::Revisions(1000),
            revision: 5000,
            unix_s: Some(1000),
            versions: 3999,
            bytes: 5 << 20,
        };
        let table = compactions(std::slice::from_ref(&plan), true, 1000 + 7200);
        let row = &table.rows[0];
        assert_eq!(row.id, "keep last 1,000 revisions");
        assert_eq!(
            row.cells[1..],
            [
                Cell::Text("5,000".into(), "about 2 hours old".into()),
                Cell::Text("3,999 versions".into(), "about 5 MiB".into()),
            ]
        );

        let commands: Vec<_> = row
            .actions
            .iter()
            .map(|(_, confirmation)| confirmation.command.as_str())
            .collect();
        assert_eq!(
            commands,
            [
                "etcdctl compact --physical 5000 && etcdctl alarm disarm",
                "etcdctl compact 5000"
            ]
        );
        assert_eq!(compactions(&[plan], false, 0).rows[0].actions.len(), 1);
    }

    #[test]
    fn top_level_keys_have_no_bulk_actions() {
        let used = |prefix: &[u8], is_direct| PrefixUsage {
            prefix: kvorum_admin_api::ByteString::new(prefix),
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
                Cell::Link("top-level keys".into(), "/keys".into()),
            ]
        );
        assert_eq!(table.notes, ["database size on a: 1 MiB of 100 MiB quota"]);
    }
}
