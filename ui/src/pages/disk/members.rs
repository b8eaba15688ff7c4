//! Disk of each member: when it is full, the database against its quota, and the file system.

use kvorum_console_api::{DiskReport, MemberReport, explain, format};
use leptos::prelude::*;

use crate::api;
use crate::charts::history::{member_name, missing};
use crate::components::{Answered, MissingMembers, UsageBar};
use crate::last_answer::{self, use_repeated_value};
use crate::polling::repeat_while_open;

const REFRESH_MS: u32 = 10_000;

#[component]
pub(super) fn MemberDisks() -> impl IntoView {
    let again = RwSignal::new(0);
    repeat_while_open(again, REFRESH_MS);
    let state = use_repeated_value(Memo::new(|_| ()), again, |()| api::disk_reports());
    let status = last_answer::status(state);
    let answer = last_answer::answer(state);
    let absent = Memo::new(move |_| {
        let answer = answer.get();
        answer.map_or_else(Vec::new, |members| missing(&members))
    });

    let disks = move || {
        let answer = answer.get();
        let members = answer.iter().flat_map(|members| members.iter());
        members.filter_map(disk).collect_view()
    };

    view! {
        <Answered status again lines=5>
            <MissingMembers missing=absent/>
            <section class="disks" aria-label="Disks of the members">{disks}</section>
        </Answered>
    }
    .into_any()
}

fn disk(member: &MemberReport<DiskReport>) -> Option<AnyView> {
    let disk = member.report()?;
    let (severity, prediction) = explain::predict_full_disk(disk);

    // Space that is reserved for root counts as taken, as the server cannot use it.
    let taken = disk.disk_size.saturating_sub(disk.disk_free);
    let database = match disk.quota {
        0 => format!("{}, no quota", format::bytes(disk.db_size)),
        quota => format!(
            "{} of {}",
            format::bytes(disk.db_size),
            format::bytes(quota)
        ),
    };

    let free = match disk.disk_size {
        0 => "size unknown".to_owned(),
        size => format!(
            "{} free of {}",
            format::bytes(disk.disk_free),
            format::bytes(size)
        ),
    };

    let fact =
        |name: &'static str, value: String| view! { <div><dt>{name}</dt><dd>{value}</dd></div> };
    let self_badge = member
        .is_self
        .then(|| view! { <span class="badge">"this console"</span> });
    let view = view! {
        <section class="card">
            <h2>{member_name(member)}" "{self_badge}</h2>
            <p class="prediction" data-level=severity.word()>{prediction}</p>
            <dl class="facts">{fact("Database", database)}</dl>
            <UsageBar
                label="Database size against quota"
                used=share(disk.db_size_in_use, disk.quota)
                shadow=share(disk.db_size, disk.quota)
            />
            <dl class="facts">{fact("File system", free)}</dl>
            <UsageBar
                label="Space of the file system that is not free"
                used=share(disk.log_bytes + disk.state_bytes, disk.disk_size)
                shadow=share(taken, disk.disk_size)
            />
            <dl class="facts">
                {fact("Raft log", format::bytes(disk.log_bytes))}
                {fact("State store", format::bytes(disk.state_bytes))}
                {fact("Directory", disk.data_dir.clone())}
            </dl>
        </section>
    };
    Some(view.into_any())
}

fn share(part: u64, whole: u64) -> f64 {
    match whole {
        0 => 0.0,
        _ => part as f64 / whole as f64,
    }
}
