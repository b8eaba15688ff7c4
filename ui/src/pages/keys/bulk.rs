//! Progress and result of the latest bulk operation.

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeState};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::pages::keys::bulk::{belongs_to, counts, describe, merge_status};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use super::requests;
use crate::components::{FormError, Timestamp};
use crate::loader::{Edits, use_edits, use_loader};
use crate::submit::{Submit, use_submit};

/// Polling interval while an operation is running.
const POLL_MS: u32 = 400;
/// Delay before retrying a failed poll.
const RETRY_MS: u32 = 5000;

/// State of the latest bulk operation.
#[derive(Clone, Copy)]
pub(super) struct Bulk {
    change: RwSignal<Option<BulkChange>>,
    /// Requests the latest operation again.
    poll: Callback<()>,
    edits: Edits,
}

impl Bulk {
    /// Fetches the latest operation and polls it while it is running.
    pub(super) fn new() -> Self {
        let (change, edits) = (RwSignal::new(None), use_edits());
        let latest = use_loader(
            || (),
            move |()| async move {
                let latest = requests::bulk_change(None).await?;
                change.try_update(|change| *change = merge_status(change.take(), latest));
                Ok(())
            },
        );
        latest.poll_with(move || match latest.status.failure.get() {
            Some(_) => Some(RETRY_MS),
            None => change.with(is_running).then_some(POLL_MS),
        });

        Effect::new(move |was_running: Option<bool>| {
            let is_running = change.with(is_running);
            if was_running == Some(true) && !is_running {
                edits.notify();
            }
            is_running
        });
        Self {
            change,
            poll: latest.status.reload,
            edits,
        }
    }

    /// Sends a request that starts or stops an operation, and displays that, which may already have finished.
    ///
    /// # Errors
    /// Returns the request's error. The operation may have started anyway, so its status is still polled.
    pub(super) async fn run(
        self,
        request: impl Future<Output = Result<Option<BulkChange>, ApiError>>,
    ) -> Result<(), ApiError> {
        let change = request.await.inspect_err(|_| _ = self.poll.try_run(()))?;
        if !is_running(&change) {
            self.edits.notify();
        }
        self.change.try_set(change);
        Ok(())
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

    let request = use_submit();
    view! {
        <section aria-label="Last bulk operation">
            <FormError failure=request.failure/>
            <p role="status">{status}</p>
            {move || running.get().map(|number| view! { <Progress number bulk request/> })}
            {move || ended.get().map(|change| view! { <Outcome change/> })}
        </section>
    }
    .into_any()
}

/// Progress bar and stop button for a running operation.
#[component]
fn Progress(number: i64, bulk: Bulk, request: Submit) -> impl IntoView {
    let progress = move || {
        let progress = |change: &BulkChange| (change.done as f64, change.total.max(1) as f64);
        bulk.change
            .with(|change| change.as_ref().map_or((0.0, 1.0), progress))
    };
    let text = move || bulk.change.with(|change| change.as_ref().map(counts));
    let stop = move |_| request.send(bulk.run(requests::stop(number)));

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
