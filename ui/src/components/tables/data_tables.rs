//! Declarative tables. All administration pages share one component and one response type.

use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::components::tables::data_tables::row_order::{Sort, visible_ids};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable};
use kvorum_ui_logic::page_list;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::components::{ConfirmContext, CopyButton, Menu, PolledView, Timestamp, UsageBar};
use crate::loader::Loader;

const CARD: &str = "card table-card";

/// Renders each of `tables` as a card. A click on a column header sorts the
/// rows; counts, sizes and durations are sorted by value.
#[component]
pub(crate) fn DataTables(
    tables: Loader<Vec<DataTable>>,
    confirm: ConfirmContext,
    /// Whether tables with several rows have a filter input.
    #[prop(optional)]
    filterable: bool,
    /// Whether the tables have the metrics of a time range, which must not be readable while another one loads.
    #[prop(optional)]
    is_of_range: bool,
    /// Text by which the rows are filtered, for a page that has the input itself.
    #[prop(optional)]
    filter: Option<Signal<String>>,
) -> impl IntoView {
    let Loader {
        last: response,
        status,
    } = tables;
    let count = Memo::new(move |_| {
        response.with(|tables| tables.as_ref().map_or(0, |tables| tables.len()))
    });
    let outdated = if is_of_range {
        "card table-card other-range"
    } else {
        "card table-card stale"
    };
    let class = Signal::derive(move || {
        if status.is_outdated.get() {
            outdated
        } else {
            CARD
        }
    });
    let card = move |index: usize| {
        // A memo, so that the rows can read the table without copying it.
        let read =
            move |_: Option<&_>| response.with(|tables| tables.as_ref()?.get(index).cloned());
        let table = Memo::new_with_compare(read, |_, _| true).into();
        filtered_card(table, filterable, filter, class, confirm)
    };
    let cards = move || (0..count.get()).map(card).collect_view();
    view! { <PolledView status lines=5>{cards}</PolledView> }.into_any()
}

/// Renders one table, for a page that fetches its own data.
pub(crate) fn table_card(
    table: Signal<Option<DataTable>>,
    filterable: bool,
    confirm: ConfirmContext,
) -> AnyView {
    filtered_card(table, filterable, None, CARD.into(), confirm)
}

fn filtered_card(
    table: Signal<Option<DataTable>>,
    filterable: bool,
    page_filter: Option<Signal<String>>,
    class: Signal<&'static str>,
    confirm: ConfirmContext,
) -> AnyView {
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
    let own_filter = RwSignal::new(String::new());
    let filter = page_filter.unwrap_or_else(|| own_filter.into());
    let sort = RwSignal::new(None);
    let ids = Memo::new(move |_| {
        let ids = |table: &DataTable| visible_ids(&table.rows, &filter.get(), sort.get());
        table.with(|table| table.as_ref().map_or_else(Vec::new, ids))
    });

    let header = Memo::new(move |_| {
        let header = |table: &DataTable| (table.columns, table.rows.len() > 1);
        table.with(|table| table.as_ref().map(header).unwrap_or_default())
    });
    let columns = move || {
        let (columns, is_sortable) = header.get();
        let head = |(index, name): (usize, &&'static str)| {
            column_header(name, index, is_sortable.then_some(sort))
        };
        columns.iter().enumerate().map(head).collect_view()
    };

    let has_filter =
        Memo::new(move |_| filterable && (header.get().1 || !filter.with(String::is_empty)));
    let filter_input = move || has_filter.get().then(|| filter_input(title, own_filter));
    let no_match = move || {
        let is_filtered_out = ids.with(Vec::is_empty) && !filter.with(String::is_empty);
        is_filtered_out.then(
            || view! { <p class="muted no-match" role="status">"No rows match the filter."</p> },
        )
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
            {no_match}
        }
        .into_any()
    };

    let page = page_list::find(&use_location().pathname.get_untracked());
    let is_repeated = move || page.is_some_and(|page| page.is_titled(&title.get()));

    view! {
        <section class=class>
            <header><h2 class:sr-only=is_repeated>{title}</h2>{filter_input}</header>
            {move || notes.get().into_iter().map(note).collect_view()}
            {body}
        </section>
    }
    .into_any()
}

fn filter_input(title: Memo<String>, filter: RwSignal<String>) -> AnyView {
    view! {
        <input
            class="table-filter"
            type="search"
            placeholder="Filter"
            aria-label=move || format!("Filter {}", title.get())
            autocomplete="off"
            spellcheck="false"
            prop:value=filter
            on:input=move |event| filter.set(event_target_value(&event))
        />
    }
    .into_any()
}

