//! Newest change of many keys: its progress, its result, and what can follow.

use std::time::Duration;

use kvorum_console_api::{BulkChange, BulkChangeKind, BulkChangeState, PrefixDeletion, format};
use leptos::ev::Event;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast as _;
use web_sys::{File, HtmlInputElement};

use super::requests;
use crate::api::ApiError;
use crate::async_value::use_async_value;
use crate::components::{ConfirmContext, Confirmation, ErrorView, FormError, Moment};
use crate::text::bytes;

/// Interval at which the progress is requested.
const POLL_EVERY: Duration = Duration::from_millis(400);
/// Pause after a request that failed.
const POLL_AFTER_ERROR: Duration = Duration::from_secs(5);

/// Newest change of many keys, and the file of an import.
#[derive(Clone, Copy)]
pub(super) struct Bulk {
    change: RwSignal<Option<BulkChange>>,
    failure: RwSignal<Option<ApiError>>,
    /// Last file that this page has compared, and the prefix of its keys.
    file: StoredValue<Option<(File, Vec<u8>)>, LocalStorage>,
    /// Result of its comparison.
    compared: RwSignal<Option<BulkChange>>,
    /// Timer of the next request.
    timer: StoredValue<Option<TimeoutHandle>>,
    /// Incremented when keys have changed.
    again: RwSignal<u32>,
}

impl Bulk {
    /// Requests the newest change, and follows it while it is running.
    pub(super) fn new(again: RwSignal<u32>) -> Self {
        let bulk = Self {
            change: RwSignal::new(None),
            failure: RwSignal::new(None),
            file: StoredValue::new_local(None),
            compared: RwSignal::new(None),
            timer: StoredValue::new(None),
            again,
        };
        bulk.poll();
        Effect::new(move |was_running: Option<bool>| {
            let is_running = bulk.change.with(is_running);
            if is_running {
                bulk.poll_after(POLL_EVERY);
            } else if was_running == Some(true) {
                bulk.refresh();
            }
            is_running
        });
        bulk
    }

    /// Requests the newest change; again later if there is no answer. A hidden browser tab asks nothing.
    fn poll(self) {
        if self.change.is_disposed() {
            return;
        }
        if document().hidden() {
            self.poll_after(POLL_EVERY);
            return;
        }

        spawn_local(async move {
            match requests::bulk_change().await {
                Ok(newest) => {
                    let _ = self
                        .change
                        .try_update(|change| *change = newest_after(change.take(), newest));
                }
                Err(_) => self.poll_after(POLL_AFTER_ERROR),
            }
        });
    }

    /// Sets the time of the next request.
    fn poll_after(self, pause: Duration) {
        // The browser's error value cannot be stored.
        let timer = set_timeout_with_handle(move || self.poll(), pause).ok();
        let before = self
            .timer
            .try_update_value(|current| std::mem::replace(current, timer));
        if let Some(Some(before)) = before {
            before.clear();
        }
    }

    /// Shows a change that has begun, or one that has ended already.
    fn show(self, change: Option<BulkChange>) {
        let was_running = self.change.try_with_untracked(is_running);
        let has_ended = !is_running(&change);
        let _ = self.failure.try_set(None);
        let _ = self.change.try_set(change);
        if was_running == Some(false) && has_ended {
            self.refresh();
        }
    }

    /// Shows the change that a request has begun.
    ///
    /// # Errors
    /// Returns the error of the request. Only the answer may be lost, so that the change is looked for all the same.
    pub(super) fn begun(
        self,
        answer: Result<Option<BulkChange>, ApiError>,
    ) -> Result<(), ApiError> {
        match answer {
            Ok(change) => self.show(change),
            Err(refused) => {
                self.poll();
                return Err(refused);
            }
        }
        Ok(())
    }

    /// Requests the keys again after a change.
    fn refresh(self) {
        let is_comparison = |change: &Option<BulkChange>| {
            let kind = change.as_ref().map(|change| change.kind);
            kind == Some(BulkChangeKind::Compare)
        };
        if self.change.try_with_untracked(is_comparison) == Some(false) {
            self.again.update(|again| *again += 1);
        }
    }

    /// Compares the chosen file, whose keys have this prefix, with the store.
    pub(super) fn compare(self, event: &Event, prefix: Vec<u8>) {
        let input = event
            .target()
            .and_then(|it| it.dyn_into::<HtmlInputElement>().ok());
        let Some(input) = input else { return };
        let file = input.files().and_then(|files| files.get(0));

        // The browser reports only another choice, and the same file may be compared again.
        input.set_value("");
        if let Some(file) = file {
            self.send_file((file, prefix), None);
        }
    }

    /// Asks before the compared file is imported.
    fn import(self, created: u64, replaced: u64, revision: i64) -> Confirmation {
        let created = format::plural(created, "new key", "new keys");
        let replaced = format::plural(replaced, "key gets", "keys get");
        Confirmation::new(
            "Import the file?".to_owned(),
            format!(
                "It has {created}, and {replaced} another value. Old values stay in the history of each key until it is compacted; there is no undo for all at once."
            ),
            ("Import", String::new()),
            move || {
                if let Some(file) = self.file.get_value() {
                    self.send_file(file, Some(revision));
                }
                async { Ok(()) }
            },
        )
    }

