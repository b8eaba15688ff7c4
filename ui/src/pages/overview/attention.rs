//! The failing health checks: a banner for the most urgent one, and a dialog that lists each with its remedy.

use kvorum_admin_api::health::{
    CheckName, CheckRemedy, CheckSeverity, HealthCheck, needing_attention,
};
use kvorum_admin_api::{Overview, format, space};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::page_list;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, Dialog, FormError, Icon, RelativeTime, with_code,
};
use crate::live_context::use_live;
use crate::submit::{Submit, use_submit};

/// State that the banner, the dialog and its items share.
#[derive(Clone, Copy)]
pub(super) struct Attention {
    is_open: RwSignal<bool>,
    checks: Memo<Vec<HealthCheck>>,
    confirm: ConfirmContext,
    dismissal: Submit,
    is_root: Memo<bool>,
}

impl Attention {
    pub(super) fn new() -> Self {
        Self {
            is_open: RwSignal::new(false),
            checks: use_live().select(shown_checks),
            confirm: ConfirmContext::provide(),
            dismissal: use_submit(),
            is_root: use_auth().is_root(),
        }
    }

    /// Returns the names and subjects of the listed checks that are dismissed, or are not.
    fn keys(self, is_dismissed: bool) -> Memo<Vec<(CheckName, String)>> {
        Memo::new(move |_| {
            self.checks.with(|checks| {
                let listed =
                    needing_attention(checks).filter(|check| check.is_dismissed == is_dismissed);
                listed
                    .map(|check| (check.name, check.subject.clone()))
                    .collect()
            })
        })
    }

    /// Returns a check, or an unknown one for the moment between its resolution and the removal of its item.
    fn find(self, name: CheckName, subject: &str) -> HealthCheck {
        self.checks.with(|checks| {
            let mut checks = checks.iter();
            let check = checks.find(|check| check.name == name && check.subject == subject);
            check.cloned().unwrap_or_else(|| HealthCheck::unknown(name))
        })
    }

    fn set_dismissed(self, name: CheckName, is_dismissed: bool) {
        self.dismissal
            .send(async move { api::dismiss_advice(name, is_dismissed).await.map(drop) });
    }
}

/// Returns the checks, without those that "Next steps" covers while the store is empty.
fn shown_checks(overview: &Overview) -> Vec<HealthCheck> {
    let mut checks = overview.checks.clone();
    if overview.now.store.keys == 0 {
        checks.retain(|check| {
            !matches!(
                check.name,
                CheckName::NoBackups | CheckName::NoNotifications
            )
        });
    }
    checks
}

/// Returns the warnings and critical checks, most urgent first.
pub(super) fn alerts(checks: &[HealthCheck]) -> impl Iterator<Item = &HealthCheck> {
    needing_attention(checks)
        .filter(|check| !check.is_dismissed && check.severity != CheckSeverity::Advice)
}

fn title(check: &HealthCheck) -> String {
    match check.subject.as_str() {
        "" => check.title.clone(),
        subject => format!("{} · {subject}", check.title),
    }
}

/// One line for the most urgent alert, however many there are.
#[component]
pub(super) fn AlertBanner(state: Attention) -> impl IntoView {
    let first = Memo::new(move |_| state.checks.with(|checks| alerts(checks).next().cloned()));
    let count = Memo::new(move |_| state.checks.with(|checks| alerts(checks).count()));
    let remedy = Memo::new(move |_| first.get().and_then(|check| check.remedy));

    let level = move || {
        first
            .get()
            .and_then(|check| check.known_severity())
            .map(CheckSeverity::as_str)
    };
    let label = move || match count.get() {
        0 | 1 => "Details".to_owned(),
        count => format!("All {count} alerts"),
    };

    view! {
        <Show when=move || count.get() != 0>
            <section class="alert-banner" data-level=level aria-label="Most urgent alert">
                <i class="dot"></i>
                <p>
                    <strong>{move || first.get().map(|check| title(&check))}</strong>
                    {move || first.get().map(|check| with_code(&check.detail))}
                </p>
                {move || remedy.get().and_then(|remedy| remedy_view(state, remedy))}
                <button on:click=move |_| state.is_open.set(true)>{label}</button>
            </section>
        </Show>
    }
}

