//! Dialog that previews and runs the restore of a key or a prefix.

use kvorum_admin_api::backups::{
    RestoreAction, RestoreKeysRequest, RestorePreview, RestorePreviewKey,
};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::components::{Dialog, Skeleton};

#[derive(Clone, PartialEq)]
enum Step {
    Waiting,
    Preview(RestoreKeysRequest, RestorePreview),
    Running(i64),
    Finished(BulkChange),
    Failed(String),
}

/// State of the dialog.
#[derive(Clone, Copy)]
pub(super) struct RestoreDialog {
    is_open: RwSignal<bool>,
    title: RwSignal<String>,
    step: RwSignal<Step>,
    /// Keys that are done, and all keys.
    progress: RwSignal<(u64, u64)>,
    /// Counts the openings, so that responses for an earlier one are ignored.
    serial: StoredValue<u32>,
}

impl RestoreDialog {
    pub(super) fn new() -> Self {
        Self {
            is_open: RwSignal::new(false),
            title: RwSignal::new(String::new()),
            step: RwSignal::new(Step::Waiting),
            progress: RwSignal::new((0, 0)),
            serial: StoredValue::new(0),
        }
    }

    /// Opens the dialog with the preview of a restore from `revision`.
    pub(super) fn open(self, request: RestoreKeysRequest, revision: i64) {
        let keys = match (request.is_prefix, bytes::escaped(&request.key.bytes())) {
            (true, prefix) if prefix.is_empty() => "all keys".to_owned(),
            (true, prefix) => format!("prefix {prefix}"),
            (false, key) => key,
        };
        self.title.set(format!(
            "Restore {keys} from revision {}",
            format::signed(revision)
        ));
        self.serial.update_value(|serial| *serial += 1);
        self.is_open.set(true);

        self.run(async move {
            let preview = api::call(endpoints::PreviewRestore, &request).await?;
            let expected_revision = preview.expected_revision;
            Ok(Step::Preview(
                RestoreKeysRequest {
                    expected_revision,
                    // After a deletion, only the missing keys are wanted.
                    overwrite: preview.create == 0,
                    ..request
                },
                preview,
            ))
        });
    }

    /// Shows the step that `next` resolves to.
    fn run(self, next: impl Future<Output = Result<Step, ApiError>> + 'static) {
        let serial = self.serial.try_get_value();
        self.step.set(Step::Waiting);
        spawn_local(async move {
            let step = next
                .await
                .unwrap_or_else(|error| Step::Failed(error.message));
            if self.serial.try_get_value() == serial {
                self.step.set(step);
            }
        });
    }

    /// Starts a restore and follows it. It continues on the member if the dialog is closed.
    async fn restore(self, request: RestoreKeysRequest) -> Result<Step, ApiError> {
        let serial = self.serial.try_get_value();
        let mut latest = api::call(endpoints::RestoreKeys, &request).await?;
        let number = latest.as_ref().map(|change| change.number);

        while self.serial.try_get_value() == serial
            && let Some(change) = latest.filter(|change| Some(change.number) == number)
        {
            if change.state != BulkChangeState::Running {
                return Ok(Step::Finished(change));
            }
            self.progress.set((change.done, change.total));
            if self.step.with_untracked(|step| *step == Step::Waiting) {
                self.step.set(Step::Running(change.number));
            }

            api::backups::next_poll().await;
            latest = api::get(endpoints::GetBulkChange).await?;
        }
        Ok(Step::Failed(
            "the restore has ended; the audit log has its result".to_owned(),
        ))
    }

    fn overwrite_choice(self, is_overwriting: bool) -> AnyView {
        let toggle = move |_| {
            self.step.update(|step| {
                if let Step::Preview(request, _) = step {
                    request.overwrite = !is_overwriting;
                }
            });
        };
        view! { <label class="check"><input type="checkbox" prop:checked=is_overwriting on:change=toggle/>"Overwrite keys that exist"</label> }.into_any()
    }

