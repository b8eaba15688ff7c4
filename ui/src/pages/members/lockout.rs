//! Guide for a stolen host: review all that has access, and lock out whatever is not confirmed.

use kvorum_admin_api::lockout::{AccessGroup, AccessItem, LockoutReview, REVIEW_DAYS};
use kvorum_admin_api::{MemberId, endpoints, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::text::bytes::shell_word;
use leptos::prelude::*;

use crate::api;
use crate::async_value::use_async_value;
use crate::components::{ConfirmContext, ErrorView, Skeleton};
use crate::live_context::use_live;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Periods that can be reviewed, in days.
const PERIODS: [u32; 4] = [1, 7, REVIEW_DAYS, 365];

#[component]
pub(super) fn LockoutSteps(id: MemberId, confirm: ConfirmContext) -> impl IntoView {
    let now_ms = use_live().live.with_untracked(|live| {
        live.overview
            .as_ref()
            .map_or(0, |overview| overview.now.unix_ms)
    });
    let days = RwSignal::new(REVIEW_DAYS);
    // IDs of the items whose box differs from its default.
    let toggled = RwSignal::new(Vec::new());
    let refresh = RwSignal::new(0);
    let since = Memo::new(move |_| (id, now_ms.saturating_sub(u64::from(days.get()) * DAY_MS)));
    let state = use_async_value(since, refresh, |(id, since_ms)| async move {
        api::lockout_review(id, since_ms).await
    });

    let option = move |period: u32| {
        let label = format::plural(period.into(), "day", "days");
        view! { <option value=period selected={period == REVIEW_DAYS}>{label}</option> }
    };
    let content = move || {
        state.with(|state| match (&state.value, &state.failure) {
            (_, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() refresh latest=""/> }.into_any()
            }
            (Some(review), None) => review_view(review, toggled, confirm),
            (None, None) => view! { <Skeleton lines=5/> }.into_any(),
        })
    };

    view! {
        <p>
            "The thief has the cluster's private keys, and may have used them already. Clear the box of anything that "
            "you do not recognize. Only what stays selected keeps its access."
        </p>
        <label class="option">
            "Mark the changes of the last "
            <select on:change=move |event| days.set(event_target_value(&event).parse().unwrap_or(REVIEW_DAYS))>
                {PERIODS.map(option).collect_view()}
            </select>
        </label>
        {content}
    }
    .into_any()
}

fn review_view(
    review: &LockoutReview,
    toggled: RwSignal<Vec<String>>,
    confirm: ConfirmContext,
) -> AnyView {
    let section = |(group, heading): (AccessGroup, &'static str)| {
        let items: Vec<_> = review
            .section(group)
            .map(|item| item_view(item, toggled))
            .collect();
        let none = items
            .is_empty()
            .then(|| view! { <p class="muted small">"None"</p> });
        view! { <h3>{heading}</h3> {items} {none} }
    };
    let unlisted = format::plural(review.unlisted() as u64, "older item", "older items");
    let events = format::plural(review.events.len() as u64, "event", "events");
    let label = format!("Lock out {}", review.member_name);
    let sections = AccessGroup::ALL.map(section).collect_view();

    let review = StoredValue::new(review.clone());
    let on_click = move |_| {
        confirm.open(review.with_value(|review| confirmation(review, &toggled.get_untracked())))
    };
    view! {
        {sections}
        <p class="muted small">
            "Also kept: "{unlisted}". The "<a href="/events">"audit log"</a>" has "{events}" in this period."
        </p>
        <div class="actions"><button on:click=on_click>{label}</button></div>
    }
    .into_any()
}

fn item_view(item: &AccessItem, toggled: RwSignal<Vec<String>>) -> AnyView {
    let id = StoredValue::new(item.id.clone());
    let is_stolen = item.group == AccessGroup::Stolen;
    let is_kept_by_default = !is_stolen && item.group != AccessGroup::ExposedAdministrator;
    let is_kept = move || {
        is_kept_by_default != toggled.with(|toggled| id.with_value(|id| toggled.contains(id)))
    };
    let toggle = move |event| {
        toggled.update(|toggled| {
            toggled.retain(|other| *other != id.get_value());
            toggled.extend(
                (event_target_checked(&event) != is_kept_by_default).then(|| id.get_value()),
            );
        });
    };

    view! {
        <label class="option access-item">
            <input type="checkbox" prop:checked=is_kept disabled=is_stolen on:change=toggle/>
            <span>
                <code>{item.id.clone()}</code>" "{item.detail.clone()}" "
                {item.is_recent.then(|| view! { <strong>"Recent"</strong> })}
            </span>
        </label>
    }
    .into_any()
}

fn confirmation(review: &LockoutReview, toggled: &[String]) -> Confirmation {
    let name = &review.member_name;
    let mut rejected: Vec<String> = review.rejected_by_default().cloned().collect();
    let mut flags = String::new();
    for id in toggled {
        if rejected.extract_if(.., |other| other == id).count() > 0 {
            flags += " --keep ";
        } else {
            flags += " --reject ";
            rejected.push(id.clone());
        }
        flags += &shell_word(id.as_bytes());
    }

    let text = "This removes the member, and replaces the CA and the cluster key. Applications on other hosts keep working, \
                unless their key is locked out. All sessions end, so sign in again afterward; the Overview then lists what remains to be done.";

    let request = review.confirm(&rejected);
    let run = move || {
        let request = request.clone();
        async move { api::call(endpoints::LockOut, &request).await.map(drop) }
    };
    let command = format!(
        "kvorum member remove {} --compromised{flags}",
        review.member_id
    );
    Confirmation::new(
        format!("Lock out {name}?"),
        text.to_owned(),
        "Lock out",
        command,
        run,
    )
}
