//! The dialog that previews and applies a rollback, an import, a copy or a rename.

mod job;
mod table;

use kvorum_admin_api::plan::{KeyPlan, NamespaceSource};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::keys_url::{DELIMITER, KeysUrl};
use kvorum_ui_logic::pages::keys::plan::{describe, describe_remainder, describe_written};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos::task::spawn_local;
use web_sys::File;

use super::file_selection::Selection;
use super::requests;
use crate::components::{Dialog, Skeleton};
use crate::loader::use_edits;
use crate::submit::use_submit;
use crate::{api, time_zone};
use job::{ImportSource, Job, Prepared};

pub(super) use job::Rollback;

#[derive(Clone)]
enum Phase {
    Comparing,
    Preview(Box<KeyPlan>, Prepared),
    /// This many keys are being written.
    Writing(u64),
    /// With what the plan has left undone.
    Ended(Box<BulkChange>, Option<String>),
    Failed(ApiError),
}

/// State of the dialog, provided as a context.
#[derive(Clone, Copy)]
pub(super) struct PlanDialog {
    is_open: RwSignal<bool>,
    job: RwSignal<Option<Job>>,
    source: StoredValue<Option<ImportSource>, LocalStorage>,
    /// Whether the job's option is set.
    option: RwSignal<bool>,
    phase: RwSignal<Phase>,
    /// Number of the latest request. The responses to earlier ones are discarded. A `Submit` would also drop a write that has
    /// not been sent yet.
    attempt: StoredValue<u32>,
    /// Keys that the user has left out. They stay so when the preview is repeated.
    excluded: RwSignal<Vec<ByteString>>,
    progress: RwSignal<Option<BulkChange>>,
    /// Notified when keys may have been written.
    pub(super) written: Trigger,
}

impl PlanDialog {
    pub(super) fn provide() -> Self {
        let dialog = Self {
            is_open: RwSignal::new(false),
            job: RwSignal::new(None),
            source: StoredValue::new_local(None),
            option: RwSignal::new(false),
            phase: RwSignal::new(Phase::Comparing),
            attempt: StoredValue::new(0),
            excluded: RwSignal::default(),
            progress: RwSignal::new(None),
            written: Trigger::new(),
        };
        let edits = use_edits();
        Effect::watch(
            move || dialog.written.track(),
            move |(), _, _| edits.notify(),
            false,
        );
        provide_context(dialog);
        dialog
    }

    pub(super) fn roll_back(self, rollback: Rollback) {
        self.open(Job::RollBack(Box::new(rollback)), false);
    }

    /// Like [`Self::roll_back`], but at first selects only the keys that are missing.
    pub(super) fn recreate(self, rollback: Rollback) {
        self.open(Job::RollBack(Box::new(rollback)), true);
    }

    /// Returns the button that brings back a Kubernetes namespace from before `revision`, or else its last deletion.
    pub(super) fn namespace_button(self, name: String, revision: Option<i64>) -> AnyView {
        let job = Job::Namespace(NamespaceSource { name, revision });
        view! { <button on:click=move |_| self.open(job.clone(), false)>"Bring back namespace…"</button> }.into_any()
    }

    /// Previews the import of a file, all of whose keys must start with `prefix`.
    pub(super) fn import(self, prefix: Vec<u8>, file: File) {
        let name = file.name();
        self.source.set_value(Some(ImportSource::KeyFile(file)));
        self.open(Job::Import { prefix, name }, false);
    }

    /// Previews the import of files as the keys of the folder `prefix`.
    pub(super) fn upload(self, prefix: Vec<u8>, selection: Selection) {
        let name = selection.name();
        self.source.set_value(Some(ImportSource::Files(selection)));
        self.open(Job::Import { prefix, name }, false);
    }

    fn open(self, job: Job, option: bool) {
        // The job may have waited for a response while the page was unmounted.
        if self.job.try_set(Some(job)).is_none() {
            self.option.set(option);
            self.excluded.set(Vec::new());
            self.compare();
            self.is_open.set(true);
        }
    }

    /// Enters `phase`, and then the one that `next` returns, unless the user has started something else by then.
    fn run(self, phase: Phase, next: impl Future<Output = Result<Phase, ApiError>> + 'static) {
        self.attempt.update_value(|attempt| *attempt += 1);
        let attempt = self.attempt.get_value();
        self.phase.set(phase);

        spawn_local(async move {
            let phase = next.await.unwrap_or_else(Phase::Failed);
            if self.attempt.try_get_value() != Some(attempt) {
                return;
            }

            if let Phase::Preview(plan, _) = &phase {
                self.excluded
                    .update(|excluded| excluded.extend(plan.denied().cloned()));
            }
            self.phase.set(phase);
        });
    }

    fn compare(self) {
        let Some(job) = self.job.get_untracked() else {
            return;
        };
        let (option, source) = (self.option.get_untracked(), self.source.get_value());

        self.run(Phase::Comparing, async move {
            let (plan, prepared) = job.preview(option, source).await?;
            Ok(Phase::Preview(Box::new(plan), prepared))
        });
    }

