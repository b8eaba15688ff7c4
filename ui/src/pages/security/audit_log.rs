//! Audit log: sign-ins, rejections, password changes, setup links, and CA events.

use kvorum_console_api::{AuditEvent, AuditPage};
use leptos::prelude::*;

use crate::api;
use crate::async_value::use_async_value;
use crate::components::RelativeTime;
use crate::components::{ErrorView, Skeleton};

#[component]
pub(crate) fn AuditLog(refresh: RwSignal<u32>) -> impl IntoView {
    let before = RwSignal::new(None::<u64>);
    let params = Memo::new(move |_| before.get());
    let state = use_async_value(params, refresh, api::audit);
    let body = move || {
        let state = state.get();
        match (state.value, state.failure) {
            (Some(audit), _) => view! { <Table audit before refresh/> }.into_any(),
            (None, Some(failure)) => view! { <ErrorView failure refresh latest=""/> }.into_any(),
            (None, None) => view! { <Skeleton lines=6/> }.into_any(),
        }
    };

    view! {
        <section class="card">
            <h2>"Audit log"</h2>
            {body}
        </section>
    }
}

#[component]
fn Table(audit: AuditPage, before: RwSignal<Option<u64>>, refresh: RwSignal<u32>) -> impl IntoView {
    if audit.events.is_empty() {
        return view! { <p class="muted">"No events."</p> }.into_any();
    }

    let next = audit.next;
    let button_label = match before.get_untracked() {
        Some(_) => "Latest",
        None => "Refresh",
    };
    let latest = move |_| {
        before.set(None);
        refresh.update(|count| *count += 1);
    };
    let older = next
        .map(|next| view! { <button on:click=move |_| before.set(Some(next))>"Older"</button> });

    view! {
        <div class="scroll" tabindex="0" role="region" aria-label="Audit log">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Time"</th>
                        <th scope="col">"User"</th>
                        <th scope="col">"Source"</th>
                        <th scope="col">"Event"</th>
                        <th scope="col">"Result"</th>
                    </tr>
                </thead>
                <tbody>{audit.events.into_iter().map(row).collect_view()}</tbody>
            </table>
        </div>
        <p class="pager">{older} <button on:click=latest>{button_label}</button></p>
    }
    .into_any()
}

fn row(event: AuditEvent) -> impl IntoView {
    let level = if event.result == "ok" {
        "good"
    } else {
        "warning"
    };
    let user = match event.actor.as_str() {
        "" => "–".to_owned(),
        // Unknown user names are stored as digests, because they may be passwords typed into the wrong field.
        name if name.starts_with('?') => "unknown user".to_owned(),
        name => name.to_owned(),
    };

    let from = match event.from.as_str() {
        "" => view! { <span class="muted">"local"</span> }.into_any(),
        _ => view! { <code>{event.from}</code> }.into_any(),
    };

    view! {
        <tr>
            <td><RelativeTime unix_ms=event.unix_ms/></td>
            <td>{user}</td>
            <td>{from}</td>
            <td>{label(&event.operation)} <span class="muted small">" " {event.detail}</span></td>
            <td><span class="result" data-level=level><i class="dot"></i>{label(&event.result)}</span></td>
        </tr>
    }
}

/// Returns the label of an event kind or result. The stored values never change, because API clients match them.
fn label(stored: &str) -> String {
    match stored {
        "authentication switched on" | "authentication turned on" => "authentication enabled",
        "authentication switched off" | "authentication turned off" => "authentication disabled",
        "certificate issued by a token" => "certificate enrolled",
        "change of the root begun" => "root CA rotation started",
        "change of the root forced on" => "root CA rotation forced",
        "join token made" => "join token created",
        "join token used a second time" => "join token reused",
        "leadership handed over" => "leadership transferred",
        "member let in by a token" => "member joined",
        "password of a user changed" | "user's password changed" => "user password changed",
        "refused" => "rejected",
        "revocation taken back" => "revocation removed",
        "role's permission granted" => "permission granted",
        "role's permission revoked" => "permission revoked",
        other => other,
    }
    .to_owned()
}
