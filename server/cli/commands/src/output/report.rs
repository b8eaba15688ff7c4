//! The two forms of every report: a table with a header, or JSON.

use anyhow::Result;
use clap::Args;
use serde::Serialize;

use super::table::columns;

/// The `--json` flag of the commands that report something.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct JsonFlag {
    /// Print JSON
    #[arg(id = "json", long = "json", help_heading = None::<&str>)]
    pub(crate) is_set: bool,
}

impl JsonFlag {
    /// Returns `value` as indented JSON if the flag is set, and otherwise as `describe` formats it.
    pub(crate) fn render<T: Serialize + ?Sized>(
        self,
        value: &T,
        describe: impl FnOnce(&T) -> String,
    ) -> Result<String> {
        Ok(if self.is_set {
            serde_json::to_string_pretty(value)? + "\n"
        } else {
            describe(value)
        })
    }
}

/// Formats rows below a header, which is also printed without rows. Cells are escaped, and empty ones show a dash.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let cell = |text: String| match text.as_str() {
        "" => "-".to_owned(),
        text => super::escape::escape_for_terminal(text),
    };
    let rows = rows.into_iter().map(|row| row.map(cell));
    let all: Vec<_> = [header.map(str::to_owned)]
        .into_iter()
        .chain(rows)
        .collect();
    columns(&all)
}
