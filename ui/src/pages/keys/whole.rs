//! Panel for all keys under the prefix: their number, export, import and deletion.

use kvorum_console_api::{KeyOutline, format};
use leptos::prelude::*;

use super::bulk::{Bulk, BulkView, Deletions};
use super::{KeysContext, requests};
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Confirmation, ErrorView, Icon, IconName, Skeleton};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Word that confirms the deletion of all keys, which have no prefix to type.
const ALL: &str = "all keys";

#[component]
pub(super) fn WholePrefix() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let address = shown.address;
    let question = Memo::new(move |_| KeysUrl {
        prefix: address.with(|address| address.prefix.clone()),
        revision: address.with(|address| address.revision),
        flat: true,
        ..KeysUrl::default()
    });

    let auth = use_auth();
    let outline = use_async_value(question, shown.again, move |question| async move {
        auth.check_read(&question.prefix)?;
        let outline = requests::outline(&question).await?;
        Ok((question.prefix, outline))
    });

    // A request with the same result does not build the form again, which would forget the chosen file. What is known of
    // another prefix is not shown.
    let result = Memo::new(move |_| {
        let prefix = question.with(|question| question.prefix.clone());
        let (value, failure) = outline.with(|it| (it.value.clone(), it.failure.clone()));
        (value.filter(|(of, _)| *of == prefix), failure)
    });

    let bulk = Bulk::new(shown.again);
    let close = move || address.with(|address| address.closed().href());
    let title = move || question.with(|question| title(&question.prefix));
    let body = move || {
        result.with(|result| match result {
            (Some((prefix, outline)), _) => {
                view! { <Actions outline=outline.clone() prefix=prefix.clone() bulk/> }.into_any()
            }
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() again=shown.again newest=String::new()/> }
                    .into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    };

    view! {
        <article class="card panel whole" aria-labelledby="key-name">
            <header>
                <a href=close class="ghost square back" aria-label="Back to the list">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="key-name">{title}</h2>
                <span class="spring"></span>
                <a href=close class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            {body}
            <BulkView bulk/>
            <Deletions bulk/>
        </article>
    }
    .into_any()
}

fn title(prefix: &[u8]) -> String {
    match prefix {
        [] => "All keys".to_owned(),
        prefix => format!("All keys under {}", bytes::escaped(prefix)),
    }
}

#[component]
fn Actions(outline: KeyOutline, prefix: Vec<u8>, bulk: Bulk) -> impl IntoView {
    let asking: ConfirmContext = expect_context();
    let who = use_auth().who();
    let href = requests::export_href(&prefix, outline.revision);
    let warning = outline.has_kubernetes.then(|| {
        view! {
            <p class="gate-note">
                "Kubernetes owns the keys under /registry/. It does not expect anybody else to change them: use kubectl."
            </p>
        }
    });

    let text = describe(&outline);
    let is_empty = outline.lines == 0;
    let revision = outline.revision;
    let outline = StoredValue::new((prefix, outline));
    let shown: KeysContext = expect_context();
    let is_old = Memo::new(move |_| shown.address.with(|address| address.revision.is_some()));
    let restore = move |_| {
        let prefix = outline.with_value(|(prefix, _)| prefix.clone());
        asking.ask(bulk.restoration(prefix, revision, None));
    };
    let compare = move |event| {
        bulk.compare(&event, outline.with_value(|(prefix, _)| prefix.clone()));
    };

    let ask = move |_| {
        asking.ask(outline.with_value(|(prefix, outline)| deletion(prefix, outline, bulk)));
    };
    view! {
        <section aria-label="Actions">
            <p>{text}</p>
            {warning}
            <div class="actions">
                {(!is_empty).then(|| view! {
                    <a href=href class="button" download="" rel="external">"Export"</a>
                })}
                <Show when=move || who.with(Option::is_some)>
                    {(!is_empty).then(|| view! { <button on:click=ask>"Delete all"</button> })}
                    <Show when=move || is_old.get()>
                        <button on:click=restore>"Restore deleted keys"</button>
                    </Show>
                    <label class="file">
                        <span>"Import a file of exported keys"</span>
                        <input type="file" on:change=compare/>
                    </label>
                </Show>
            </div>
        </section>
    }
    .into_any()
}

/// Describes the keys by their number and their ends.
fn describe(outline: &KeyOutline) -> String {
    let (Some(first), Some(last)) = (&outline.first, &outline.last) else {
        return "There are no keys now.".to_owned();
    };

    let keys = format::plural(outline.lines, "key", "keys");
    let revision = format::signed(outline.revision);
    let first = bytes::escaped(&first.bytes());
    let last = bytes::escaped(&last.bytes());
    let leased = match outline.leased {
        0 => String::new(),
        leased => format!(" {} with a lease.", format::plural(leased, "key", "keys")),
    };
    match outline.lines {
        1 => format!("1 key at revision {revision}: {first}.{leased}"),
        _ => format!("{keys} at revision {revision}, from {first} to {last}.{leased}"),
    }
}

fn deletion(prefix: &[u8], outline: &KeyOutline, bulk: Bulk) -> Confirmation {
    let name = bytes::escaped(prefix);
    let revision = outline.revision;
    let (word, command) = match prefix {
        [] => (ALL.to_owned(), "etcdctl del --from-key ''".to_owned()),
        _ => {
            let command = format!("etcdctl del --prefix {}", bytes::shell_key(prefix));
            (name.trim().to_owned(), command)
        }
    };

    let mut text = describe(outline);
    text += " Keys that somebody changes in the meantime are kept. Until the history is compacted, the deletion can be undone, except for keys with a lease.";
    if outline.has_kubernetes {
        text += " Some of the keys belong to Kubernetes, and it will lose these objects.";
    }

    let prefix = prefix.to_vec();
    let keys = format::plural(outline.lines, "key", "keys");
    let mut confirmation = Confirmation::new(
        format!("Delete {keys}?"),
        text,
        ("Delete", command),
        move || {
            let prefix = prefix.clone();
            async move { bulk.begun(requests::delete(&prefix, revision).await) }
        },
    );
    confirmation.typed = Some((word.clone(), format!("To be sure, type: {word}")));
    confirmation
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::ByteString;

    use super::*;

    #[test]
    fn the_keys_are_described_by_their_number_and_ends() {
        assert_eq!(describe(&KeyOutline::default()), "There are no keys now.");
        let key = |name: &[u8]| Some(ByteString::new(name));
        let outline = KeyOutline {
            revision: 1234,
            lines: 2000,
            leased: 1,
            first: key(b"a"),
            last: key(b"b\xff"),
            ..KeyOutline::default()
        };
        let text = "2,000 keys at revision 1,234, from a to b\\xff. 1 key with a lease.";
        assert_eq!(describe(&outline), text);
    }
}
