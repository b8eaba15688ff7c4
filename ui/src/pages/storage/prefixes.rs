//! Storage usage by prefix. Folders can be drilled into, and each row links to the Keys page.

use kvorum_admin_api::{PrefixUsage, StorageUsage, format};
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::{KeysUrl, ancestors};
use kvorum_ui_logic::pages::storage::prefixes::{Measurement, StoreSize, with_prefix};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::api;
use crate::components::{Breadcrumbs, Icon, Loaded, RelativeTime};
use crate::live_context::use_live;
use crate::loader::use_loader;
use crate::query::use_query;

#[component]
pub(super) fn Prefixes() -> impl IntoView {
    let query = use_query();
    let location = use_location();
    let path = location.pathname;
    let search = location.search;
    let prefix =
        Memo::new(move |_| query.with(|query| KeysUrl::parse(|name| query.get(name)).prefix));
    let link = move |prefix: &[u8]| {
        path.with(|path| search.with(|search| with_prefix(path, search, prefix)))
    };
    let crumbs = Memo::new(move |_| {
        let mut crumbs = vec![("All keys".to_owned(), link(b""))];
        let parents = prefix.with(|prefix| ancestors(prefix)).into_iter();
        crumbs.extend(parents.map(|(name, prefix)| (name, link(&prefix))));
        crumbs
    });

    let live = use_live();
    let store = live.select(|overview| StoreSize {
        bytes: overview.now.store.db_size,
        alarms: overview.alarms.len(),
    });
    let measured = RwSignal::new(None::<Measurement>);
    let usage = use_loader(
        move || prefix.get(),
        move |prefix| async move {
            let (store, started_ms) =
                (store.try_get_untracked().unwrap_or_default(), api::now_ms());
            let usage = api::prefix_usage(&prefix).await;
            let ended_ms = api::now_ms();
            let _ = measured.try_set(Some(Measurement {
                store,
                started_ms,
                ended_ms,
            }));
            Ok((prefix, usage?))
        },
    );

    let status = usage.after_edits().status;
    let reload = move || status.reload.run(());
    Effect::new(move || {
        let (store, now_ms) = (store.get(), live.clock_ms.get());
        let is_due = measured
            .get_untracked()
            .is_some_and(|measured| measured.is_due(store, now_ms));
        if is_due && !status.is_loading.get_untracked() {
            reload();
        }
    });

    // An unchanged store is as it was measured, however long ago.
    let age = move || {
        let outdated = measured
            .get()
            .filter(|measured| measured.store != store.get())?;
        Some(view! { "Measured "<RelativeTime unix_ms=outdated.started_ms.cast_signed()/> })
    };

    view! {
        <section class="browser usage" aria-labelledby="usage">
            <header class="head">
                <h2 id="usage">"Storage by prefix"</h2>
                <span class="muted small">"Excludes 20 KiB of fixed overhead"</span>
                <span class="spacer"></span>
                <span class="muted small">{age}</span>
                <button on:click=move |_| reload()>"Refresh"</button>
            </header>
            <Breadcrumbs links=crumbs/>
            <div class:stale=status.is_outdated>
                <Loaded loader=usage lines=5 let:usage>{table(&usage.1, &usage.0, &link)}</Loaded>
            </div>
        </section>
    }
    .into_any()
}

