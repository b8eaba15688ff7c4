//! Panel of the opened key: metadata, value and history.

use kvorum_console_api::KeyDetail;
use kvorum_console_api::format;
use leptos::prelude::*;

use super::KeysContext;
use super::difference::Difference;
use super::history::HistorySection;
use super::value::ValueSection;
use crate::api;
use crate::async_value::{AsyncValue, use_async_value};
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, Confirmation, CopyButton, ErrorView, Icon, IconName, Skeleton,
};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// The key, `None` if it does not exist.
type Shown = AsyncValue<Option<KeyDetail>>;

#[component]
pub(super) fn KeyPanel() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let address = shown.address;
    let question = Memo::new(move |_| {
        address.with(|it| (it.key.clone().unwrap_or_default(), it.key_revision()))
    });
    let auth = use_auth();
    let view = use_async_value(question, shown.again, move |(key, revision)| async move {
        auth.check_read(&key)?;
        api::key(&key, revision).await
    });
    let name = Memo::new(move |_| question.with(|(key, _)| bytes::escaped(key)));
    let close = move || address.with(|address| address.closed().href());

    view! {
        <article class="card panel" aria-labelledby="key-name">
            <header>
                <a href=close class="ghost square back" aria-label="Back to the list">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="key-name" class="key">{name}</h2>
                <CopyButton text=name what="key"/>
                <span class="spring"></span>
                <Actions view/>
                <a href=close class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            <OldVersion view/>
            {move || face(view, shown)}
            <Difference question/>
            <HistorySection question/>
        </article>
    }
}

/// Buttons that change the key, for clients that may and versions that can be changed.
#[component]
fn Actions(view: RwSignal<Shown>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let asking: ConfirmContext = expect_context();
    let who = use_auth().who();
    let newest = Memo::new(move |_| {
        let is_old = shown.address.with(|it| it.key_revision().is_some());
        let row = view.with(|view| view.value.as_ref()?.as_ref().map(|view| view.row.clone()));
        row.filter(|_| !is_old && who.get().is_some())
    });

    let is_whole = Memo::new(move |_| view.with(is_whole));
    let edit = move || {
        let href = || shown.address.with(|address| address.editing().href());
        is_whole
            .get()
            .then(|| view! { <a href=href() class="button">"Edit"</a> })
    };

    let delete = move |_| {
        if let Some(row) = newest.get_untracked() {
            asking.ask(deletion(&row.key.bytes(), row.mod_revision));
        }
    };

    view! {
        <Show when=move || newest.with(Option::is_some)>
            {edit}
            <button on:click=delete>"Delete"</button>
        </Show>
    }
}

/// Returns `true` if the complete value is known, so that it can be edited and restored.
fn is_whole(view: &Shown) -> bool {
    matches!(&view.value, Some(Some(view)) if !view.value_cut)
}

fn deletion(key: &[u8], seen: i64) -> Confirmation {
    let name = bytes::escaped(key);
    let command = bytes::shell_key(key);
    let key = key.to_vec();
    Confirmation::new(
        format!("Delete {name}?"),
        "Watchers are told at once. The value stays in the history until it is compacted, and can be restored from there."
            .to_owned(),
        ("Delete", format!("etcdctl del {command}")),
        move || {
            let key = key.clone();
            async move { api::delete(&key, seen).await.map(drop) }
        },
    )
}

/// Panel in its current state.
fn face(view: RwSignal<Shown>, shown: KeysContext) -> AnyView {
    let newest = || shown.address.with(|it| it.newest_version().href());
    view.with(|view| match (&view.value, &view.failure) {
        (Some(Some(view)), _) => {
            view! { <Metadata view=view.clone()/> <ValueSection view=view.clone()/> }.into_any()
        }
        (Some(None), _) => {
            let when = shown.address.with(|it| it.key_revision());
            let when = when.map_or("now".to_owned(), |at| {
                format!("at revision {}", format::signed(at))
            });
            view! { <p class="absent">"This key does not exist "{when}"."</p> }.into_any()
        }
        (None, Some(failure)) => {
            view! { <ErrorView failure=failure.clone() again=shown.again newest=newest()/> }
                .into_any()
        }
        (None, None) => view! { <Skeleton lines=6/> }.into_any(),
    })
}

/// Note that an old version of the key is shown.
#[component]
fn OldVersion(view: RwSignal<Shown>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let at = Memo::new(move |_| shown.address.with(|address| address.at));
    let who = use_auth().who();
    let newest = move || {
        shown.address.with(|it| {
            KeysUrl {
                at: None,
                ..it.clone()
            }
            .href()
        })
    };

    let written = move || {
        let found = view.with(|view| {
            view.value
                .as_ref()?
                .as_ref()
                .map(|view| view.row.mod_revision)
        });
        found.or(at.get()).map(format::signed)
    };

    let restore = move || {
        let href = move || shown.address.with(|address| address.editing().href());
        let has_value = view.with(is_whole);
        who.get()
            .filter(|_| has_value)
            .map(|_| view! { <a href=href class="button">"Restore…"</a> })
    };

    move || {
        at.get().map(|_| {
            view! {
                <p class="banner">
                    <span>"Old version, of revision " <b>{written}</b></span>
                    <span class="spring"></span>
                    {restore}
                    <a href=newest class="button">"To the newest"</a>
                </p>
            }
        })
    }
}

#[component]
fn Metadata(view: KeyDetail) -> impl IntoView {
    let row = view.row;
    let lease = match &*row.lease {
        "" => "none".into_any(),
        id => view! { <a href=format!("/leases?id={id}")>{id.to_owned()}</a> }.into_any(),
    };
    let fact =
        |name: &'static str, value: String| view! { <div><dt>{name}</dt><dd>{value}</dd></div> };

    view! {
        <dl class="strip">
            {fact("Version", format::signed(row.version))}
            {fact("Created in revision", format::signed(row.create_revision))}
            {fact("Changed in revision", format::signed(row.mod_revision))}
            <div><dt>"Lease"</dt><dd>{lease}</dd></div>
            {fact("Size", format::bytes(row.value_bytes))}
        </dl>
    }
}
