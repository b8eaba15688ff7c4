//! Progress and result of the latest bulk operation.

use std::time::Duration;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::pages::keys::bulk::{belongs_to, counts, describe, merge_status};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::requests;
use crate::components::{FormError, Timestamp};

/// Polling interval while an operation is running.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Delay before retrying a failed poll.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// State of the latest bulk operation.
#[derive(Clone, Copy)]
pub(super) struct Bulk {
    change: RwSignal<Option<BulkChange>>,
    failure: RwSignal<Option<ApiError>>,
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
            match requests::bulk_change(None).await {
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

    /// Reloads the keys, unless the page has been unmounted.
    fn refresh(self) {
        let _ = self.refresh.try_update(|count| *count += 1);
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

/// Latest bulk operation since the member started, if it belongs to `prefix`. Screen readers announce only its start and its result.
#[component]
pub(super) fn BulkView(bulk: Bulk, prefix: Memo<Vec<u8>>) -> impl IntoView {
    let shown = Memo::new(move |_| {
        bulk.change
            .get()
            .filter(|change| belongs_to(change, &prefix.get()))
    });
    let status = move || shown.with(|change| change.as_ref().map(describe));
    let running = Memo::new(move |_| {
        shown.with(|change| {
            let change = change.as_ref()?;
            (change.state == BulkChangeState::Running).then_some(change.number)
        })
    });

    let ended = Memo::new(move |_| {
        let change = shown.get();
        change.filter(|change| change.state != BulkChangeState::Running)
    });

    view! {
        <section aria-label="Last bulk operation">
            <FormError failure=bulk.failure/>
            <p role="status">{status}</p>
            {move || running.get().map(|number| view! { <Progress number bulk/> })}
            {move || ended.get().map(|change| view! { <Outcome change/> })}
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

/// Start time and listed keys of a finished operation.
#[component]
fn Outcome(change: BulkChange) -> impl IntoView {
    let key_list = (change.kind != BulkChangeKind::Compare && !change.keys.is_empty()).then(|| {
        let keys = change
            .keys
            .iter()
            .map(|key| view! { <li><code>{bytes::escaped(&key.bytes())}</code></li> });
        view! {
            <details>
                <summary>"Skipped keys"</summary>
                <ul>{keys.collect_view()}</ul>
            </details>
        }
    });
    view! {
        <p class="muted small">"Started: "<Timestamp unix_ms=change.started_unix_ms/></p>
        {key_list}
    }
    .into_any()
}