/// Renders a column header, as a button if the table can be sorted.
fn column_header(
    name: &'static str,
    column: usize,
    sort: Option<RwSignal<Option<Sort>>>,
) -> AnyView {
    let Some(sort) = sort.filter(|_| !name.is_empty()) else {
        return view! { <th scope="col">{name}</th> }.into_any();
    };

    let direction = move || {
        let sort = sort.get().filter(|sort| sort.column == column)?;
        Some(if sort.is_descending {
            "descending"
        } else {
            "ascending"
        })
    };
    let toggle = move |_| sort.update(|sort| *sort = Sort::toggle(*sort, column));
    view! { <th scope="col" aria-sort=direction><button class="sort" on:click=toggle>{name}</button></th> }.into_any()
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
    let auth = use_auth();
    let user = auth.current_user();
    let is_permitted = move |dialog: &Confirmation| {
        let mut keys = dialog.written_keys.iter();
        keys.all(|keys| auth.can_write_any() && keys.iter().all(|key| auth.can_write(key)))
    };
    let labels = Memo::new(move |_| {
        let row = find().filter(|_| user.with(Option::is_some));
        let actions = row.map(|row| row.actions).unwrap_or_default();
        actions
            .into_iter()
            .enumerate()
            .filter(|(_, (_, dialog))| is_permitted(dialog))
            .map(|(index, (label, dialog))| (index, (label, dialog.belongs_in_menu())))
            .collect::<Vec<_>>()
    });

    let button = move |(index, (label, is_destructive)): (usize, (&'static str, bool))| {
        let on_click = move |_| {
            let confirmation = untrack(find).and_then(|row| row.actions.into_iter().nth(index));
            if let Some((_, confirmation)) = confirmation {
                confirm.open(confirmation);
            }
        };
        let aria_label = id.with_value(|id| format!("{label}: {id}"));
        view! { <button class:destructive=is_destructive aria-label=aria_label on:click=on_click>{label}</button> }
    };

    let buttons = move || {
        let actions = labels.get().into_iter();
        let (destructive, safe): (Vec<_>, Vec<_>) =
            actions.partition(|(_, (_, is_destructive))| *is_destructive);
        let menu = (!destructive.is_empty()).then(|| {
            let label = id.with_value(|id| format!("More actions: {id}"));
            view! { <Menu label>{destructive.into_iter().map(button).collect_view()}</Menu> }
        });
        view! { {safe.into_iter().map(button).collect_view()}{menu} }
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
            <td class="number row-actions">{buttons}</td>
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
        Cell::Remark(is_critical, text, note) => view! {
            <td class="remark" class:is-critical=is_critical data-column=column>
                <span>{text}" "<span class="muted small">{note}</span></span>
            </td>
        }
        .into_any(),
        Cell::Code(text) => view! { <td class="wrap" data-column=column><code>{text}</code></td> }.into_any(),
        Cell::Warning(text, note) => self::cell(Cell::Badge("warning", text, note), column),
        Cell::Badge(level, text, note) => view! {
            <td class="state" data-column=column>
                <b class="badge" data-level=level>{text}</b>" "<span class="muted small">{note}</span>
            </td>
        }
        .into_any(),
        Cell::Quantity(_, cell) => self::cell(*cell, column),
        Cell::Usage(text, fraction) => view! {
            <td data-column=column>
                <div class="usage-cell">{text}<UsageBar label="Part of the quota" used=fraction allocated=fraction/></div>
            </td>
        }
        .into_any(),
        Cell::Time(unix_ms) => view! { <td data-column=column><Timestamp unix_ms/></td> }.into_any(),
        Cell::Abbreviated(shown, full) => view! {
            <td data-column=column>
                <span class="serial"><code title=full.clone()>{shown}</code><CopyButton text=full subject="full value"/></span>
            </td>
        }
        .into_any(),

        Cell::Link(text, href) => {
            view! { <td class="wrap" data-column=column><a href=href>{text}</a></td> }.into_any()
        }
        Cell::Links(links, note) => {
            let link = |(text, href): (String, String)| {
                // The router must leave a file from the API to the browser.
                let download = href.starts_with("/admin/").then_some("");
                view! { <a href=href download=download>{text}</a>" " }
            };
            let links = links.into_iter().map(link).collect_view();
            view! { <td class="wrap" data-column=column>{links}<span class="muted small">{note}</span></td> }
                .into_any()
        }
    }
}
