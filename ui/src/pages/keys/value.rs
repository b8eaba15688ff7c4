//! Displays a value as text, formatted JSON, YAML or a hex dump. Values are always text nodes, never markup.

use kvorum_admin_api::KeyDetail;
use kvorum_admin_api::format;
use kvorum_ui_logic::keys_url::{DELIMITER, KeysUrl};
use kvorum_ui_logic::pages::keys::selected_key::Reveal;
use kvorum_ui_logic::text::bytes;
use kvorum_ui_logic::text::value_format::{self, ValueFormat};
use kvorum_ui_logic::text::value_text;
use leptos::prelude::*;

use super::KeysContext;
use super::code::highlighted;
use crate::api;
use crate::components::{CopyButton, LinkTab, LinkTabs};

/// Size above which a text takes the full width even if it has few lines, as compact JSON does.
const PANEL_BYTES_MAX: usize = 1024;

#[component]
pub(super) fn ValueSection(view: KeyDetail) -> impl IntoView {
    let context: KeysContext = expect_context();
    let value = StoredValue::new(view.value.bytes());
    let yaml = StoredValue::new(view.yaml.unwrap_or_default());
    let has_yaml = !yaml.with_value(String::is_empty);
    let format = Memo::new(move |_| {
        let requested = context.url.with(|url| url.format);
        value.with_value(|value| {
            requested
                .filter(|format| format.supports(value, has_yaml))
                .unwrap_or_else(|| ValueFormat::best(value, has_yaml))
        })
    });

    let is_revealed = view.is_revealed;
    let hide = is_revealed.then(
        || view! { <button on:click=move |_| context.set_reveal(Reveal::Masked)>"Hide"</button> },
    );
    let is_truncated = view.is_value_truncated;
    let copied = Signal::derive(move || match format.get() {
        _ if is_truncated => None,
        ValueFormat::Yaml => Some(yaml.get_value()),
        _ => value.with_value(|value| bytes::readable(value).map(str::to_owned)),
    });
    let copy = move || {
        copied.get().map(
            |text| view! { <CopyButton text=Signal::derive(move || text.clone()) subject="value"/> },
        )
    };

    let size = format::bytes(view.summary.value_bytes);
    let key = view.summary.key.bytes();
    let command = format!("etcdctl get --print-value-only {}", bytes::shell_key(&key));
    let truncated = is_truncated.then(|| {
        view! { <p class="muted small">"Truncated ("{size}" total). Full value: "<code>{command}</code></p> }
    });

    // Offer a download for values that cannot be copied in full.
    let is_file = is_truncated || value.with_value(|value| bytes::readable(value).is_none());
    let download = is_file.then(|| {
        let at = context.url.with_untracked(KeysUrl::key_revision);
        let name = bytes::escaped(key.rsplit(|byte| *byte == DELIMITER).next().unwrap_or(&key));
        view! {
            <p class="small">
                <a href=api::value_href(&key, at, is_revealed) class="button" download=name rel="external">"Download value"</a>
            </p>
        }
    });

    let is_long = value.with_value(|value| {
        bytes::readable(value)
            .is_some_and(|text| text.len() > PANEL_BYTES_MAX || value_text::is_long(text))
    });

    view! {
        <section class="value" class:long=is_long aria-label="Value">
            <header>
                <h3 class="sr-only">"Value"</h3>
                {copy}
                <span class="spacer"></span>
                {hide}
                <LinkTabs label="Format" choices=choices(context.url, format, value, has_yaml)/>
            </header>
            {move || value.with_value(|value| yaml.with_value(|yaml| body(value, yaml, format.get())))}
            {truncated}
            {download}
        </section>
    }
}

fn body(value: &[u8], yaml: &str, format: ValueFormat) -> AnyView {
    if value.is_empty() {
        return view! { <p class="empty-text">"The value is empty."</p> }.into_any();
    }

    let text = bytes::visible_lines(match format {
        ValueFormat::Yaml => yaml.as_bytes(),
        _ => value,
    });
    match format {
        ValueFormat::Text | ValueFormat::Yaml => {
            view! { <pre tabindex="0">{highlighted(&text)}</pre> }.into_any()
        }
        ValueFormat::Json => {
            let piece = |(token, text): (value_format::TokenKind, String)| {
                view! { <span class=token.class()>{text}</span> }
            };
            let pieces = value_format::format_json(&text)
                .into_iter()
                .map(piece)
                .collect_view();
            view! { <pre tabindex="0">{pieces}</pre> }.into_any()
        }
        ValueFormat::Hex => {
            let (dump, truncated) = value_format::hex(value);
            let note =
                truncated.then(|| view! { <p class="muted small">"Showing the first 8 KiB."</p> });
            view! { <pre tabindex="0" class="hex">{dump}</pre> {note} }.into_any()
        }
    }
}

/// Returns a tab for each format that supports the value.
fn choices(
    url: Memo<KeysUrl>,
    format: Memo<ValueFormat>,
    value: StoredValue<Vec<u8>>,
    has_yaml: bool,
) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        let supported = ValueFormat::ALL
            .into_iter()
            .filter(|format| value.with_value(|value| format.supports(value, has_yaml)));
        supported
            .map(|offered| LinkTab {
                label: offered.label(),
                href: url.with(|url| {
                    KeysUrl {
                        format: Some(offered),
                        ..url.clone()
                    }
                    .href()
                }),
                selected: format.get() == offered,
            })
            .collect()
    })
}
