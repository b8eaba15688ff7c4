//! Tables described as data. One view shows the lists of all administration pages, and one type holds their answers,
//! which keeps the download small.

use std::future::Future;
use std::pin::Pin;

use leptos::prelude::*;

use crate::api::ApiError;
use crate::auth::use_auth;
use crate::components::{Answered, CommandLine, ConfirmContext, Confirmation, sentence};
use crate::last_answer::{self, use_repeated_value};
use crate::polling::repeat_while_open;

/// Content of a cell.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell {
    /// Text, with a quiet remark after it.
    Text(String, String),
    /// Name, key or id, in the font for code.
    Code(String),
    /// Text that stands out, with a quiet remark after it.
    Warning(String, String),
    /// Command line to copy.
    Command(String),
    /// Link to another page: its text and address.
    Link(String, String),
    /// Several links, with a quiet remark after them.
    Links(Vec<(String, String)>, String),
}

impl Cell {
    /// Returns a cell without a remark.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into(), String::new())
    }
}

/// Row of a table, with a button for each change of it.
#[derive(Clone, Default)]
pub(crate) struct TableRow {
    /// Tells rows apart, also between answers.
    pub(crate) id: String,
    pub(crate) cells: Vec<Cell>,
    /// Changes: labels of the buttons with their questions.
    pub(crate) changes: Vec<(&'static str, Confirmation)>,
}

/// Table with its heading.
#[derive(Clone, Default)]
pub(crate) struct DataTable {
    pub(crate) title: String,
    /// Sentences before the table.
    pub(crate) remarks: Vec<String>,
    pub(crate) columns: &'static [&'static str],
    pub(crate) rows: Vec<TableRow>,
    /// Text in place of a table without rows.
    pub(crate) empty: String,
}

/// Answer to the request of a page, as tables.
pub(crate) type TablesFuture = Pin<Box<dyn Future<Output = Result<Vec<DataTable>, ApiError>>>>;

/// Requests tables for `question`, again and again, and shows each as a card.
#[component]
pub(crate) fn DataTables(
    question: Memo<String>,
    ask: fn(String) -> TablesFuture,
    refresh_ms: u32,
    again: RwSignal<u32>,
    asking: ConfirmContext,
) -> impl IntoView {
    repeat_while_open(again, refresh_ms);
    let state = use_repeated_value(question, again, ask);
    let status = last_answer::status(state);
    let answer = last_answer::answer(state);
    let count = Memo::new(move |_| answer.with(|it| it.as_ref().map_or(0, |it| it.len())));
    let card = move |index: usize| {
        let table = Signal::derive(move || {
            answer.with(|it| it.as_ref().and_then(|it| it.get(index).cloned()))
        });
        card(table, asking)
    };
    let cards = move || (0..count.get()).map(card).collect_view();
    view! { <Answered status again lines=5>{cards}</Answered> }.into_any()
}

fn card(table: Signal<Option<DataTable>>, asking: ConfirmContext) -> AnyView {
    let with = move |read: fn(&DataTable) -> String| {
        Memo::new(move |_| table.with(|it| it.as_ref().map(read).unwrap_or_default()))
    };
    let title = with(|it| it.title.clone());
    let empty = with(|it| {
        if it.rows.is_empty() {
            it.empty.clone()
        } else {
            String::new()
        }
    });

    let remarks = Memo::new(move |_| {
        table.with(|it| it.as_ref().map_or_else(Vec::new, |it| it.remarks.clone()))
    });
    let remark = |text: String| view! { <p class="quiet">{sentence(&text)}</p> };

    // Rows stay while newer answers arrive, as a new button would lose the focus.
    let ids = Memo::new(move |_| {
        let ids = |it: &DataTable| it.rows.iter().map(|row| row.id.clone()).collect();
        table.with(|it| it.as_ref().map_or_else(Vec::new, ids))
    });
    let columns = move || {
        let columns = table.with(|it| it.as_ref().map_or(&[][..], |it| it.columns));
        let head = |name: &&'static str| view! { <th scope="col">{*name}</th> };
        columns.iter().map(head).collect_view()
    };

    let body = move || {
        match empty.get() {
        text if !text.is_empty() => view! { <p class="quiet">{text}</p> }.into_any(),
        _ => view! {
            <div class="scroll" tabindex="0" role="region" aria-label=title>
                <table class="table stacked">
                    <thead><tr>{columns}<th scope="col"><span class="unseen">"Changes"</span></th></tr></thead>
                    <tbody>
                        <For each=move || ids.get() key=String::clone let:id>{row(table, id, asking)}</For>
                    </tbody>
                </table>
            </div>
        }
        .into_any(),
    }
    };

    view! {
        <section class="card">
            <h2>{title}</h2>
            {move || remarks.get().into_iter().map(remark).collect_view()}
            {body}
        </section>
    }
    .into_any()
}

