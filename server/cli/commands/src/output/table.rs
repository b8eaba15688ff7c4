//! Tables: aligned columns with one line per row for scripts, and fitted to the width of a terminal for people.

use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
use console::measure_text_width;

use super::terminal;

/// Columns between two cells.
const GAP: u16 = 2;

/// Least width of a column whose text is wrapped. Narrower ones would have one word per line.
const WRAPPED_WIDTH_MIN: usize = 16;

/// Aligns cells that are already escaped. The first row is the header.
pub(crate) fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    match terminal::width() {
        Some(width) => fit(rows, width),
        None => align(rows),
    }
}

fn align<const N: usize>(rows: &[[String; N]]) -> String {
    let widths: [usize; N] = std::array::from_fn(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.max().unwrap_or_default()
    });
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

/// Wraps cells at their spaces. IDs, URLs and names get copied, so they are never cut: if they do not fit side by side,
/// each row becomes a block with one field per line.
fn fit<const N: usize>(rows: &[[String; N]], width: u16) -> String {
    let minimums: [u16; N] = std::array::from_fn(|column| {
        let widths = rows.iter().map(|row| least_width(&row[column]));
        let least = widths.max().unwrap_or_default();
        u16::try_from(least).unwrap_or(u16::MAX)
    });

    let needed: usize = minimums.map(usize::from).iter().sum();
    if rows.len() > 1 && needed + (N - 1) * usize::from(GAP) > width.into() {
        return blocks(rows, width);
    }

    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(width)
        .add_rows(rows);
    for (column, least) in table.column_iter_mut().zip(minimums) {
        let gap = if column.index + 1 < N { GAP } else { 0 };
        let least = Width::Fixed(least.saturating_add(gap));
        column
            .set_padding((0, gap))
            .set_constraint(ColumnConstraint::LowerBoundary(least));
    }

    table.trim_fmt() + "\n"
}

/// Returns the width that a cell needs to stay readable.
fn least_width(cell: &str) -> usize {
    let longest_word = cell.split(' ').map(measure_text_width).max();
    let short = measure_text_width(cell).min(WRAPPED_WIDTH_MIN);
    longest_word.unwrap_or_default().max(short)
}

fn blocks<const N: usize>(rows: &[[String; N]], width: u16) -> String {
    let header = &rows[0];
    let label_width = header.iter().map(String::len).max().unwrap_or_default() + usize::from(GAP);

    let block = |row: &[String; N]| -> String {
        let fields = header.iter().zip(row);
        let lines = fields.map(|(label, cell)| format!("{label:label_width$}{cell}"));
        lines
            .map(|line| terminal::wrap(&line, width, label_width) + "\n")
            .collect()
    };
    rows[1..].iter().map(block).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_fits_every_width_and_cuts_no_word() {
        let event = "member kv3 was removed by root after its host had been replaced";
        let rows = [
            ["ID", "NAME", "CLIENT URLS", "EVENT"],
            ["8e9e05c52164694d", "kv1", "https://10.0.0.1:2379", event],
            ["91bc3c398fb3c146", "東京", "-", "started"],
        ]
        .map(|row| row.map(str::to_owned));

        for width in 36..140 {
            let text = fit(&rows, width);
            let fits = |line| measure_text_width(line) <= width.into();
            assert!(text.lines().all(fits), "{width}:\n{text}");

            let words: Vec<_> = text.split_whitespace().collect();
            for word in rows.iter().flatten().flat_map(|cell| cell.split(' ')) {
                assert!(words.contains(&word), "{word} at {width}:\n{text}");
            }
        }

        assert_eq!(fit(&rows[..2], 140), align(&rows[..2]));
    }
}
