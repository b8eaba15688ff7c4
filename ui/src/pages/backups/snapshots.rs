//! Snapshot download and verification.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::space::upload_blocker;
use kvorum_admin_api::{Overview, SnapshotSummary, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use leptos::ev::Event;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast as _;
use web_sys::{File, HtmlInputElement};

use crate::api;
use crate::auth::use_auth;
use crate::components::FormError;
use crate::live_context::use_live;

#[component]
pub(super) fn Snapshots() -> impl IntoView {
    let live = use_live().live;
    let current_user = use_auth().current_user();
    let estimate = Memo::new(move |_| live.with(|live| live.overview.as_ref().map(describe_next)));
    let failure = RwSignal::new(None);
    let status = RwSignal::new(String::new());
    let verify = move |event: Event| {
        let Some(file) = take_file(&event) else {
            return;
        };
        let name = file.name();
        failure.set(None);
        status.set(format!("Verifying {name}…"));

        spawn_local(async move {
            let (text, error) = match verify(file).await {
                Ok(summary) => (describe(&name, &summary), None),
                Err(error) => (String::new(), Some(error)),
            };
            // No-op if the component has been unmounted.
            let _ = status.try_set(text);
            let _ = failure.try_set(error);
        });
    };

    view! {
        <section class="card table-card" aria-labelledby="snapshots">
            <header><h2 id="snapshots">"Snapshots"</h2></header>
            <div class="form">
                <p class="muted">
                    "A snapshot contains all keys, leases, users and roles, and can be restored to kvorum or etcd. "
                    "Store it securely on a separate host."
                </p>
                <p>{estimate}</p>
                <Show when=move || current_user.with(Option::is_some)>
                    <div class="actions">
                        <a href=endpoints::DownloadSnapshot::ROUTE.path class="button" download="" rel="external">"Download snapshot"</a>
                        <label class="file">
                            <span>"Verify snapshot"</span>
                            <input type="file" on:change=verify/>
                        </label>
                    </div>
                </Show>
                <p role="status">{status}</p>
                <FormError failure/>
            </div>
        </section>
    }
    .into_any()
}

/// Returns the selected file and resets the input, so that the same file can be selected again.
fn take_file(event: &Event) -> Option<File> {
    let input: HtmlInputElement = event.target()?.dyn_into().ok()?;
    let file = input.files()?.get(0);
    input.set_value("");
    file
}

async fn verify(file: File) -> Result<SnapshotSummary, ApiError> {
    let disks = api::get(endpoints::ListDisks).await?;
    let local = disks
        .iter()
        .find(|member| member.is_self)
        .and_then(|member| member.report());

    // Check the size first, because browsers upload the whole file before they report a rejection.
    let blocker = local.and_then(|disk| upload_blocker(file.size() as u64, disk.disk_free_bytes));
    match blocker {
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
        "Source: {}, revision {}, about {}.",
        overview.identity.member_name,
        format::signed(store.revision),
        format::bytes(store.db_size)
    )
}

fn describe(name: &str, summary: &SnapshotSummary) -> String {
    let keys = summary.keys.map_or_else(
        || "too many keys to count".to_owned(),
        |keys| format::plural(keys, "key", "keys"),
    );
    format!(
        "{name} is valid: revision {}, {keys}, {}, hash {}.",
        format::signed(summary.revision),
        format::bytes(summary.bytes),
        summary.hash
    )
}
