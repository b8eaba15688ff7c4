//! Declarative tables. All administration pages share one component and one response type, which keeps the bundle
//! small.

use std::future::Future;
use std::pin::Pin;

use leptos::prelude::*;

use crate::api::ApiError;
use crate::auth::use_auth;
use crate::components::{CommandLine, ConfirmContext, Confirmation, PolledView, sentence};
use crate::last_response::{self, use_polled_value};
use crate::polling::poll_while_mounted;

/// Content of a cell.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell {
    /// Text, followed by a muted note.
    Text(String, String),
    /// Name, key or ID in a monospace font.
    Code(String),
    /// Warning badge, followed by a muted note.
    Warning(String, String),
    /// Command line to copy.
    Command(String),
    /// Link text and URL.
    Link(String, String),
    /// Several links, followed by a muted note.
    Links(Vec<(String, String)>, String),
}

impl Cell {
    /// Creates a text cell without a note.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into(), String::new())
    }
}

/// Table row with action buttons.
#[derive(Clone, Default)]
pub(crate) struct TableRow {
    /// Unique within the table and stable across refreshes.
    pub(crate) id: String,
    pub(crate) cells: Vec<Cell>,
    /// Button label and confirmation for each action.
    pub(crate) actions: Vec<(&'static str, Confirmation)>,
}

/// Table with its heading.
#[derive(Clone, Default)]
pub(crate) struct DataTable {
    pub(crate) title: String,
    /// Help text above the table.
    pub(crate) notes: Vec<String>,
    pub(crate) columns: &'static [&'static str],
    pub(crate) rows: Vec<TableRow>,
    /// Text shown when there are no rows.
    pub(crate) empty: String,
}

/// Pending request that resolves to a page's tables.
pub(crate) type TablesFuture = Pin<Box<dyn Future<Output = Result<Vec<DataTable>, ApiError>>>>;

/// Polls `fetch` with `params` and renders each resulting table as a card.
#[component]
pub(crate) fn DataTables(
    params: Memo<String>,
    fetch: fn(String) -> TablesFuture,
    refresh_ms: u32,
    refresh: RwSignal<u32>,
    confirm: ConfirmContext,
) -> impl IntoView {
    poll_while_mounted(refresh, refresh_ms);
    let state = use_polled_value(params, refresh, fetch);
    let status = last_response::status(state);
    let response = last_response::response(state);
    let count = Memo::new(move |_| {
        response.with(|tables| tables.as_ref().map_or(0, |tables| tables.len()))
    });
    let card = move |index: usize| {
        let table = Signal::derive(move || {
            response.with(|tables| {
                tables
                    .as_ref()
                    .and_then(|tables| tables.get(index).cloned())
            })
        });
        card(table, confirm)
    };
    let cards = move || (0..count.get()).map(card).collect_view();
    view! { <PolledView status refresh lines=5>{cards}</PolledView> }.into_any()
}

fn card(table: Signal<Option<DataTable>>, confirm: ConfirmContext) -> AnyView {
    let with = move |read: fn(&DataTable) -> String| {
        Memo::new(move |_| table.with(|table| table.as_ref().map(read).unwrap_or_default()))
    };
    let title = with(|table| table.title.clone());
    let empty = with(|table| {
        if table.rows.is_empty() {
            table.empty.clone()
        } else {
            String::new()
        }
    });

    let notes = Memo::new(move |_| {
        table.with(|table| {
            table
                .as_ref()
                .map_or_else(Vec::new, |table| table.notes.clone())
        })
    });
    let note = |text: String| view! { <p class="muted">{sentence(&text)}</p> };

    // Rows are keyed by ID, so that a refresh does not recreate a focused button.
    let ids = Memo::new(move |_| {
        let ids = |table: &DataTable| table.rows.iter().map(|row| row.id.clone()).collect();
        table.with(|table| table.as_ref().map_or_else(Vec::new, ids))
    });
    let columns = move || {
        let columns = table.with(|table| table.as_ref().map_or(&[][..], |table| table.columns));
        let head = |name: &&'static str| view! { <th scope="col">{*name}</th> };
        columns.iter().map(head).collect_view()
    };

    let body = move || {
        let text = empty.get();
        if !text.is_empty() {
            return view! { <p class="muted">{text}</p> }.into_any();
        }

        view! {
            <div class="scroll" tabindex="0" role="region" aria-label=title>
                <table class="table stacked">
                    <thead><tr>{columns}<th scope="col"><span class="sr-only">"Actions"</span></th></tr></thead>
                    <tbody>
                        <For each=move || ids.get() key=String::clone let:id>{row(table, id, confirm)}</For>
                    </tbody>
                </table>
            </div>
        }
        .into_any()
    };

    view! {
        <section class="card">
            <h2>{title}</h2>
            {move || notes.get().into_iter().map(note).collect_view()}
            {body}
        </section>
    }
    .into_any()
}