    fn apply(self) {
        let Phase::Preview(plan, prepared) = self.phase.get_untracked() else {
            return;
        };
        let excluded = self.excluded.get_untracked();
        self.progress.set(None);

        let is_import = matches!(prepared, Prepared::File(..));
        let is_rename = self.job.with_untracked(|job| {
            matches!(
                job,
                Some(Job::Copy {
                    is_rename: true,
                    ..
                })
            )
        });
        // The result of an import names the leased keys itself.
        let remainder = describe_remainder(&plan, &excluded, is_rename).filter(|_| !is_import);

        self.run(Phase::Writing(plan.select(&excluded).keys), async move {
            let started = prepared.apply(plan.expected_revision, excluded).await;
            let ended = async { self.follow(started?).await }.await;
            self.written.notify();
            Ok(Phase::Ended(Box::new(ended?), remainder))
        });
        if is_import {
            spawn_local(self.follow_import());
        }
    }

    /// Shows the progress of an operation, and returns its result.
    async fn follow(self, mut change: BulkChange) -> Result<BulkChange, ApiError> {
        while change.state == BulkChangeState::Running
            && self.progress.try_set(Some(change.clone())).is_none()
        {
            api::backups::next_poll().await;
            let latest = requests::bulk_change(Some(change.number)).await?;
            change = latest.ok_or_else(job::lost)?;
        }
        Ok(change)
    }

    /// Shows the progress of an upload, whose own response reports the result and any error.
    async fn follow_import(self) {
        while self
            .phase
            .try_with_untracked(|phase| matches!(phase, Phase::Writing(_)))
            == Some(true)
        {
            let latest = requests::bulk_change(None).await.ok().flatten();
            let _ = self
                .progress
                .try_set(latest.filter(|latest| latest.state == BulkChangeState::Running));
            api::backups::next_poll().await;
        }
    }

    pub(super) fn view(self) -> AnyView {
        let title = Signal::derive(move || {
            self.job
                .with(|job| job.as_ref().map(Job::title).unwrap_or_default())
        });
        let content = move || {
            let (job, phase) = (self.job.get()?, self.phase.get());
            Some(untrack(|| match phase {
                Phase::Comparing => {
                    view! { <p class="muted" role="status">"Comparing…"</p><Skeleton lines=4/> }
                        .into_any()
                }
                Phase::Preview(plan, _) => self.preview(&job, *plan),
                Phase::Writing(total) => self.writing(total),
                Phase::Ended(change, remainder) => self.ended(&job, &change, remainder),
                Phase::Failed(failure) => self.failed(&failure.message, &[]),
            }))
        };
        view! { <Dialog open=self.is_open title wide=true><div class="plan">{content}</div></Dialog> }.into_any()
    }

    fn close_button(self, label: &'static str) -> AnyView {
        view! { <button on:click=move |_| self.is_open.set(false)>{label}</button> }.into_any()
    }

    fn preview(self, job: &Job, plan: KeyPlan) -> AnyView {
        let source = plan
            .source
            .as_ref()
            .map(|past| past.describe(time_zone::moment));
        let summary = describe(&plan, source.as_deref().unwrap_or(job.source_name()));
        let file_warnings = self.phase.with_untracked(|phase| match phase {
            Phase::Preview(_, Prepared::File(_, _, warnings)) => warnings.clone(),
            _ => Vec::new(),
        });
        let warnings = job
            .warnings(&plan)
            .map(str::to_owned)
            .chain(plan.notes.clone())
            .chain(file_warnings)
            .chain(
                plan.describe_omissions()
                    .iter()
                    .map(|omission| sentence(omission)),
            )
            .map(|text| view! { <p class="callout">{text}</p> })
            .collect_view();
        let table = table::table(job, &plan, self.excluded);

        let is_set = self.option.get_untracked();
        let toggle = move |event| {
            self.option.set(event_target_checked(&event));
            self.compare();
        };
        let option = job.option(&plan, is_set).map(|label| {
            view! { <label class="option"><input type="checkbox" checked=is_set on:change=toggle/>{label}</label> }
        });

        let verb = job.verb();
        let selection = Memo::new(move |_| self.excluded.with(|excluded| plan.select(excluded)));
        let is_empty = move || selection.get().keys == 0;
        let note = move || {
            (!is_empty())
                .then(|| format!("{} You can roll this back too.", selection.get().describe()))
        };
        let label = move || format!("{verb} {}", selection.get().describe_keys());
        let counts = move || {
            let count =
                |(action, text): (_, String)| view! { <b data-kind=table::kind(action)>{text}</b> };
            Vec::from_iter(selection.get().counts().map(count))
        };

        view! {
            <div role="status"><p class="plan-counts">{counts}</p><p class="muted">{summary}</p></div>
            {warnings}
            {option}
            {table}
            <footer class="form-buttons">
                <p class="small" class:muted=move || selection.get().is_atomic>{note}</p>
                {self.close_button("Cancel")}
                <button class="primary" disabled=is_empty on:click=move |_| self.apply()>{label}</button>
            </footer>
        }
        .into_any()
    }