/// Link with the number of suggestions, which opens the dialog.
#[component]
pub(super) fn Suggestions(state: Attention) -> impl IntoView {
    let (active, dismissed) = (state.keys(false), state.keys(true));
    let label = Memo::new(move |_| {
        let alerts = state.checks.with(|checks| alerts(checks).count());
        match active.with(Vec::len).saturating_sub(alerts) as u64 {
            0 => None,
            advice => Some(format::plural(advice, "suggestion", "suggestions")),
        }
    });
    let can_restore = move || state.is_root.get() && !dismissed.with(Vec::is_empty);

    let open = move |_| state.is_open.set(true);
    move || {
        match label.get() {
        Some(label) => view! { <button class="text-button" on:click=open>{label}</button> }.into_any(),
        None if can_restore() => view! {
            <button class="ghost square" aria-label="Dismissed advice" title="Dismissed advice" on:click=open>
                <Icon shape=IconName::About/>
            </button>
        }
        .into_any(),
        None => ().into_any(),
    }
    }
}

/// Lists all failing checks, and the advice that was dismissed.
#[component]
pub(super) fn AttentionDialog(state: Attention) -> impl IntoView {
    let active = state.keys(false);
    let dismissed = state.keys(true);

    let restore_button = move |(name, subject): (CheckName, String)| {
        let title = untrack(|| state.find(name, &subject)).title;
        let label = format!("Show advice: {title}");
        view! { <button aria-label=label disabled=state.dismissal.is_busy on:click=move |_| state.set_dismissed(name, false)>{title}</button> }
    };
    let dismissed_line = move || {
        let keys = dismissed.get();
        (state.is_root.get() && !keys.is_empty()).then(|| {
            let buttons = keys.into_iter().map(restore_button).collect_view();
            view! { <p class="dismissed-advice small muted">"Show dismissed advice:"{buttons}</p> }
        })
    };

    view! {
        <Dialog open=state.is_open title="Needs attention".to_owned() wide=true>
            <section class="attention">
                <ul role="list">
                    <For each=move || active.get() key=Clone::clone let:key>
                        <Item state name=key.0 subject=key.1/>
                    </For>
                </ul>
                {move || active.with(Vec::is_empty).then(|| view! { <p class="attention-note muted">"Nothing needs attention."</p> })}
                <UnknownNote checks=state.checks/>
                {dismissed_line}
                <FormError failure=state.dismissal.failure/>
            </section>
        </Dialog>
        <ConfirmDialog confirm=state.confirm/>
    }
}

#[component]
fn Item(state: Attention, name: CheckName, subject: String) -> impl IntoView {
    let check = Memo::new(move |_| state.find(name, &subject));
    let severity = Memo::new(move |_| check.with(|check| check.severity));
    let title = move || check.with(title);
    let icon = move || match severity.get() {
        CheckSeverity::Advice | CheckSeverity::Unknown => IconName::About,
        CheckSeverity::Warning | CheckSeverity::Critical => IconName::Alert,
    };

    // Memos, so that changing values in the text do not replace a button that has the focus.
    let remedy = Memo::new(move |_| check.with(|check| check.remedy.clone()));
    let time = Memo::new(move |_| {
        check.with(
            |check| match check.last_severity.zip(check.evaluated_unix_ms) {
                Some((last, unix_ms)) => (format!("Last known: {}, ", last.as_str()), unix_ms),
                None => ("Started ".to_owned(), check.since_unix_ms),
            },
        )
    });
    let time = move || {
        let (label, unix_ms) = time.get();
        view! { {label}<RelativeTime unix_ms=unix_ms.cast_signed()/>" · " }
    };

    view! {
        <li data-level=move || severity.get().as_str()>
            {move || view! { <Icon shape=icon()/> }}
            <div>
                <p class="attention-title">
                    <strong>{title}</strong>
                    <span class="badge" data-level=move || severity.get().as_str()>
                        {move || severity.get().as_str()}
                    </span>
                </p>
                <p>{move || check.with(|check| with_code(&check.detail))}</p>
                <p class="small muted">
                    {move || (severity.get() != CheckSeverity::Advice).then(time)}
                    <a href=format!("/manual/health-checks#{}", name.as_str()) rel="external">"About this check"</a>
                </p>
            </div>
            <div class="attention-actions">
                {move || remedy.get().and_then(|remedy| remedy_view(state, remedy))}
                <Show when=move || state.is_root.get() && (name.is_dismissible() || name == CheckName::ForcedRecovery)>
                    <button class="ghost" disabled=state.dismissal.is_busy on:click=move |_| state.set_dismissed(name, true)>"Dismiss"</button>
                </Show>
            </div>
        </li>
    }
}

