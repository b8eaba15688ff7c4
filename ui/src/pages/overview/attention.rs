//! "Needs attention": the failing health checks, each with its remedy.

use kvorum_admin_api::health::{
    CheckName, CheckRemedy, CheckSeverity, HealthCheck, needing_attention,
};
use kvorum_admin_api::{Overview, format, space};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api::{self, ApiError};
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, Confirmation, FormError, Icon, IconName, RelativeTime,
};
use crate::live_context::use_live;
use crate::page_list;

/// State that the items share.
#[derive(Clone, Copy)]
struct Attention {
    checks: Memo<Vec<HealthCheck>>,
    confirm: ConfirmContext,
    failure: RwSignal<Option<ApiError>>,
    is_root: Memo<bool>,
}

impl Attention {
    /// Returns the names and subjects of the listed checks that are dismissed, or are not.
    fn keys(self, is_dismissed: bool) -> Memo<Vec<(CheckName, String)>> {
        Memo::new(move |_| {
            self.checks.with(|checks| {
                let listed = needing_attention(checks);
                let listed = listed.filter(|check| check.is_dismissed == is_dismissed);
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
        spawn_local(async move {
            let result = api::dismiss_advice(name, is_dismissed).await;
            let _ = self.failure.try_set(result.err());
        });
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

#[component]
pub(super) fn NeedsAttention() -> impl IntoView {
    let live = use_live().live;
    let state = Attention {
        checks: Memo::new(move |_| {
            live.with(|live| live.overview.as_ref().map(shown_checks).unwrap_or_default())
        }),
        confirm: ConfirmContext::provide(),
        failure: RwSignal::new(None),
        is_root: use_auth().is_root(),
    };
    let active = state.keys(false);
    let dismissed = state.keys(true);

    let restore_button = move |(name, subject): (CheckName, String)| {
        let title = untrack(|| state.find(name, &subject)).title;
        let label = format!("Restore advice: {title}");
        view! { <button aria-label=label on:click=move |_| state.set_dismissed(name, false)>{title}</button> }
    };
    let dismissed_line = move || {
        let keys = dismissed.get();
        (state.is_root.get() && !keys.is_empty()).then(|| {
            let buttons = keys.into_iter().map(restore_button).collect_view();
            view! { <p class="dismissed-advice small muted">"Restore dismissed advice:"{buttons}</p> }
        })
    };

    view! {
        <Show when=move || active.with(|keys| !keys.is_empty())>
            <section class="card attention" aria-labelledby="attention-title">
                <h2 id="attention-title">"Needs attention"</h2>
                <ul role="list">
                    <For each=move || active.get() key=Clone::clone let:key>
                        <Item state name=key.0 subject=key.1/>
                    </For>
                </ul>
                <UnknownNote checks=state.checks/>
            </section>
        </Show>
        {dismissed_line}
        <FormError failure=state.failure/>
        <ConfirmDialog confirm=state.confirm refresh=RwSignal::new(0)/>
    }
}

#[component]
fn Item(state: Attention, name: CheckName, subject: String) -> impl IntoView {
    let check = Memo::new(move |_| state.find(name, &subject));
    let severity = Memo::new(move |_| check.with(|check| check.severity));
    let title = move || {
        check.with(|check| match check.subject.as_str() {
            "" => check.title.clone(),
            subject => format!("{} · {subject}", check.title),
        })
    };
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
                <p>{move || check.with(|check| detail_view(&check.detail))}</p>
                <p class="small muted">
                    {move || (severity.get() != CheckSeverity::Advice).then(time)}
                    <a href=format!("/manual/health-checks#{}", name.as_str()) rel="external">"About this check"</a>
                </p>
            </div>
            <div class="attention-actions">
                {move || remedy.get().and_then(|remedy| remedy_view(state, remedy))}
                <Show when=move || state.is_root.get() && (severity.get() == CheckSeverity::Advice || name == CheckName::ForcedRecovery)>
                    <button class="ghost" on:click=move |_| state.set_dismissed(name, true)>"Dismiss"</button>
                </Show>
            </div>
        </li>
    }
}

/// Shows the parts of a text that are in backticks as code.
fn detail_view(detail: &str) -> Vec<AnyView> {
    let part = |(index, text): (usize, &str)| {
        let text = text.to_owned();
        match index % 2 {
            0 => text.into_any(),
            _ => view! { <code>{text}</code> }.into_any(),
        }
    };
    detail.split('`').enumerate().map(part).collect()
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
                .filter(|check| !matches!(check.name, CheckName::NoLeader | CheckName::MemberDown));
            let passed = passed.filter(|check| check.evaluated_unix_ms.is_some());
            Some((
                name_checks(passed.clone()),
                passed.filter_map(|check| check.evaluated_unix_ms).min()?,
            ))
        })
    });

    move || {
        unknown.get().map(|(names, unix_ms)| {
            view! {
                <p class="attention-note small muted">
                    "Cannot be evaluated: "{names}". Last known: passing, "<RelativeTime unix_ms=unix_ms.cast_signed()/>"."
                </p>
            }
        })
    }
}

/// Lists each name once, followed by the members that it concerns.
fn name_checks<'a>(checks: impl Iterator<Item = &'a HealthCheck>) -> String {
    let (mut names, mut subjects) = (Vec::new(), Vec::new());
    for check in checks {
        for (list, text) in [
            (&mut names, check.name.as_str()),
            (&mut subjects, check.subject.as_str()),
        ] {
            if !text.is_empty() && !list.contains(&text) {
                list.push(text);
            }
        }
    }

    if subjects.is_empty() {
        return names.join(", ");
    }
    format!(
        "{} (no data from {})",
        names.join(", "),
        subjects.join(", ")
    )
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
            "The warning about the compromised host ends, whether or not the tasks are done.".to_owned(),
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
                let canceled = api::cancel_watch(request.member_id.clone(), request.id.clone());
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

    let label = confirmation.confirm_label;
    let open = move |_| state.confirm.open(confirmation.clone());
    Some(view! { <button class="primary" on:click=open>{label}</button> }.into_any())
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
