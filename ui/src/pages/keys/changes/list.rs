//! The list of entries, by day.

use kvorum_admin_api::changes::{ChangeEntry, ChangeList, ConstantKey, RevisionRange};
use kvorum_admin_api::format;
use kvorum_admin_api::past::PastGap;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::changes::{describe_constant, history_href, parent};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::components::author_badge;
use crate::{api, time_zone};

const DAY_MS: i64 = 86_400_000;

/// `selected` has the revisions of the selected entry. A row stays in place while others arrive, and keeps the focus.
#[component]
pub(super) fn Entries(
    url: Memo<ChangesUrl>,
    list: Memo<ChangeList>,
    selected: Memo<Vec<RevisionRange>>,
) -> impl IntoView {
    // Each entry, with its day if that differs from the one above.
    let rows = move || {
        let entries = list.with(|list| list.entries.clone());
        let mut above = None;
        let rows = entries.into_iter().map(|entry| {
            let day = Some(day_name(entry.last_unix_ms));
            let heading = day.clone().filter(|_| day != above);
            above = day;
            (heading, entry)
        });
        rows.collect::<Vec<_>>()
    };
    // The gaps that follow the entry with this last revision, or else precede all entries.
    let gaps = move |after: Option<i64>| {
        move || {
            list.with(|list| {
                let is_here = |gap: &&PastGap| {
                    let newer = list.entries.iter().map(|entry| entry.last_revision);
                    newer.take_while(|last| *last > gap.after_revision).last() == after
                };
                let row = |gap: &PastGap| view! { <li class="gap"><p class="callout">{gap.describe(time_zone::moment)}</p></li> };
                Vec::from_iter(list.past.gaps.iter().filter(is_here).map(row))
            })
        }
    };
    let identity = move |(day, entry): &(Option<String>, ChangeEntry)| {
        let prefix = url.with_untracked(|url| url.prefix.clone());
        (
            day.clone(),
            prefix,
            entry.first_revision,
            entry.last_revision,
            entry.key_count(),
        )
    };

    view! {
        <ConstantKeys url list/>
        <ol aria-label="Changes, newest first">
            {gaps(None)}
            <For each=rows key=identity children=move |(day, entry)| (row(url, day, &entry, selected), gaps(Some(entry.last_revision)))/>
        </ol>
    }
    .into_any()
}

fn day_name(unix_ms: Option<u64>) -> String {
    let day = |unix_ms| time_zone::day_and_time(unix_ms).0;
    let now_ms = api::now_ms().cast_signed();

    match unix_ms.map(|unix_ms| day(unix_ms.cast_signed())) {
        None => "Time not recorded".to_owned(),
        Some(name) if name == day(now_ms) => "Today".to_owned(),
        Some(name) if name == day(now_ms - DAY_MS) => "Yesterday".to_owned(),
        Some(name) => name,
    }
}

fn row(
    url: Memo<ChangesUrl>,
    day: Option<String>,
    entry: &ChangeEntry,
    selected: Memo<Vec<RevisionRange>>,
) -> AnyView {
    let (revision, unix_ms) = (entry.last_revision, entry.last_unix_ms);
    let keys = url.with_untracked(|url| entry.describe_keys(parent(&url.prefix), bytes::escaped));
    let time = move || unix_ms.map(|unix_ms| time_zone::day_and_time(unix_ms.cast_signed()).1);

    let revisions = entry.revisions();
    let managers = entry.describe_managers();
    let managers = managers.map(|names| view! { <span class="managers muted small" title="From managedFields">{names}</span> });

    let is_object = entry.object.is_some();
    let more = if entry.is_partial { "+" } else { "" };
    let count = |(keys, kind): (u64, &'static str)| {
        let count = (!is_object).then(|| format!("{}{more} ", format::count(keys)));
        view! { <span data-kind=kind>{count}{kind}</span> }
    };
    let counts: Vec<_> = entry.counts().map(count).collect();

    view! {
        <li>
            {day.map(|day| view! { <h2>{day}</h2> })}
            <a
                href=move || url.with(|url| url.select(revisions.clone()).href())
                data-noscroll=""
                aria-current=move || selected.with(|selected| selected.last().is_some_and(|range| range.last == revision)).then_some("true")
            >
                <time>{time}</time>
                {author_badge(&entry.author)}
                <span class="key">{keys}{managers}</span>
                <span class="counts">{counts}</span>
            </a>
        </li>
    }
    .into_any()
}

/// One row for the keys that change constantly, which expands to a row for each.
#[component]
fn ConstantKeys(url: Memo<ChangesUrl>, list: Memo<ChangeList>) -> impl IntoView {
    let folder = Memo::new(move |_| url.with(|url| parent(&url.prefix).to_vec()));
    let summary = Memo::new(move |_| list.with(|list| describe_constant(list, &folder.get())));
    let heading = move || {
        let (name, rate) = summary.get()?;
        Some(
            view! { <code>{name}</code>{format!(" {rate}; some of these changes are not listed below")} },
        )
    };

    let row = move |constant: &ConstantKey| {
        let key = constant.key.bytes();
        view! {
            <a href=history_href(&key) title="Show its history">
                <span class="key">{bytes::escaped(bytes::last_segment(&key, &folder.get()))}</span>
                <span class="muted small">{constant.describe_rate()}</span>
                {author_badge(&constant.author)}
                <span class="muted small omitted">{sentence(&constant.describe_omitted())}</span>
            </a>
        }
        .into_any()
    };
    let rows = move || list.with(|list| list.constant_keys.iter().map(row).collect::<Vec<_>>());

    let more = move || {
        let has_more = list.with(|list| list.constant_count > list.constant_keys.len() as u64);
        has_more.then(|| view! { <p class="empty-text">"To see the others, open a subfolder."</p> })
    };

    view! {
        <Show when=move || summary.with(Option::is_some)>
            <details class="constant"><summary>{heading}</summary>{rows}{more}</details>
        </Show>
    }
    .into_any()
}
