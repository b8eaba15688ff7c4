//! Replaces a value with a file. Unlike the editor, this works for values of any size.

use kvorum_admin_api::{
    ByteString, ErrorCode, KeySummary, PutKeyRequest, base64, endpoints, format,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::text::bytes;
use leptos::html::Input;
use leptos::prelude::*;
use web_sys::{File, HtmlInputElement};

use super::version_diff::version;
use crate::api;
use crate::components::ConfirmContext;

#[component]
pub(super) fn UploadButton(latest: Memo<Option<KeySummary>>) -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let input = NodeRef::<Input>::new();
    let choose = move |_| input.get_untracked().iter().for_each(|input| input.click());
    let chosen = move |event: leptos::ev::Event| {
        let input: HtmlInputElement = event_target(&event);
        let file = input.files().and_then(|files| files.get(0));
        // Otherwise, selecting the same file again would not fire an event.
        input.set_value("");
        if let Some((row, file)) = latest.get_untracked().zip(file) {
            confirm.open(confirm_upload(row, file));
        }
    };

    view! {
        <button title="Replace the value with a file" on:click=choose>"Upload"</button>
        <input type="file" hidden node_ref=input on:change=chosen/>
    }
}

fn confirm_upload(row: KeySummary, file: File) -> Confirmation {
    let key = row.key.bytes();
    let name = file.name();
    let [old, new] = [row.value_bytes, file.size() as u64].map(format::bytes);
    let mut text = format!("{name} ({new}) replaces the current value ({old}).");
    if bytes::is_kubernetes_key(&key) {
        text +=
            " This key is managed by Kubernetes, and an invalid value can break the API server.";
    }

    let title = format!("Replace the value of {}?", bytes::escaped(&key));
    let file = StoredValue::new_local(file);
    Confirmation::new(title, text, "Replace", String::new(), move || {
        upload(row.clone(), file.get_value())
    })
}

async fn upload(row: KeySummary, file: File) -> Result<(), ApiError> {
    let (key, value) = (row.key.bytes(), api::read_file(&file).await?);
    let request = PutKeyRequest {
        key: row.key,
        value: ByteString {
            base64: base64::encode(&value),
            text: None,
        },
        expected_revision: row.mod_revision,
        lease: None,
        replace_masked: true,
    };
    let conflict = match api::call(endpoints::PutKey, &request).await {
        Err(error) if error.code == Some(ErrorCode::Conflict) => error,
        other => return other.map(drop),
    };

    // An earlier attempt whose response was lost may have written it.
    match version(&key, None, false).await {
        Ok(Some(stored)) if stored.revision != 0 && stored.value == value => Ok(()),
        _ => Err(conflict),
    }
}
