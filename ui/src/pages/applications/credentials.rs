//! New credentials: the download and the example code.

use std::sync::Arc;

use kvorum_admin_api::applications::{ApplicationCredentials, Snippet};
use kvorum_ui_logic::components::dialogs::confirm::form::FormOutcome;
use leptos::prelude::*;

use crate::components::result_view;
use crate::components::{CodeBlock, CommandLine, with_code};

/// Shows the credentials in the dialog. They exist only in this view.
pub(crate) fn outcome(credentials: ApplicationCredentials) -> FormOutcome {
    let title = format!("Credentials of {}", credentials.name);
    let credentials = Arc::new(credentials);
    FormOutcome::view(&title, result_view(move || view(Arc::clone(&credentials))))
}

fn view(credentials: Arc<ApplicationCredentials>) -> AnyView {
    let name = &credentials.name;
    let archive = format!("{name}.tar");
    let unpack = format!("tar -xf {archive} && cd {name}");
    let href = format!("data:application/x-tar;base64,{}", credentials.archive.0);
    let files: Vec<&str> = credentials
        .files
        .iter()
        .map(|file| file.name.as_str())
        .collect();
    let contents = format!("{}. They cannot be downloaded later.", files.join(", "));
    let renewal = credentials.renewal.clone();

    let warnings = credentials
        .warnings
        .iter()
        .map(|text| view! { <p class="inline-notice"><span>{with_code(text)}</span></p> })
        .collect_view();

    let selected = RwSignal::new(0);
    let tab = |(index, snippet): (usize, &Snippet)| {
        let is_selected = move || (selected.get() == index).to_string();
        view! {
            <button type="button" aria-pressed=is_selected on:click=move |_| selected.set(index)>
                {snippet.client.clone()}
            </button>
        }
    };
    let tabs = credentials
        .snippets
        .iter()
        .enumerate()
        .map(tab)
        .collect_view();
    let example = move || {
        credentials
            .snippets
            .get(selected.get())
            .cloned()
            .map(example)
    };

    view! {
        <div class="credentials">
            {warnings}
            <h3>"1. Download the files"</h3>
            <div class="credentials-download">
                <a class="button primary" href=href download=archive.clone()>"Download "{archive.clone()}</a>
                <p class="muted small">{contents}</p>
            </div>
            <h3>"2. Unpack them on the client's host"</h3>
            <CommandLine text=unpack/>
            <h3>"3. Connect"</h3>
            <div class="switch" role="group" aria-label="Client">{tabs}</div>
            {example}
            <h3>"Renewal"</h3>
            <p class="muted small">{with_code(&renewal)}</p>
        </div>
    }
    .into_any()
}

fn example(Snippet { note, code, .. }: Snippet) -> AnyView {
    let code = (!code.is_empty()).then(|| view! { <CodeBlock text=code subject="example"/> });
    view! { <p class="muted small">{with_code(&note)}</p>{code} }.into_any()
}
