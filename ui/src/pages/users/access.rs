//! "May a user read or write these keys?": the question, and the answer with the role that decides.

use kvorum_console_api::{AccessDecision, AccessResponse, ByteString, RolePermission};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::address::{AccessQuestion, UsersUrl, UsersView};
use super::tables::access;
use crate::api;
use crate::components::{
    Cell, ConfirmContext, DataTable, DataTables, Field, TableRow, TablesFuture,
};
use crate::text::bytes;

/// Interval between answers to the same question.
const REFRESH_MS: u32 = 60_000;

/// Form for the question, and its answer once it is asked.
#[component]
pub(super) fn AccessCard(
    address: Memo<UsersUrl>,
    again: RwSignal<u32>,
    asking: ConfirmContext,
) -> impl IntoView {
    let query = Memo::new(move |_| {
        let query = |url: &UsersUrl| url.question.as_ref().map(AccessQuestion::query);
        address.with(query).unwrap_or_default()
    });
    let is_asked = Memo::new(move |_| query.with(|query| !query.is_empty()));
    let answer = move || {
        is_asked.get().then(|| {
            view! { <DataTables question=query ask=ask_access refresh_ms=REFRESH_MS again asking/> }
        })
    };

    view! {
        <section class="card">
            <h2>"Check access"</h2>
            <QuestionForm address/>
        </section>
        {answer}
    }
    .into_any()
}

#[component]
fn QuestionForm(address: Memo<UsersUrl>) -> impl IntoView {
    let user = RwSignal::new(String::new());
    let name = RwSignal::new(String::new());
    let is_prefix = RwSignal::new(false);
    Effect::new(move || {
        let UsersUrl { view, question } = address.get();
        match (question, view) {
            (Some(question), _) => {
                user.set(question.user);
                name.set(question.name);
                is_prefix.set(question.is_prefix);
            }
            (None, UsersView::User(opened)) => user.set(opened),
            (None, _) => {}
        }
    });

    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let name = name.get_untracked();
        let question = AccessQuestion {
            user: user.get_untracked(),
            // No key is empty.
            is_prefix: is_prefix.get_untracked() || name.is_empty(),
            name,
        };
        let to = UsersUrl {
            question: Some(question),
            ..address.get_untracked()
        };

        let options = NavigateOptions {
            scroll: false,
            ..NavigateOptions::default()
        };
        navigate(&to.href(), options);
    };

    view! {
        <form class="form" on:submit=submit>
            <Field id="may-user" label="User" value=user fills="off" kept=true/>
            <Field
                id="may-name"
                label="Key or prefix"
                value=name
                fills="off"
                hint="An empty prefix means all keys."
                may_be_empty=true
                kept=true
            />
            <label class="option">
                <input
                    type="checkbox"
                    prop:checked=is_prefix
                    on:change=move |event| is_prefix.set(event_target_checked(&event))
                />
                "All keys with this prefix"
            </label>
            <div><button class="primary" type="submit">"Check"</button></div>
        </form>
    }
    .into_any()
}

fn ask_access(query: String) -> TablesFuture {
    Box::pin(async move { Ok(vec![describe(&api::user_access(&query).await?)]) })
}

/// Puts the answer into sentences.
fn describe(answer: &AccessResponse) -> DataTable {
    let key = answer.keys.key.bytes();
    let end = answer.keys.range_end.as_ref();
    let keys = bytes::range(&key, end.map(ByteString::bytes).as_deref());
    let user = &answer.user;
    let sentence = |verb: &str, decision: &AccessDecision| match decision {
        AccessDecision::Root => {
            format!("Yes: {user} may {verb} {keys}, as the role root permits everything.")
        }
        AccessDecision::Allowed(by) => {
            format!("Yes: {user} may {verb} {keys}, as {}.", name_roles(by))
        }
        AccessDecision::Denied(near) => {
            let nearest = match &near[..] {
                [] => String::new(),
                _ => format!(" The nearest: {}.", name_roles(near)),
            };
            format!(
                "No: {user} may not {verb} {keys}, as no role of this user permits it.{nearest}"
            )
        }
    };

    let note = if answer.auth_enabled {
        "This holds in this console, and for clients of the etcd API."
    } else {
        "This holds in this console. Clients of the etcd API may read and write all keys, as authentication is off."
    };

    DataTable {
        title: format!("May {user} use {keys}?"),
        remarks: vec![note.to_owned()],
        columns: &["Answer"],
        rows: [("read", &answer.read), ("write", &answer.write)]
            .map(|(verb, decision)| TableRow {
                id: verb.to_owned(),
                cells: vec![Cell::text(sentence(verb, decision))],
                changes: Vec::new(),
            })
            .into(),
        empty: String::new(),
    }
}

fn name_roles(permissions: &[RolePermission]) -> String {
    let name = |it: &RolePermission| {
        let keys = &it.permission.keys;
        let end = keys.range_end.as_ref().map(ByteString::bytes);
        let keys = bytes::range(&keys.key.bytes(), end.as_deref());
        format!(
            "the role {} may {} {keys}",
            it.role,
            access(it.permission.access)
        )
    };
    permissions
        .iter()
        .map(name)
        .collect::<Vec<_>>()
        .join(", and ")
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{GrantedAccess, KeyPermission, KeyRange};

    use super::*;

    #[test]
    fn an_answer_names_the_role_that_decides_or_comes_nearest() {
        let permission = RolePermission {
            role: "app".into(),
            permission: KeyPermission {
                keys: KeyRange {
                    key: ByteString::new(b"app/"),
                    range_end: Some(ByteString::new(b"app0")),
                },
                access: GrantedAccess::Read,
            },
        };

        let answer = AccessResponse {
            user: "ada".into(),
            keys: KeyRange {
                key: ByteString::new(b"app/x"),
                range_end: None,
            },
            read: AccessDecision::Allowed(vec![permission.clone()]),
            write: AccessDecision::Denied(vec![permission]),
            auth_enabled: true,
        };
        let shown = describe(&answer);
        assert_eq!(shown.title, "May ada use app/x?");

        let sentences = |table: &DataTable| -> Vec<Cell> {
            table
                .rows
                .iter()
                .flat_map(|row| row.cells.clone())
                .collect()
        };
        assert_eq!(
            sentences(&shown),
            [
                "Yes: ada may read app/x, as the role app may read keys under app/.",
                "No: ada may not write app/x, as no role of this user permits it. The nearest: the role app may read \
                 keys under app/.",
            ]
            .map(Cell::text)
        );

        let denied = AccessResponse {
            write: AccessDecision::Denied(Vec::new()),
            read: AccessDecision::Root,
            ..answer
        };
        assert_eq!(
            sentences(&describe(&denied)),
            [
                "Yes: ada may read app/x, as the role root permits everything.",
                "No: ada may not write app/x, as no role of this user permits it.",
            ]
            .map(Cell::text)
        );
    }
}
