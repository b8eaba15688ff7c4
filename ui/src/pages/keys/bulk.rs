//! Bulk operations (delete, restore, import): progress, result and follow-up actions.

use std::time::Duration;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::pages::keys::bulk::{counts, describe, describe_keys, merge_status};
use kvorum_ui_logic::text::bytes;
use leptos::ev::Event;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast as _;
use web_sys::{File, HtmlInputElement};

use super::requests;
use crate::components::{ConfirmContext, FormError, Timestamp};

/// Polling interval while an operation is running.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Delay before retrying a failed poll.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// State of the latest bulk operation, and the file selected for import.
#[derive(Clone, Copy)]
pub(super) struct Bulk {
    change: RwSignal<Option<BulkChange>>,
    failure: RwSignal<Option<ApiError>>,
    /// Last file previewed on this page, and its key prefix.
    file: StoredValue<Option<(File, Vec<u8>)>, LocalStorage>,
    /// Result of that preview.
    compared: RwSignal<Option<BulkChange>>,
    /// Timer for the next poll.
    timer: StoredValue<Option<TimeoutHandle>>,
    /// Incremented when keys have changed.
    refresh: RwSignal<u32>,
}

impl Bulk {
    /// Fetches the latest operation and polls it while it is running.
    pub(super) fn new(refresh: RwSignal<u32>) -> Self {
        let bulk = Self {
            change: RwSignal::new(None),
            failure: RwSignal::new(None),
            file: StoredValue::new_local(None),
            compared: RwSignal::new(None),
            timer: StoredValue::new(None),
            refresh,
        };
        bulk.poll();
        Effect::new(move |was_running: Option<bool>| {
            let is_running = bulk.change.with(is_running);
            if is_running {
                bulk.poll_after(POLL_INTERVAL);
            } else if was_running == Some(true) {
                bulk.refresh();
            }
            is_running
        });
        bulk
    }

    /// Fetches the latest operation, retrying on failure. Sends no requests while the tab is hidden.
    fn poll(self) {
        if self.change.is_disposed() {
            return;
        }
        if document().hidden() {
            self.poll_after(POLL_INTERVAL);
            return;
        }

        spawn_local(async move {
            match requests::bulk_change().await {
                Ok(latest) => {
                    let _ = self
                        .change
                        .try_update(|change| *change = merge_status(change.take(), latest));
                }
                Err(_) => self.poll_after(RETRY_DELAY),
            }
        });
    }

    /// Schedules the next poll, replacing any pending one.
    fn poll_after(self, delay: Duration) {
        // The error is a `JsValue`, which is not `Send` and cannot be stored.
        let timer = set_timeout_with_handle(move || self.poll(), delay).ok();
        let previous = self
            .timer
            .try_update_value(|current| std::mem::replace(current, timer));
        if let Some(Some(previous)) = previous {
            previous.clear();
        }
    }

    /// Displays an operation, which may already have finished.
    fn show(self, change: Option<BulkChange>) {
        let was_running = self.change.try_with_untracked(is_running);
        let has_ended = !is_running(&change);
        let _ = self.failure.try_set(None);
        let _ = self.change.try_set(change);
        if was_running == Some(false) && has_ended {
            self.refresh();
        }
    }

