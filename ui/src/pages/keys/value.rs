//! Value of a key as text, formatted JSON, YAML or hex dump; always rendered as text nodes, never as markup.

use kvorum_console_api::KeyDetail;
use kvorum_console_api::format;
use leptos::prelude::*;

use super::KeysContext;
use crate::api;
use crate::components::{CopyButton, LinkTab, LinkTabs};
use crate::keys_url::{DELIMITER, KeysUrl};
use crate::text::bytes;
use crate::text::value_format::{self, ValueFormat};

#[component]
pub(super) fn ValueSection(view: KeyDetail) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let value = StoredValue::new(view.value.bytes());
    let yaml = StoredValue::new(view.yaml.unwrap_or_default());
    let has_yaml = !yaml.with_value(String::is_empty);
    let form = Memo::new(move |_| {
        let wanted = shown.address.with(|address| address.form);
        value.with_value(|value| {
            wanted
                .filter(|form| form.supports(value, has_yaml))
                .unwrap_or_else(|| ValueFormat::best(value, has_yaml))
        })
    });

    let is_cut = view.value_cut;
    let copied = Signal::derive(move || match form.get() {
        _ if is_cut => None,
        ValueFormat::Yaml => Some(yaml.get_value()),
        _ => value.with_value(|value| bytes::readable(value).map(str::to_owned)),
    });
    let copy = move || {
        copied.get().map(
            |text| view! { <CopyButton text=Signal::derive(move || text.clone()) what="value"/> },
        )
    };

    let size = format::bytes(view.row.value_bytes);
    let key = view.row.key.bytes();
    let command = format!("etcdctl get --print-value-only {}", bytes::shell_key(&key));
    let cut = is_cut.then(|| {
        view! { <p class="quiet small">"The beginning of "{size}". All of it: "<code>{command}</code></p> }
    });

    // What cannot be copied whole.
    let is_file = is_cut || value.with_value(|value| bytes::readable(value).is_none());
    let download = is_file.then(|| {
        let at = shown.address.with_untracked(|address| address.at);
        let name = bytes::escaped(key.rsplit(|byte| *byte == DELIMITER).next().unwrap_or(&key));
        view! {
            <p class="small">
                <a href=api::value_href(&key, at) class="button" download=name rel="external">"Download the value"</a>
            </p>
        }
    });

    view! {
        <section class="value" aria-label="Value">
            <header>
                <h3>"Value"</h3>
                {copy}
                <span class="spring"></span>
                <LinkTabs label="Shown as" choices=choices(shown.address, form, value, has_yaml)/>
            </header>
            {move || value.with_value(|value| yaml.with_value(|yaml| body(value, yaml, form.get())))}
            {cut}
            {download}
        </section>
    }
}

fn body(value: &[u8], yaml: &str, form: ValueFormat) -> AnyView {
    if value.is_empty() {
        return view! { <p class="absent">"The value is empty."</p> }.into_any();
    }

    let text = bytes::in_order(match form {
        ValueFormat::Yaml => yaml.to_owned(),
        _ => String::from_utf8_lossy(value).into_owned(),
    });
    match form {
        ValueFormat::Text | ValueFormat::Yaml => {
            view! { <pre tabindex="0">{text}</pre> }.into_any()
        }
        ValueFormat::Json => {
            let piece = |(token, text): (value_format::JsonTokenKind, String)| view! { <span class=token.class()>{text}</span> };
            let pieces = value_format::format_json(&text)
                .into_iter()
                .map(piece)
                .collect_view();
            view! { <pre tabindex="0">{pieces}</pre> }.into_any()
        }
        ValueFormat::Hex => {
            let (dump, cut) = value_format::hex(value);
            let note = cut.then(|| view! { <p class="quiet small">"The first 8 KiB."</p> });
            view! { <pre tabindex="0" class="hex">{dump}</pre> {note} }.into_any()
        }
    }
}

/// Choice of the formats that fit the value.
fn choices(
    address: Memo<KeysUrl>,
    form: Memo<ValueFormat>,
    value: StoredValue<Vec<u8>>,
    has_yaml: bool,
) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        let fitting = ValueFormat::ALL
            .into_iter()
            .filter(|form| value.with_value(|value| form.supports(value, has_yaml)));
        fitting
            .map(|offered| LinkTab {
                label: offered.label(),
                href: address.with(|it| {
                    KeysUrl {
                        form: Some(offered),
                        ..it.clone()
                    }
                    .href()
                }),
                chosen: form.get() == offered,
            })
            .collect()
    })
}
