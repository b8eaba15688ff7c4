//! The verdict on the disks, and one row for each: what uses its space, how fast it is, and how much is written to it.

use kvorum_admin_api::Latency;
use kvorum_admin_api::health::{OfflineCause, Severity};
use kvorum_admin_api::{
    DiskReport, HistoryResponse, MemberId, MemberReport, MemberStatus, Series, endpoints, format,
};
use kvorum_ui_logic::charts::lines::Members;
use kvorum_ui_logic::pages::storage::disk_verdict::{self, DAY_S, DiskFindings, written_per_day};
use leptos::prelude::*;

use crate::api;
use crate::charts::history::HistoryContext;
use crate::components::SlownessNotice;
use crate::components::{PolledView, UsageBar, status_text};
use crate::live_context::use_live;
use crate::loader::{Loader, use_get, use_loader};

const REFRESH_MS: u32 = 10_000;
/// The writes of a day change slowly.
const DAY_REFRESH_MS: u32 = 60_000;

/// The members' reports about their disks.
#[derive(Clone, Copy)]
pub(super) struct Disks {
    reports: Loader<Vec<MemberReport<DiskReport>>>,
    /// Metrics of the last day.
    day: Loader<HistoryResponse>,
}

impl Disks {
    /// Polls while the current component is mounted.
    pub(super) fn poll() -> Self {
        let day = use_loader(
            || (),
            |()| api::metrics_history(&[Series::Disk], DAY_S, None, 0),
        );
        Self {
            reports: use_get(endpoints::ListDisks).poll(REFRESH_MS),
            day: day.poll(DAY_REFRESH_MS),
        }
    }
}

#[component]
pub(super) fn MemberDisks(disks: Disks) -> impl IntoView {
    let Loader {
        last: response,
        status,
    } = disks.reports;
    let day = disks.day.last;

    let stalled = use_live().select(|overview| {
        let is_stalled =
            |member: &&MemberStatus| OfflineCause::of(member) == Some(OfflineCause::DiskStalled);
        Vec::from_iter(
            overview
                .members
                .iter()
                .filter(is_stalled)
                .map(|member| member.id),
        )
    });

    let checks = use_live().select(|overview| overview.checks.clone());

    let history: HistoryContext = expect_context();
    let selected = history.select(|members| members.selected_id());
    let verdict = Memo::new(move |_| {
        let (response, range, day) = (response.get()?, history.current()?, day.get()?);
        let disks = disk_verdict::Disks {
            members: &response,
            selected: selected.get(),
            stalled: &stalled.get(),
            checks: &checks.get(),
            range: &range.response,
            day: &day,
        };
        Some(disks.findings())
    });

    let disks = move || {
        let (response, stalled, day) = (response.get(), stalled.get(), day.get());
        let members = response.iter().flat_map(|members| members.iter());
        members
            .filter_map(|member| disk(member, &stalled, day.as_deref()))
            .collect_view()
    };

    view! {
        <PolledView status lines=5>
            {move || verdict.get().map(verdict_view)}
            <SlownessNotice/>
            <section class="card listing disks" aria-label="Disk usage by member">
                <table>
                    <thead>
                        <tr>
                            <th scope="col">"Member"</th>
                            <th scope="col" class="wide-only">"Usage"</th>
                            <th scope="col" class="number">"kvorum"</th>
                            <th scope="col" class="number wide-only">"Other files"</th>
                            <th scope="col" class="number">"Free"</th>
                            <th scope="col" class="number wide-only">"Size"</th>
                            <th scope="col" class="number wide-only">"Fsync p99"</th>
                            <th scope="col" class="number wide-only" title="At the rate of the last 24 hours">"Written per day"</th>
                        </tr>
                    </thead>
                    <tbody>{disks}</tbody>
                </table>
            </section>
        </PolledView>
    }
    .into_any()
}

fn severity(disk: &DiskReport) -> Option<Severity> {
    if disk.is_full {
        Some(Severity::Critical)
    } else {
        disk.is_low.then_some(Severity::Warning)
    }
}

/// Returns the space that kvorum and other files use, in bytes.
fn usage(disk: &DiskReport) -> [u64; 2] {
    let own = disk.data_dir_bytes;
    [own, disk.disk_used_bytes.saturating_sub(own)]
}

fn verdict_view(findings: DiskFindings) -> AnyView {
    view! {
        <section class="card disk-verdict" aria-label="Verdict">
            <h2>{status_text(findings.headline, "")}</h2>
            <dl>
                <dt>"Speed"</dt><dd>{status_text(findings.speed, "")}</dd>
                <dt>"Space"</dt><dd>{status_text(findings.space, "")}</dd>
                <dt>"Written"</dt><dd>{findings.writes}</dd>
            </dl>
        </section>
    }
    .into_any()
}

fn disk(
    member: &MemberReport<DiskReport>,
    stalled: &[MemberId],
    day: Option<&HistoryResponse>,
) -> Option<AnyView> {
    let (disk, name) = (member.report()?, member.label());
    let [own, others] = usage(disk);
    // As in `df`, the blocks that are reserved for root are neither used nor free.
    let usable = own + others + disk.disk_free_bytes;
    let known = |bytes| {
        if disk.disk_size_bytes == 0 {
            "–".to_owned()
        } else {
            format::bytes(bytes)
        }
    };
    let files = format!(
        "{}: Raft log {}, state store {}",
        disk.data_dir,
        format::bytes(disk.log_bytes),
        format::bytes(disk.state_bytes)
    );

    let latest = expect_context::<HistoryContext>().current();
    let recorded = latest
        .as_ref()
        .map(|latest| Members::new(&latest.response, Some(&name)));
    let fsync = recorded
        .and_then(|own| own.slowest(Latency::Fsync))
        .map(|(_, p99_ms)| format::millis(p99_ms));
    // A write that has not completed is in no latency.
    let fsync = if stalled.contains(&member.member_id) {
        Some("Stalled".to_owned())
    } else {
        fsync
    };
    let daily = day
        .and_then(|day| written_per_day(day, member.member_id))
        .map(format::bytes);
    let cell = |text: Option<String>| view! { <td class="number wide-only">{text.unwrap_or_else(|| "–".to_owned())}</td> };

    let row = view! {
        <tr data-space=severity(disk).map(Severity::word)>
            <th scope="row">{name.clone()}</th>
            <td class="wide-only"><UsageBar label="File system usage" used=ratio(own, usable) allocated=ratio(own + others, usable)/></td>
            <td class="number" title=files>{format::bytes(own)}</td>
            {cell(Some(known(others)))}
            <td class="number free">{known(disk.disk_free_bytes)}</td>
            {cell(Some(known(disk.disk_size_bytes)))}
            {cell(fsync)}
            {cell(daily)}
        </tr>
    };
    Some(row.into_any())
}

pub(super) fn ratio(bytes: u64, total: u64) -> f64 {
    match total {
        0 => 0.0,
        _ => bytes as f64 / total as f64,
    }
}
