//! Selects the folder, the user and the time whose changes are listed.

use std::collections::BTreeSet;

use kvorum_admin_api::changes::ChangeList;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::pages::keys::follow::Freshness;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::components::{Breadcrumbs, ConfirmContext};
use crate::pages::keys::follow::LivePin;
use crate::pages::keys::toolbar::breadcrumbs;
use crate::shortcuts::SEARCH_ID;
use crate::{api, time_zone};

/// `resume` makes a paused list live again.
#[component]
pub(super) fn Toolbar(
    url: Memo<ChangesUrl>,
    list: Memo<ChangeList>,
    is_paused: Signal<bool>,
    resume: Callback<()>,
    freshness: Memo<Freshness>,
) -> impl IntoView {
    let navigate = StoredValue::new_local(use_navigate());
    let go = move |to: ChangesUrl| {
        navigate.with_value(|navigate| navigate(&to.href(), NavigateOptions::default()))
    };
    let under = move |prefix: &[u8]| ChangesUrl {
        prefix: prefix.to_vec(),
        ..url.with(ChangesUrl::unselected)
    };
    let links = Memo::new(move |_| breadcrumbs(&url.get().prefix, |folder| under(folder).href()));

    let typed = RwSignal::new(String::new());
    let descend = move |event: SubmitEvent| {
        event.prevent_default();
        let (prefix, text) = (
            url.get_untracked().prefix,
            typed.get_untracked().into_bytes(),
        );
        let is_complete = text.starts_with(&prefix) || text.starts_with(b"/");
        go(untrack(|| {
            under(&if is_complete {
                text
            } else {
                [prefix, text].concat()
            })
        }));
        typed.set(String::new());
    };

    // The filter hides the other users, so every name that was seen stays on offer.
    let authors = Memo::new(move |seen: Option<&BTreeSet<String>>| {
        let mut names = seen.cloned().unwrap_or_default();
        list.with(|list| {
            let constant = list.constant_keys.iter().map(|key| &key.author);
            let authors = list
                .entries
                .iter()
                .map(|entry| &entry.author)
                .chain(constant);
            names.extend(authors.map(|author| author.name().to_owned()));
        });
        names.extend(url.get().author);
        names
    });
    let option = move |name: String| {
        let (value, wanted) = (name.clone(), name.clone());
        let is_selected = move || url.with(|url| url.author.as_ref() == Some(&wanted));
        view! { <option value=value prop:selected=is_selected>{name}</option> }
    };
    let filter = move |event| {
        go(ChangesUrl {
            author: Some(event_target_value(&event)).filter(|name| !name.is_empty()),
            ..url.get_untracked().unselected()
        });
    };

    let until = move |until_unix_ms| ChangesUrl {
        until_unix_ms,
        ..url.get_untracked().unselected()
    };

    let loaded = Signal::derive(move || list.with(|list| list.revision));
    let status = move || {
        if url.with(|url| url.until_unix_ms.is_some()) {
            view! { <button on:click=move |_| go(until(None))>"Go to latest"</button> }.into_any()
        } else if is_paused.get() {
            view! { <button on:click=move |_| resume.run(())>"Resume live updates"</button> }
                .into_any()
        } else {
            view! { <Show when=move || loaded.get() != 0><LivePin is_following=Signal::stored(true) freshness loaded/></Show> }
                .into_any()
        }
    };

    view! {
        <div class="toolbar">
            <div class="prefix key-search">
                <Breadcrumbs links/>
                <form on:submit=descend>
                    <input id=SEARCH_ID aria-label="Prefix" placeholder="Enter a subfolder or a prefix" autocomplete="off" spellcheck="false" prop:value=typed on:input=move |event| typed.set(event_target_value(&event))/>
                </form>
            </div>
            <select aria-label="User" on:change=filter>
                <option value="" prop:selected=move || url.with(|url| url.author.is_none())>"All users"</option>
                <For each=move || authors.get() key=String::clone children=option/>
            </select>
            {time_button(url, move |unix_ms| go(until(Some(unix_ms))))}
            {status}
        </div>
    }
    .into_any()
}

/// Returns the button that asks for the time at which the list begins, and passes it to `go_to` in Unix milliseconds.
fn time_button(
    url: Memo<ChangesUrl>,
    go_to: impl Fn(i64) + Copy + Send + Sync + 'static,
) -> AnyView {
    let confirm: ConfirmContext = expect_context();
    let choose_time = move |_| {
        let shown = url.get_untracked().until_unix_ms;
        let field = FormField::text("time", "Time")
            .value(&time_zone::moment(
                shown.unwrap_or_else(|| api::now_ms().cast_signed()),
            ))
            .hint("In the selected time zone. The list continues from there toward the past.");
        let submit = move |values: FormValues| async move {
            let time = time_zone::parse(values.get("time"))
                .map_err(|error| ApiError::invalid_input(&format!("invalid time: {error}")))?;
            // The field has whole seconds, and includes the last one.
            go_to(time.unix_ms().max(0) + 999);
            Ok::<_, ApiError>(FormOutcome::Close)
        };
        confirm.open(Form::new(
            "Go to a time",
            "Show changes",
            vec![field],
            submit,
        ));
    };
    let time_label = move || match url.with(|url| url.until_unix_ms) {
        Some(unix_ms) => format!("Until {}", time_zone::short(unix_ms.unsigned_abs())),
        None => "Go to time…".to_owned(),
    };

    view! { <button on:click=choose_time>{time_label}</button> }.into_any()
}
