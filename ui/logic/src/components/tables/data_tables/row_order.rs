//! Sorting and filtering of table rows.

use std::cmp::Ordering;

use crate::components::tables::data_tables::{Cell, TableRow};

/// Sort column and direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sort {
    pub column: usize,
    pub is_descending: bool,
}

impl Sort {
    /// Returns the order after a click on a column header: ascending, then descending, then the original order.
    pub fn toggle(current: Option<Self>, column: usize) -> Option<Self> {
        let is_descending = match current.filter(|sort| sort.column == column) {
            None => false,
            Some(sort) if sort.is_descending => return None,
            Some(_) => true,
        };
        Some(Self {
            column,
            is_descending,
        })
    }
}

/// Returns the IDs of the rows that contain every word of `filter`, in display order.
pub fn visible_ids(rows: &[TableRow], filter: &str, sort: Option<Sort>) -> Vec<String> {
    let filter = filter.to_lowercase();
    let matches = |row: &&TableRow| {
        let cells: Vec<String> = row.cells.iter().map(searchable_text).collect();
        let text = cells.join(" ").to_lowercase();
        filter.split_whitespace().all(|word| text.contains(word))
    };
    let key = |row: &TableRow| sort_key(row.cells.get(sort?.column)?);
    let mut rows: Vec<_> = rows
        .iter()
        .filter(matches)
        .map(|row| (key(row), &row.id))
        .collect();

    // Cells without a value come last in both directions.
    let is_descending = sort.is_some_and(|sort| sort.is_descending);
    rows.sort_by(|(a, _), (b, _)| match (a, b) {
        (Some(a), Some(b)) if is_descending => compare(b, a),
        (Some(a), Some(b)) => compare(a, b),
        _ => a.is_none().cmp(&b.is_none()),
    });
    rows.into_iter().map(|(_, id)| id.clone()).collect()
}

/// Numeric value, which is infinite for plain text, and the text in lowercase.
type SortKey = (f64, String);

fn compare(a: &SortKey, b: &SortKey) -> Ordering {
    a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1))
}

fn sort_key(cell: &Cell) -> Option<SortKey> {
    let text = text_and_note(cell).0.to_lowercase();
    match cell {
        Cell::Time(unix_ms) => Some((*unix_ms as f64, text)),
        Cell::Quantity(number, _) => Some((*number, text)),
        _ => (!matches!(&*text, "" | "–")).then_some((f64::INFINITY, text)),
    }
}

fn searchable_text(cell: &Cell) -> String {
    let (text, note) = text_and_note(cell);
    format!("{text} {note}")
}

fn text_and_note(cell: &Cell) -> (String, &str) {
    match cell {
        Cell::Text(text, note)
        | Cell::Remark(_, text, note)
        | Cell::Warning(text, note)
        | Cell::Badge(_, text, note) => (text.clone(), note),
        Cell::Code(text)
        | Cell::Abbreviated(_, text)
        | Cell::Usage(text, _)
        | Cell::Link(text, _) => (text.clone(), ""),
        Cell::Links(links, note) => {
            let names: Vec<&str> = links.iter().map(|(name, _)| name.as_str()).collect();
            (names.join(" "), note)
        }
        Cell::Quantity(_, cell) => text_and_note(cell),
        Cell::Time(_) => (String::new(), ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(texts: &[&str], filter: &str, sort: Option<Sort>) -> Vec<String> {
        let row = |text: &&str| TableRow {
            id: (*text).to_owned(),
            cells: vec![Cell::text(*text)],
            actions: Vec::new(),
        };
        visible_ids(&texts.iter().map(row).collect::<Vec<_>>(), filter, sort)
    }

    #[test]
    fn sorts_quantities_by_value() {
        let ascending = Sort::toggle(None, 0);
        let rows = [("10", 10.0), ("< 0.1", 0.02), ("9", 9.0)].map(|(text, rate)| TableRow {
            id: text.to_owned(),
            cells: vec![Cell::text(text).sorted_by(rate)],
            actions: Vec::new(),
        });
        assert_eq!(visible_ids(&rows, "", ascending), ["< 0.1", "9", "10"]);

        let descending = Sort::toggle(ascending, 0);
        assert_eq!(
            ids(&["–", "ada", "Bob"], "", descending),
            ["Bob", "ada", "–"]
        );
        assert_eq!(Sort::toggle(descending, 0), None);
    }

    #[test]
    fn filter_requires_every_word() {
        let rows = ["read app/", "write app/", "Read web/"];
        assert_eq!(ids(&rows, " READ ", None), ["read app/", "Read web/"]);
        assert_eq!(ids(&rows, "app read", None), ["read app/"]);
    }
}
