//! The browser's interfaces for picked and dropped files. Each file has a path that starts with the name of what was chosen.

use js_sys::{Array, Function, Promise};
use kvorum_key_files::is_hidden;
use kvorum_ui_logic::api::ApiError;
use leptos::prelude::*;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;
use web_sys::{Event, File, HtmlInputElement};

// web-sys lacks `webkitRelativePath`, and has the rest only behind ten more features.
#[wasm_bindgen]
extern "C" {
    type PickedFile;
    #[wasm_bindgen(method, getter, js_name = webkitRelativePath)]
    fn relative_path(this: &PickedFile) -> String;

    type DragEvent;
    #[wasm_bindgen(method, getter, js_name = dataTransfer)]
    fn data_transfer(this: &DragEvent) -> DataTransfer;

    type DataTransfer;
    #[wasm_bindgen(method, getter)]
    fn types(this: &DataTransfer) -> Array;
    #[wasm_bindgen(method, getter)]
    fn items(this: &DataTransfer) -> JsValue;

    type DataTransferItem;
    #[wasm_bindgen(method, js_name = webkitGetAsEntry)]
    fn entry(this: &DataTransferItem) -> Option<Entry>;

    type Entry;
    #[wasm_bindgen(method, getter, js_name = fullPath)]
    fn full_path(this: &Entry) -> String;
    #[wasm_bindgen(method, getter, js_name = isDirectory)]
    fn is_directory(this: &Entry) -> bool;
    #[wasm_bindgen(method)]
    fn file(this: &Entry, resolve: &Function, reject: &Function);
    #[wasm_bindgen(method, js_name = createReader)]
    fn create_reader(this: &Entry) -> DirectoryReader;

    type DirectoryReader;
    #[wasm_bindgen(method, js_name = readEntries)]
    fn read_entries(this: &DirectoryReader, resolve: &Function, reject: &Function);
}

/// Returns the files of a picker, and resets it, so that picking the same files again fires an event.
pub(super) fn take_picked(picker: &HtmlInputElement) -> Vec<(String, Option<File>)> {
    let files = picker
        .files()
        .map_or_else(Array::new, |files| Array::from(&files));
    picker.set_value("");

    let with_path = |file: JsValue| {
        let path = file.unchecked_ref::<PickedFile>().relative_path();
        let file: File = file.unchecked_into();
        (if path.is_empty() { file.name() } else { path }, Some(file))
    };
    files.iter().map(with_path).collect()
}

/// Files and folders that were dropped.
pub(super) struct Dropped(Vec<Entry>);

impl Dropped {
    /// Lists all files. A hidden entry of a folder has only its path, because one such as `.git` can be large.
    pub(super) async fn list(self) -> Result<Vec<(String, Option<File>)>, ApiError> {
        let Self(mut pending) = self;
        let mut found = Vec::new();

        while let Some(entry) = pending.pop() {
            let path = entry.full_path().trim_start_matches('/').to_owned();
            let failed = |_| ApiError::unprocessable(format!("failed to read {path}"));

            if path
                .split_once('/')
                .is_some_and(|(_, below)| is_hidden(below.as_bytes()))
            {
                found.push((path, None));
            } else if entry.is_directory() {
                pending.extend(children(&entry).await.map_err(failed)?);
            } else {
                let file = Promise::new(&mut |resolve, reject| entry.file(&resolve, &reject));
                let file = JsFuture::from(file).await.map_err(failed)?;
                found.push((path, Some(file.unchecked_into())));
            }
        }
        Ok(found)
    }
}

/// Returns the entries of a folder. Chromium reads only 100 at a time.
async fn children(folder: &Entry) -> Result<Vec<Entry>, JsValue> {
    let reader = folder.create_reader();
    let mut entries = Vec::new();
    loop {
        let page = Promise::new(&mut |resolve, reject| reader.read_entries(&resolve, &reject));
        let page: Array = JsFuture::from(page).await?.unchecked_into();
        if page.length() == 0 {
            return Ok(entries);
        }
        entries.extend(page.iter().map(Entry::unchecked_from_js));
    }
}

/// Calls `accept` when files are dropped anywhere in the window, while the current component is mounted.
pub(super) fn on_drop(accept: impl Fn(Dropped) + 'static) {
    // Without `prevent_default`, the browser would leave the console to show the file. Dragged text stays with the browser.
    let claim_files = |event: &Event| {
        let transfer = event.unchecked_ref::<DragEvent>().data_transfer();
        let has_files = transfer.types().includes(&"Files".into(), 0);
        has_files.then(|| {
            event.prevent_default();
            transfer
        })
    };

    let over = window_event_listener_untyped("dragover", move |event| drop(claim_files(&event)));
    let dropped = window_event_listener_untyped("drop", move |event| {
        if let Some(transfer) = claim_files(&event) {
            // The items are accessible only during the event.
            let items = Array::from(&transfer.items());
            let entries = items
                .iter()
                .filter_map(|item| item.unchecked_into::<DataTransferItem>().entry());
            accept(Dropped(entries.collect()));
        }
    });
    on_cleanup(move || {
        over.remove();
        dropped.remove();
    });
}
