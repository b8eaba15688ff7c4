//! Sorting and filtering of table rows by the text that they display.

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
    let filter = filter.to_ascii_lowercase();
    let matches = |row: &&TableRow| {
        let cells: Vec<String> = row.cells.iter().map(searchable_text).collect();
        let text = cells.join(" ").to_ascii_lowercase();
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
    if let Cell::Time(unix_ms) = cell {
        return Some((*unix_ms as f64, String::new()));
    }

    let (text, _) = text_and_note(cell);
    let value = quantity(&text).unwrap_or(f64::INFINITY);
    (!matches!(&*text, "" | "–")).then(|| (value, text.to_ascii_lowercase()))
}

fn searchable_text(cell: &Cell) -> String {
    let (text, note) = text_and_note(cell);
    format!("{text} {note}")
}

fn text_and_note(cell: &Cell) -> (String, &str) {
    match cell {
        Cell::Text(text, note) | Cell::Warning(text, note) | Cell::Badge(_, text, note) => {
            (text.clone(), note)
        }
        Cell::Code(text)
        | Cell::Abbreviated(_, text)
        | Cell::Command(text)
        | Cell::Link(text, _) => (text.clone(), ""),
        Cell::Links(links, note) => {
            let names: Vec<&str> = links.iter().map(|(name, _)| name.as_str()).collect();
            (names.join(" "), note)
        }
        Cell::Time(_) => (String::new(), ""),
    }
}

/// Parses the count, size, rate or duration at the start of a text, such as `1,200`, `3.5 MiB/s` or `2 h 5 min`.
fn quantity(text: &str) -> Option<f64> {
    let mut words = text
        .split(' ')
        .skip_while(|word| matches!(*word, "in" | "about"));
    let mut total = None;
    while let Some(number) = words.next().and_then(number) {
        let unit = words.next().unwrap_or_default().trim_end_matches("/s");
        total = Some(total.unwrap_or(0.0) + number * unit_factor(unit));
    }
    total
}

/// Parses a decimal number with thousands separators. The standard parser would add its tables to the bundle.
fn number(word: &str) -> Option<f64> {
    let word = word
        .trim_end_matches("/s")
        .trim_end_matches('%')
        .replace(',', "");
    let (whole, fraction) = word.split_once('.').unwrap_or((&word, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    Some(
        fraction
            .bytes()
            .fold(digits as f64, |value, _| value / 10.0),
    )
}

fn unit_factor(unit: &str) -> f64 {
    const KIB: f64 = 1024.0;

    match unit {
        "KiB" => KIB,
        "MiB" => KIB * KIB,
        "GiB" => KIB * KIB * KIB,
        "TiB" => KIB * KIB * KIB * KIB,
        "µs" => 1e-6,
        "ms" => 1e-3,
        "min" | "minutes" => 60.0,
        "h" | "hours" => 3600.0,
        "d" | "days" => 86_400.0,
        "weeks" => 7.0 * 86_400.0,
        "months" => 30.0 * 86_400.0,
        _ => 1.0,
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
        for expected in [
            ["9", "10", "1,200", "–"],
            ["900 B/s", "1.5 KiB/s", "12 KiB/s", "2 MiB/s"],
            ["800 ms", "59 s", "1 min 5 s", "2 h"],
            ["10.0.0.7", "ada", "Bob", "carol"],
        ] {
            let mut reversed = expected;
            reversed.reverse();
            assert_eq!(ids(&reversed, "", ascending), expected);
        }

        let descending = Sort::toggle(ascending, 0);
        assert_eq!(ids(&["–", "9", "10"], "", descending), ["10", "9", "–"]);
        assert_eq!(Sort::toggle(descending, 0), None);
    }

    #[test]
    fn filter_requires_every_word() {
        let rows = ["read app/", "write app/", "Read web/"];
        assert_eq!(ids(&rows, " READ ", None), ["read app/", "Read web/"]);
        assert_eq!(ids(&rows, "app read", None), ["read app/"]);
    }
}
