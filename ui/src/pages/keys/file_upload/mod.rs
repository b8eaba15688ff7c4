//! Uploads files or a folder as keys, one key per file. The user chooses the destination, and then previews the import.

mod browser;

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::changes::parent;
use leptos::html::Input;
use leptos::prelude::*;

use super::KeysContext;
use super::file_selection::Selection;
use super::plan::PlanDialog;
use crate::components::{ConfirmContext, Menu, result_view};
use crate::submit::use_submit;

/// Menu with the pickers. While it is mounted, the whole window also accepts dropped files and folders.
#[component]
pub(super) fn UploadMenu() -> impl IntoView {
    let url = expect_context::<KeysContext>().url;
    let (confirm, dialog): (ConfirmContext, PlanDialog) = (expect_context(), expect_context());
    let accept = move |selected: Result<Selection, ApiError>| {
        let problem = match selected {
            Ok(selection) if selection.files.is_empty() => {
                "There are no files, apart from any whose names start with a dot.".to_owned()
            }
            Ok(selection) => {
                return confirm.open(destination_form(
                    dialog,
                    parent(&url.get_untracked().prefix),
                    selection,
                ));
            }
            Err(failure) => sentence(&failure.message),
        };
        let message =
            move || view! { <p class="form-error" role="alert">{problem.clone()}</p> }.into_any();
        confirm.show_result("Nothing was uploaded".to_owned(), result_view(message));
    };

    let listing = use_submit();
    browser::on_drop(move |dropped| {
        listing.restart(async move {
            accept(dropped.list().await.map(Selection::new));
            Ok(())
        });
    });
    let picked = move |event: leptos::ev::Event| {
        accept(Ok(Selection::new(browser::take_picked(&event_target(
            &event,
        )))))
    };
    let (files, folder) = (NodeRef::<Input>::new(), NodeRef::<Input>::new());
    let open = |picker: NodeRef<Input>| {
        picker
            .get_untracked()
            .iter()
            .for_each(|picker| picker.click())
    };

    view! {
        <Menu label="Upload" face="Upload".into_any()>
            <button on:click=move |_| open(files)>"Files…"</button>
            <button on:click=move |_| open(folder)>"Folder…"</button>
            <div class="muted">"Or drop them on this page"</div>
        </Menu>
        <input type="file" multiple hidden node_ref=files on:change=picked/>
        {view! { <input type="file" hidden node_ref=folder on:change=picked/> }.attr("webkitdirectory", "")}
    }
    .into_any()
}

/// Returns the form that asks for the folder of the new keys, and then opens the preview.
fn destination_form(dialog: PlanDialog, open_folder: &[u8], selection: Selection) -> Form {
    let mut folder = String::from_utf8_lossy(open_folder).into_owned();
    // As in a file manager, a folder becomes a subfolder. The open one is updated if it has the same name.
    if let Some(name) = &selection.folder
        && folder.rsplit('/').nth(1) != Some(name)
    {
        folder = format!("{folder}{name}/");
    }

    let example = selection.files.first().map_or("", |(path, _)| path);
    let hint =
        format!("Each file becomes a key: this folder, followed by its path, such as {example}.");
    let field = FormField::text("folder", "Destination folder")
        .value(&folder)
        .hint(&hint)
        .optional();
    let title = format!("Upload {}", selection.name());

    let selection = StoredValue::new_local(selection);
    Form::new(&title, "Preview", vec![field], move |values: FormValues| {
        let mut prefix = values.get("folder").to_owned();
        if !prefix.is_empty() && !prefix.ends_with('/') {
            prefix.push('/');
        }

        dialog.upload(prefix.into_bytes(), selection.get_value());
        async { Ok(FormOutcome::Close) }
    })
}