fn table(usage: &StorageUsage, parent: &[u8], link: &dyn Fn(&[u8]) -> String) -> AnyView {
    if usage.folders.is_empty() {
        return view! { <p class="card muted">"No keys found."</p> }.into_any();
    }

    let total = usage.bytes;
    let row = |used: &PrefixUsage| row(used, parent, total, link);
    let sum_row = |name: &'static str, bytes: u64| {
        view! { <tr><th scope="row"><span class="row">{name}</span></th><td class="number">{format::bytes(bytes)}</td></tr> }
    };
    let unlisted = total - usage.folders.iter().map(|used| used.bytes).sum::<u64>();

    view! {
        <div class="usage-tables">
            <div class="card listing">
                <table aria-label="Prefixes">
                    <thead>
                        <tr>
                            <th scope="col">"Prefix"</th>
                            <th scope="col" class="number">"Size"</th>
                            <th scope="col" class="number">"Share"</th>
                            <th scope="col" class="number wide-only">"Keys"</th>
                            <th scope="col" class="number wide-only">"Versions"</th>
                            <th scope="col"><span class="sr-only">"Actions"</span></th>
                        </tr>
                    </thead>
                    <tbody>{usage.folders.iter().map(row).collect_view()}</tbody>
                    <tfoot>{(unlisted > 0).then(|| sum_row("Smaller prefixes", unlisted))}{sum_row("Total", total)}</tfoot>
                </table>
            </div>
            <div class="card listing">
                <table aria-label="Largest keys">
                    <thead><tr><th scope="col">"Largest keys"</th><th scope="col" class="number">"Size"</th></tr></thead>
                    <tbody>{usage.largest_keys.iter().map(key_row).collect_view()}</tbody>
                </table>
            </div>
        </div>
    }
    .into_any()
}

fn key_row(used: &PrefixUsage) -> AnyView {
    let key = used.prefix.bytes();
    let folder = key
        .iter()
        .rposition(|byte| *byte == b'/')
        .map_or(0, |end| end + 1);
    let href = KeysUrl::default().under(&key[..folder]).open(&key).href();
    let note = match (used.keys, used.versions) {
        (0, _) => "deleted".to_owned(),
        (_, 1) => String::new(),
        (_, versions) => format!("{} versions", format::count(versions)),
    };

    view! {
        <tr>
            <th scope="row">
                <a href=href class="row" title=bytes::escaped(&key)>
                    <span class="key">{bytes::escaped(&key)}</span>
                    <span class="muted small">{note}</span>
                </a>
            </th>
            <td class="number">{format::bytes(used.bytes)}</td>
        </tr>
    }
    .into_any()
}

fn row(
    used: &PrefixUsage,
    parent: &[u8],
    total: u64,
    link: &dyn Fn(&[u8]) -> String,
) -> impl IntoView + use<> {
    let prefix = used.prefix.bytes();
    // Bulk actions would also affect the subfolders, which a row of direct keys does not count.
    let keys = KeysUrl {
        bulk_actions: !used.is_direct,
        ..KeysUrl::default().under(&prefix)
    }
    .href();
    let (name, href, icon) = if used.is_direct {
        (describe_direct_keys(&prefix), keys.clone(), None)
    } else {
        (
            bytes::escaped(bytes::last_segment(&prefix, parent)),
            link(&prefix),
            Some(view! { <Icon shape=IconName::Folder/> }),
        )
    };

    let label = format!("Manage {}", bytes::escaped(&prefix));
    let share = used.bytes as f64 / total.max(1) as f64;
    view! {
        <tr class:folder=!used.is_direct style=("--share", format!("{:.1}%", share * 100.0))>
            <th scope="row">
                <a href=href class="row" data-noscroll="" title=bytes::escaped(&prefix)>
                    {icon}
                    <span class="key">{name}</span>
                </a>
            </th>
            <td class="number">{format::bytes(used.bytes)}</td>
            <td class="number">{format::percent(share)}</td>
            <td class="number wide-only">{format::count(used.keys)}</td>
            <td class="number wide-only">{format::count(used.versions)}</td>
            <td class="number">
                <a href=keys class="to-keys" title=label.clone() aria-label=label>"Manage"</a>
            </td>
        </tr>
    }
}

/// Labels the keys that are in no subfolder of `prefix`.
fn describe_direct_keys(prefix: &[u8]) -> String {
    match prefix {
        [] => "top-level keys".to_owned(),
        prefix => format!("keys directly in {}", bytes::escaped(prefix)),
    }
}
