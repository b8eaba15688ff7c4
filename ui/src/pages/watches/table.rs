//! Table of watches, whose rows expand into the clients' connections.

use kvorum_admin_api::ByteString;
use kvorum_admin_api::deliveries::LatestChange;
use kvorum_admin_api::format;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::charts::plot::TimeRange;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::pages::watches::cluster::WatchLine;
use kvorum_ui_logic::pages::watches::delivery::DELIVERED_HELP;
use kvorum_ui_logic::pages::watches::groups::{Grouping, Row};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Menu, scaled_sparkline, status_text};
use crate::time_zone;

/// Number of rows, and of parts of a row, that are shown. The filter finds the others.
const ROWS_MAX: usize = 100;
const NO_BACKLOG_HELP: &str =
    "The member has sent all events. It cannot tell whether the client has read them.";

/// `total` is the number of watches in the cluster, which the rows may not all include.
#[component]
pub(super) fn WatchTable(
    rows: Memo<Vec<Row>>,
    grouping: Memo<Grouping>,
    total: Memo<u64>,
) -> impl IntoView {
    let heading = move |by_key: &'static str, by_client: &'static str| {
        move || {
            if grouping.get() == Grouping::ByKey {
                by_key
            } else {
                by_client
            }
        }
    };
    let ids = Memo::new(move |_| rows.with(|rows| ids(rows)));
    // All sparklines have one scale, so that a busy row stands out.
    let peak = Memo::new(move |_| {
        rows.with(|rows| {
            rows.iter()
                .flat_map(|row| &row.rates)
                .copied()
                .fold(0.0, f64::max)
        })
    });
    let group = move |id: String| {
        let row = Memo::new(move |_| rows.with(|rows| find(rows, &id)));
        view! { <Group row peak/> }
    };

    let note = move || {
        let shown: u64 = rows.with(|rows| rows.iter().take(ROWS_MAX).map(|row| row.watches).sum());
        (shown < total.get()).then(|| {
            let text = format!(
                "{} of {} watches are shown.",
                format::count(shown),
                format::count(total.get())
            );
            view! { <footer class="muted" role="status">{text}</footer> }
        })
    };

    view! {
        <div class="card listing watch-table" class:by-key=move || grouping.get() == Grouping::ByKey>
            <table>
                <thead>
                    <tr>
                        <th scope="col">{heading("Watched", "Client")}</th>
                        <th scope="col" class="wide-only">{heading("Clients", "Watched")}</th>
                        <th scope="col" class="number wide-only">"Watchers"</th>
                        <th scope="col" class="latest">"Latest change"</th>
                        <th scope="col" title=DELIVERED_HELP>{heading("Delivered to", "State")}</th>
                        <th scope="col" class="number wide-only">"Changes/s"</th>
                        <th scope="col"><span class="sr-only">"Actions"</span></th>
                    </tr>
                </thead>
                <For each=move || ids.get() key=String::clone children=group/>
            </table>
            {note}
        </div>
    }
    .into_any()
}

fn ids(rows: &[Row]) -> Vec<String> {
    rows.iter()
        .take(ROWS_MAX)
        .map(|row| row.id.clone())
        .collect()
}

/// Returns a row, or an empty one for the moment before its element is removed.
fn find(rows: &[Row], id: &str) -> Row {
    rows.iter()
        .find(|row| row.id == id)
        .cloned()
        .unwrap_or_default()
}

#[component]
fn Group(row: Memo<Row>, peak: Memo<f64>) -> impl IntoView {
    let is_expanded = RwSignal::new(false);
    let parts = Memo::new(move |_| {
        if is_expanded.get() {
            row.with(|row| ids(&row.parts))
        } else {
            Vec::new()
        }
    });
    let part = move |id: String| {
        let part = Memo::new(move |_| row.with(|row| find(&row.parts, &id)));
        let name = move || part.with(|part| part.name.clone());
        // A narrow screen has no column for it.
        let detail = move || part.with(|part| part.detail.clone());
        view! { <tr class="part"><th scope="row">{name}<span>{detail}</span></th>{cells(part, peak)}</tr> }
    };

    view! {
        <tbody>
            <tr class:expanded=is_expanded>
                <th scope="row">
                    <button class="row" aria-expanded=move || is_expanded.get().to_string() on:click=move |_| is_expanded.update(|is| *is = !*is)>
                        <span>{move || row.with(|row| row.name.clone())}</span>
                    </button>
                </th>
                {cells(row, peak)}
            </tr>
            <For each=move || parts.get() key=String::clone children=part/>
        </tbody>
    }
}

