//! Per-member disk cards: usage forecast, database size relative to the quota, and file system usage.

use kvorum_admin_api::{DiskReport, MemberReport, endpoints, explain, format};
use kvorum_ui_logic::charts::history::missing;
use kvorum_ui_logic::charts::lines::member_name;
use leptos::prelude::*;

use crate::api;
use crate::components::{MissingMembers, PolledView, UsageBar};
use crate::last_response::{self, PolledValue, use_polled_value};
use crate::polling::poll_while_mounted;

const REFRESH_MS: u32 = 10_000;

/// The members' reports about their disks.
#[derive(Clone, Copy)]
pub(super) struct Disks {
    pub(super) state: PolledValue<Vec<MemberReport<DiskReport>>>,
    refresh: RwSignal<u32>,
}

impl Disks {
    /// Polls while the current component is mounted.
    pub(super) fn poll() -> Self {
        let refresh = RwSignal::new(0);
        poll_while_mounted(refresh, REFRESH_MS);
        let state = use_polled_value(Memo::new(|_| ()), refresh, |()| {
            api::get(endpoints::ListDisks)
        });
        Self { state, refresh }
    }
}

#[component]
pub(super) fn MemberDisks(disks: Disks) -> impl IntoView {
    let Disks { state, refresh } = disks;
    let status = last_response::status(state);
    let response = last_response::response(state);
    let missing_members = Memo::new(move |_| {
        let response = response.get();
        response.map_or_else(Vec::new, |members| missing(&members))
    });

    let disks = move || {
        let response = response.get();
        let members = response.iter().flat_map(|members| members.iter());
        members.filter_map(disk).collect_view()
    };

    view! {
        <PolledView status refresh lines=5>
            <MissingMembers missing=missing_members/>
            <section class="disks" aria-label="Disk usage by member">{disks}</section>
        </PolledView>
    }
    .into_any()
}

fn disk(member: &MemberReport<DiskReport>) -> Option<AnyView> {
    let disk = member.report()?;
    let (severity, prediction) = explain::predict_full_disk(disk);

    // Blocks reserved for the root user count as used, because the server cannot use them.
    let used_bytes = disk.disk_size_bytes.saturating_sub(disk.disk_free_bytes);
    let database = match disk.quota_bytes {
        0 => format!("{}, no quota", format::bytes(disk.db_size)),
        quota => format!(
            "{} of {}",
            format::bytes(disk.db_size),
            format::bytes(quota)
        ),
    };

    let free = match disk.disk_size_bytes {
        0 => "size unknown".to_owned(),
        size => format!(
            "{} of {} used",
            format::bytes(used_bytes),
            format::bytes(size)
        ),
    };

    let fact =
        |name: &'static str, value: String| view! { <div><dt>{name}</dt><dd>{value}</dd></div> };
    let self_badge = member
        .is_self
        .then(|| view! { <span class="badge">"this member"</span> });
    let view = view! {
        <section class="card">
            <h2>{member_name(member)}" "{self_badge}</h2>
            <p class="prediction" data-level=severity.word()>{prediction}</p>
            <dl class="facts">{fact("Database", database)}</dl>
            <UsageBar
                label="Quota usage"
                used=ratio(disk.db_size_in_use, disk.quota_bytes)
                allocated=ratio(disk.db_size, disk.quota_bytes)
            />
            <dl class="facts">{fact("File system", free)}</dl>
            <UsageBar
                label="File system usage"
                used=ratio(disk.log_bytes + disk.state_bytes, disk.disk_size_bytes)
                allocated=ratio(used_bytes, disk.disk_size_bytes)
            />
            <dl class="facts">
                {fact("Raft log", format::bytes(disk.log_bytes))}
                {fact("State store", format::bytes(disk.state_bytes))}
                {fact("Data directory", disk.data_dir.clone())}
            </dl>
        </section>
    };
    Some(view.into_any())
}

pub(super) fn ratio(bytes: u64, total: u64) -> f64 {
    match total {
        0 => 0.0,
        _ => bytes as f64 / total as f64,
    }
}
