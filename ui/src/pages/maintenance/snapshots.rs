//! Snapshots: download of a new one, and the check of a file.

use kvorum_console_api::space::find_upload_obstacle;
use kvorum_console_api::{Overview, SnapshotSummary, format};
use leptos::ev::Event;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast as _;
use web_sys::{File, HtmlInputElement};

use crate::api::{self, ApiError};
use crate::auth::use_auth;
use crate::components::FormError;
use crate::live_context::use_live;

#[component]
pub(super) fn Snapshots() -> impl IntoView {
    let live = use_live().live;
    let who = use_auth().who();
    let about = Memo::new(move |_| live.with(|live| live.overview.as_ref().map(describe_next)));
    let failure = RwSignal::new(None);
    let news = RwSignal::new(String::new());
    let check = move |event: Event| {
        let Some(file) = chosen(&event) else { return };
        let name = file.name();
        failure.set(None);
        news.set(format!("{name} is being checked."));

        spawn_local(async move {
            let (text, refused) = match check(file).await {
                Ok(summary) => (describe(&name, &summary), None),
                Err(refused) => (String::new(), Some(refused)),
            };
            // Without effect if the page no longer exists.
            let _ = news.try_set(text);
            let _ = failure.try_set(refused);
        });
    };

    view! {
        <section class="card" aria-labelledby="snapshots">
            <h2 id="snapshots">"Snapshots"</h2>
            <div class="form">
                <p class="quiet">
                    "A snapshot is a file with all keys, leases, users and roles. kvorum and etcd can be restored from it. Store it "
                    "on another machine, and protect it: it contains all data."
                </p>
                <p>{about}</p>
                <Show when=move || who.with(Option::is_some)>
                    <div class="actions">
                        <a href="/admin/v1/snapshot" class="button" download="" rel="external">"Download a snapshot"</a>
                        <label class="file">
                            <span>"Check a snapshot file"</span>
                            <input type="file" on:change=check/>
                        </label>
                    </div>
                </Show>
                <p role="status">{news}</p>
                <FormError failure/>
            </div>
        </section>
    }
    .into_any()
}

/// Returns the file of a file field, and clears the field, so that the same one can be chosen again.
fn chosen(event: &Event) -> Option<File> {
    let input: HtmlInputElement = event.target()?.dyn_into().ok()?;
    let file = input.files()?.get(0);
    input.set_value("");
    file
}

async fn check(file: File) -> Result<SnapshotSummary, ApiError> {
    let disks = api::disk_reports().await?;
    let own = disks.iter().find(|member| member.is_self);
    let own = own.and_then(|member| member.report());

    // A browser sends the whole file before it shows that the member has refused it.
    let obstacle = own.and_then(|disk| find_upload_obstacle(file.size() as u64, disk.disk_free));
    match obstacle {
        Some(message) => Err(ApiError {
            code: None,
            message,
            request_id: None,
        }),
        None => api::check_snapshot(file).await,
    }
}

/// Describes the snapshot that would be taken now.
fn describe_next(overview: &Overview) -> String {
    let store = overview.now.store;
    format!(
        "One taken now, from {}, has revision {} and about {}.",
        overview.identity.member_name,
        format::signed(store.revision),
        format::bytes(store.db_size)
    )
}

fn describe(name: &str, summary: &SnapshotSummary) -> String {
    let keys = summary.keys.map_or_else(
        || "more keys than can be counted here".to_owned(),
        |keys| format::plural(keys, "key", "keys"),
    );
    format!(
        "{name} is intact: revision {}, {keys}, {}, hash {}.",
        format::signed(summary.revision),
        format::bytes(summary.bytes),
        summary.hash
    )
}
