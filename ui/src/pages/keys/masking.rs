//! Masked values: the placeholder with its Reveal button, and the dialog for the masked prefixes.

use kvorum_admin_api::endpoints;
use kvorum_admin_api::settings::{ClusterConfig, SettingChanges};
use kvorum_settings::MASKED_PREFIXES;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::pages::keys::selected_key::Reveal;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use super::KeysContext;
use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Icon};
use crate::submit::use_submit;

const TITLE: &str = "Masked prefixes";

/// Shown instead of the selected key's value while it is masked.
#[component]
pub(super) fn MaskedValue() -> impl IntoView {
    let context: KeysContext = expect_context();
    let reveal = move |_| context.set_reveal(Reveal::Revealed);
    let headline = move || match context.reveal() {
        Reveal::Outdated => "This value has changed, and is masked again.",
        Reveal::Masked | Reveal::Revealed => "This value is masked.",
    };

    view! {
        <section class="value" aria-label="Value">
            <div class="masked-value">
                <p>
                    <b>{headline}</b>
                    <span class="muted small">"Revealing it is recorded in the audit log."</span>
                </p>
                <button on:click=reveal><Icon shape=IconName::Eye/>"Reveal"</button>
            </div>
        </section>
    }
    .into_any()
}

/// Button that opens the dialog, shown to root.
#[component]
pub(super) fn MaskedPrefixesButton() -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let is_root = use_auth().is_root();
    let request = use_submit();
    let open = move |_| {
        request.send(async move {
            confirm.open(form(&api::get(endpoints::GetConfig).await?));
            Ok(())
        });
    };

    view! {
        {move || is_root.get().then(|| view! { <button on:click=open>{TITLE}</button> })}
        {move || request.failure.get().map(|failure| view! { <span class="form-error" role="alert">{sentence(&failure.message)}</span> })}
    }
    .into_any()
}

fn form(config: &ClusterConfig) -> Form {
    let value = config
        .setting(MASKED_PREFIXES)
        .and_then(|setting| setting.value.as_deref());
    let prefixes: Vec<String> = serde_json::from_str(value.unwrap_or("[]")).unwrap_or_default();

    let field = FormField::multiline("prefixes", "Prefixes")
        .setting(MASKED_PREFIXES)
        .value(&prefixes.join("\n"))
        .placeholder("app/credentials/")
        .hint("One per line. Kubernetes Secrets are always masked.")
        .optional();

    let stored = prefixes.clone();
    let save = move |values: FormValues| {
        let changes = SettingChanges::default().set(MASKED_PREFIXES, setting(&stored, &values));
        async move {
            api::configure(changes).await?;
            Ok(FormOutcome::Close)
        }
    };
    Form::edit(TITLE, vec![field], save)
        .text(
            "The console hides the values under these prefixes until a user reveals them, which is audited. Clients \
             of the etcd API are not affected.",
        )
        .command(move |values| {
            let value = bytes::shell_word(setting(&prefixes, values).as_bytes());
            format!("kvorum config set {MASKED_PREFIXES} {value}")
        })
}

/// Returns the entered prefixes as a JSON array. A line that is `stored` keeps its spaces, and may be the empty prefix.
fn setting(stored: &[String], values: &FormValues) -> String {
    let lines = values.get("prefixes").split('\n');
    let prefixes: Vec<&str> = lines
        .filter_map(|line| {
            let is_stored = stored.iter().any(|prefix| prefix == line);
            let typed = Some(line.trim()).filter(|line| !line.is_empty());
            is_stored.then_some(line).or(typed)
        })
        .collect();
    serde_json::to_string(&prefixes).unwrap_or_default()
}