    fn send_file(self, (file, prefix): (File, Vec<u8>), seen: Option<i64>) {
        // The answer comes at the end; until then, the progress is requested.
        self.poll_after(POLL_EVERY);
        self.run(async move {
            let change = requests::import(file.clone(), &prefix, seen).await?;
            if seen.is_none() {
                let _ = self.file.try_set_value(Some((file, prefix)));
                let _ = self.compared.try_set(change.clone());
            }
            Ok(change)
        });
    }

    /// Returns the question whether to restore the keys under a prefix that existed at a revision, with its time if it is
    /// known, and do not exist now.
    pub(super) fn restoration(
        self,
        prefix: Vec<u8>,
        revision: i64,
        unix_ms: Option<u64>,
    ) -> Confirmation {
        let time = unix_ms.map(|unix_ms| format!(" ({})", format::moment(unix_ms as i64)));
        let text = format!(
            "This creates {} again that existed at revision {}{} and do not exist now, whoever has deleted them. Keys that had a lease, like those of locks, are left out.",
            name_keys(&prefix),
            format::signed(revision),
            time.unwrap_or_default(),
        );

        let title = "Restore deleted keys?".to_owned();
        let restore = move || {
            let prefix = prefix.clone();
            async move { self.begun(requests::restore(&prefix, revision).await) }
        };
        Confirmation::new(title, text, ("Restore", String::new()), restore).harmless()
    }

    /// Shows the result of a request.
    fn run(self, request: impl Future<Output = Result<Option<BulkChange>, ApiError>> + 'static) {
        spawn_local(async move {
            if let Err(refused) = self.begun(request.await) {
                let _ = self.failure.try_set(Some(refused));
            }
        });
    }
}

fn is_running(change: &Option<BulkChange>) -> bool {
    change
        .as_ref()
        .is_some_and(|change| change.state == BulkChangeState::Running)
}

/// Returns the change to show after an answer. A member that restarts forgets its changes: the last known one stays, and
/// has failed if it was running.
fn newest_after(known: Option<BulkChange>, newest: Option<BulkChange>) -> Option<BulkChange> {
    newest.or_else(|| {
        let mut known = known?;
        if known.state == BulkChangeState::Running {
            known.state = BulkChangeState::Failed;
            known.error = "the member has restarted, and does not know how far it came".to_owned();
        }
        Some(known)
    })
}

/// The newest change, if there was one since the start of the member. Screen readers read its begin and its end only.
#[component]
pub(super) fn BulkView(bulk: Bulk) -> impl IntoView {
    let news = move || bulk.change.with(|change| change.as_ref().map(sentence));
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
        <section aria-label="Last change of many keys">
            <FormError failure=bulk.failure/>
            <p role="status">{news}</p>
            {move || running.get().map(|number| view! { <Progress number bulk/> })}
            {move || ended.get().map(|change| view! { <Outcome change bulk/> })}
        </section>
    }
    .into_any()
}

/// Progress of a running change, with a button that stops it.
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
            <span class="quiet">{text}</span>
            <button on:click=stop>"Stop"</button>
        </div>
    }
    .into_any()
}

/// Time of a finished change, keys that it names, and what can follow.
#[component]
fn Outcome(change: BulkChange, bulk: Bulk) -> impl IntoView {
    let named = (!change.keys.is_empty()).then(|| {
        let keys = change.keys.iter();
        let keys = keys.map(|key| view! { <li><code>{bytes::escaped(&key.bytes())}</code></li> });
        view! {
            <details>
                <summary>{naming(&change)}</summary>
                <ul>{keys.collect_view()}</ul>
            </details>
        }
    });
    view! {
        <p class="quiet small">"Begun: "<Moment unix_ms=change.started_unix_ms/></p>
        {named}
        {import_button(change, bulk)}
    }
    .into_any()
}

/// Button that imports a file after its comparison.
fn import_button(change: BulkChange, bulk: Bulk) -> Option<impl IntoView> {
    let asking: ConfirmContext = expect_context();
    let created = change.created;
    let replaced = change.replaced;
    let is_ready = change.kind == BulkChangeKind::Compare && change.state == BulkChangeState::Done;
    let import = move |_| asking.ask(bulk.import(created, replaced, change.revision));

    // The newest comparison may be that of another page, with another file.
    let button = move || {
        let is_own = bulk.compared.with(|own| own.as_ref() == Some(&change));
        let (file, _) = bulk.file.get_value().filter(|_| is_own)?;
        let label = format!("Import {}", file.name());
        Some(view! { <button class="primary" on:click=import>{label}</button> })
    };
    (is_ready && created + replaced > 0).then_some(button)
}

