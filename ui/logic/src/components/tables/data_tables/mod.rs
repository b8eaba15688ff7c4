//! Contents of a declarative table: its rows, cells and actions.

pub mod row_order;

use crate::components::dialogs::confirm::Confirmation;

/// Content of a cell.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    /// Text, followed by a muted note.
    Text(String, String),
    /// Sentence that may wrap, followed by a muted note. It is red if the flag is set.
    Remark(bool, String, String),
    /// Name, key or ID in a monospace font.
    Code(String),
    /// Warning badge, followed by a muted note.
    Warning(String, String),
    /// Badge with a level (`good`, `warning`, `critical` or `neutral`) and a text, followed by a muted note.
    Badge(&'static str, String, String),
    /// Unix time in milliseconds, shown in the browser's time zone.
    Time(u64),
    /// Abbreviated identifier, and the full one for copying and filtering.
    Abbreviated(String, String),
    /// Link text and URL.
    Link(String, String),
    /// Several links, followed by a muted note.
    Links(Vec<(String, String)>, String),
    /// Size as text, followed by a bar that shows this fraction of the quota.
    Usage(String, f64),
    /// Any other cell, with the number by which it is sorted.
    Quantity(f64, Box<Cell>),
}

impl Cell {
    /// Sorts the cell by this number instead of its text.
    pub fn sorted_by(self, number: f64) -> Self {
        Self::Quantity(number, Box::new(self))
    }

    /// Creates a text cell without a note.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into(), String::new())
    }
}

/// Table row with action buttons.
#[derive(Clone, Default)]
pub struct TableRow {
    /// Unique within the table and stable across refreshes.
    pub id: String,
    pub cells: Vec<Cell>,
    /// Button label and dialog for each action. A `Form` is converted with `into`. Destructive ones go into a menu.
    pub actions: Vec<(&'static str, Confirmation)>,
}

/// Table with its heading.
#[derive(Clone, Default)]
pub struct DataTable {
    pub title: String,
    /// Help text above the table.
    pub notes: Vec<String>,
    pub columns: &'static [&'static str],
    pub rows: Vec<TableRow>,
    /// Text shown when there are no rows.
    pub empty: String,
}