fn row(table: Signal<Option<DataTable>>, id: String, confirm: ConfirmContext) -> AnyView {
    let id = StoredValue::new(id);
    let find = move || {
        table.with(|table| {
            let rows = table.as_ref().map_or(&[][..], |table| &table.rows);
            id.with_value(|id| rows.iter().find(|row| row.id == *id).cloned())
        })
    };
    let cells = Memo::new(move |_| find().map(|row| row.cells).unwrap_or_default());

    // The server rejects all modifications when login is disabled.
    let user = use_auth().current_user();
    let labels = Memo::new(move |_| {
        let row = find().filter(|_| user.with(Option::is_some));
        let actions = row.map(|row| row.actions).unwrap_or_default();
        actions
            .into_iter()
            .map(|(label, _)| label)
            .collect::<Vec<_>>()
    });

    let button = move |(index, label): (usize, &'static str)| {
        let on_click = move |_| {
            let confirmation = untrack(find).and_then(|row| row.actions.into_iter().nth(index));
            if let Some((_, confirmation)) = confirmation {
                confirm.open(confirmation);
            }
        };
        let aria_label = id.with_value(|id| format!("{label}: {id}"));
        view! { <button aria-label=aria_label on:click=on_click>{label}</button> }
    };

    let buttons = move || {
        labels
            .get()
            .into_iter()
            .enumerate()
            .map(button)
            .collect_view()
    };

    let columns = move || table.with(|table| table.as_ref().map_or(&[][..], |table| table.columns));
    let cells = move || {
        let columns = untrack(columns).iter().chain(std::iter::repeat(&""));
        let cell = |(content, column): (Cell, &&'static str)| cell(content, column);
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

/// Renders a cell. Narrow screens hide the table header and show `column` before the content instead.
fn cell(cell: Cell, column: &'static str) -> AnyView {
    match cell {
        Cell::Text(text, note) => {
            let column = (!text.is_empty()).then_some(column);
            view! {
                <td data-column=column>{text}" "<span class="muted small">{note}</span></td>
            }
            .into_any()
        }
        Cell::Code(text) => view! { <td class="wrap" data-column=column><code>{text}</code></td> }.into_any(),
        Cell::Warning(text, note) => view! {
            <td data-column=column>
                <b class="badge" data-level="warning">{text}</b>" "<span class="muted small">{note}</span>
            </td>
        }
        .into_any(),
        Cell::Command(text) => view! { <td class="wrap"><CommandLine text/></td> }.into_any(),
        Cell::Link(text, href) => {
            view! { <td class="wrap" data-column=column><a href=href>{text}</a></td> }.into_any()
        }
        Cell::Links(links, note) => {
            let link = |(text, href): (String, String)| view! { <a href=href>{text}</a>" " };
            let links = links.into_iter().map(link).collect_view();
            view! { <td class="wrap" data-column=column>{links}<span class="muted small">{note}</span></td> }
                .into_any()
        }
    }
}