/// Deletions that can be undone, also those before a restart or another change.
#[component]
pub(super) fn Deletions(bulk: Bulk) -> impl IntoView {
    let deletions = use_async_value(Memo::new(|_| ()), bulk.again, |()| requests::deletions());
    let list = move || {
        let known = deletions.get();
        let rows: Vec<_> = known.value.into_iter().flatten().collect();
        let failure = known.failure.map(|failure| {
            view! { <ErrorView failure again=bulk.again newest=String::new()/> }
        });
        let rows = (!rows.is_empty()).then(|| {
            let rows = rows.into_iter().map(|row| view! { <Deletion row bulk/> });
            view! { <h3>"Deletions that can be undone"</h3> <ul>{rows.collect_view()}</ul> }
        });
        (failure, rows)
    };
    view! { <section aria-label="Deletions">{list}</section> }.into_any()
}

#[component]
fn Deletion(row: PrefixDeletion, bulk: Bulk) -> impl IntoView {
    let asking: ConfirmContext = expect_context();
    let prefix = row.prefix.bytes();
    let unix_ms = row.unix_ms;
    let keys = name_keys(&prefix);
    let undo = move |_| asking.ask(bulk.restoration(prefix.clone(), row.revision, Some(unix_ms)));

    view! {
        <li class="actions">
            <span>{row.user}" deleted "{keys}", "<Moment unix_ms/></span>
            <button on:click=undo>"Undo the deletion"</button>
        </li>
    }
}

/// Describes the keys that are named.
fn naming(change: &BulkChange) -> &'static str {
    match change.kind {
        BulkChangeKind::Compare => "Keys that get another value",
        BulkChangeKind::Restore => "Keys that had a lease, or were created again meanwhile",
        _ => "Keys that were left as they are",
    }
}

fn name_keys(prefix: &[u8]) -> String {
    match prefix {
        [] => "all keys".to_owned(),
        prefix => format!("keys under {}", bytes::escaped(prefix)),
    }
}

/// Describes a running change, or the result of a finished one.
fn sentence(change: &BulkChange) -> String {
    let keys = name_keys(&change.prefix.bytes());
    let what = match change.kind {
        BulkChangeKind::Delete => format!("Deletion of {keys}"),
        BulkChangeKind::Restore => format!("Restoration of {keys}"),
        BulkChangeKind::Compare => "Comparison of a file".to_owned(),
        BulkChangeKind::Import => "Import".to_owned(),
    };
    let end = match change.state {
        BulkChangeState::Running => return format!("{what} is running."),
        BulkChangeState::Done => String::new(),
        BulkChangeState::Stopped => ", then stopped".to_owned(),
        BulkChangeState::Failed => format!(". It failed: {}", change.error),
    };

    let counts = counts(change);
    match change.kind {
        BulkChangeKind::Compare => {
            format!("Compared with the store: {counts}{end}. Nothing is written yet.")
        }
        _ => format!("{what}: {counts}{end}."),
    }
}

/// Describes the numbers of keys so far.
fn counts(change: &BulkChange) -> String {
    let counts = match change.kind {
        BulkChangeKind::Compare => [
            (change.created, "new"),
            (change.replaced, "changed"),
            (change.unchanged, "equal"),
            (change.skipped, "left out, as they had a lease"),
        ],
        _ => [
            (change.deleted, "deleted"),
            (change.created + change.replaced, "written"),
            (change.skipped + change.unchanged, "left as they are"),
            (0, ""),
        ],
    };

    let counts = counts.iter().filter(|(keys, _)| *keys > 0);
    let counts: Vec<String> = counts
        .map(|(keys, what)| format!("{} {what}", format::count(*keys)))
        .collect();
    if counts.is_empty() {
        "no keys".to_owned()
    } else {
        counts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::ByteString;

    use super::*;

    #[test]
    fn a_change_is_told_in_a_sentence() {
        let change = BulkChange {
            number: 1,
            started_unix_ms: 0,
            kind: BulkChangeKind::Delete,
            prefix: ByteString::new(b"app/"),
            revision: 9,
            state: BulkChangeState::Running,
            error: String::new(),
            done: 0,
            total: 0,
            created: 0,
            replaced: 0,
            deleted: 1200,
            unchanged: 0,
            skipped: 3,
            keys: Vec::new(),
        };

        let text = "Deletion of keys under app/ is running.";
        assert_eq!(sentence(&change), text);
        let interrupted = newest_after(Some(change.clone()), None).expect("it is still known");
        let text = "Deletion of keys under app/: 1,200 deleted, 3 left as they are. It failed: the member has restarted, and does not know how far it came.";
        assert_eq!(sentence(&interrupted), text);

        let compared = BulkChange {
            kind: BulkChangeKind::Compare,
            state: BulkChangeState::Failed,
            error: "line 7 is not JSON".into(),
            created: 2,
            ..change
        };

        let text = "Compared with the store: 2 new, 3 left out, as they had a lease. It failed: line 7 is not JSON. \
             Nothing is written yet.";
        assert_eq!(sentence(&compared), text);
    }
}