    /// Handles the response to a request that starts an operation.
    ///
    /// # Errors
    /// Returns the request's error. The operation may have started anyway, so its status is still polled.
    pub(super) fn handle_start(
        self,
        result: Result<Option<BulkChange>, ApiError>,
    ) -> Result<(), ApiError> {
        match result {
            Ok(change) => self.show(change),
            Err(error) => {
                self.poll();
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reloads the keys after an operation other than a preview.
    fn refresh(self) {
        let is_comparison = |change: &Option<BulkChange>| {
            let kind = change.as_ref().map(|change| change.kind);
            kind == Some(BulkChangeKind::Compare)
        };
        if self.change.try_with_untracked(is_comparison) == Some(false) {
            self.refresh.update(|count| *count += 1);
        }
    }

    /// Previews the import of the selected file by comparing it with the keys under `prefix`.
    pub(super) fn compare(self, event: &Event, prefix: Vec<u8>) {
        let input = event
            .target()
            .and_then(|target| target.dyn_into::<HtmlInputElement>().ok());
        let Some(input) = input else { return };
        let file = input.files().and_then(|files| files.get(0));

        // Reset the input, or selecting the same file again would not fire a change event.
        input.set_value("");
        if let Some(file) = file {
            self.send_file(file, prefix, None);
        }
    }

    /// Builds the confirmation for importing the previewed file.
    fn import(self, created: u64, replaced: u64, revision: i64) -> Confirmation {
        let created = format::plural(created, "key", "keys");
        let replaced = format::plural(replaced, "key", "keys");
        Confirmation::new(
            "Import file?".to_owned(),
            format!(
                "This creates {created} and overwrites {replaced}. Previous values remain in each key's history \
                 until compaction, but the import cannot be undone as a whole."
            ),
            "Import",
            String::new(),
            move || {
                if let Some((file, prefix)) = self.file.get_value() {
                    self.send_file(file, prefix, Some(revision));
                }
                async { Ok(()) }
            },
        )
    }

    fn send_file(self, file: File, prefix: Vec<u8>, seen: Option<i64>) {
        // The response arrives only when the operation finishes, so poll for progress in the meantime.
        self.poll_after(POLL_INTERVAL);
        self.run(async move {
            let change = requests::import(file.clone(), &prefix, seen).await?;
            if seen.is_none() {
                let _ = self.file.try_set_value(Some((file, prefix)));
                let _ = self.compared.try_set(change.clone());
            }
            Ok(change)
        });
    }

    /// Builds the confirmation for restoring the keys under `prefix` that existed at `revision` and have since been
    /// deleted.
    pub(super) fn confirm_restore(self, prefix: Vec<u8>, revision: i64) -> Confirmation {
        let text = format!(
            "This recreates {} that existed at revision {} and have since been deleted by any user. Keys that had \
             a lease, such as lock keys, are skipped.",
            describe_keys(&prefix),
            format::signed(revision),
        );

        let title = "Restore deleted keys?".to_owned();
        let restore = move || {
            let prefix = prefix.clone();
            async move { self.handle_start(requests::restore(&prefix, revision).await) }
        };
        Confirmation::new(title, text, "Restore", String::new(), restore).non_destructive()
    }

    /// Sends a request and displays its result.
    fn run(self, request: impl Future<Output = Result<Option<BulkChange>, ApiError>> + 'static) {
        spawn_local(async move {
            if let Err(error) = self.handle_start(request.await) {
                let _ = self.failure.try_set(Some(error));
            }
        });
    }
}

fn is_running(change: &Option<BulkChange>) -> bool {
    change
        .as_ref()
        .is_some_and(|change| change.state == BulkChangeState::Running)
}

/// Latest bulk operation since the member started. Screen readers announce only its start and its result.
#[component]
pub(super) fn BulkView(bulk: Bulk) -> impl IntoView {
    let status = move || bulk.change.with(|change| change.as_ref().map(describe));
    let running = Memo::new(move |_| {
        bulk.change.with(|change| {
            let change = change.as_ref()?;
            (change.state == BulkChangeState::Running).then_some(change.number)
        })
    });

    let ended = Memo::new(move |_| {
        let change = bulk.change.get();
        change.filter(|change| change.state != BulkChangeState::Running)
    });

    view! {
        <section aria-label="Last bulk operation">
            <FormError failure=bulk.failure/>
            <p role="status">{status}</p>
            {move || running.get().map(|number| view! { <Progress number bulk/> })}
            {move || ended.get().map(|change| view! { <Outcome change bulk/> })}
        </section>
    }
    .into_any()
}

/// Progress bar and stop button for a running operation.
#[component]
fn Progress(number: i64, bulk: Bulk) -> impl IntoView {
    let progress = move || {
        let progress = |change: &BulkChange| (change.done as f64, change.total.max(1) as f64);
        bulk.change
            .with(|change| change.as_ref().map_or((0.0, 1.0), progress))
    };
    let text = move || bulk.change.with(|change| change.as_ref().map(counts));
    let stop = move |_| bulk.run(requests::stop(number));

    view! {
        <div class="actions">
            <progress
                aria-label="Progress"
                max=move || progress().1
                prop:value=move || progress().0
            ></progress>
            <span class="muted">{text}</span>
            <button on:click=stop>"Stop"</button>
        </div>
    }
    .into_any()
}

/// Start time, listed keys and follow-up action of a finished operation.
#[component]
fn Outcome(change: BulkChange, bulk: Bulk) -> impl IntoView {
    let key_list = (!change.keys.is_empty()).then(|| {
        let keys = change.keys.iter();
        let keys = keys.map(|key| view! { <li><code>{bytes::escaped(&key.bytes())}</code></li> });
        view! {
            <details>
                <summary>{key_list_title(&change)}</summary>
                <ul>{keys.collect_view()}</ul>
            </details>
        }
    });
    view! {
        <p class="muted small">"Started: "<Timestamp unix_ms=change.started_unix_ms/></p>
        {key_list}
        {import_button(change, bulk)}
    }
    .into_any()
}

/// Button that imports a previewed file.
fn import_button(change: BulkChange, bulk: Bulk) -> Option<impl IntoView> {
    let confirm: ConfirmContext = expect_context();
    let created = change.created;
    let replaced = change.replaced;
    let is_ready = change.kind == BulkChangeKind::Compare && change.state == BulkChangeState::Done;
    let import = move |_| confirm.open(bulk.import(created, replaced, change.revision));

    // The latest preview may come from another tab and a different file.
    let button = move || {
        let is_own = bulk.compared.with(|own| own.as_ref() == Some(&change));
        let (file, _) = bulk.file.get_value().filter(|_| is_own)?;
        let label = format!("Import {}", file.name());
        Some(view! { <button class="primary" on:click=import>{label}</button> })
    };
    (is_ready && created + replaced > 0).then_some(button)
}

/// Returns the heading for the operation's key list.
fn key_list_title(change: &BulkChange) -> &'static str {
    match change.kind {
        BulkChangeKind::Compare => "Keys to overwrite",
        BulkChangeKind::Restore => "Skipped keys (leased or already recreated)",
        _ => "Skipped keys",
    }
}
