//! Storage pages: what uses the space, and each member's disk.

mod members;
mod prefixes;
mod tables;

use kvorum_admin_api::{Latency, Series, StoreStatus, format, space};
use kvorum_ui_logic::charts::lines::Quantile;
use kvorum_ui_logic::charts::plot::Unit;
use leptos::prelude::*;

use super::metrics::{ChartSpec, Source, charts};
use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{
    Chart, ConfirmContext, ConfirmDialog, DataTables, HistoryCharts, MemberTabs, Menu, PageHeader,
    SpanTabs, UsageBar,
};
use crate::live_context::use_live;
use crate::loader::use_loader;
use crate::time_zone;
use members::{Disks, MemberDisks, ratio};
use prefixes::Prefixes;

const REFRESH_MS: u32 = 5000;
const COMPACT_HREF: &str = "/storage?compact=1";

const DISK_SERIES: &[Series] = &[
    Series::Requests,
    Series::Commit,
    Series::Disk,
    Series::Space,
    Series::Process,
    Series::Network,
];

#[rustfmt::skip]
const DISK_CHARTS: [ChartSpec; 5] = [
    ("Free space", "File system of the data directory", Unit::Bytes, Source::Each(|point| (point.disk_free_bytes > 0).then_some(point.disk_free_bytes as f64))),
    ("WAL fsync latency (p99)", "Includes the time spent waiting for a CPU", Unit::Millis, Source::Quantiles(Latency::Fsync, Quantile::P99)),
    ("WAL fsync latency (p50)", "Typical time that a write waits for the disk", Unit::Millis, Source::Quantiles(Latency::Fsync, Quantile::Median)),
    ("Fsyncs", "Concurrent writes share one fsync", Unit::Frequency, Source::Each(|point| Some(point.syncs_per_s))),
    ("Disk write throughput", "Bytes written by the server process", Unit::BytesPerSecond, Source::Each(|point| Some(point.written_bytes_per_s))),
];

#[component]
pub(crate) fn StoragePage() -> impl IntoView {
    let auth = use_auth();
    let is_root = auth.is_root().get_untracked();
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("compact", move || {
        is_root.then(|| tables::compact_form().into())
    });

    let live = use_live().live;
    let store = Memo::new(move |_| {
        live.with(|live| {
            let overview = live.overview.as_ref()?;
            Some((overview.now.store, space::describe_quota(overview)))
        })
    });
    let alarm_count = use_live().select(|overview| overview.alarms.len());
    let alarms = is_root.then(|| {
        let tables = use_loader(|| (), |()| tables::fetch()).poll(REFRESH_MS);
        view! { <DataTables tables=tables.reload_on(move || alarm_count.get()) confirm/> }
    });

    // Usage by prefix reveals key names.
    let usage = auth.can_read_all().then(|| view! { <Prefixes/> });

    view! {
        <div class="page storage">
            <PageHeader help="What uses the quota. Old versions and deleted keys count until they are compacted.">
                {is_root.then(|| view! {
                    <Menu label="More actions"><a class="destructive" href=COMPACT_HREF data-noscroll="">"Compact history"</a></Menu>
                })}
            </PageHeader>
            {move || store.get().map(quota)}
            {alarms}
            {usage}
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

fn quota((store, reason): (StoreStatus, String)) -> AnyView {
    let used = ratio(store.db_size, store.quota_bytes);
    let limit = match store.quota_bytes.cast_signed() {
        0 | i64::MAX => "no quota".to_owned(),
        _ => format!(
            "{} of {}",
            format::percent(used),
            format::bytes(store.quota_bytes)
        ),
    };
    let revisions = store.revision - store.compact_revision.max(1);
    let since = store
        .history_start_unix_ms
        .map(|unix_ms| format!(" since {}", time_zone::moment(unix_ms.cast_signed())));
    let contents = format!(
        "{} · {} of history{}",
        format::plural(store.keys, "key", "keys"),
        format::plural(revisions.unsigned_abs(), "revision", "revisions"),
        since.unwrap_or_default()
    );

    view! {
        <section class="card quota" aria-label="Database size">
            <p>
                <span class="stat">{format::bytes(store.db_size)}</span>
                <span class="muted">{limit}</span>
                <span class="spacer"></span>
                <span class="muted">{contents}</span>
            </p>
            <UsageBar label="Quota usage" used allocated=used/>
            <p class="muted reason">{reason}</p>
        </section>
    }
    .into_any()
}

#[component]
pub(crate) fn DiskPage() -> impl IntoView {
    let history = HistoryContext::provide(DISK_SERIES);
    let disks = Disks::poll();
    let quota_bytes = use_live().select(|overview| overview.now.store.quota_bytes);
    let sizes = history.lines(move |members| members.sizes_with_quota(quota_bytes.get()));
    view! {
        <div class="page">
            <PageHeader help="Space, latency and throughput of each member's disk."><SpanTabs/></PageHeader>
            <MemberTabs/>
            <HistoryCharts label="Disk metrics">
                <div class="full"><MemberDisks disks/></div>
                <div class="third"><Chart title="Database size" note="Writes are rejected at the quota" lines=sizes unit=Unit::Bytes/></div>
                {charts(history, "third", &DISK_CHARTS)}
            </HistoryCharts>
        </div>
    }
    .into_any()
}