/// Renders all cells of a row but the first.
fn cells(row: Memo<Row>, peak: Memo<f64>) -> AnyView {
    let state = Memo::new(move |_| row.with(|row| (row.delivery.clone(), row.problem.clone())));
    let state = move || match state.get() {
        (None, None) => {
            view! { <span class="muted" title=NO_BACKLOG_HELP>"no backlog"</span> }.into_any()
        }
        (delivery, problem) => {
            let delivery = delivery.map(|status| status_text(status, DELIVERED_HELP));
            let problem = problem
                .map(|problem| view! { <span class="badge" data-level="warning">{problem}</span> });
            (delivery, problem).into_any()
        }
    };
    let latest = Memo::new(move |_| row.with(|row| row.latest.clone()));
    let latest = move || latest.get().map(latest_change);
    let rate = move || {
        row.with(|row| {
            row.rates
                .last()
                .copied()
                .map_or_else(|| "–".to_owned(), format::rate)
        })
    };

    view! {
        <td class="wide-only detail">{move || row.with(|row| row.detail.clone())}</td>
        <td class="number wide-only">{move || format::count(row.with(|row| row.watches))}</td>
        <td class="latest">{latest}{move || row.with(|row| row.position.clone())}</td>
        <td class="state">{state}</td>
        <td class="number wide-only"><span class="rate">{move || row.with(|row| trend(&row.rates, peak.get()))}<span>{rate}</span></span></td>
        <td class="row-actions">{actions(row)}</td>
    }
    .into_any()
}

fn latest_change((change, href): (LatestChange, String)) -> AnyView {
    let author = change.author.map(|author| format!(" by {author}"));
    let time = change
        .unix_ms
        .map(|unix_ms| format!(", {}", time_zone::short(unix_ms)));
    view! { <a href=href>{format!("Revision {}", format::signed(change.revision))}</a>{author}{time} }.into_any()
}

/// Draws the values of the polls since the page was opened.
pub(super) fn trend(values: &[f64], peak: f64) -> AnyView {
    let points = (0..).zip(values.iter().copied().map(Some)).collect();
    let last = values.len().saturating_sub(1) as u64;
    scaled_sparkline(
        &points,
        TimeRange {
            end_ms: last,
            span_ms: last.max(1),
        },
        peak,
    )
}

fn actions(row: Memo<Row>) -> AnyView {
    let confirm: ConfirmContext = expect_context();
    let is_root = use_auth().is_root();
    let line = Memo::new(move |_| row.with(|row| row.line.clone()));

    // A group has a link to its changes only if all its parts watch the same.
    let changes = Memo::new(move |_| {
        row.with(|row| {
            let mut lines = row
                .line
                .iter()
                .chain(row.parts.iter().filter_map(|part| part.line.as_ref()));
            let first = lines.next()?;
            lines
                .all(|line| line.range == first.range)
                .then(|| changes_href(first))?
        })
    });
    let can_cancel = Memo::new(move |_| is_root.get() && line.with(Option::is_some));
    let cancel = move |_| {
        if let Some(line) = line.get_untracked() {
            confirm.open(confirm_cancel(&line));
        }
    };
    let label = Signal::derive(move || {
        row.with(|row| {
            format!(
                "More actions: {}",
                row.line.as_ref().map_or(&row.name, |_| &row.detail)
            )
        })
    });

    view! {
        <Show when=move || can_cancel.get() || changes.with(Option::is_some)>
            <Menu label>
                {move || changes.get().map(|href| view! { <a href=href>"Show changes"</a> })}
                {move || can_cancel.get().then(|| view! { <button class="destructive" on:click=cancel>"Cancel watch"</button> })}
            </Menu>
        </Show>
    }
    .into_any()
}

/// Returns the URL of the changes to what a line watches, if that is a key or a prefix.
fn changes_href(line: &WatchLine) -> Option<String> {
    let watch = &line.watch;
    let name = watch.key.bytes();
    let end = watch.range_end.as_ref().map(ByteString::bytes);
    let is_prefix = end.is_none_or(|end| end == bytes::prefix_end(&name));
    (is_prefix && !watch.is_range_truncated).then(|| ChangesUrl::under(&name).href())
}

fn confirm_cancel(line: &WatchLine) -> Confirmation {
    let which = match line.watch.watches {
        0 | 1 => String::new(),
        watches => format!(
            " This row stands for {} watches. Only the oldest, or the one furthest behind, is canceled.",
            format::count(watches)
        ),
    };
    let text = format!(
        "Opened by {} ({}, port {}).{which} The client stops receiving events and is notified that an administrator \
         canceled the watch. Many clients then create a new one.",
        line.client_name(),
        line.origin(),
        line.watch.port,
    );

    let (member_id, id) = (line.member_id, line.watch.id.clone());
    let title = format!("Cancel watch on {}?", line.range);
    Confirmation::new(title, text, "Cancel watch", String::new(), move || {
        let canceled = api::cancel_watch(member_id, id.clone());
        async move { canceled.await.map(drop) }
    })
}
