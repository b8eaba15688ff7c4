//! Tables with borders, as etcdctl prints them.

/// Formats rows under a head; all cells are aligned to the right.
pub fn format_table(head: &[&str], rows: &[Vec<String>]) -> String {
    let head: Vec<String> = head
        .iter()
        .map(|name| name.replace('_', " ").to_uppercase())
        .collect();
    let width = |text: &String| text.chars().count();
    let widths: Vec<usize> = (0..head.len())
        .map(|column| {
            let cells = rows.iter().filter_map(|row| row.get(column)).map(width);
            cells.max().unwrap_or(0).max(width(&head[column]))
        })
        .collect();

    let line = |cells: Vec<String>, separator: &str| {
        format!("{separator}{}{separator}\n", cells.join(separator))
    };
    let border = line(widths.iter().map(|w| "-".repeat(w + 2)).collect(), "+");
    let centered = head
        .iter()
        .zip(&widths)
        .map(|(cell, w)| format!(" {cell:^w$} "));
    let mut table = border.clone() + &line(centered.collect(), "|") + &border;

    for row in rows {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, w)| format!(" {cell:>w$} "));
        table += &line(cells.collect(), "|");
    }

    table + &border
}
