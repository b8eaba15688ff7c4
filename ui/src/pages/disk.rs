//! Disk page: free space per member, disk metrics, and storage usage by prefix.

mod members;
mod prefixes;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::charts::plot::Unit;
use crate::components::{Chart, HistoryCharts, SpanTabs};
use crate::leader_changes::LeaderChanges;
use members::MemberDisks;
use prefixes::Prefixes;

#[component]
pub(crate) fn DiskPage() -> impl IntoView {
    let history = HistoryContext::provide();
    LeaderChanges::provide();
    let syncs = history.by_member(|point| Some(point.sync?.p99_ms));
    let written = history.by_member(|point| Some(point.written_bytes_per_s));
    let size = history.by_member(|point| Some(point.db_size as f64));
    let free = history.by_member(|point| Some(point.disk_free_bytes as f64));
    let chart = |title, note, lines, unit| {
        view! { <div class="half"><Chart title note lines unit/></div> }.into_any()
    };

    view! {
        <div class="page disk">
            <header class="head">
                <h1 tabindex="-1">"Disk"</h1>
                <span class="spacer"></span>
                <SpanTabs/>
            </header>
            <MemberDisks/>
            <HistoryCharts label="Disk metrics">
                {chart("WAL fsync latency (p99)", "Every write waits for an fsync", syncs, Unit::Millis)}
                {chart("Disk write throughput", "Bytes written by the server process", written, Unit::BytesPerSecond)}
                {chart("Database size", "Writes are rejected at the quota", size, Unit::Bytes)}
                {chart("Free space", "File system of the data directory", free, Unit::Bytes)}
            </HistoryCharts>
            // Reveals key names, so it requires read access to all keys.
            {use_auth().can_read_all().then(|| view! { <Prefixes/> })}
        </div>
    }
}
