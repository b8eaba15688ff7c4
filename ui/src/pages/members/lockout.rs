//! Guide for a stolen host: review all that has access, and lock out whatever is not confirmed.

use kvorum_admin_api::lockout::{AccessGroup, AccessItem, LockoutReview, REVIEW_DAYS};
use kvorum_admin_api::{MemberId, endpoints, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::text::bytes::shell_word;
use leptos::prelude::*;

use crate::api;
use crate::components::{ConfirmContext, Loaded};
use crate::live_context::use_live;
use crate::loader::use_loader;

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
    let since_ms = move || now_ms.saturating_sub(u64::from(days.get()) * DAY_MS);
    let review = use_loader(since_ms, move |since_ms| api::lockout_review(id, since_ms));

    let option = move |period: u32| {
        let label = format::plural(period.into(), "day", "days");
        view! { <option value=period selected={period == REVIEW_DAYS}>{label}</option> }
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
        <Loaded loader=review lines=5 let:review>{review_view(&review, toggled, confirm)}</Loaded>
    }
    .into_any()
}

fn review_view(
    review: &LockoutReview,
    toggled: RwSignal<Vec<String>>,
    confirm: ConfirmContext,
) -> AnyView {
    let stored = StoredValue::new(review.clone());
    let rejected =
        Signal::derive(move || stored.with_value(|review| rejected_ids(review, &toggled.get())));

    let section = |(group, heading): (AccessGroup, &'static str)| {
        let items: Vec<_> = review
            .section(group)
            .map(|item| item_view(item, toggled, rejected))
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

    let new_files = move || {
        let text = stored.with_value(|review| review.describe_new_files(&rejected.get()));
        text.map(|text| view! { <p><strong>{text}</strong></p> })
    };
    let on_click = move |_| {
        confirm.open(stored.with_value(|review| confirmation(review, &toggled.get_untracked())))
    };
    view! {
        {sections}
        {new_files}
        <p class="muted small">
            "Also kept: "{unlisted}". The "<a href="/events">"audit log"</a>" has "{events}" in this period."
        </p>
        <div class="actions"><button on:click=on_click>{label}</button></div>
    }
    .into_any()
}

/// Returns the IDs of the items whose box is cleared.
fn rejected_ids(review: &LockoutReview, toggled: &[String]) -> Vec<String> {
    let items = review.items.iter();
    let cleared =
        items.filter(|item| item.group.is_rejected_by_default() != toggled.contains(&item.id));
    cleared.map(|item| item.id.clone()).collect()
}

fn item_view(
    item: &AccessItem,
    toggled: RwSignal<Vec<String>>,
    rejected: Signal<Vec<String>>,
) -> AnyView {
    let stored = StoredValue::new(item.clone());
    let id = StoredValue::new(item.id.clone());
    let is_kept_by_default = !item.group.is_rejected_by_default();
    let is_kept = move || stored.with_value(|item| !item.is_rejected(&rejected.get()));
    // It is on the stolen host, or its user is rejected.
    let is_fixed = move || {
        let mut others = rejected.get();
        others.retain(|other| *other != id.get_value());
        stored.with_value(|item| item.is_rejected(&others))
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
            <input type="checkbox" prop:checked=is_kept disabled=is_fixed on:change=toggle/>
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
    let rejected = rejected_ids(review, toggled);
    let mut flags = String::new();
    for id in toggled {
        flags += if rejected.contains(id) {
            " --reject "
        } else {
            " --keep "
        };
        flags += &shell_word(id.as_bytes());
    }

    let text = "This removes the member, and replaces the CA and the cluster key. Applications on other hosts keep working, \
                unless their key is locked out. All sessions end, so sign in again afterward; the Overview then lists what remains to be done.";

    let text = match review.describe_new_files(&rejected) {
        Some(new_files) => format!("{text} {new_files}"),
        None => text.to_owned(),
    };

    let request = review.confirm(&rejected);
    let run = move || api::change(endpoints::LockOut, request.clone());
    let command = format!(
        "kvorum member remove {} --compromised{flags}",
        review.member_id
    );
    Confirmation::new(format!("Lock out {name}?"), text, "Lock out", command, run)
}
