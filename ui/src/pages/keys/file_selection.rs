//! Files that the user has picked or dropped, as the keys of an import.

use std::collections::BTreeSet;

use kvorum_admin_api::display::name_keys;
use kvorum_admin_api::format;
use kvorum_key_files::line::{FILE_BYTES_MAX, FileLine};
use kvorum_key_files::{Import, is_hidden};
use kvorum_ui_logic::api::ApiError;
use web_sys::File;

use crate::api;

/// Limit of the files' total size. The browser holds them in memory, several times over.
const UPLOAD_BYTES_MAX: u64 = 64 << 20;

/// The files that the user has picked or dropped.
#[derive(Clone, Default)]
pub(super) struct Selection {
    /// Name of the folder, if the user has chosen just one. The paths are then relative to it.
    pub(super) folder: Option<String>,
    pub(super) files: Vec<(String, File)>,
    /// Paths of the entries in folders whose names start with a dot. They are left out, as by `kvorum keys import`.
    hidden: BTreeSet<String>,
}

impl Selection {
    /// Creates a selection from paths that start with the name of a chosen file or folder. A hidden entry needs no file.
    pub(super) fn new(entries: Vec<(String, Option<File>)>) -> Self {
        let roots = BTreeSet::from_iter(
            entries
                .iter()
                .map(|(path, _)| Some(path.split_once('/')?.0)),
        );
        let only_root = roots.first().filter(|_| roots.len() == 1);
        let mut selection = Self {
            folder: only_root.copied().flatten().map(str::to_owned),
            ..Self::default()
        };

        let start = selection
            .folder
            .as_ref()
            .map_or(0, |folder| folder.len() + 1);
        for (path, file) in entries {
            // What the user has chosen by name is never hidden.
            let mut names = path.split('/').skip(1);
            let hidden_depth = names.position(|name| is_hidden(name.as_bytes()));
            match (hidden_depth, file) {
                (None, Some(file)) => selection.files.push((path[start..].to_owned(), file)),
                (depth, _) => {
                    let names = Vec::from_iter(path.split('/').take(depth.unwrap_or_default() + 2));
                    selection.hidden.insert(names.join("/"));
                }
            }
        }

        selection.files.sort_by(|(a, _), (b, _)| a.cmp(b));
        selection
    }

    /// Names what is uploaded.
    pub(super) fn name(&self) -> String {
        match (&self.folder, &self.files[..]) {
            (Some(folder), _) => format!("{folder}/"),
            (None, [(path, _)]) => path.clone(),
            (None, files) => format::plural(files.len() as u64, "file", "files"),
        }
    }

    /// Names the entries that are left out, if there are any.
    pub(super) fn describe_hidden(&self) -> Option<String> {
        let names = name_keys(&self.hidden, self.hidden.len() as u64);
        (!names.is_empty()).then(|| format!("Left out because a name starts with a dot: {names}"))
    }

    /// Reads the files as the keys of the folder `prefix`.
    pub(super) async fn read(
        &self,
        prefix: &[u8],
        import: &mut Import<'_>,
    ) -> Result<(), ApiError> {
        let mut total_bytes = 0;
        for (path, file) in &self.files {
            total_bytes += file.size() as u64;
            if file.size() as usize > FILE_BYTES_MAX {
                return Err(ApiError::unprocessable(format!(
                    "the file {path} is too large for a value; upload the others without it"
                )));
            }
            if total_bytes > UPLOAD_BYTES_MAX {
                let limit = format::bytes(UPLOAD_BYTES_MAX);
                return Err(ApiError::unprocessable(format!(
                    "the files are larger than {limit}; upload them in parts, or use `kvorum keys import`"
                )));
            }

            let value = api::read_file(file).await;
            let added = import.add(&FileLine {
                key: [prefix, path.as_bytes()].concat(),
                value: value.map_err(|error| {
                    ApiError::unprocessable(format!("at {path}: {}", error.message))
                })?,
                lease: 0,
            });
            added.map_err(|error| ApiError::unprocessable(error.to_string()))?;
        }
        Ok(())
    }
}