fn row(table: Signal<Option<DataTable>>, id: String, asking: ConfirmContext) -> AnyView {
    let id = StoredValue::new(id);
    let find = move || {
        table.with(|it| {
            let rows = it.as_ref().map_or(&[][..], |it| &it.rows);
            id.with_value(|id| rows.iter().find(|row| row.id == *id).cloned())
        })
    };
    let cells = Memo::new(move |_| find().map(|row| row.cells).unwrap_or_default());

    // Without a login, the server refuses every change.
    let may_change = use_auth().who();
    let labels = Memo::new(move |_| {
        let row = find().filter(|_| may_change.with(Option::is_some));
        let changes = row.map(|row| row.changes).unwrap_or_default();
        changes.into_iter().map(|it| it.0).collect::<Vec<_>>()
    });

    let button = move |(index, label): (usize, &'static str)| {
        let ask = move |_| {
            let question = untrack(find).and_then(|row| row.changes.into_iter().nth(index));
            if let Some((_, question)) = question {
                asking.ask(question);
            }
        };
        let named = id.with_value(|id| format!("{label}: {id}"));
        view! { <button aria-label=named on:click=ask>{label}</button> }
    };

    let buttons = move || {
        labels
            .get()
            .into_iter()
            .enumerate()
            .map(button)
            .collect_view()
    };

    let columns = move || table.with(|it| it.as_ref().map_or(&[][..], |it| it.columns));
    let cells = move || {
        let columns = untrack(columns).iter().chain(std::iter::repeat(&""));
        let cell = |(it, column): (Cell, &&'static str)| cell(it, column);
        cells
            .get()
            .into_iter()
            .zip(columns)
            .map(cell)
            .collect_view()
    };

    view! {
        <tr>
            {cells}
            <td class="number">{buttons}</td>
        </tr>
    }
    .into_any()
}

/// Shows a cell. Phones show the column's heading before it, as they have no table head.
fn cell(cell: Cell, column: &'static str) -> AnyView {
    match cell {
        Cell::Text(text, remark) => {
            let column = (!text.is_empty()).then_some(column);
            view! { <td data-column=column>{text}" "<span class="quiet small">{remark}</span></td> }.into_any()
        }
        Cell::Code(text) => view! { <td class="words" data-column=column><code>{text}</code></td> }.into_any(),
        Cell::Warning(text, remark) => view! {
            <td data-column=column><b class="badge" data-level="warning">{text}</b>" "<span class="quiet small">{remark}</span></td>
        }
        .into_any(),
        Cell::Command(text) => view! { <td class="words"><CommandLine text/></td> }.into_any(),
        Cell::Link(text, href) => {
            view! { <td class="words" data-column=column><a href=href>{text}</a></td> }.into_any()
        }
        Cell::Links(links, remark) => {
            let link = |(text, href): (String, String)| view! { <a href=href>{text}</a>" " };
            let links = links.into_iter().map(link).collect_view();
            view! { <td class="words" data-column=column>{links}<span class="quiet small">{remark}</span></td> }
                .into_any()
        }
    }
}