/// The checks that passed before they became unknown, and the age of that result.
#[component]
fn UnknownNote(checks: Memo<Vec<HealthCheck>>) -> impl IntoView {
    let unknown = Memo::new(move |_| {
        checks.with(|checks| {
            let passed = checks
                .iter()
                .filter(|check| check.known_severity().is_none());
            // Without a quorum, these are part of its check.
            let passed = passed
                .filter(|check| {
                    !matches!(
                        check.name,
                        CheckName::NoLeader | CheckName::WritesFailing | CheckName::MemberDown
                    )
                })
                .filter(|check| check.evaluated_unix_ms.is_some());
            Some((
                format::plural(passed.clone().count() as u64, "other check", "other checks"),
                passed.filter_map(|check| check.evaluated_unix_ms).min()?,
            ))
        })
    });

    move || {
        unknown.get().map(|(count, unix_ms)| {
            view! {
                <p class="attention-note small muted">
                    {count}" cannot be evaluated now. Last known: passing, "<RelativeTime unix_ms=unix_ms.cast_signed()/>"."
                </p>
            }
        })
    }
}

/// Returns the link or button of a remedy; `None` if the user lacks the role for it.
fn remedy_view(state: Attention, remedy: CheckRemedy) -> Option<AnyView> {
    let is_root = state.is_root.get();
    let confirmation = match remedy {
        CheckRemedy::Link { label, path } => {
            let page = page_list::find(path.split('?').next().unwrap_or_default());
            let is_allowed = is_root || page.is_some_and(|page| !page.requires_root);
            return is_allowed.then(|| view! { <a class="button" href=path>{label}</a> }.into_any());
        }
        _ if !is_root => return None,
        CheckRemedy::Compact(request) => confirm_compact(request.revision, request.clear_alarm),
        CheckRemedy::RaiseQuota { bytes } => confirm_quota(bytes),
        CheckRemedy::DismissLockout => Confirmation::new(
            "Mark the tasks as done?".to_owned(),
            "kvorum does not check that the tasks are done. The warning clears once no key from the compromised host \
             has access.".to_owned(),
            "Mark as done",
            "kvorum member remove NAME --compromised --done".to_owned(),
            || async { api::dismiss_lockout().await.map(drop) },
        )
        .non_destructive(),
        CheckRemedy::CancelWatch(request) => Confirmation::new(
            "Cancel the stuck watch?".to_owned(),
            "The client is notified that an administrator canceled the watch. Many clients then create a new one."
                .to_owned(),
            "Cancel watch",
            String::new(),
            move || {
                let canceled = api::cancel_watch(request.member_id, request.id.clone());
                async move { canceled.await.map(drop) }
            },
        ),
        CheckRemedy::ClearAlarm(alarm) => Confirmation::new(
            format!("Clear the {} alarm?", alarm.kind),
            "The cluster will accept writes again. The alarm is raised again if its cause recurs.".to_owned(),
            "Clear alarm",
            "etcdctl alarm disarm".to_owned(),
            move || {
                let cleared = api::clear_alarm(alarm.clone());
                async move { cleared.await.map(drop) }
            },
        ),
    };

    let (label, is_safe) = (confirmation.confirm_label, !confirmation.is_destructive);
    let open = move |_| state.confirm.open(confirmation.clone());
    Some(view! { <button class:primary=is_safe on:click=open>{label}</button> }.into_any())
}

fn confirm_compact(revision: i64, clear_alarm: bool) -> Confirmation {
    let text = format!(
        "The latest value of each key is kept. Revisions before {} become unreadable: earlier values cannot be \
         restored from the history, and watches that start there will fail.",
        format::signed(revision)
    );
    Confirmation::new(
        "Compact the history?".to_owned(),
        text,
        "Compact history",
        format!("etcdctl compact {revision}"),
        move || async move { api::compact(revision, clear_alarm).await.map(drop) },
    )
}

fn confirm_quota(bytes: u64) -> Confirmation {
    Confirmation::new(
        format!("Raise the quota to {}?", format::bytes(bytes)),
        "The new quota takes effect on all members without a restart.".to_owned(),
        "Raise quota",
        format!(
            "kvorum config set quota-backend-bytes {}",
            space::setting(bytes)
        ),
        move || async move { api::set_quota(space::setting(bytes)).await.map(drop) },
    )
    .non_destructive()
}