    fn writing(self, total: u64) -> AnyView {
        let done = move || {
            self.progress
                .with(|change| change.as_ref().map_or(0, BulkChange::written))
        };
        let text = move || {
            format!(
                "Wrote {} of {} keys",
                format::count(done()),
                format::count(total)
            )
        };
        let request = use_submit();
        let stop = move |_| {
            if let Some(change) = self.progress.get_untracked() {
                // The operation's status shows whether this had an effect.
                request.send(async move { requests::stop(change.number).await.map(drop) });
            }
        };

        view! {
            <footer class="form-buttons">
                <p class="actions"><progress aria-label="Progress" max=total prop:value=move || done() as f64></progress>{text}</p>
                <button disabled=move || self.progress.with(Option::is_none) on:click=stop>"Stop"</button>
            </footer>
        }
        .into_any()
    }

    fn ended(self, job: &Job, change: &BulkChange, remainder: Option<String>) -> AnyView {
        let written = describe_written(change);
        match change.state {
            BulkChangeState::Done => {}
            BulkChangeState::Failed if change.written() == 0 => {
                return self.failed(&change.error, &change.conflicts);
            }
            BulkChangeState::Failed => {
                return self.failed(&format!("{} ({written})", change.error), &change.conflicts);
            }
            _ => return self.failed(&format!("stopped: {written}"), &[]),
        }

        let skipped = (change.skipped > 0).then(|| {
            let keys: Vec<_> = change
                .keys
                .iter()
                .map(|key| bytes::escaped(&key.bytes()))
                .collect();
            view! { <p class="callout">"Skipped, because they have a lease: "{keys.join(", ")}</p> }
        });
        let destination = match job {
            Job::Copy {
                to,
                is_prefix: true,
                ..
            } => Some(KeysUrl::default().under(to)),
            Job::Copy { to, .. } => Some(KeysUrl::default().under(job.parent()).open(to)),
            _ => None,
        };
        let link = destination.map(|url| {
            view! { <a class="button primary" href=url.href() on:click=move |_| self.is_open.set(false)>"Open"</a> }
        });

        let (class, text) = match (remainder, job) {
            (
                Some(rest),
                Job::Copy {
                    is_rename: true, ..
                },
            ) => ("callout", format!("Partly renamed: {written}. {rest}")),
            (Some(rest), _) => ("form-success", format!("Done: {written}. {rest}")),
            (None, _) => ("form-success", format!("Done: {written}.")),
        };

        view! {
            <p class=class role="status">{text}</p>
            {skipped}
            <footer class="form-buttons">{self.close_button("Close")}{link}</footer>
        }
        .into_any()
    }

    /// `conflicts` are the keys that changed after the preview.
    fn failed(self, message: &str, conflicts: &[ByteString]) -> AnyView {
        let names: Vec<_> = conflicts
            .iter()
            .map(|key| bytes::escaped(&key.bytes()))
            .collect();
        let names = (names.len() > 1)
            .then(|| view! { <p class="callout">"Changed: "{names.join(", ")}</p> });

        let conflicts = conflicts.to_vec();
        let leave_out = (!conflicts.is_empty()).then(|| {
            let label = format!(
                "Leave out {}",
                format::plural(conflicts.len() as u64, "key", "keys")
            );
            let on_click = move |_| {
                self.excluded
                    .update(|excluded| excluded.extend_from_slice(&conflicts));
                self.compare();
            };
            view! { <button on:click=on_click>{label}</button> }
        });

        view! {
            <p class="form-error" role="alert">{sentence(message)}</p>
            {names}
            <footer class="form-buttons">
                {self.close_button("Close")}
                {leave_out}
                <button class="primary" on:click=move |_| self.compare()>"Preview again"</button>
            </footer>
        }
        .into_any()
    }
}

/// Returns the form that asks for the new name of a key or a folder, and then opens the preview.
pub(super) fn copy_form(
    dialog: PlanDialog,
    from: Vec<u8>,
    is_prefix: bool,
    is_rename: bool,
) -> Form {
    let verb = if is_rename { "Rename" } else { "Duplicate" };
    let title = format!("{verb} {}", bytes::escaped(&from));
    let field = FormField::text("to", "New name").value(&String::from_utf8_lossy(&from));

    Form::new(&title, "Preview", vec![field], move |values: FormValues| {
        let mut to = values.get("to").as_bytes().to_vec();
        // Without the slash, the names of the keys would run into that of the folder.
        if is_prefix && from.ends_with(&[DELIMITER]) && !to.ends_with(&[DELIMITER]) {
            to.push(DELIMITER);
        }

        let from = from.clone();
        async move {
            if to == from {
                return Err(ApiError::invalid_input(
                    "enter a name that differs from the current one",
                ));
            }
            dialog.open(
                Job::Copy {
                    from,
                    to,
                    is_prefix,
                    is_rename,
                },
                false,
            );
            Ok(FormOutcome::Close)
        }
    })
}
