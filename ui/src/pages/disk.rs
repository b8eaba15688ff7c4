//! Disk page: room that is left at each member, syncs and writes, and what takes the room.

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
    let free = history.by_member(|point| Some(point.disk_free as f64));
    let chart = |title, note, lines, unit| {
        view! { <div class="half"><Chart title note lines unit/></div> }.into_any()
    };

    view! {
        <div class="page disk">
            <header class="head">
                <h1 tabindex="-1">"Disk"</h1>
                <span class="spring"></span>
                <SpanTabs/>
            </header>
            <MemberDisks/>
            <HistoryCharts label="Use of the disks">
                {chart("Log syncs", "99 of 100 took at most this long; each write waits for one", syncs, Unit::Millis)}
                {chart("Written", "by the server to its disks", written, Unit::BytesPerSecond)}
                {chart("Database size", "writes are refused at the quota", size, Unit::Bytes)}
                {chart("Free space", "of the file system with the data directory", free, Unit::Bytes)}
            </HistoryCharts>
            // It names keys of all users.
            {use_auth().reads_all().then(|| view! { <Prefixes/> })}
        </div>
    }
}