    pub(super) fn view(self) -> AnyView {
        let close = move |label: &'static str| view! { <button on:click=move |_| self.is_open.set(false)>{label}</button> };
        let content = move || {
            let (body, buttons) = match self.step.get() {
                Step::Waiting => (
                    view! { <Skeleton lines=3/> }.into_any(),
                    close("Close").into_any(),
                ),
                Step::Preview(request, preview) => {
                    let is_overwriting = request.overwrite;
                    let overwritten = preview.overwrite * u64::from(is_overwriting);
                    let writes = preview.create + overwritten;
                    let choice =
                        (preview.overwrite > 0).then(|| self.overwrite_choice(is_overwriting));
                    let label = format!("Restore {}", format::plural(writes, "key", "keys"));
                    let start = move |_| self.run(self.restore(request.clone()));
                    let buttons = view! {
                        {close("Cancel")}
                        <button class="primary" class:danger={overwritten > 0} disabled={writes == 0} on:click=start>{label}</button>
                    };
                    (
                        view! { {choice} {preview_view(preview, is_overwriting)} }.into_any(),
                        buttons.into_any(),
                    )
                }
                Step::Running(number) => {
                    let text = move || {
                        let (done, total) = self.progress.get();
                        format!(
                            "Restoring… {} of {} keys",
                            format::count(done),
                            format::count(total)
                        )
                    };
                    // The status that is being polled shows whether it has stopped.
                    let stop = move |_| {
                        spawn_local(async move { drop(api::backups::stop_restore(number).await) })
                    };
                    (
                        view! { <p>{text}</p> }.into_any(),
                        view! { <button on:click=stop>"Stop"</button> }.into_any(),
                    )
                }
                Step::Finished(change) => (result_view(&change), close("Done").into_any()),
                Step::Failed(error) => {
                    let error = view! { <p class="form-error" role="alert">{sentence(&error)}</p> };
                    (error.into_any(), close("Close").into_any())
                }
            };
            view! { <div class="form backup-restore">{body}<div class="form-buttons">{buttons}</div></div> }
        };

        view! { <Dialog open=self.is_open title=self.title wide=true>{content}</Dialog> }.into_any()
    }
}

fn preview_view(preview: RestorePreview, is_overwriting: bool) -> AnyView {
    let [create, overwrite, unchanged] =
        [preview.create, preview.overwrite, preview.unchanged].map(format::count);
    let different = if is_overwriting {
        "to overwrite"
    } else {
        "to keep"
    };
    let mut summary = format!("{create} to create, {overwrite} {different}, {unchanged} unchanged");
    if preview.leased > 0 {
        summary += &format!(
            ", {} skipped because they had a lease",
            format::count(preview.leased)
        );
    }

    let total = preview.create + preview.overwrite + preview.unchanged + preview.leased;
    let omitted = total.saturating_sub(preview.keys.len() as u64);
    let omitted = (omitted > 0).then(|| {
        format!(
            "{} not listed. ",
            format::plural(omitted, "key is", "keys are")
        )
    });
    view! {
        <p role="status"><b>{summary}</b></p>
        <div class="scroll" tabindex="0" role="region" aria-label="Preview">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Key"</th>
                        <th scope="col">"Action"</th>
                        <th scope="col">"In backup"</th>
                        <th scope="col">"Current"</th>
                    </tr>
                </thead>
                <tbody>{preview.keys.iter().map(|key| preview_row(key, is_overwriting)).collect_view()}</tbody>
            </table>
        </div>
        <p class="muted small">
            {omitted}"Keys that change after this preview are not overwritten. Keys that are not in the backup are kept."
        </p>
    }
    .into_any()
}

fn preview_row(key: &RestorePreviewKey, is_overwriting: bool) -> AnyView {
    let level = match key.action {
        RestoreAction::Create => "good",
        RestoreAction::Overwrite if is_overwriting => "warning",
        _ => "neutral",
    };
    let value = |column: &'static str, value: Option<&str>, exists: bool| {
        let content = match value {
            Some(value) => view! { <code>{bytes::one_line(value)}</code> }.into_any(),
            None => view! { <span class="muted">{if exists { "Masked" } else { "–" }}</span> }
                .into_any(),
        };
        view! { <td class="backup-value" data-column=column>{content}</td> }
    };

    view! {
        <tr>
            <td class="wrap"><code>{bytes::escaped(&key.key.bytes())}</code></td>
            <td><b class="badge" data-level=level>{key.action.label(is_overwriting)}</b></td>
            {value("In backup", key.backup_value.as_deref(), true)}
            {value("Current", key.current_value.as_deref(), key.is_masked && key.action != RestoreAction::Create)}
        </tr>
    }
    .into_any()
}

fn result_view(change: &BulkChange) -> AnyView {
    let outcome = match change.state {
        BulkChangeState::Failed => "Restore failed",
        BulkChangeState::Stopped => "Restore stopped",
        _ => "Restore finished",
    };
    let [created, replaced] = [change.created, change.replaced].map(format::count);
    let error = (!change.error.is_empty())
        .then(|| view! { <p class="form-error">{sentence(&change.error)}</p> });

    let key = |key: &ByteString| view! { <li><code>{bytes::escaped(&key.bytes())}</code></li> };
    let conflicts = (change.skipped > 0).then(|| {
        let count = format::plural(change.skipped, "key was", "keys were");
        view! {
            <p class="inline-notice"><span>{format!("{count} changed after the preview and not overwritten:")}</span></p>
            <ul class="scroll" tabindex="0" aria-label="Skipped keys">{change.keys.iter().map(key).collect_view()}</ul>
        }
    });

    view! {
        <p role="alert"><b>{format!("{outcome}: {created} created, {replaced} overwritten.")}</b></p>
        {error}
        {conflicts}
    }
    .into_any()
}
